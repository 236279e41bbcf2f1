//! Why there is no connection, and how that is reported: in full once, and not again for each resource.

use std::time::Duration;

use lockgate_client::Error;
use lockgate_client::rollout::TimeoutAdvice;
use lockgate_common::duration;
use lockgate_tfplugin::Diagnostic;

use super::{PlanConnection, Session, SessionConfig};

pub(super) fn no_cluster_error() -> Error {
    let sentence = "No cluster is configured. Set cluster in the provider block (or LOCKGATE_CLUSTER), or \
         bootstrap_servers (or LOCKGATE_BOOTSTRAP_SERVERS) with tls and sasl.";
    Error::Settings(sentence.to_owned())
}

/// Why there is no connection to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionFailure {
    pub error: Error,
    /// `None` if there was no such timeout: in a plan, after a permanent error, and
    /// after an interruption.
    pub(super) reached_wait_limit: Option<Duration>,
    /// The call was for an existing resource, so the cluster has existed.
    pub(super) cluster_existed: bool,
    /// What to check after a timeout, if the apply may have created the cluster.
    pub(super) advice: TimeoutAdvice,
}

impl ConnectionFailure {
    pub(super) fn new(error: Error) -> Self {
        Self { error, reached_wait_limit: None, cluster_existed: false, advice: TimeoutAdvice::default() }
    }

    /// The same failure for a resource that is in the state.
    pub(crate) fn for_existing_resource(&self) -> Self {
        Self { cluster_existed: true, ..self.clone() }
    }

    /// Whether this is a timeout after a shorter limit than `wait_limit`. No other failure is worth another wait.
    pub(super) fn timed_out_before(&self, wait_limit: Duration) -> bool {
        self.reached_wait_limit.is_some_and(|earlier_limit| earlier_limit < wait_limit)
    }

    /// The first line of the error. A cluster that refuses a login or a certificate is not called unreachable.
    fn summary(&self) -> &'static str {
        match &self.error {
            Error::Authentication { .. } => "The cluster refused the login",
            Error::Unsupported { .. } => "The cluster is too old",
            error if error.is_transient() => "The cluster is unreachable",
            _ => "The connection to the cluster failed",
        }
    }
}

impl std::fmt::Display for ConnectionFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.error)?;
        if matches!(self.error, Error::Unsupported { .. }) {
            f.write_str(" The provider needs Lockgate, or Apache Kafka 2.8 or later.")?;
        }
        if let Some(limit) = self.reached_wait_limit {
            write!(
                f,
                " The apply waited {} for the cluster; timeouts.ready can shorten that.",
                duration::format(limit)
            )?;
        }
        if self.cluster_existed && self.error.is_transient() {
            f.write_str(
                " If the brokers' machines are lost and the bucket or disks are not, create the brokers first, which brings all \
                 records back: terraform apply -target=lockgate_fleet.NAME, or -target with their module. Only if the data is \
                 gone, too, remove the cluster's resources from the state with terraform state rm.",
            )?;
        }
        write!(f, "{}", self.advice)
    }
}

impl Session {
    /// Marks a cause as reported, and returns whether this is the first time. That keeps each resource from repeating it.
    pub(crate) fn is_first_report(&self, cause: &str) -> bool {
        self.reported_causes.lock().expect("the lock is not poisoned").insert(cause.to_owned())
    }

    /// The error for a failed connection, the first time only. On `None` the caller may return its state unchanged: the first
    /// error fails the whole operation.
    pub fn connection_error_once(&self, failure: &ConnectionFailure) -> Option<Diagnostic> {
        if !self.is_first_report("connection failure") {
            return None;
        }
        Some(Diagnostic::error(failure.summary(), failure.to_string()))
    }

    /// The warning for a plan without a connection, the first time only. It is only a warning, because the apply may create
    /// the cluster. If the provider block names no cluster at all, this returns an error instead.
    pub async fn unreachable_warning_once(&self) -> Option<Diagnostic> {
        let PlanConnection::Failed(failure) = self.plan_connection().await else { return None };
        let config = self.config.read().await;
        let configured = match &*config {
            SessionConfig::Known(configured) => configured,
            SessionConfig::WithoutCluster(_) | SessionConfig::Unconfigured | SessionConfig::Unknown => {
                return self.connection_error_once(&failure);
            }
        };
        if !self.is_first_report("unreachable during plan") {
            return None;
        }

        let cluster_name = configured.connector.cluster_name();
        let error = &failure.error;
        if !error.is_transient() {
            let detail = format!("{error} The apply will fail for the same reason, unless it fixes the cause itself.");
            return Some(Diagnostic::warning(format!("{} during plan", failure.summary()), detail));
        }

        let ready = duration::format(configured.timeouts.ready);
        let detail = format!(
            "{error} If the same apply creates the cluster, there is nothing to do: it waits up to {ready} \
             (timeouts.ready) for it. If not, correct the provider block first."
        );
        Some(Diagnostic::warning(format!("Cluster {cluster_name} unreachable during plan"), detail))
    }

    /// The warning that nothing was refreshed, the first time only.
    pub fn unknown_config_warning_once(&self) -> Option<Diagnostic> {
        if !self.is_first_report("unknown configuration") {
            return None;
        }
        Some(Diagnostic::warning(
            "The provider's configuration is not known yet",
            "Something in the lockgate provider block is known only after apply, so the state of topics, ACLs, users \
             and quotas was not refreshed, and plans were not checked against the cluster.",
        ))
    }

    /// The error for a change without a connection. Only the first such error has the cause, and later ones refer to
    /// it.
    pub fn change_error(&self, action: &str, failure: &ConnectionFailure) -> Diagnostic {
        let summary = failure.summary();
        match self.connection_error_once(failure) {
            Some(full_error) => {
                Diagnostic::error(format!("Could not {action}: {}", summary.to_lowercase()), full_error.detail)
            }
            None => Diagnostic::error(
                format!("Could not {action}"),
                format!("{summary}; see the other error for the cause."),
            ),
        }
    }
}
