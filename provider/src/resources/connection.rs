//! The connection with which a resource is read or changed.
//!
//! Resources keep their cluster's id in their private state, to notice when the provider is pointed at another cluster.

use lockgate_tfplugin::{Diagnostic, Diagnostics, PrivateState, ResourceOutcome, ResourcePlan};

use crate::ownership::{ObjectNames, RefreshedIn, store_kept_objects};
use crate::session::{ChangeKind, ClusterConnection, PlanConnection, Session};

pub(super) const CLUSTER_ID_KEY: &str = "cluster_id";

/// A resource is in another cluster than the one that the provider is connected to.
pub(super) struct ClusterMismatch {
    expected: String,
    actual: String,
    /// The bootstrap servers of that connection, separated by commas.
    servers: String,
}

impl ClusterMismatch {
    /// Returns the error only for the first resource of the expected cluster. One error fails the whole plan, and the other
    /// resources would only repeat it.
    pub(super) fn error_once(&self, session: &Session) -> Option<Diagnostic> {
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
pub(super) fn check_cluster(connection: &ClusterConnection, private: &PrivateState) -> Result<(), ClusterMismatch> {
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
pub(super) async fn unreachable_warning<M: PartialEq>(session: &Session, plan: &ResourcePlan<M>) -> Diagnostics {
    if plan.has_changes() { session.unreachable_warning_once().await.into() } else { Diagnostics::new() }
}

/// Prepares a resource's private state for storing: sets the cluster's id, and clears the list of kept objects, which
/// is valid for one apply only.
pub(super) fn private_state(connection: &ClusterConnection, mut private: PrivateState) -> PrivateState {
    store_kept_objects(&mut private, &ObjectNames::new());
    private.set(CLUSTER_ID_KEY, connection.cluster.cluster_id.clone());
    private
}

/// Notes that a refresh has begun, and returns the connection for it.
///
/// If the provider is not connected to the resource's cluster, `Err` has the complete outcome for `read` to return: the
/// unchanged state, and a diagnostic unless another resource has reported the same problem.
pub(super) async fn connection_for_read<M: Clone>(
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
pub(super) async fn connection_for_change(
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
