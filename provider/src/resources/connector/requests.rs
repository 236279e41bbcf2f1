//! The requests to Kafka Connect that validate, read, create and update one connector, and wait until it runs.
//!
//! A connector's configs appear in these forms:
//!
//! - The *plain* configs are the attribute `config`, which Terraform stores. The *secrets* are `secrets_wo`, which it does not.
//! - The *present* configs are those that Connect has now, secrets included.
//! - The *wanted* configs are those to send: the plain configs, the secrets and the connector's name.
//!
//! A value can be hidden in three ways:
//!
//! - Connect *masks* it from the provider, for example as `****`.
//! - The provider keeps it out of Terraform's state, by storing [`NOT_SHOWN`] in its place.
//! - The provider *redacts* it from a message.

use std::collections::BTreeMap;
use std::time::Duration;

use lockgate_client::connect::{ConnectClient, ConnectError, path};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, Field, StringSet};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::status::{Progress, TASKS_TIMEOUT, elements, instances, progress, target_state, timeout_message};
use super::{CLASS, ConnectorModel, NOT_SHOWN, error, missing_value, plain_secrets};
use crate::resources::invalid_attribute;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest limit for the wait until a connector runs. It is well above [`TASKS_TIMEOUT`], so that a connector without
/// tasks gets a warning before the wait fails.
const MIN_WAIT_TIMEOUT: Duration = TASKS_TIMEOUT.saturating_mul(2);
/// A value of only `*` or `•` counts as a mask from this length on. A shorter one, such as `*`, may be a real value.
const MIN_MASK_BYTES: usize = 3;

type Configs = BTreeMap<String, String>;

/// Whether the value is the mask that distributions other than Apache's return for a secret.
fn is_masked(value: &str) -> bool {
    let is_row_of_stars = value.len() >= MIN_MASK_BYTES && value.chars().all(|letter| matches!(letter, '*' | '•'));
    value == "[hidden]" || is_row_of_stars
}

/// The keys whose values an update changes. A masked value cannot be compared, so it counts as changed exactly if
/// `secrets_wo_version` has changed.
fn changed_keys<'a>(wanted: &'a Configs, present: &Configs, has_new_secrets_version: bool) -> Vec<&'a str> {
    let mut changed = Vec::new();
    for (key, value) in wanted {
        let is_changed = match present.get(key) {
            None => true,
            Some(old) if is_masked(old) => has_new_secrets_version,
            Some(old) => old != value,
        };
        if is_changed {
            changed.push(key.as_str());
        }
    }
    changed
}

/// Replaces each wanted secret that was already a secret in `prior` by its present value, unless Connect masks that.
fn keep_present_secrets(wanted: &mut Configs, prior: &ConnectorModel, plain: &Configs, present: &Configs) {
    for key in prior.secret_keys.known_elements() {
        let has_become_plain = plain.contains_key(key);
        if !has_become_plain
            && let Some(wanted_value) = wanted.get_mut(key)
            && let Some(present_value) = present.get(key)
            && !is_masked(present_value)
        {
            wanted_value.clone_from(present_value);
        }
    }
}

/// Computes the attribute `config` after a refresh. `present` must not include the keys of the known secrets.
fn refreshed_plain_configs(state: &ConnectorModel, present: Configs) -> BTreeMap<String, Field<String>> {
    // Drop the keys that Connect no longer has. A null value is never sent to Connect, so its key stays.
    let mut plain_configs = state.config.known().cloned().unwrap_or_default();
    plain_configs.retain(|key, value| value.is_null() || present.contains_key(key));

    // A value that was set outside Terraform may be a secret, so the state gets a placeholder for it.
    for (key, present_value) in present {
        let is_expected = match plain_configs.get(&key).and_then(Field::as_str) {
            // A masked value cannot be compared, and is taken to be unchanged.
            Some(state_value) => state_value == present_value || is_masked(&present_value),
            None => false,
        };
        if !is_expected {
            plain_configs.insert(key, NOT_SHOWN.into());
        }
    }
    plain_configs
}

/// Connect's validation of one key.
struct KeyValidation<'a> {
    key: &'a str,
    is_password: bool,
    /// These may quote secrets.
    problems: &'a [Value],
}

impl<'a> KeyValidation<'a> {
    /// Reads an entry such as `{"definition": {"type": "PASSWORD"}, "value": {"name": "db.password", "errors": ["…"]}}`.
    fn new(entry: &'a Value) -> Self {
        Self {
            key: entry["value"]["name"].as_str().unwrap_or_default(),
            is_password: entry["definition"]["type"] == "PASSWORD",
            problems: elements(&entry["value"]["errors"]),
        }
    }
}

/// The result of reading a connector.
pub(super) struct Refresh {
    /// The new state. `None` if the connector no longer exists.
    pub(super) state: Option<ConnectorModel>,
    pub(super) warning: Option<Diagnostic>,
}

/// Sends the requests about one connector. The errors that it returns as `String` have been cleared of secrets.
pub(super) struct Connector {
    client: ConnectClient,
    name: String,
    retry_timeout: Duration,
    values_to_redact: Vec<String>,
}

impl Connector {
    pub(super) fn new(client: ConnectClient, configured: &ConnectorModel, retry_timeout: Duration) -> Self {
        let secrets = configured.secrets_wo.entries().into_values().collect();
        Self { client, name: configured.name.text().to_owned(), retry_timeout, values_to_redact: secrets }
    }

    fn redact(&self, text: &str) -> String {
        // Connect trims values, so its messages quote the trimmed secret. The longest secret is replaced first, because it
        // may contain a shorter one.
        let mut secrets: Vec<_> =
            self.values_to_redact.iter().map(|secret| secret.trim()).filter(|secret| !secret.is_empty()).collect();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));

        let mut text = text.to_owned();
        for secret in secrets {
            text = text.replace(secret, "[hidden]");
        }
        text
    }

    fn describe(&self, failure: &ConnectError) -> String {
        self.redact(&failure.to_string())
    }

    /// Sends a request, and returns the body of the response, or `None` for a 404. Its error may quote secrets, and must be
    /// shown only through `describe`.
    async fn request(&self, method: &str, path: &str, body: Option<Value>) -> Result<Option<Value>, ConnectError> {
        self.client.call(method, path, body.as_ref(), self.retry_timeout).await
    }

    /// Sends a request to the connector's path, followed by `suffix`.
    async fn call(&self, method: &str, suffix: &str, body: Option<Value>) -> Result<Option<Value>, String> {
        let target = path("connectors", &self.name) + suffix;
        self.request(method, &target, body).await.map_err(|failure| self.describe(&failure))
    }

    /// Reads the connector's present configs. Returns `None` if it does not exist.
    async fn configs(&self) -> Result<Option<Configs>, String> {
        let Some(response) = self.call("GET", "/config", None).await? else { return Ok(None) };

        let mut configs = Configs::new();
        if let Value::Object(entries) = response {
            for (key, value) in entries {
                if let Value::String(value) = value {
                    configs.insert(key, value);
                }
            }
        }
        Ok(Some(configs))
    }

    /// The configs to send for a new connector, with its secrets and its name.
    fn wanted(&self, configured: &ConnectorModel) -> Configs {
        let mut wanted = configured.config.entries();
        wanted.extend(configured.secrets_wo.entries());
        wanted.insert("name".to_owned(), self.name.clone());
        wanted
    }

    /// Treats each present value that is not a plain config as a secret to redact. It may be an old password, which a stack
    /// trace can quote even after the update.
    fn remember_possible_secrets(&mut self, prior: &ConnectorModel, configured: &ConnectorModel, present: &Configs) {
        let prior_plain = prior.config.entries();
        let plain = configured.config.entries();
        for (key, value) in present {
            let is_plain = key == "name" || prior_plain.get(key) == Some(value) || plain.get(key) == Some(value);
            if !is_plain {
                self.values_to_redact.push(value.clone());
            }
        }
    }

    /// The configs to send for an existing connector, which keeps some of its present values.
    fn wanted_update(
        &self,
        prior: &ConnectorModel,
        configured: &ConnectorModel,
        present: &Configs,
    ) -> Result<Configs, String> {
        let mut wanted = self.wanted(configured);
        let plain = configured.config.entries();

        // An ephemeral secret may differ in each run, so secrets keep their present values until the version changes.
        if prior.secrets_wo_version == configured.secrets_wo_version {
            keep_present_secrets(&mut wanted, prior, &plain, present);
        }

        for (key, value) in wanted.iter_mut().filter(|(_, value)| *value == NOT_SHOWN) {
            match present.get(key) {
                Some(present_value) if !is_masked(present_value) => value.clone_from(present_value),
                _ => return Err(missing_value(key)),
            }
        }
        Ok(wanted)
    }

    /// Lets Connect validate the configs that an apply would send. `prior` is `None` for a new connector.
    pub(super) async fn validate(
        &mut self,
        prior: Option<&ConnectorModel>,
        configured: &ConnectorModel,
    ) -> Diagnostics {
        match prior {
            Some(prior) => self.validate_update(prior, configured).await,
            None => self.validate_creation(configured).await,
        }
    }

    async fn validate_creation(&self, configured: &ConnectorModel) -> Diagnostics {
        match self.request_validation(&self.wanted(configured), configured).await {
            Ok(result) => self.validation_diagnostics(&result, configured, &[]),
            Err(diagnostic) => diagnostic.into(),
        }
    }

    async fn validate_update(&mut self, prior: &ConnectorModel, configured: &ConnectorModel) -> Diagnostics {
        let present = match self.configs().await {
            Ok(present) => present.unwrap_or_default(),
            Err(problem) => return Diagnostic::warning("The connector was not validated", problem).into(),
        };
        self.remember_possible_secrets(prior, configured, &present);

        let wanted = match self.wanted_update(prior, configured, &present) {
            Ok(wanted) => wanted,
            Err(problem) => return invalid_attribute("config", problem).into(),
        };
        let has_new_secrets_version = prior.secrets_wo_version != configured.secrets_wo_version;
        let changed_keys = changed_keys(&wanted, &present, has_new_secrets_version);

        match self.request_validation(&wanted, configured).await {
            Ok(result) => self.validation_diagnostics(&result, configured, &changed_keys),
            Err(diagnostic) => diagnostic.into(),
        }
    }

    /// Sends the wanted configs to the validation of their connector class. Returns Connect's result for each key.
    async fn request_validation(&self, wanted: &Configs, configured: &ConnectorModel) -> Result<Value, Diagnostic> {
        let class = wanted.get(CLASS).map_or("", String::as_str);
        let target = path("connector-plugins", class) + "/config/validate";
        match self.request("PUT", &target, Some(json!(wanted))).await {
            Ok(result) => Ok(result.unwrap_or_default()),
            Err(failure) if failure.is_invalid_config() => {
                let could_not_plan = error("plan", configured, self.describe(&failure));
                Err(could_not_plan.at(AttributePath::root("config")))
            }
            // This is only a warning, because the same apply may create the workers.
            Err(failure) => Err(Diagnostic::warning("The connector was not validated", self.describe(&failure))),
        }
    }

    /// Reports the problems that Connect's validation has found, and the passwords that are not in `secrets_wo`.
    /// The problems are only warnings if a secret changes, because the same apply may make the new secret valid.
    fn validation_diagnostics(
        &self,
        result: &Value,
        configured: &ConnectorModel,
        changed_keys: &[&str],
    ) -> Diagnostics {
        let plain = configured.config.entries();
        let validations: Vec<_> = elements(&result["configs"]).iter().map(KeyValidation::new).collect();
        let password_keys: Vec<&str> =
            validations.iter().filter(|validation| validation.is_password).map(|validation| validation.key).collect();
        let changes_secret = changed_keys.iter().any(|key| !plain.contains_key(*key) || password_keys.contains(key));

        // The problems may quote a secret that is in `config`, so they wait until it is gone.
        if let Some(error) = plain_secrets::error(&configured.config, &password_keys) {
            return error.into();
        }

        let mut diagnostics = Diagnostics::new();
        for KeyValidation { key, problems, .. } in validations {
            for problem in problems.iter().filter_map(Value::as_str) {
                let problem = format!("{key}: {}", self.redact(problem));
                diagnostics.push(if changes_secret {
                    let detail = format!("{problem}\nThe same apply may make the new secret valid. If not, it fails.");
                    Diagnostic::warning("The connector is validated during the apply", detail)
                } else {
                    invalid_attribute("config", problem)
                });
            }
        }
        diagnostics
    }

    /// The keys that the connector's class declares as passwords. None if Connect does not list its configs.
    pub(super) async fn password_keys(&self, configured: &ConnectorModel) -> Result<Vec<String>, String> {
        let Some(class) = configured.config.entries().remove(CLASS) else { return Ok(Vec::new()) };
        let target = path("connector-plugins", &class) + "/config";
        let definitions = self.request("GET", &target, None).await.map_err(|failure| self.describe(&failure))?;

        let definitions = definitions.unwrap_or_default();
        let passwords = elements(&definitions).iter().filter(|definition| definition["type"] == "PASSWORD");
        Ok(passwords.filter_map(|definition| definition["name"].as_str()).map(str::to_owned).collect())
    }

    /// Fails if `config` has a secret, which the plan has missed because it did not reach Connect.
    async fn refuse_plain_secrets(&self, configured: &ConnectorModel) -> Result<(), String> {
        let password_keys = self.password_keys(configured).await?;
        let password_keys: Vec<_> = password_keys.iter().map(String::as_str).collect();
        let keys = plain_secrets::find(&configured.config, &password_keys);
        if keys.is_empty() { Ok(()) } else { Err(plain_secrets::message(&keys)) }
    }

    /// Reads the connector, and warns if it has failed.
    pub(super) async fn refresh(&self, state: ConnectorModel) -> Result<Refresh, String> {
        let Some(mut present) = self.configs().await? else { return Ok(Refresh { state: None, warning: None }) };
        let status = self.call("GET", "/status", None).await?.unwrap_or_default();

        // The name is always among the present configs, even if the user did not write it there.
        if !state.config.entries().contains_key("name") {
            present.remove("name");
        }

        // Secrets must not reach `config`, so they are taken out. The state lists the keys of those that Connect still has.
        let mut present_secret_keys = Vec::new();
        for key in state.secret_keys.known_elements() {
            let secret = present.remove(key);
            if secret.is_some() {
                present_secret_keys.push(key);
            }
        }
        let secret_keys = present_secret_keys.into_iter().collect();
        let plain_configs = refreshed_plain_configs(&state, present);

        let is_paused = match status["connector"]["state"].as_str() {
            Some(connector_state) => matches!(connector_state, "PAUSED" | "STOPPED"),
            None => state.paused.is_true(),
        };
        let state =
            ConnectorModel { config: Field::Known(plain_configs), secret_keys, paused: is_paused.into(), ..state };
        Ok(Refresh { state: Some(state), warning: self.failure_warning(&status) })
    }

    fn failure_warning(&self, status: &Value) -> Option<Diagnostic> {
        if !instances(status).any(|instance| instance["state"] == "FAILED") {
            return None;
        }
        let detail = format!("GET {}/status at a worker has the cause.", path("connectors", &self.name));
        Some(Diagnostic::warning(format!("Connector {:?} or one of its tasks has failed", self.name), detail))
    }

    pub(super) async fn create(&self, configured: &ConnectorModel) -> Result<(), String> {
        if self.configs().await?.is_some() {
            return Err(format!("It already exists. To manage it here: terraform import ADDRESS {}", self.name));
        }

        self.refuse_plain_secrets(configured).await?;

        let mut body = json!({"name": self.name, "config": self.wanted(configured)});
        if configured.paused.is_true() {
            body["initial_state"] = json!("PAUSED");
        }

        let Err(failure) = self.request("POST", "/connectors", Some(body)).await else { return Ok(()) };
        // A duplicate with the wanted configs is a success: an earlier attempt created it, and the response was lost.
        if failure.is_duplicate() && self.configs().await? == Some(self.wanted(configured)) {
            return Ok(());
        }
        Err(self.describe(&failure))
    }

    /// Updates the connector, and restarts it or its tasks if they have failed.
    ///
    /// The caller stores `secret_keys_after_failure` as `secret_keys` if this update or the wait after it fails. The secrets that
    /// may have been replaced are removed from it. The next apply then sets them again, even if `secrets_wo_version` is
    /// unchanged.
    pub(super) async fn update(
        &mut self,
        prior: &ConnectorModel,
        configured: &ConnectorModel,
        secret_keys_after_failure: &mut Field<StringSet>,
    ) -> Result<(), String> {
        let present = self.configs().await?.unwrap_or_default();
        self.remember_possible_secrets(prior, configured, &present);
        let wanted = self.wanted_update(prior, configured, &present)?;
        self.refuse_plain_secrets(configured).await?;

        // A pause comes before the new configs, and a resume after them. So a connector that is being paused never runs with
        // the new configs, and one that is being resumed never runs with the old ones.
        if configured.paused.is_true() {
            self.call("PUT", "/pause", None).await?;
        }

        if wanted != present {
            self.put_configs(&wanted, &present, secret_keys_after_failure).await?;
        }

        if !configured.paused.is_true() {
            self.call("PUT", "/resume", None).await?;
        }
        self.call("POST", "/restart?includeTasks=true&onlyFailed=true", None).await?;
        Ok(())
    }

    /// Sends the wanted configs, and removes the secrets that this may have replaced from `secret_keys`.
    async fn put_configs(
        &self,
        wanted: &Configs,
        present: &Configs,
        secret_keys: &mut Field<StringSet>,
    ) -> Result<(), String> {
        let target = path("connectors", &self.name) + "/config";
        let result = self.request("PUT", &target, Some(json!(wanted))).await;

        // Connect may have stored the configs despite an error, unless it has rejected them as invalid.
        let was_rejected = result.as_ref().is_err_and(ConnectError::is_invalid_config);
        if !was_rejected {
            let unchanged_keys = secret_keys.known_elements().filter(|key| wanted.get(*key) == present.get(*key));
            *secret_keys = unchanged_keys.collect();
        }
        result.map_err(|failure| self.describe(&failure))?;
        Ok(())
    }

    pub(super) async fn delete(&self) -> Result<(), String> {
        let target = path("connectors", &self.name);
        self.request("DELETE", &target, None).await.map_err(|failure| self.describe(&failure))?;
        Ok(())
    }

    /// Waits until the connector and its tasks run or are paused. Returns a warning if it gets no tasks.
    pub(super) async fn wait(&self, is_paused: bool) -> Result<Option<Diagnostic>, String> {
        let started_at = Instant::now();
        let timeout = self.retry_timeout.max(MIN_WAIT_TIMEOUT);
        let mut last_status = Value::Null;
        let mut unchanged_since = started_at;

        loop {
            let status = self.call("GET", "/status", None).await?.unwrap_or_default();
            if status != last_status {
                last_status = status;
                unchanged_since = Instant::now();
            }

            match progress(&last_status, unchanged_since.elapsed(), is_paused) {
                Progress::Pending => {}
                Progress::Done => return Ok(None),
                Progress::DoneWithoutTasks => {
                    let summary = format!("Connector {:?} has no tasks", self.name);
                    return Ok(Some(Diagnostic::warning(summary, "It runs, but has found no work yet.")));
                }
                Progress::Failed(instance) => return Err(self.describe_failed(instance)),
            }

            if started_at.elapsed() >= timeout {
                return Err(timeout_message(&last_status, target_state(is_paused)));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn describe_failed(&self, instance: &Value) -> String {
        let subject = match instance["id"].as_i64() {
            Some(id) => format!("Task {id}"),
            None => "The connector".to_owned(),
        };
        let trace = self.redact(instance["trace"].as_str().unwrap_or_default());
        format!("{subject} has failed:\n\n{trace}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_of_other_distributions_are_recognized() {
        assert!(["****************", "[hidden]", "••••"].into_iter().all(is_masked));
        assert!(!["*", ".*", "", "hidden"].into_iter().any(is_masked));
    }
}
