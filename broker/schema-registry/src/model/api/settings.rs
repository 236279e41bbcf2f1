//! `/config` and `/mode` of the whole registry (an empty scope), of a context, or of a subject.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Action, Answer, Handler, Response, wrong_method};
use crate::model::record::{Mode, SubjectConfig};
use crate::model::{ApiError, RegistryRecord, code, subject};

/// These settings are refused, because ignoring them could leave fields unencrypted without a notice.
const UNSUPPORTED: [&str; 4] = ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

impl Handler<'_> {
    /// All users may read the settings of the whole registry.
    fn authorize_setting(&self, scope: &str) -> Result<(), ApiError> {
        match self.request.method() {
            "GET" if scope.is_empty() => Ok(()),
            "GET" => self.require(Action::Read, scope),
            "PUT" | "DELETE" => {
                self.require(Action::Configure, scope)?;
                subject::check(scope)
            }
            _ => Err(wrong_method()),
        }
    }

    fn inherits(&self, scope: &str) -> bool {
        scope.is_empty() || self.request.flag("defaultToGlobal")
    }

    pub(super) fn config(&self, scope: String) -> Answer {
        self.authorize_setting(&scope)?;
        let own = self.state.configs.get(&scope);
        let shown = if self.inherits(&scope) { Some(self.state.effective_config(&scope)) } else { own.cloned() };

        let (body, value) = match self.request.method() {
            "GET" => {
                let message = format!("Subject '{scope}' does not have subject-level compatibility configured");
                return shown.map(|config| json!(config).into()).ok_or(ApiError::new(code::NO_SUBJECT_CONFIG, message));
            }
            "PUT" => {
                let (body, change) = self.config_change()?;
                self.authorize_alias(&scope, &change)?;
                (body, Some(change.or(own.unwrap_or(&SubjectConfig::default()))))
            }
            _ => (json!(shown.ok_or_else(|| ApiError::no_subject(&scope))?), None),
        };

        self.require_writable(&scope)?;
        if own == value.as_ref() {
            return Ok(body.into());
        }
        Ok(Response::changing(body, vec![RegistryRecord::Config { subject: scope, value }]))
    }

    /// An alias leads the requests of all users to its target, so it is a setting of the target too.
    fn authorize_alias(&self, scope: &str, change: &SubjectConfig) -> Result<(), ApiError> {
        let Some(alias) = change.alias.as_deref().filter(|alias| !alias.is_empty()) else { return Ok(()) };
        let target = subject::qualified(alias, subject::context_of(scope));
        let is_unchanged = self.alias_target(scope).as_ref() == Some(&target);
        if is_unchanged { Ok(()) } else { self.require(Action::Configure, &target) }
    }

    /// The response, in which the level is named `compatibility` as in the request, and the change.
    fn config_change(&self) -> Result<(Value, SubjectConfig), ApiError> {
        let given = Value::from(self.request.json::<Map<_, _>>()?);
        if let Some(name) = UNSUPPORTED.into_iter().find(|name| !given[name].is_null()) {
            return Err(ApiError::not_permitted(format!(
                "{name} is not supported; register metadata and rules with each schema."
            )));
        }

        let level = match &given["compatibility"] {
            Value::Null => None,
            name => {
                let parsed = name.as_str().unwrap_or_default().parse();
                Some(parsed.map_err(|reason| {
                    ApiError::new(code::INVALID_LEVEL, format!("Invalid compatibility level: {reason}"))
                })?)
            }
        };

        let others = json!({
            "alias": given["alias"],
            "normalize": given["normalize"],
            "compatibilityGroup": given["compatibilityGroup"],
        });
        let others = SubjectConfig::deserialize(others)
            .map_err(|error| ApiError::new(422, format!("Invalid config: {error}")))?;
        if let Some(alias) = &others.alias {
            subject::check(alias)?;
        }

        let mut body = json!(others);
        if level.is_some() {
            body["compatibility"] = json!(level);
        }
        Ok((body, SubjectConfig { compatibility_level: level, ..others }))
    }

    pub(super) fn mode(&self, scope: String) -> Answer {
        self.authorize_setting(&scope)?;
        let own = self.state.modes.get(&scope).copied();
        let shown = if self.inherits(&scope) { Some(self.state.effective_mode(&scope)) } else { own };

        let (shown, value) = match self.request.method() {
            "GET" => {
                let message = format!("Subject '{scope}' does not have subject-level mode configured");
                (shown.ok_or(ApiError::new(code::NO_SUBJECT_MODE, message))?, own)
            }
            "PUT" => {
                let mode = self.new_mode(&scope)?;
                (mode, Some(mode))
            }
            _ => (shown.ok_or_else(|| ApiError::no_subject(&scope))?, None),
        };

        let body = json!({"mode": shown});
        if own == value {
            return Ok(body.into());
        }
        Ok(Response::changing(body, vec![RegistryRecord::Mode { subject: scope, value }]))
    }

    fn new_mode(&self, scope: &str) -> Result<Mode, ApiError> {
        let name = self.request.json::<Value>()?["mode"].as_str().map(str::to_ascii_uppercase);
        let mode = Mode::deserialize(json!(name)).map_err(|_| {
            ApiError::new(
                code::INVALID_MODE,
                "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.",
            )
        })?;

        if mode == Mode::Import && self.state.modes.get(scope) != Some(&Mode::Import) {
            // An import chooses ids, which all subjects share. A subject's own mode also outlasts that of the registry.
            self.require(Action::Configure, "")?;
            let is_allowed = self.request.flag("force") || self.state.effective_mode(scope) == Mode::Import;
            if !is_allowed && self.state.entries_in(scope).any(|entry| !entry.value.deleted) {
                return Err(ApiError::not_permitted(
                    "Cannot import since found existing subjects; force=true allows it.",
                ));
            }
        }
        Ok(mode)
    }
}
