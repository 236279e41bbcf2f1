//! `lockgate_quota`: the rates of one entity: a user, a client id, both together, or an IP address.
//!
//! A resource owns only the rates that it sets. It does not show, change or remove other rates of the same entity.
//!
//! Several resources may set the same rate, which then has to stay until the last of them gives it up; see
//! [`crate::ownership`].

use std::collections::BTreeMap;
use std::net::IpAddr;

use lockgate_client::admin::{QuotaEntity, QuotaName};
use lockgate_tfplugin::{
    Attribute, Diagnostic, Diagnostics, Field, Number, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
    Type, model,
};
use tonic::async_trait;

use super::{
    CLUSTER_ID, connection_for_change, connection_for_read, invalid_attribute, plan_objects, private_state, quota_id,
    replaced_warning, request_error, unreachable_warning,
};
use crate::cluster::read_quota_rates;
use crate::ownership::{ObjectNames, kept_objects, store_kept_objects};
use crate::session::{ChangeKind, ClusterConnection, Session};

/// A rate that can be limited. Its attribute has the name of Kafka's key.
struct QuotaRate {
    name: &'static str,
    description: &'static str,
    /// In the words of an error message.
    allowed_values: &'static str,
    /// The largest whole number; `None` where fractions are allowed.
    largest: Option<i64>,
    /// Whether it limits IP addresses, and not users and client ids.
    is_for_ip: bool,
}

static RATES: [QuotaRate; 5] = [
    QuotaRate {
        name: "producer_byte_rate",
        description: "Bytes per second that may be produced to all brokers together.",
        allowed_values: "a whole number of bytes per second from 1",
        largest: Some(i64::MAX),
        is_for_ip: false,
    },
    QuotaRate {
        name: "consumer_byte_rate",
        description: "Bytes per second that may be fetched from all brokers together.",
        allowed_values: "a whole number of bytes per second from 1",
        largest: Some(i64::MAX),
        is_for_ip: false,
    },
    QuotaRate {
        name: "request_percentage",
        description: "Time that requests may take on all brokers together, in percent of one core.",
        allowed_values: "a number above 0",
        largest: None,
        is_for_ip: false,
    },
    QuotaRate {
        name: "controller_mutation_rate",
        description: "Partitions per second that may be created or deleted.",
        allowed_values: "a number above 0",
        largest: None,
        is_for_ip: false,
    },
    QuotaRate {
        name: "connection_creation_rate",
        description: "Connections per second that an IP address may open to all brokers together. Only with `ip`.",
        allowed_values: "a whole number of connections per second from 1 to 2147483647",
        largest: Some(i32::MAX as i64),
        is_for_ip: true,
    },
];

model! {
    /// Serves the resource, and each quota that the data source lists.
    pub(crate) struct QuotaModel {
        user: Field<String>,
        client_id: Field<String>,
        ip: Field<String>,
        producer_byte_rate: Field<Number>,
        consumer_byte_rate: Field<Number>,
        request_percentage: Field<Number>,
        controller_mutation_rate: Field<Number>,
        connection_creation_rate: Field<Number>,
    }
}

/// Names and descriptions of the rates, for the schemas of resource and data source.
pub(crate) fn rate_descriptions() -> impl Iterator<Item = (&'static str, &'static str)> {
    RATES.iter().map(|rate| (rate.name, rate.description))
}

pub(crate) struct QuotaResource {
    session: Session,
}

impl QuotaResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }
}

#[async_trait]
impl Resource for QuotaResource {
    type Model = QuotaModel;

    fn type_name(&self) -> &'static str {
        "lockgate_quota"
    }

    fn schema(&self) -> Schema {
        let part = |name, description| Attribute::optional(name, Type::String, description).replaces();
        let entity = [
            part("user", "The user, or `<default>` for each user without a quota of their own."),
            part("client_id", "The client id, or `<default>` for each client id without a quota of its own."),
            part(
                "ip",
                "The client's IP address, or `<default>` for each address without a quota of its own. Cannot be combined \
                 with `user` or `client_id`.",
            ),
        ];
        let rates = rate_descriptions().map(|(name, description)| Attribute::optional(name, Type::Number, description));

        Schema::new(
            "Limits for a user, a client id, both together, or an IP address. The resource owns the rates that it sets, and no \
             others: a rate that is taken out of the configuration is removed, and one that was never in it stays.",
            entity.into_iter().chain(rates).collect(),
        )
    }

    fn validate(&self, config: &QuotaModel) -> Diagnostics {
        let mut diagnostics = Diagnostics::from(entity_error(config));
        if !config.has_rates() {
            let names: Vec<_> = RATES.iter().map(|rate| rate.name).collect();
            let detail = format!("A quota needs at least one of: {}.", names.join(", "));
            diagnostics.push(invalid_attribute(names[0], detail));
        }

        for (rate, field) in config.rates() {
            if let Some(number) = field.known()
                && let Some(problem) = rate_problem(rate, number, config)
            {
                diagnostics.push(invalid_attribute(rate.name, problem));
            }
        }
        diagnostics
    }

    /// Terraform passes every stored state through here before it plans, so this is where holders are registered.
    fn upgrade(&self, state: QuotaModel) -> QuotaModel {
        self.without_removed_rates(state)
    }

    async fn plan(&self, plan: &mut ResourcePlan<QuotaModel>, private: &mut PrivateState) -> Diagnostics {
        let prior = plan.prior.clone().unwrap_or_default();
        let mut attribute_changes = Vec::new();
        for RatePair { name, before, after } in compare_rates(&prior, &plan.state) {
            let is_changed = before != after;
            attribute_changes.push((name, is_changed));
        }

        plan_objects(&self.session, plan, private, QuotaModel::object_names, &attribute_changes);
        unreachable_warning(&self.session, plan).await
    }

    async fn plan_destroy(&self, prior: &QuotaModel, private: &mut PrivateState) -> Diagnostics {
        // The rates that still have another holder are noted in the private state, where `delete` finds them.
        let rates_to_keep = self.session.ownership().plan_destruction(&prior.object_names());
        store_kept_objects(private, &rates_to_keep);
        Diagnostics::new()
    }

    async fn read(&self, state: QuotaModel, private: PrivateState) -> ResourceOutcome<QuotaModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        let entity = state.entity();
        let cluster_rates = match connection.admin.cached_quota_rates(&entity).await {
            Ok(rates) => rates,
            Err(error) => {
                let error = request_error(&format!("read the quota of {entity}"), &error);
                return ResourceOutcome::new(Some(state), private).with(error);
            }
        };

        // An imported resource has no cluster id in its private state until this first read.
        let is_import = !state.has_rates() && private.get(CLUSTER_ID).is_none();
        let new_state = if is_import {
            // Terraform does not call `upgrade` for an import, so the resource is registered as a holder here.
            let imported_state = state.refreshed(&cluster_rates, RefreshScope::AllRates);
            imported_state.map(|state| self.without_removed_rates(state))
        } else if state.has_rates() {
            state.refreshed(&cluster_rates, RefreshScope::OwnRates)
        } else {
            // `upgrade` has taken all rates out. The resource stays, so that its update sets them again.
            Some(state)
        };
        ResourceOutcome::new(new_state, private_state(&connection, private))
    }

    async fn create(&self, planned: QuotaModel, _config: QuotaModel) -> ResourceOutcome<QuotaModel> {
        self.change(QuotaChange::Create { planned }, PrivateState::default()).await
    }

    async fn update(
        &self,
        prior: QuotaModel,
        planned: QuotaModel,
        _config: QuotaModel,
        private: PrivateState,
    ) -> ResourceOutcome<QuotaModel> {
        self.change(QuotaChange::Update { prior, planned }, private).await
    }

    async fn delete(&self, prior: QuotaModel, private: PrivateState) -> ResourceOutcome<QuotaModel> {
        self.change(QuotaChange::Delete { prior }, private).await
    }

    async fn import(&self, id: &str) -> Result<QuotaModel, Diagnostic> {
        let entity = quota_id::parse(id).map_err(Diagnostic::invalid_import_id)?;
        Ok(QuotaModel::for_entity(&entity))
    }
}

enum QuotaChange {
    Create { planned: QuotaModel },
    Update { prior: QuotaModel, planned: QuotaModel },
    Delete { prior: QuotaModel },
}

impl QuotaResource {
    /// Registers the resource as a holder of its rates. Returns its state without the rates that another resource already plans
    /// to remove, so that Terraform plans to set them again.
    fn without_removed_rates(&self, state: QuotaModel) -> QuotaModel {
        let removed_rates = self.session.ownership().register_holder(&state.object_names());
        state.without_rates(&removed_rates)
    }

    /// Sets and removes the resource's rates in one request. After an error, the state stays as it was.
    async fn change(&self, change: QuotaChange, private: PrivateState) -> ResourceOutcome<QuotaModel> {
        let (verb, kind, entity) = match &change {
            QuotaChange::Create { planned } => ("create", ChangeKind::CreateOrUpdate, planned.entity()),
            QuotaChange::Update { planned, .. } => ("update", ChangeKind::CreateOrUpdate, planned.entity()),
            QuotaChange::Delete { prior } => ("delete", ChangeKind::Delete, prior.entity()),
        };
        let (prior, planned) = match change {
            QuotaChange::Create { planned } => (None, Some(planned)),
            QuotaChange::Update { prior, planned } => (Some(prior), Some(planned)),
            QuotaChange::Delete { prior } => (Some(prior), None),
        };

        let what = format!("{verb} the quota of {entity}");
        let connection = match connection_for_change(&self.session, kind, &what, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(prior, private).with(error),
        };

        let _guard = self.session.ownership().lock_object(lock_name(&entity)).await;

        // Before its creation and after its deletion, the resource counts as a quota without rates.
        let old_quota = prior.clone().unwrap_or_default();
        let new_quota = planned.clone().unwrap_or_default();
        let rates_to_keep = match kind {
            ChangeKind::Delete => kept_objects(&private),
            ChangeKind::CreateOrUpdate => ObjectNames::new(),
        };
        let changes = self.register_applied_rates(&old_quota, &new_quota, &rates_to_keep);

        let warning = overwrite_warning(&connection, &old_quota, &new_quota).await;
        let result = if changes.is_empty() { Ok(()) } else { connection.admin.alter_quota(&entity, &changes).await };
        match result {
            Ok(()) => ResourceOutcome::new(planned, private_state(&connection, private)).with(warning),
            Err(error) => ResourceOutcome::new(prior, private).with(request_error(&what, &error)),
        }
    }

    /// Tells [`crate::ownership`] which rates this change needs and which it gives up. Returns the changes to send: the new
    /// value of each rate, or `None` to remove the rate.
    fn register_applied_rates(
        &self,
        old_quota: &QuotaModel,
        new_quota: &QuotaModel,
        rates_to_keep: &ObjectNames,
    ) -> BTreeMap<String, Option<f64>> {
        let ownership = self.session.ownership();
        let old_rates = old_quota.object_names();
        let new_rates = new_quota.object_names();
        let rates_released_elsewhere = ownership.register_needed(&old_rates, &new_rates);
        let unwanted_rates = old_rates.difference(&new_rates).cloned().collect();
        let rates_still_needed = ownership.release(&unwanted_rates, rates_to_keep);

        // A rate that another resource may have removed counts as missing, so it is set again even if its value stays.
        let remaining_quota = old_quota.clone().without_rates(&rates_released_elsewhere);
        let mut changes = rate_changes(&remaining_quota, new_quota);

        // An unwanted rate is not removed while another resource needs it.
        let entity = old_quota.entity();
        changes.retain(|rate, _| !rates_still_needed.contains(&object_name(&entity, rate)));
        changes
    }
}

impl QuotaModel {
    /// A quota without rates.
    pub(crate) fn for_entity(entity: &QuotaEntity) -> Self {
        let part = |name: &Option<QuotaName>| name.as_ref().map(quota_id::text).into();
        Self { user: part(&entity.user), client_id: part(&entity.client_id), ip: part(&entity.ip), ..Self::default() }
    }

    fn entity(&self) -> QuotaEntity {
        entity_of(&self.user, &self.client_id, &self.ip)
    }

    /// Pairs each entry of [`RATES`] with its attribute.
    fn rates(&self) -> [(&'static QuotaRate, &Field<Number>); 5] {
        let [producer, consumer, request, mutation, connection] = &RATES;
        [
            (producer, &self.producer_byte_rate),
            (consumer, &self.consumer_byte_rate),
            (request, &self.request_percentage),
            (mutation, &self.controller_mutation_rate),
            (connection, &self.connection_creation_rate),
        ]
    }

    fn rates_mut(&mut self) -> [(&'static QuotaRate, &mut Field<Number>); 5] {
        let [producer, consumer, request, mutation, connection] = &RATES;
        [
            (producer, &mut self.producer_byte_rate),
            (consumer, &mut self.consumer_byte_rate),
            (request, &mut self.request_percentage),
            (mutation, &mut self.controller_mutation_rate),
            (connection, &mut self.connection_creation_rate),
        ]
    }

    fn has_rates(&self) -> bool {
        self.rates().iter().any(|(_, field)| !field.is_null())
    }

    /// The names under which [`crate::ownership`] tracks the rates that are set. Empty while the entity is unknown.
    fn object_names(&self) -> ObjectNames {
        if [&self.user, &self.client_id, &self.ip].iter().any(|part| part.is_unknown()) {
            return ObjectNames::new();
        }

        let configured_rates = self.rates().into_iter().filter(|(_, field)| !field.is_null());
        configured_rates.map(|(rate, _)| object_name(&self.entity(), rate.name)).collect()
    }

    fn without_rates(mut self, object_names: &ObjectNames) -> Self {
        let entity = self.entity();
        for (rate, field) in self.rates_mut() {
            if object_names.contains(&object_name(&entity, rate.name)) {
                *field = Field::Null;
            }
        }
        self
    }

    pub(crate) fn set_rates(&mut self, values: &BTreeMap<String, f64>) {
        for (rate, field) in self.rates_mut() {
            *field = values.get(rate.name).copied().into();
        }
    }

    /// Updates the rates in `scope` with the cluster's values. Returns `None` if the cluster has none of those rates.
    fn refreshed(mut self, cluster_rates: &BTreeMap<String, f64>, scope: RefreshScope) -> Option<Self> {
        for (rate, field) in self.rates_mut() {
            if scope == RefreshScope::OwnRates && field.is_null() {
                continue;
            }

            let cluster_value = cluster_rates.get(rate.name).copied();
            // An equal value keeps its spelling: a configured number may have more digits than the broker's float.
            if rate_value(field) != cluster_value {
                *field = cluster_value.into();
            }
        }
        if self.has_rates() { Some(self) } else { None }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RefreshScope {
    /// Only the rates that the state already has.
    OwnRates,
    /// Every rate, as an import needs.
    AllRates,
}

struct RatePair<'a> {
    name: &'static str,
    before: &'a Field<Number>,
    after: &'a Field<Number>,
}

/// Pairs the prior and the planned value of every rate, whether it changes or not.
fn compare_rates<'a>(prior: &'a QuotaModel, planned: &'a QuotaModel) -> impl Iterator<Item = RatePair<'a>> {
    let pairs = prior.rates().into_iter().zip(planned.rates());
    pairs.map(|((rate, before), (_, after))| RatePair { name: rate.name, before, after })
}

fn rate_value(field: &Field<Number>) -> Option<f64> {
    field.known().and_then(Number::as_f64)
}

pub(crate) fn entity_of(user: &Field<String>, client_id: &Field<String>, ip: &Field<String>) -> QuotaEntity {
    let part = |field: &Field<String>| field.as_str().map(quota_id::name);
    QuotaEntity { user: part(user), client_id: part(client_id), ip: part(ip) }
}

/// The name of a rate among the objects that resources share.
fn object_name(entity: &QuotaEntity, rate: &str) -> String {
    format!("quota {entity:?} {rate}")
}

/// The name of the lock that covers all rates of an entity.
fn lock_name(entity: &QuotaEntity) -> String {
    object_name(entity, "")
}

/// The warning for rates that a resource begins to manage, and that already have another value.
async fn overwrite_warning(
    connection: &ClusterConnection,
    prior: &QuotaModel,
    planned: &QuotaModel,
) -> Option<Diagnostic> {
    let mut added_rates = Vec::new();
    for RatePair { name, before, after } in compare_rates(prior, planned) {
        if before.is_null()
            && let Some(value) = rate_value(after)
        {
            added_rates.push((name, value));
        }
    }
    if added_rates.is_empty() {
        return None;
    }

    let entity = planned.entity();
    let cluster_rates = read_quota_rates(&*connection.admin, &entity).await.ok()?;

    let mut replaced_values = Vec::new();
    for (name, new_value) in added_rates {
        if let Some(old_value) = cluster_rates.get(name)
            && *old_value != new_value
        {
            replaced_values.push(format!("{name} was {old_value}"));
        }
    }
    replaced_warning(&format!("quota of {entity}"), &replaced_values)
}

/// The changes from one state to another; `None` removes a rate.
fn rate_changes(prior: &QuotaModel, planned: &QuotaModel) -> BTreeMap<String, Option<f64>> {
    let mut changes = BTreeMap::new();
    for RatePair { name, before, after } in compare_rates(prior, planned) {
        if rate_value(before) != rate_value(after) {
            changes.insert(name.to_owned(), rate_value(after));
        }
    }
    changes
}

fn entity_error(config: &QuotaModel) -> Option<Diagnostic> {
    if config.user.is_null() && config.client_id.is_null() && config.ip.is_null() {
        let detail = "A quota needs an entity: set user, client_id, both, or ip.";
        return Some(invalid_attribute("user", detail));
    }

    let ip = config.ip.as_str();
    for (attribute, field) in [("user", &config.user), ("client_id", &config.client_id)] {
        if field.as_str() == Some("") {
            let detail = format!("{attribute} is \"\", and must be a name, or \"<default>\" for the default.");
            return Some(invalid_attribute(attribute, detail));
        }
        if let Some(ip) = ip
            && let Some(name) = field.as_str()
        {
            let detail = format!(
                "ip is {ip:?}, and {attribute} is {name:?}: ip cannot be combined with user or client_id. Remove one of \
                 them; a quota can name user, client_id, both, or ip."
            );
            return Some(invalid_attribute("ip", detail));
        }
    }

    let ip = ip?;
    if ip == quota_id::DEFAULT || ip.parse::<IpAddr>().is_ok() {
        return None;
    }
    let detail =
        format!("ip is {ip:?}, and must be an address such as 10.0.0.1 or ::1, or \"<default>\" for the default.");
    Some(invalid_attribute("ip", detail))
}

/// Explains why the value of a rate is invalid for the configuration's entity, if it is.
fn rate_problem(rate: &QuotaRate, number: &Number, config: &QuotaModel) -> Option<String> {
    let name = rate.name;
    let has_user_or_client = config.user.known().is_some() || config.client_id.known().is_some();
    if rate.is_for_ip && has_user_or_client && config.ip.is_null() {
        return Some(format!(
            "{name} is {number}, and is allowed only with ip: users and client ids have no such rate."
        ));
    }
    if !rate.is_for_ip && config.ip.known().is_some() && !has_user_or_client {
        return Some(format!("{name} is {number}, and ip is allowed only with connection_creation_rate."));
    }

    let is_valid = match rate.largest {
        Some(largest) => number.as_i64().is_some_and(|value| (1..=largest).contains(&value)),
        None => number.as_f64().is_some_and(|value| value > 0.0),
    };
    if is_valid { None } else { Some(format!("{name} is {number}, and must be {}.", rate.allowed_values)) }
}

#[cfg(test)]
mod tests {
    use lockgate_client::ErrorCode;
    use lockgate_tfplugin::{AttributePath, plan_model};

    use super::*;
    use crate::fake::FakeCluster;

    fn alice() -> QuotaModel {
        QuotaModel { user: "alice".into(), ..QuotaModel::default() }
    }

    async fn quota_resource(cluster: &FakeCluster) -> QuotaResource {
        QuotaResource::new(cluster.session().await)
    }

    fn stored_rates(cluster: &FakeCluster) -> Vec<(String, f64)> {
        cluster.contents().quotas.get(&alice().entity()).into_iter().flatten().map(|(k, v)| (k.clone(), *v)).collect()
    }

    #[tokio::test]
    async fn rates_that_the_resource_does_not_set_stay() {
        let cluster = FakeCluster::default();
        let quotas = quota_resource(&cluster).await;
        let unmanaged =
            BTreeMap::from([("controller_mutation_rate".to_owned(), 5.0), ("request_percentage".to_owned(), 7.0)]);
        cluster.contents().quotas.insert(alice().entity(), unmanaged);
        let first = QuotaModel { producer_byte_rate: 1000.into(), consumer_byte_rate: 2000.into(), ..alice() };
        let created = quotas.create(first.clone(), QuotaModel::default()).await;
        assert_eq!(created.state, Some(first.clone()));
        assert_eq!(quotas.read(first.clone(), created.private.clone()).await.state, Some(first.clone()));
        let second = QuotaModel { producer_byte_rate: 1500.into(), ..alice() };
        quotas.session.ownership().reset();
        let updated = quotas.update(first, second.clone(), QuotaModel::default(), created.private.clone()).await;
        assert_eq!(updated.state, Some(second.clone()));
        assert_eq!(quotas.read(second.clone(), created.private.clone()).await.state, Some(second.clone()));
        quotas.session.ownership().reset();
        let deleted = quotas.delete(second, created.private).await;
        assert!(deleted.state.is_none() && deleted.diagnostics.is_empty());
        let left = [("controller_mutation_rate".to_owned(), 5.0), ("request_percentage".to_owned(), 7.0)];
        assert_eq!(stored_rates(&cluster), left);
    }

    #[tokio::test]
    async fn a_read_returns_present_rates_until_none_is_left() {
        let cluster = FakeCluster::default();
        let quotas = quota_resource(&cluster).await;
        let state = QuotaModel { producer_byte_rate: 1000.into(), request_percentage: Some(12.1).into(), ..alice() };
        let created = quotas.create(state.clone(), QuotaModel::default()).await;
        let set_rate = |key: &str, rate| {
            cluster.contents().quotas.entry(alice().entity()).or_default().insert(key.to_owned(), rate);
        };
        set_rate("producer_byte_rate", 5.0);
        let read = quotas.read(state.clone(), created.private.clone()).await.state.expect("there");
        assert_eq!(read, QuotaModel { producer_byte_rate: 5.into(), ..state.clone() });
        let _ = cluster.contents().quotas.get_mut(&alice().entity()).expect("there").remove("producer_byte_rate");
        let read = quotas.read(state.clone(), created.private.clone()).await.state.expect("there");
        assert_eq!(read, QuotaModel { producer_byte_rate: Field::Null, ..state.clone() });
        cluster.contents().quotas.clear();
        set_rate("consumer_byte_rate", 1.0);
        let read = quotas.read(state.clone(), created.private.clone()).await;
        assert!(read.state.is_none(), "the resource does not own the rate that is left");
        cluster.contents().errors.insert("list_quotas", ErrorCode::ClusterAuthorizationFailed);
        let denied = quotas.read(state, created.private).await;
        assert!(denied.state.is_some() && denied.diagnostics.has_errors());
    }

    #[tokio::test]
    async fn an_import_takes_all_rates_and_plans_no_change() {
        let cluster = FakeCluster::default();
        let quotas = quota_resource(&cluster).await;
        let config = QuotaModel {
            user: "<default>".into(),
            client_id: "a,b".into(),
            producer_byte_rate: 1000.into(),
            request_percentage: Some(0.5).into(),
            ..QuotaModel::default()
        };
        quotas.create(config.clone(), QuotaModel::default()).await;
        let imported = quotas.import("user=<default>,client-id=a%2Cb").await.expect("a valid id");
        let state = quotas.read(imported, PrivateState::default()).await.state.expect("found");
        let plan = plan_model(&quotas.schema(), Some(&state), &config);
        assert!(!plan.has_changes(), "{plan:?}");
        assert!(quotas.import("alice").await.is_err());
    }

    #[tokio::test]
    async fn another_entity_requires_a_replacement() {
        let quotas = quota_resource(&FakeCluster::default()).await;
        let bob = QuotaModel { user: "bob".into(), ..QuotaModel::default() };
        let plan = plan_model(&quotas.schema(), Some(&alice()), &bob);
        assert_eq!(plan.requires_replace, [AttributePath::root("user")]);
    }

    #[tokio::test]
    async fn a_denied_change_leaves_the_state() {
        let cluster = FakeCluster::default();
        let quotas = quota_resource(&cluster).await;
        let state = QuotaModel { producer_byte_rate: 1000.into(), ..alice() };
        let created = quotas.create(state.clone(), QuotaModel::default()).await;
        cluster.contents().errors.insert("alter_quota", ErrorCode::ClusterAuthorizationFailed);
        quotas.session.ownership().reset();
        let denied = quotas.delete(state.clone(), created.private).await;
        assert!(denied.state == Some(state) && denied.diagnostics.has_errors());
        let other = QuotaModel { request_percentage: 1.into(), ..alice() };
        assert!(quotas.create(other, QuotaModel::default()).await.state.is_none());
    }

    #[test]
    fn validation_errors_name_attribute_value_and_what_is_allowed() {
        let quotas = QuotaResource::new(Session::default());
        let none = QuotaModel::default;
        let for_ip = |ip: &str| QuotaModel { ip: ip.into(), ..QuotaModel::default() };
        for (invalid, path, sentence) in [
            (QuotaModel { producer_byte_rate: 1.into(), ..none() }, "user", "set user, client_id, both, or ip"),
            (alice(), "producer_byte_rate", "at least one of: producer_byte_rate, consumer_byte_rate"),
            (
                QuotaModel { connection_creation_rate: 5.into(), ..alice() },
                "connection_creation_rate",
                "is 5, and is allowed only with ip",
            ),
            (
                QuotaModel { producer_byte_rate: 1.into(), ..for_ip("10.0.0.1") },
                "producer_byte_rate",
                "is 1, and ip is allowed only with",
            ),
            (
                QuotaModel { ip: "10.0.0.1".into(), producer_byte_rate: 1.into(), ..alice() },
                "ip",
                "\"10.0.0.1\", and user is \"alice\"",
            ),
            (
                QuotaModel { connection_creation_rate: 5.into(), ..for_ip("nowhere") },
                "ip",
                "ip is \"nowhere\", and must be an address",
            ),
            (
                QuotaModel { client_id: "".into(), producer_byte_rate: 1.into(), ..none() },
                "client_id",
                "client_id is \"\", and must be a name",
            ),
            (
                QuotaModel { producer_byte_rate: 0.into(), ..alice() },
                "producer_byte_rate",
                "is 0, and must be a whole number",
            ),
            (
                QuotaModel { consumer_byte_rate: Some(1.5).into(), ..alice() },
                "consumer_byte_rate",
                "is 1.5, and must be a whole number",
            ),
            (
                QuotaModel { request_percentage: Some(-0.5).into(), ..alice() },
                "request_percentage",
                "is -0.5, and must be a number above 0",
            ),
            (
                QuotaModel { connection_creation_rate: (1_i64 << 31).into(), ..for_ip("10.0.0.1") },
                "connection_creation_rate",
                "is 2147483648, and must be a whole number of connections per second from 1 to 2147483647",
            ),
        ] {
            let diagnostics = quotas.validate(&invalid);
            let only = diagnostics.iter().next().expect(sentence);
            assert_eq!((diagnostics.iter().count(), &only.path), (1, &Some(AttributePath::root(path))), "{sentence}");
            assert!(only.detail.contains(sentence), "{}", only.detail);
        }
        for valid in [
            QuotaModel { producer_byte_rate: 1.into(), request_percentage: Some(0.5).into(), ..alice() },
            QuotaModel { connection_creation_rate: 5.into(), ..for_ip("<default>") },
            QuotaModel { user: Field::Unknown, ip: Field::Unknown, connection_creation_rate: 5.into(), ..none() },
            QuotaModel { producer_byte_rate: Field::Unknown, ..alice() },
        ] {
            assert!(quotas.validate(&valid).is_empty(), "{valid:?}");
        }
    }

    #[tokio::test]
    async fn a_create_that_replaces_another_value_warns() {
        let cluster = FakeCluster::default();
        for (rate, warns) in [(1000, false), (1000, false), (2000, true)] {
            let quota = QuotaModel { producer_byte_rate: rate.into(), ..alice() };
            let created = quota_resource(&cluster).await.create(quota, QuotaModel::default()).await;
            let text = format!("{:?}", created.diagnostics);
            assert!(
                !created.diagnostics.has_errors() && text.contains("producer_byte_rate was 1000") == warns,
                "{text}"
            );
        }
        assert_eq!(stored_rates(&cluster), [("producer_byte_rate".to_owned(), 2000.0)]);
    }
}
