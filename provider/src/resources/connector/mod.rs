//! `lockgate_connector`. Kafka Connect returns secrets like all other values, and nothing marks them reliably. So no value
//! that Connect returns is copied into the state: one that differs from the expected value becomes [`NOT_SHOWN`].

mod plain_secrets;
mod requests;
mod status;

use std::time::Duration;

use lockgate_tfplugin::{
    Attribute, Diagnostic, Diagnostics, Field, Number, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
    StringSet, Type, TypedValue, model,
};
use tonic::async_trait;

use self::requests::{Connector, Refresh};
use super::config_field::ConfigField;
use super::invalid_attribute;
use crate::config::ConnectSetup;
use crate::session::Session;

const CLASS: &str = "connector.class";
/// The placeholder that the state has for a value which differs from the configured one. In a configuration, it means
/// "keep the value that Connect has".
const NOT_SHOWN: &str = "(not shown)";
/// How long a plan waits for a worker.
const PLAN_RETRY_TIMEOUT: Duration = Duration::from_secs(15);

model! {
    pub(crate) struct ConnectorModel {
        name: Field<String>,
        config: ConfigField,
        secrets_wo: ConfigField,
        secrets_wo_version: Field<Number>,
        secret_keys: Field<StringSet>,
        paused: Field<bool>,
        validate_during_plan: Field<bool>,
    }
}

pub(crate) struct ConnectorResource {
    session: Session,
}

#[async_trait]
impl Resource for ConnectorResource {
    type Model = ConnectorModel;

    fn type_name(&self) -> &'static str {
        "lockgate_connector"
    }

    fn schema(&self) -> Schema {
        Schema::new(
            "A connector of the Kafka Connect cluster in the provider's `connect`. Connect validates it during the plan, and an \
             apply waits until its tasks run. Destroying it keeps its offsets.\n\n\
             Any value that Connect returns may be a secret. A plan therefore prints `(not shown)` in place of a value that differs \
             from the configuration.\n\n\
             After an import, all values are `(not shown)`. The next apply sets them, and restarts the connector only if one \
             differs.\n\n\
             To keep the value that Connect has, set it to `(not shown)`, as a generated configuration does, or list its key in \
             `ignore_changes`.",
            vec![
                Attribute::required("name", Type::String, "Name of the connector, under which Connect keeps its offsets.").replaces_on_change(),
                Attribute::required(
                    "config",
                    Type::string_map(),
                    "All configs that are not secret, with `connector.class`. The plan refuses a password, key or token here, also \
                     inside a URL, unless it is a reference to a config provider. Keys that are neither here nor in `secrets_wo` are removed. \
                     For a connector's JSON, write `jsondecode(file(PATH)).config`, or without `.config` if it has only the configs.",
                ),
                Attribute::optional(
                    "secrets_wo",
                    Type::string_map(),
                    "Further configs, such as `database.password`. Write-only: their values are stored neither in plan nor in \
                     state. They are set for new keys, and when `secrets_wo_version` changes. Needs Terraform 1.11 or later.",
                )
                .sensitive()
                .write_only(),
                Attribute::optional("secrets_wo_version", Type::Number, "Any number. Change it to set `secrets_wo` again."),
                Attribute::computed("secret_keys", Type::string_set(), "The keys of `secrets_wo`.").keeps_prior_on_update(),
                Attribute::optional("paused", Type::Bool, "Whether the connector and its tasks are paused. Default `false`.").default(false),
                Attribute::optional(
                    "validate_during_plan",
                    Type::Bool,
                    "With `false`, only the apply validates the connector, for example because it also creates the database. By default an \
                     invalid config fails the plan, unless a secret changes: then the plan warns.",
                ),
            ],
        )
    }

    fn validate(&self, config: &ConnectorModel) -> Diagnostics {
        let mut diagnostics = Diagnostics::new();
        if config.name.as_str().is_some_and(|name| !is_valid_name(name)) {
            let detail =
                "A name must not be empty, \".\" or \"..\", have control characters, or begin or end with a space.";
            diagnostics.push(invalid_attribute("name", detail));
        }

        let Some(plain_configs) = config.config.known() else { return diagnostics };
        if !plain_configs.contains_key(CLASS) {
            diagnostics.push(invalid_attribute("config", "config must have connector.class."));
        }
        if let Some(name_in_config) = plain_configs.get("name").and_then(Field::as_str)
            && config.name.as_str().is_some_and(|name| name != name_in_config)
        {
            let detail =
                format!("config has the name {name_in_config:?}. Remove it, or give the resource the same name.");
            diagnostics.push(invalid_attribute("config", detail));
        }

        if let Some(secrets) = config.secrets_wo.known() {
            for key in secrets.keys().filter(|key| plain_configs.contains_key(*key)) {
                diagnostics
                    .push(invalid_attribute("config", format!("{key} is also in secrets_wo. Keep one of them.")));
            }
        }
        diagnostics
    }

    async fn plan(&self, plan: &mut ResourcePlan<ConnectorModel>, _: &mut PrivateState) -> Diagnostics {
        plan.state.secret_keys = planned_secret_keys(&plan.config.secrets_wo);

        // A new connector has no existing values that `NOT_SHOWN` could keep. The plan has to refuse this, because the apply
        // of a replacement would first delete the old connector, which has the only copy of those values.
        if plan.is_create()
            && let Some((key, _)) = plan.state.config.entries().iter().find(|(_, value)| *value == NOT_SHOWN)
        {
            return invalid_attribute("config", missing_value(key)).into();
        }

        // Connect has not been asked for its password keys yet.
        if let Some(error) = plain_secrets::error(&plan.state.config, &[]) {
            return error.into();
        }

        let is_validated = needs_validation(plan);
        match self.session.connect_setup() {
            ConnectSetup::Ready(client) if is_validated => {
                Connector::new(*client, &plan.config, PLAN_RETRY_TIMEOUT)
                    .validate(plan.prior.as_ref(), &plan.config)
                    .await
            }
            ConnectSetup::Ready(client) => {
                // The workers may not exist yet, so the plan does not wait for them. The apply asks again.
                let connector = Connector::new(*client, &plan.config, Duration::ZERO);
                let password_keys = connector.password_keys(&plan.state).await.unwrap_or_default();
                let password_keys: Vec<_> = password_keys.iter().map(String::as_str).collect();
                plain_secrets::error(&plan.state.config, &password_keys).into()
            }
            ConnectSetup::Invalid { .. } if !is_validated => Diagnostics::new(),
            ConnectSetup::SettingsUnknown => Diagnostics::new(),
            ConnectSetup::Invalid { problem } => Diagnostic::error("Invalid provider configuration", problem).into(),
        }
    }

    async fn read(&self, state: ConnectorModel, private: PrivateState) -> ResourceOutcome<ConnectorModel> {
        let result = match self.session.connect_setup() {
            ConnectSetup::Ready(client) => {
                Connector::new(*client, &state, PLAN_RETRY_TIMEOUT).refresh(state.clone()).await
            }
            ConnectSetup::SettingsUnknown => {
                Ok(Refresh { state: Some(state.clone()), warning: self.session.unknown_config_warning_once() })
            }
            ConnectSetup::Invalid { problem } => Err(problem),
        };
        match result {
            Ok(Refresh { state, warning }) => ResourceOutcome::new(state, private).with(warning),
            Err(problem) => ResourceOutcome::new(Some(state.clone()), private).with(error("read", &state, problem)),
        }
    }

    async fn create(&self, planned: ConnectorModel, config: ConnectorModel) -> ResourceOutcome<ConnectorModel> {
        let connector = match self.create_connector(&config).await {
            Ok(connector) => connector,
            Err(problem) => {
                return ResourceOutcome::not_created(error("create", &planned, problem));
            }
        };

        let diagnostic = match self.unless_interrupted(connector.wait(config.paused.is_true())).await {
            Ok(warning) => warning,
            Err(problem) => Some(error("create", &planned, problem)),
        };

        // A connector that was created is in the state, even if it does not run.
        let state = with_secret_keys(planned, &config);
        ResourceOutcome::new(Some(state), PrivateState::default()).with(diagnostic)
    }

    async fn update(
        &self,
        prior: ConnectorModel,
        planned: ConnectorModel,
        config: ConnectorModel,
        private: PrivateState,
    ) -> ResourceOutcome<ConnectorModel> {
        // Take all but the write-only values from the plan, because Terraform applies `ignore_changes` only there.
        let wanted = ConnectorModel { secrets_wo: config.secrets_wo, ..planned.clone() };

        let mut secret_keys_after_failure = prior.secret_keys.clone();
        match self.update_connector(&prior, &wanted, &mut secret_keys_after_failure).await {
            Ok(warning) => ResourceOutcome::new(Some(with_secret_keys(planned, &wanted)), private).with(warning),
            Err(problem) => {
                let state = ConnectorModel { secret_keys: secret_keys_after_failure, ..prior };
                ResourceOutcome::new(Some(state), private).with(error("update", &planned, problem))
            }
        }
    }

    async fn delete(&self, prior: ConnectorModel, private: PrivateState) -> ResourceOutcome<ConnectorModel> {
        match self.delete_connector(&prior).await {
            Ok(()) => ResourceOutcome::deleted(),
            Err(problem) => ResourceOutcome::new(Some(prior.clone()), private).with(error("delete", &prior, problem)),
        }
    }

    async fn import(&self, id: &str) -> Result<ConnectorModel, Diagnostic> {
        if !is_valid_name(id) {
            return Err(Diagnostic::invalid_import_id("The id of a connector is its name."));
        }
        Ok(ConnectorModel { name: id.into(), ..ConnectorModel::default() })
    }
}

impl ConnectorResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }

    /// Creates the connector, without waiting until it runs.
    async fn create_connector(&self, config: &ConnectorModel) -> Result<Connector, String> {
        let connector = self.connector_for_apply(config).await?;
        self.unless_interrupted(connector.create(config)).await?;
        Ok(connector)
    }

    /// Updates the connector and waits until it runs or is paused. Returns a warning if it gets no tasks.
    ///
    /// `secret_keys_after_failure` is as in [`Connector::update`]. It is not part of the result, because it has to survive an
    /// interruption.
    async fn update_connector(
        &self,
        prior: &ConnectorModel,
        config: &ConnectorModel,
        secret_keys_after_failure: &mut Field<StringSet>,
    ) -> Result<Option<Diagnostic>, String> {
        let mut connector = self.connector_for_apply(config).await?;
        self.unless_interrupted(connector.update(prior, config, secret_keys_after_failure)).await?;
        self.unless_interrupted(connector.wait(config.paused.is_true())).await
    }

    async fn delete_connector(&self, prior: &ConnectorModel) -> Result<(), String> {
        let connector = self.connector_for_apply(prior).await?;
        self.unless_interrupted(connector.delete()).await
    }

    /// Prepares the requests of an apply, which are retried for as long as the provider's `timeouts.ready` allows.
    async fn connector_for_apply(&self, config: &ConnectorModel) -> Result<Connector, String> {
        let client = self.session.connect_setup().into_client()?;
        Ok(Connector::new(client, config, self.session.ready_timeout().await))
    }

    /// Awaits `requests`, or cancels them and fails if the user interrupts Terraform.
    async fn unless_interrupted<T>(&self, requests: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        tokio::select! {
            result = requests => result,
            () = self.session.stopped() => Err("Terraform was interrupted.".to_owned()),
        }
    }
}

/// The keys of the secrets that are not null.
fn planned_secret_keys(secrets: &ConfigField) -> Field<StringSet> {
    match secrets {
        Field::Unknown => Field::Unknown,
        Field::Null => Field::Known(StringSet::default()),
        Field::Known(secrets) => {
            secrets.iter().filter(|(_, value)| !value.is_null()).map(|(key, _)| key.as_str()).collect()
        }
    }
}

/// Whether Connect has to validate the connector during this plan.
fn needs_validation(plan: &ResourcePlan<ConnectorModel>) -> bool {
    let is_turned_off = plan.state.validate_during_plan.known() == Some(&false);
    let has_unknown_values = !plan.config.is_wholly_known();
    // Terraform plans a replacement a second time, as a creation. It is validated then.
    let is_replacement = !plan.requires_replace.is_empty();
    if is_turned_off || has_unknown_values || is_replacement {
        return false;
    }

    let Some(prior) = &plan.prior else { return true };
    // Any change needs a validation, except that of `paused`.
    let prior_with_planned_pause = ConnectorModel { paused: plan.state.paused.clone(), ..prior.clone() };
    plan.state != prior_with_planned_pause
}

pub(crate) async fn connector_names(session: &Session) -> Result<Vec<String>, String> {
    let client = session.connect_setup().into_client()?;
    let response =
        client.call("GET", "/connectors", None, PLAN_RETRY_TIMEOUT).await.map_err(|error| error.to_string())?;
    let mut names: Vec<String> = serde_json::from_value(response.unwrap_or_default())
        .map_err(|_| "The response is not a list of connectors. Check connect.urls.")?;
    names.sort();
    Ok(names)
}

/// The message for a key that is set to [`NOT_SHOWN`] although there is no value to keep.
fn missing_value(key: &str) -> String {
    format!("{key} is {NOT_SHOWN:?}, and Connect shows no value that could be kept. Write it in config or secrets_wo.")
}

fn is_valid_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name) && name.trim() == name && !name.contains(char::is_control)
}

fn error(verb: &str, connector: &ConnectorModel, problem: String) -> Diagnostic {
    Diagnostic::error(format!("Could not {verb} connector {:?}", connector.name.text()), problem)
}

fn with_secret_keys(planned: ConnectorModel, config: &ConnectorModel) -> ConnectorModel {
    ConnectorModel { secret_keys: config.secrets_wo.entries().keys().map(String::as_str).collect(), ..planned }
}
