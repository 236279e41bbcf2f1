//! `/config` and `/mode` of the whole registry (an empty scope), of a context, or of a subject.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Action, Answer, Handler, Response, wrong_method};
use crate::model::record::{Mode, SubjectConfig};
use crate::model::{ApiError, RegistryRecord, subject};

/// These settings are refused, because ignoring them could leave fields unencrypted without a notice.
const UNSUPPORTED: [&str; 4] = ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

impl Handler<'_> {
    /// All users may read the settings of the whole registry.
    fn authorize_setting(&self, scope: &str) -> Result<(), ApiError> {
        match self.request.method() {
            "GET" if scope.is_empty() => Ok(()),
            "GET" => self.require(Action::Read, scope),
            "PUT" | "DELETE" => self.require(Action::Configure, scope).and_then(|()| subject::check(scope)),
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
                return shown.map(|config| json!(config).into()).ok_or(ApiError::new(40408, message));
            }
            "PUT" => {
                let (body, change) = self.config_change()?;
                self.authorize_alias(&scope, &change)?;
                (body, Some(change.or(own.unwrap_or(&SubjectConfig::default()))))
            }
            _ => (json!(shown.ok_or_else(|| ApiError::no_subject(&scope))?), None),
        };
        self.require_writable(&scope)?;
        let record = (own != value.as_ref()).then_some(RegistryRecord::Config { subject: scope, value });
        Ok(Response::changing(body, record.into_iter().collect()))
    }

    /// An alias leads the requests of all users to its target, so it is a setting of the target too.
    fn authorize_alias(&self, scope: &str, change: &SubjectConfig) -> Result<(), ApiError> {
        let alias = change.alias.as_deref().filter(|alias| !alias.is_empty());
        let target = alias.map(|alias| subject::qualified(alias, subject::context_of(scope)));
        match target.filter(|target| self.alias_target(scope).as_ref() != Some(target)) {
            Some(target) => self.require(Action::Configure, &target),
            None => Ok(()),
        }
    }

    /// The response, in which the level is named `compatibility` as in the request, and the change.
    fn config_change(&self) -> Result<(Value, SubjectConfig), ApiError> {
        let given = Value::from(self.request.json::<Map<_, _>>()?);
        if let Some(name) = UNSUPPORTED.into_iter().find(|name| !given[name].is_null()) {
            return Err(ApiError::not_permitted(format!(
                "{name} is not supported; register metadata and rules with each schema."
            )));
        }
        let level = Some(&given["compatibility"])
            .filter(|level| !level.is_null())
            .map(|level| level.as_str().unwrap_or_default().parse());
        let level = level
            .transpose()
            .map_err(|reason| ApiError::new(42203, format!("Invalid compatibility level: {reason}")))?;
        let others = json!({"alias": given["alias"], "normalize": given["normalize"], "compatibilityGroup": given["compatibilityGroup"]});
        let others = SubjectConfig::deserialize(others)
            .map_err(|error| ApiError::new(422, format!("Invalid config: {error}")))?;
        others.alias.as_deref().map(subject::check).transpose()?;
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
                (shown.ok_or(ApiError::new(40409, message))?, own)
            }
            "PUT" => self.new_mode(&scope).map(|mode| (mode, Some(mode)))?,
            _ => (shown.ok_or_else(|| ApiError::no_subject(&scope))?, None),
        };
        let record = (own != value).then_some(RegistryRecord::Mode { subject: scope, value });
        Ok(Response::changing(json!({"mode": shown}), record.into_iter().collect()))
    }

    fn new_mode(&self, scope: &str) -> Result<Mode, ApiError> {
        let name = self.request.json::<Value>()?["mode"].as_str().map(str::to_ascii_uppercase);
        let invalid = |_| {
            ApiError::new(42204, "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.")
        };
        let mode = Mode::deserialize(json!(name)).map_err(invalid)?;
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
