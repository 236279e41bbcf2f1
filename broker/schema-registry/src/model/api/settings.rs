//! `/config` and `/mode`. A setting belongs to a *scope*: a subject, a context, or the whole registry, whose name is empty.
//! A scope without a setting of its own inherits that of the next wider one.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Action, Answer, Handler, Response, wrong_method};
use crate::model::record::{Mode, SubjectConfig};
use crate::model::{ApiError, RegistryRecord, code, subject};

/// These settings are refused. They can carry rules for encryption, so ignoring them could silently leave fields unencrypted.
const UNSUPPORTED_SETTINGS: [&str; 4] = ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

struct ConfigChange {
    /// The settings to change. Those that are not set keep their values.
    settings: SubjectConfig,
    /// The response repeats the settings.
    response_body: Value,
}

impl Handler<'_> {
    /// Checks the client's rights, and refuses all methods but GET, PUT and DELETE. All users may read the whole registry's settings.
    fn authorize_setting(&self, scope: &str) -> Result<(), ApiError> {
        match self.request.method() {
            "GET" if scope == subject::WHOLE_REGISTRY => Ok(()),
            "GET" => self.require(Action::Read, scope),
            "PUT" | "DELETE" => {
                self.require(Action::Configure, scope)?;
                subject::check(scope)
            }
            _ => Err(wrong_method()),
        }
    }

    /// Whether the response includes inherited settings and defaults.
    fn inherits(&self, scope: &str) -> bool {
        scope == subject::WHOLE_REGISTRY || self.request.flag("defaultToGlobal")
    }

    pub(super) fn config(&self, scope: String) -> Answer {
        self.authorize_setting(&scope)?;
        match self.request.method() {
            "GET" => self.get_config(&scope),
            "PUT" => self.put_config(scope),
            "DELETE" => self.delete_config(scope),
            _ => Err(wrong_method()),
        }
    }

    fn get_config(&self, scope: &str) -> Answer {
        let message = format!("Subject '{scope}' does not have subject-level compatibility configured");
        let config = self.shown_config(scope).ok_or(ApiError::new(code::NO_SUBJECT_CONFIG, message))?;
        Ok(json!(config).into())
    }

    fn put_config(&self, scope: String) -> Answer {
        let ConfigChange { settings, response_body } = self.config_change()?;
        self.authorize_alias(&scope, &settings)?;
        let config = match self.state.configs.get(&scope) {
            Some(old_config) => settings.or(old_config),
            None => settings,
        };
        self.set_config(scope, Some(config), response_body)
    }

    fn delete_config(&self, scope: String) -> Answer {
        let old_config = self.shown_config(&scope).ok_or_else(|| ApiError::no_subject(&scope))?;
        self.set_config(scope, None, json!(old_config))
    }

    /// The config for the response. `None` if the scope has no config of its own and inherited settings are not wanted.
    fn shown_config(&self, scope: &str) -> Option<SubjectConfig> {
        if self.inherits(scope) {
            Some(self.state.effective_config(scope))
        } else {
            self.state.configs.get(scope).cloned()
        }
    }

    /// Sets the scope's own config, or removes it with `None`, and answers with `body`. An unchanged config needs no record.
    fn set_config(&self, scope: String, value: Option<SubjectConfig>, body: Value) -> Answer {
        self.require_writable(&scope)?;
        if self.state.configs.get(&scope) == value.as_ref() {
            return Ok(body.into());
        }
        Ok(Response::changing(body, vec![RegistryRecord::Config { subject: scope, value }]))
    }

    /// A new alias needs the right to configure its target, because the alias redirects the requests of all users to the target.
    fn authorize_alias(&self, scope: &str, change: &SubjectConfig) -> Result<(), ApiError> {
        let Some(alias) = change.alias.as_deref().filter(|alias| !alias.is_empty()) else { return Ok(()) };
        let target = subject::qualified(alias, subject::context_of(scope));
        let is_unchanged = self.alias_target(scope).as_ref() == Some(&target);
        if is_unchanged { Ok(()) } else { self.require(Action::Configure, &target) }
    }

    fn config_change(&self) -> Result<ConfigChange, ApiError> {
        let request_body = Value::from(self.request.json::<Map<_, _>>()?);
        if let Some(name) = UNSUPPORTED_SETTINGS.into_iter().find(|name| !request_body[name].is_null()) {
            return Err(ApiError::not_permitted(format!(
                "{name} is not supported; register metadata and rules with each schema."
            )));
        }

        // The level is parsed on its own, because its field has another name here than in `SubjectConfig`.
        let level = match &request_body["compatibility"] {
            Value::Null => None,
            name => {
                let level = name.as_str().unwrap_or_default().parse().map_err(|reason| {
                    ApiError::new(code::INVALID_LEVEL, format!("Invalid compatibility level: {reason}"))
                })?;
                Some(level)
            }
        };

        let other_fields = json!({
            "alias": request_body["alias"],
            "normalize": request_body["normalize"],
            "compatibilityGroup": request_body["compatibilityGroup"],
        });
        let other_settings = SubjectConfig::deserialize(other_fields)
            .map_err(|error| ApiError::new(422, format!("Invalid config: {error}")))?;
        if let Some(alias) = &other_settings.alias {
            subject::check(alias)?;
        }

        let mut response_body = json!(other_settings);
        if level.is_some() {
            response_body["compatibility"] = json!(level);
        }
        Ok(ConfigChange { settings: SubjectConfig { compatibility_level: level, ..other_settings }, response_body })
    }

    pub(super) fn mode(&self, scope: String) -> Answer {
        self.authorize_setting(&scope)?;
        match self.request.method() {
            "GET" => {
                let message = format!("Subject '{scope}' does not have subject-level mode configured");
                let mode = self.shown_mode(&scope).ok_or(ApiError::new(code::NO_SUBJECT_MODE, message))?;
                Ok(json!({"mode": mode}).into())
            }
            "PUT" => {
                let mode = self.new_mode(&scope)?;
                Ok(self.set_mode(scope, Some(mode), json!({"mode": mode})))
            }
            "DELETE" => {
                let old_mode = self.shown_mode(&scope).ok_or_else(|| ApiError::no_subject(&scope))?;
                Ok(self.set_mode(scope, None, json!({"mode": old_mode})))
            }
            _ => Err(wrong_method()),
        }
    }

    fn shown_mode(&self, scope: &str) -> Option<Mode> {
        if self.inherits(scope) { Some(self.state.effective_mode(scope)) } else { self.state.modes.get(scope).copied() }
    }

    /// Sets the scope's own mode, or removes it with `None`, and answers with `body`. An unchanged mode needs no record.
    fn set_mode(&self, scope: String, value: Option<Mode>, body: Value) -> Response {
        if self.state.modes.get(&scope).copied() == value {
            return body.into();
        }
        Response::changing(body, vec![RegistryRecord::Mode { subject: scope, value }])
    }

    /// Parses the mode in the body of a PUT, and checks that the scope may change to it.
    fn new_mode(&self, scope: &str) -> Result<Mode, ApiError> {
        let name = self.request.json::<Value>()?["mode"].as_str().map(str::to_ascii_uppercase);
        let mode = Mode::deserialize(json!(name)).map_err(|_| {
            ApiError::new(
                code::INVALID_MODE,
                "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.",
            )
        })?;

        if mode == Mode::Import && self.state.modes.get(scope) != Some(&Mode::Import) {
            self.check_start_of_import(scope)?;
        }
        Ok(mode)
    }

    fn check_start_of_import(&self, scope: &str) -> Result<(), ApiError> {
        // An import chooses ids, which all subjects share, so it needs the right for the whole registry. That holds even if the
        // scope already inherits the import mode, because a mode of its own would outlast the inherited one.
        self.require(Action::Configure, subject::WHOLE_REGISTRY)?;

        let may_have_versions = self.request.flag("force") || self.state.effective_mode(scope) == Mode::Import;
        if !may_have_versions && self.state.entries_in(scope).any(|entry| !entry.value.deleted) {
            return Err(ApiError::not_permitted("Cannot import since found existing subjects; force=true allows it."));
        }
        Ok(())
    }
}
