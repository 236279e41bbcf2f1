//! The managed resources, and what they have in common.
//!
//! Resources keep their cluster's id in their private state, to notice when the provider is pointed at another cluster.

pub(crate) mod acl;
mod change;
pub(crate) mod config_field;
mod configs;
mod connector;
mod fleet;
mod mirror;
mod namespace;
#[cfg(test)]
mod order_tests;
pub(crate) mod quota;
pub(crate) mod record_loss;
pub(crate) mod refusals;
mod rollout;
mod run_kind;
pub(crate) mod schema;
mod topic;
mod user;

pub(crate) use acl::AclResource;
pub(crate) use configs::{ClusterConfigResource, GroupConfigResource};
pub(crate) use connector::{ConnectorResource, connector_names};
pub(crate) use fleet::FleetResource;
pub(crate) use mirror::MirrorResource;
pub(crate) use namespace::NamespaceResource;
pub(crate) use quota::QuotaResource;
pub(crate) use rollout::RolloutResource;
pub(crate) use schema::SchemaResource;
pub(crate) use topic::TopicResource;
pub(crate) use user::UserResource;

use lockgate_client::{Error, ErrorCode};
use lockgate_tfplugin::{
    AttributePath, Diagnostic, Diagnostics, Field, Number, PrivateState, ResourceOutcome, ResourcePlan,
};

use crate::cluster::ReadError;
use crate::ownership::{ObjectNames, RefreshedIn, store_kept_objects};
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

const CLUSTER_ID_KEY: &str = "cluster_id";

/// A resource is in another cluster than the one that the provider is connected to.
struct ClusterMismatch {
    expected: String,
    actual: String,
    /// The bootstrap servers of that connection, separated by commas.
    servers: String,
}

impl ClusterMismatch {
    /// Returns the error only for the first resource of the expected cluster. One error fails the whole plan, and the other
    /// resources would only repeat it.
    fn error_once(&self, session: &Session) -> Option<Diagnostic> {
        let Self { expected, actual, servers } = self;
        if !session.is_first_report(expected) {
            return None;
        }

        let detail = format!(
            "This resource is in the cluster {expected}, and the provider is connected to the cluster {actual} at \
             {servers}. The same holds for every other resource that was created in {expected}; they are not listed \
             one by one. Point the provider back at its cluster. If the cluster was really replaced, remove its \
             resources from the state (terraform state rm, or a removed block with destroy = false) and create or \
             import them again."
        );
        Some(Diagnostic::error("The provider is connected to another cluster", detail))
    }

    /// The error for a change that cannot be applied. The first one has the full explanation, and later ones refer to it.
    fn change_error(&self, session: &Session, action: &str) -> Diagnostic {
        self.error_once(session).unwrap_or_else(|| {
            let detail = "The provider is connected to another cluster; see the other error for details.";
            Diagnostic::error(format!("Could not {action}"), detail)
        })
    }
}

/// Checks that the provider is connected to the cluster of the resource. In another cluster, the resource would change an
/// unrelated object of the same name, or wrongly conclude that its object was deleted.
fn check_cluster(connection: &ClusterConnection, private: &PrivateState) -> Result<(), ClusterMismatch> {
    let actual = &connection.cluster.cluster_id;
    match private.get(CLUSTER_ID_KEY) {
        Some(expected) if expected != actual => Err(ClusterMismatch {
            expected: expected.to_owned(),
            actual: actual.clone(),
            servers: connection.bootstrap_servers.join(", "),
        }),
        _ => Ok(()),
    }
}

/// Warns, once for all resources, if a change is planned while the cluster is unreachable. The apply will wait for the cluster.
async fn unreachable_warning<M: PartialEq>(session: &Session, plan: &ResourcePlan<M>) -> Diagnostics {
    if plan.has_changes() { session.unreachable_warning_once().await.into() } else { Diagnostics::new() }
}

/// Prepares a resource's private state for storing: sets the cluster's id, and clears the list of kept objects, which
/// is valid for one apply only.
fn private_state(connection: &ClusterConnection, mut private: PrivateState) -> PrivateState {
    store_kept_objects(&mut private, &ObjectNames::new());
    private.set(CLUSTER_ID_KEY, connection.cluster.cluster_id.clone());
    private
}

/// Registers which objects, such as ACLs, a planned create or update needs and gives up; see [`crate::ownership`].
///
/// This may turn an update into a replacement. For example, a resource goes from the ACLs Read and Write to Read alone,
/// and another resource also lists Write. The apply must keep Write, but Terraform passes the plan's private state only to
/// a deletion. So the resource is replaced, and its deletion is told to keep both ACLs.
fn plan_objects<M: PartialEq>(
    session: &Session,
    plan: &mut ResourcePlan<M>,
    private: &mut PrivateState,
    object_names: fn(&M) -> ObjectNames,
    changed_attributes: &[&str],
) {
    let prior_objects = plan.prior.as_ref().map(object_names).unwrap_or_default();
    let planned_objects = object_names(&plan.state);
    let ownership = session.ownership();
    let released_but_held_elsewhere = ownership.plan_change(&prior_objects, &planned_objects);
    if plan.is_create() {
        // A creation gives up no objects. Terraform plans a replacement first as an update and then as a creation, so in
        // that case the first call has already stored the objects to keep.
        return;
    }

    // `is_planning` is false when Terraform repeats the plan during the apply, and with `-refresh=false`.
    if !released_but_held_elsewhere.is_empty() && ownership.is_planning() {
        require_replacement(plan, changed_attributes);
    }

    // A replacement must also keep the objects that the resource has both before and after it.
    let mut objects_to_keep = released_but_held_elsewhere;
    objects_to_keep.extend(prior_objects.intersection(&planned_objects).cloned());
    store_kept_objects(private, &objects_to_keep);
}

/// Turns an update in place into a replacement, by naming its changed attributes as the reason.
fn require_replacement<M>(plan: &mut ResourcePlan<M>, changed_attributes: &[&str]) {
    let is_replacement_already = !plan.requires_replace.is_empty();
    if is_replacement_already {
        return;
    }

    for attribute in changed_attributes {
        plan.requires_replace.push(AttributePath::root(attribute));
    }
}

/// Notes that a refresh has begun, and returns the connection for it.
///
/// If the provider is not connected to the resource's cluster, `Err` has the complete outcome for `read` to return: the
/// unchanged state, and a diagnostic unless another resource has reported the same problem.
async fn connection_for_read<M: Clone>(
    session: &Session,
    state: &M,
    private: &PrivateState,
) -> Result<ClusterConnection, Box<ResourceOutcome<M>>> {
    if session.ownership().register_refresh() == RefreshedIn::NewRun {
        // `terraform test` uses one process for several plans. Forget which config changes the earlier one has registered.
        session.record_guard.reset();
    }

    let diagnostic = match session.plan_connection().await {
        PlanConnection::Ready(connection) => match check_cluster(&connection, private) {
            Ok(()) => return Ok(connection),
            Err(mismatch) => mismatch.error_once(session),
        },
        PlanConnection::Unknown => session.unknown_config_warning_once(),
        PlanConnection::Failed(failure) => session.connection_error_once(&failure.for_existing_resource()),
    };
    Err(Box::new(ResourceOutcome::new(Some(state.clone()), private.clone()).with(diagnostic)))
}

/// Returns the connection with which to apply a change. Fails if there is none, or if it leads to another cluster than the
/// resource's.
async fn connection_for_change(
    session: &Session,
    change: ChangeKind,
    action: &str,
    private: &PrivateState,
) -> Result<ClusterConnection, Diagnostic> {
    let connection =
        session.apply_connection(change).await.map_err(|failure| session.change_error(action, &failure))?;
    check_cluster(&connection, private).map_err(|mismatch| mismatch.change_error(session, action))?;
    Ok(connection)
}

/// The error for a request that a broker refused, at the attribute that the error code is about.
fn request_error(action: &str, error: &Error) -> Diagnostic {
    let diagnostic = Diagnostic::error(format!("Could not {action}"), error.to_paragraphs());
    let attribute = match error.code() {
        Some(ErrorCode::InvalidPartitions) => "partitions",
        Some(ErrorCode::InvalidReplicationFactor) => "replication_factor",
        Some(ErrorCode::InvalidConfig) => "config",
        Some(ErrorCode::InvalidTopicException) => "name",
        _ => return diagnostic,
    };
    diagnostic.at(AttributePath::root(attribute))
}

/// Combines the warnings about share groups that can no longer store their dead letters. Only an apply calls this, because
/// the plan of one resource does not know which other topics and groups the same run changes.
fn dead_letter_warning(warnings: Vec<String>) -> Option<Diagnostic> {
    if warnings.is_empty() {
        return None;
    }
    Some(Diagnostic::warning("Dead letters may not be stored", warnings.join("\n")))
}

/// The warning for existing values that a resource has overwritten, if there are any.
/// It names each one by a phrase such as `KEY was VALUE`.
fn replaced_warning(value_kind: &str, replaced_values: &[String]) -> Option<Diagnostic> {
    if replaced_values.is_empty() {
        return None;
    }

    let replaced = replaced_values.join(", ");
    let detail = format!(
        "Before this resource set it, {replaced}. If another configuration also manages it, each apply undoes the other's: keep \
         it in one of them."
    );
    Some(Diagnostic::warning(format!("An existing {value_kind} was replaced"), detail))
}

/// The error for a failed read of an object. Returns `None` if another read has reported the same cause, since that
/// error already fails the plan.
fn read_error(object: &str, error: &ReadError) -> Option<Diagnostic> {
    match error {
        ReadError::Object(error) if error.is_denied() => {
            let detail = format!(
                "{}\n\nOther objects that this user may not describe keep their state, and are not listed.",
                error.to_paragraphs()
            );
            Some(Diagnostic::error(format!("Could not read {object}"), detail))
        }
        ReadError::Object(error) => Some(request_error(&format!("read {object}"), error)),
        ReadError::Shared { what: shared_list, error } => {
            let detail = format!("{}\n\nNone of its objects were refreshed.", error.to_paragraphs());
            Some(Diagnostic::error(format!("Could not read {shared_list}"), detail))
        }
        ReadError::AlreadyReported => None,
    }
}

fn enum_error(attribute: &str, found: &str, allowed: &[&str]) -> Diagnostic {
    let detail = format!("{attribute} is {found:?}, and must be one of: {}.", allowed.join(", "));
    invalid_attribute(attribute, detail)
}

pub(crate) fn invalid_attribute(attribute: &str, detail: impl Into<String>) -> Diagnostic {
    Diagnostic::error(format!("Invalid {attribute}"), detail).at(AttributePath::root(attribute))
}

/// Adds an error if the attribute is known, and is not a whole number from 1 to `limit`.
fn check_count(name: &str, field: &Field<Number>, limit: i64, diagnostics: &mut Diagnostics) {
    let Some(number) = field.known() else { return };
    let is_valid = number.as_i64().is_some_and(|count| (1..=limit).contains(&count));
    if !is_valid {
        diagnostics.push(invalid_attribute(name, format!("{name} must be a whole number from 1 to {limit}.")));
    }
}
