//! `lockgate_namespace`: the names that begin with one prefix and belong to one team, with their owners, limits and rules.
//!
//! A plan sends its change as a dry run, to show the brokers' warnings before the apply.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_client::ErrorCode;
use lockgate_client::admin::{
    AlterMode, ConfigRule, Namespace, NamespaceLimits, NamespaceRequest, NamespaceStatus, TopicRules,
};
use lockgate_tfplugin::{
    Attribute, Diagnostic, Diagnostics, Field, Number, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
    StringSet, Type, TypedValue, model,
};
use tonic::async_trait;

use super::refusals::{Cause, NAMESPACE_OVERLAP_PHRASE, unchecked_warning};
use super::{connection_for_change, connection_for_read, invalid_attribute, private_state, unreachable_warning};
use crate::session::{ChangeKind, PlanConnection, Session};

const MAX_WARNING_LINES: usize = 20;

model! {
    pub(crate) struct NamespaceModel {
        prefix: Field<String>,
        owners: Field<StringSet>,
        limits: Field<LimitsModel>,
        topics: Field<TopicsModel>,
        report_only: Field<bool>,
        owners_may_purge: Field<bool>,
    }
}

model! {
    pub(crate) struct LimitsModel {
        partitions: Field<Number>,
        groups: Field<Number>,
        transactional_ids: Field<Number>,
        acls: Field<Number>,
    }
}

model! {
    pub(crate) struct TopicsModel {
        name_pattern: Field<String>,
        exempt: Field<StringSet>,
        configs: Field<BTreeMap<String, Field<RuleModel>>>,
    }
}

model! {
    pub(crate) struct RuleModel {
        min: Field<Number>,
        max: Field<Number>,
        one_of: Field<StringSet>,
    }
}

fn known_strings(field: &Field<StringSet>) -> BTreeSet<String> {
    field.known_elements().map(str::to_owned).collect()
}

/// Converts strings to a set attribute, which is null if there are none.
fn set_field(values: &BTreeSet<String>) -> Field<StringSet> {
    if values.is_empty() { Field::Null } else { values.iter().map(String::as_str).collect() }
}

/// Whether the limit is known, and is not a whole number of at least 0.
fn is_invalid_limit(limit: &Field<Number>) -> bool {
    let Some(number) = limit.known() else { return false };
    number.as_i64().is_none_or(|count| count < 0)
}

/// Whether the `min` or `max` of a rule is known, and is not a whole number.
fn is_invalid_bound(bound: &Field<Number>) -> bool {
    bound.known().is_some() && bound.as_i64().is_none()
}

impl LimitsModel {
    fn spec(&self) -> NamespaceLimits {
        let count = |field: &Field<Number>| field.as_i64().and_then(|number| u64::try_from(number).ok());
        NamespaceLimits {
            partitions: count(&self.partitions),
            groups: count(&self.groups),
            transactional_ids: count(&self.transactional_ids),
            acls: count(&self.acls),
        }
    }

    fn from_spec(limits: &NamespaceLimits) -> Self {
        let count = |limit: Option<u64>| limit.and_then(|limit| i64::try_from(limit).ok()).into();
        Self {
            partitions: count(limits.partitions),
            groups: count(limits.groups),
            transactional_ids: count(limits.transactional_ids),
            acls: count(limits.acls),
        }
    }

    fn has_invalid_limit(&self) -> bool {
        let limits = [&self.partitions, &self.groups, &self.transactional_ids, &self.acls];
        limits.into_iter().any(is_invalid_limit)
    }
}

impl TopicsModel {
    fn spec(&self) -> TopicRules {
        let mut configs = BTreeMap::new();
        if let Some(rules) = self.configs.known() {
            for (name, rule) in rules {
                let Some(rule) = rule.known() else { continue };
                let spec =
                    ConfigRule { min: rule.min.as_i64(), max: rule.max.as_i64(), one_of: known_strings(&rule.one_of) };
                configs.insert(name.clone(), spec);
            }
        }

        TopicRules { name_pattern: self.name_pattern.known().cloned(), exempt: known_strings(&self.exempt), configs }
    }

    fn from_spec(topics: &TopicRules) -> Self {
        let mut configs = BTreeMap::new();
        for (name, rule) in &topics.configs {
            let model = RuleModel { min: rule.min.into(), max: rule.max.into(), one_of: set_field(&rule.one_of) };
            configs.insert(name.clone(), Field::Known(model));
        }

        Self {
            name_pattern: topics.name_pattern.clone().into(),
            exempt: set_field(&topics.exempt),
            configs: if configs.is_empty() { Field::Null } else { Field::Known(configs) },
        }
    }

    fn has_invalid_bound(&self) -> bool {
        let Some(rules) = self.configs.known() else { return false };
        rules.values().filter_map(Field::known).any(|rule| is_invalid_bound(&rule.min) || is_invalid_bound(&rule.max))
    }
}

impl NamespaceModel {
    fn spec(&self) -> Namespace {
        let limits = self.limits.known().cloned().unwrap_or_default();
        let topics = self.topics.known().cloned().unwrap_or_default();
        Namespace {
            prefix: self.prefix.text().to_owned(),
            owners: known_strings(&self.owners),
            limits: limits.spec(),
            topics: topics.spec(),
            report_only: self.report_only.is_true(),
            owners_may_purge: Some(self.owners_may_purge.is_true()),
        }
    }

    /// Updates the state with the cluster's values. An attribute that already has the same meaning keeps its spelling, so
    /// that an empty list, for example, does not become null.
    fn refreshed(mut self, in_cluster: &Namespace) -> Self {
        let in_state = self.spec();
        // `owners` is required, so it is null only after an import.
        if in_state.owners != in_cluster.owners || self.owners.is_null() {
            self.owners = in_cluster.owners.iter().map(String::as_str).collect();
        }
        if in_state.limits != in_cluster.limits {
            self.limits = Field::Known(LimitsModel::from_spec(&in_cluster.limits));
        }
        if in_state.topics != in_cluster.topics {
            self.topics = Field::Known(TopicsModel::from_spec(&in_cluster.topics));
        }
        if self.owners_may_purge.is_true() != in_cluster.owners_may_purge.unwrap_or_default() {
            self.owners_may_purge = in_cluster.owners_may_purge.into();
        }

        self.report_only = in_cluster.report_only.into();
        self
    }

    fn create_request(&self, mode: AlterMode) -> NamespaceRequest {
        NamespaceRequest::Create { namespace: self.spec(), dry_run: mode == AlterMode::ValidateOnly }
    }

    fn update_request(&self, mode: AlterMode) -> NamespaceRequest {
        NamespaceRequest::Update { namespace: self.spec(), dry_run: mode == AlterMode::ValidateOnly }
    }
}

pub(crate) struct NamespaceResource {
    session: Session,
}

#[async_trait]
impl Resource for NamespaceResource {
    type Model = NamespaceModel;

    fn type_name(&self) -> &'static str {
        "lockgate_namespace"
    }

    fn schema(&self) -> Schema {
        let number = |name, description| Attribute::optional(name, Type::Number, description);
        let limits = vec![
            number("partitions", "Partitions of its topics, and of deleted ones until their purge."),
            number("groups", "Groups of all kinds."),
            number("transactional_ids", "Transactional ids."),
            number("acls", "ACLs inside it beyond which its owners create none. By default 1,000."),
        ];

        let rule = vec![
            number("min", "The lowest value."),
            number("max", "The highest value. -1 counts as unlimited, and so exceeds it."),
            Attribute::optional("one_of", Type::string_set(), "The allowed values."),
        ];
        let topics = vec![
            Attribute::optional(
                "name_pattern",
                Type::String,
                "A regular expression that the whole name of a new topic has to match.",
            ),
            Attribute::optional(
                "exempt",
                Type::string_set(),
                "Regular expressions of names to which these rules do not apply.",
            ),
            Attribute::optional_map("configs", rule, "Rules for the effective values of topic configs, by name."),
        ];

        Schema::new(
            "The topics, groups, transactional ids and subjects that begin with one prefix. Its owners have all rights inside it and \
             grant access with ACLs, and the brokers enforce its limits and rules. Destroying it deletes no topic and no ACL.",
            vec![
                Attribute::required("prefix", Type::String, "How the names begin, such as `payments.`.")
                    .replaces_on_change(),
                Attribute::required("owners", Type::string_set(), "Principals, as `User:NAME` or `Group:NAME`."),
                Attribute::nested("limits", limits, "Limits for the whole namespace."),
                Attribute::nested("topics", topics, "Rules for its topics."),
                Attribute::optional(
                    "report_only",
                    Type::Bool,
                    "Log violations of rules and limits instead of refusing them. Default `false`.",
                )
                .default(false),
                Attribute::optional(
                    "owners_may_purge",
                    Type::Bool,
                    "Let its owners purge its deleted topics. Default `false`.",
                ),
            ],
        )
    }

    fn validate(&self, config: &NamespaceModel) -> Diagnostics {
        let mut diagnostics = Diagnostics::new();
        if config.limits.known().is_some_and(LimitsModel::has_invalid_limit) {
            diagnostics.push(invalid_attribute("limits", "A limit must be a whole number from 0."));
        }
        if config.topics.known().is_some_and(TopicsModel::has_invalid_bound) {
            diagnostics.push(invalid_attribute("topics", "min and max must be whole numbers."));
        }
        diagnostics
    }

    async fn plan(&self, plan: &mut ResourcePlan<NamespaceModel>, _: &mut PrivateState) -> Diagnostics {
        if let Some(prior) = &plan.prior
            && plan.has_changes()
        {
            self.register_changed_rules(prior);
        }

        // A replacement needs no preview here, because Terraform plans it again as a creation.
        let needs_preview = plan.has_changes() && plan.requires_replace.is_empty() && plan.state.is_wholly_known();
        if !needs_preview {
            return Diagnostics::new();
        }

        let mut diagnostics = unreachable_warning(&self.session, plan).await;
        let request = if plan.is_create() {
            plan.state.create_request(AlterMode::ValidateOnly)
        } else {
            plan.state.update_request(AlterMode::ValidateOnly)
        };
        diagnostics.extend(self.preview(&request).await);
        diagnostics
    }

    async fn plan_destroy(&self, prior: &NamespaceModel, _: &mut PrivateState) -> Diagnostics {
        self.register_changed_rules(prior);
        self.preview(&NamespaceRequest::Delete { prefix: prior.prefix.text().to_owned(), dry_run: true }).await
    }

    async fn read(&self, state: NamespaceModel, private: PrivateState) -> ResourceOutcome<NamespaceModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        let status = connection.admin.cached_namespace(state.prefix.text()).await;
        match status {
            Ok(Some(status)) => {
                ResourceOutcome::new(Some(state.refreshed(&status.namespace)), private_state(&connection, private))
            }
            Ok(None) => ResourceOutcome::new(None, private),
            Err(error) => {
                let error =
                    Diagnostic::error(format!("Could not read namespace {:?}", state.prefix.text()), error.to_string());
                ResourceOutcome::new(Some(state), private).with(error)
            }
        }
    }

    async fn create(&self, planned: NamespaceModel, _config: NamespaceModel) -> ResourceOutcome<NamespaceModel> {
        let request = planned.create_request(AlterMode::Apply);
        match self.change("create", planned.prefix.text(), request, &PrivateState::default()).await {
            Ok(new_private) => ResourceOutcome::new(Some(planned), new_private),
            Err(error) => ResourceOutcome::not_created(error),
        }
    }

    async fn update(
        &self,
        prior: NamespaceModel,
        planned: NamespaceModel,
        _config: NamespaceModel,
        private: PrivateState,
    ) -> ResourceOutcome<NamespaceModel> {
        let request = planned.update_request(AlterMode::Apply);
        match self.change("update", planned.prefix.text(), request, &private).await {
            Ok(new_private) => ResourceOutcome::new(Some(planned), new_private),
            Err(error) => ResourceOutcome::new(Some(prior), private).with(error),
        }
    }

    async fn delete(&self, prior: NamespaceModel, private: PrivateState) -> ResourceOutcome<NamespaceModel> {
        let request = NamespaceRequest::Delete { prefix: prior.prefix.text().to_owned(), dry_run: false };
        match self.change("delete", prior.prefix.text(), request, &private).await {
            Ok(new_private) => ResourceOutcome::new(None, new_private),
            Err(error) => ResourceOutcome::new(Some(prior), private).with(error),
        }
    }

    async fn import(&self, id: &str) -> Result<NamespaceModel, Diagnostic> {
        Ok(NamespaceModel { prefix: id.into(), ..NamespaceModel::default() })
    }
}

impl NamespaceResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }

    /// Notes that this plan changes or removes the namespace. If the brokers refuse a topic that is planned later because of
    /// the present rules, that is then only a warning.
    fn register_changed_rules(&self, prior: &NamespaceModel) {
        self.session.refusals.plan_change(Cause::NamespaceRules { prefix: prior.prefix.text() });
    }

    /// Sends the dry run of a change, and reports its warnings or its error.
    async fn preview(&self, request: &NamespaceRequest) -> Diagnostics {
        let PlanConnection::Ready(connection) = self.session.plan_connection().await else { return Diagnostics::new() };
        match connection.admin.namespaces(request).await {
            Ok(statuses) => statuses.first().map(warnings).unwrap_or_default(),
            // An overlap is only a warning, because the same apply may remove the other namespace.
            Err(error) if error.to_string().contains(NAMESPACE_OVERLAP_PHRASE) => {
                Diagnostic::warning("The namespace overlaps with another one", error.to_string()).into()
            }
            Err(error) if error.code() == Some(ErrorCode::InvalidRequest) => {
                Diagnostic::error("The namespace is not valid", error.to_string()).into()
            }
            Err(error) => unchecked_warning(&self.session, "a namespace", &error).into(),
        }
    }

    /// Sends a request, and returns the private state to store with the resource. `verb` and `prefix` are for error messages.
    async fn change(
        &self,
        verb: &str,
        prefix: &str,
        request: NamespaceRequest,
        private: &PrivateState,
    ) -> Result<PrivateState, Diagnostic> {
        let action = format!("{verb} namespace {prefix:?}");
        let is_deletion = matches!(request, NamespaceRequest::Delete { .. });
        let kind = if is_deletion { ChangeKind::Delete } else { ChangeKind::CreateOrUpdate };
        let connection = connection_for_change(&self.session, kind, &action, private).await?;

        match connection.admin.namespaces(&request).await {
            Ok(_) => {}
            Err(error) if is_deletion && error.is_not_found() => {}
            Err(error) if error.code() == Some(ErrorCode::DuplicateResource) => {
                let detail = format!("{error} To manage it here: terraform import ADDRESS {prefix}");
                return Err(Diagnostic::error(format!("Could not {action}"), detail));
            }
            Err(error) => return Err(Diagnostic::error(format!("Could not {action}"), error.to_paragraphs())),
        }
        Ok(private_state(&connection, private.clone()))
    }
}

/// Turns each list in the response to a dry run into one warning, unless the list is empty.
fn warnings(status: &NamespaceStatus) -> Diagnostics {
    let prefix = &status.namespace.prefix;
    let lists = [
        (format!("Check the settings of namespace {prefix:?}"), &status.warnings),
        (format!("The owners of {prefix:?} take over what exists"), &status.taken_over),
        (format!("Namespace {prefix:?} has violations of its rules"), &status.violations),
        (format!("ACLs in {prefix:?} stay, also those that a former owner has created"), &status.remaining_acls),
    ];

    let mut diagnostics = Diagnostics::new();
    for (summary, lines) in lists {
        if lines.is_empty() {
            continue;
        }

        let shown_lines = &lines[..lines.len().min(MAX_WARNING_LINES)];
        let truncation_note =
            if lines.len() > MAX_WARNING_LINES { "\n… `lockgate namespace` lists more." } else { "" };
        diagnostics.push(Diagnostic::warning(summary, shown_lines.join("\n") + truncation_note));
    }
    diagnostics
}
