//! `lockgate_rollout`: makes an apply wait until a cloud has replaced all brokers, and fail if it does not.
//!
//! The resource changes nothing in the cluster. Its attribute `status` says whether the last wait succeeded. Every plan sets
//! it to `complete`, so after a failure Terraform sees a change, and the next apply waits again.
//!
//! Lockgate's Terraform modules for the clouds rely on this resource to keep the brokers' old software package until the wait
//! has succeeded. With `create_before_destroy`, Terraform deletes the package only after it has updated everything that
//! depends on the package, which includes this resource.

mod observed;
#[cfg(test)]
mod tests;

use lockgate_client::rollout::{self, RolloutError, Target, Timeout};
use lockgate_tfplugin::{
    Attribute, Diagnostic, Diagnostics, Field, Number, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
    Type, model,
};
use tonic::async_trait;

use self::observed::ObservedCluster;
use super::{invalid_attribute, unreachable_warning};
use crate::config::parse_duration;
use crate::session::{ChangeKind, PlanConnection, Session};

const DEFAULT_TIMEOUT: &str = "20m";

/// It is not null, so that nobody can omit the protection by mistake.
const PROTECTION_OFF: &str = "off";

const STATUS_COMPLETE: &str = "complete";
const STATUS_INCOMPLETE: &str = "incomplete";

const RECOVERY_ADVICE: &str = "Brokers that were not replaced go on serving. Correct the cause and apply again, or roll back: apply \
    the earlier package and settings. Do one of them soon, because every machine that the cloud creates until then gets the new ones.";

model! {
    pub(crate) struct RolloutModel {
        revision: Field<String>,
        version: Field<String>,
        brokers: Field<Number>,
        timeout: Field<String>,
        protection: Field<String>,
        status: Field<String>,
    }
}

impl RolloutModel {
    fn target(&self) -> Target {
        Target {
            version: self.version.known().cloned(),
            revision: self.revision.known().cloned(),
            brokers: self.brokers.as_i64().and_then(|count| usize::try_from(count).ok()).unwrap_or(1),
        }
    }

    /// Whether an update from `prior` has to wait for the brokers. A change of only the timeout or the protection does not.
    fn needs_wait(&self, prior: &Self) -> bool {
        self.revision != prior.revision
            || self.version != prior.version
            || self.brokers != prior.brokers
            || self.status != prior.status
    }

    fn with_status(self, status: &str) -> Self {
        Self { status: status.to_owned().into(), ..self }
    }
}

pub(crate) struct RolloutResource {
    session: Session,
}

#[async_trait]
impl Resource for RolloutResource {
    type Model = RolloutModel;

    fn type_name(&self) -> &'static str {
        "lockgate_rollout"
    }

    fn schema(&self) -> Schema {
        Schema::new(
            "Waits until all brokers of a Lockgate cluster run a new package and new settings, and the cluster is \
             balanced.\n\n\
             If that does not happen, the apply fails, and the next plan is not empty. If a new broker does not \
             start, the error has its reason.\n\n\
             The modules for AWS, Azure and Google Cloud have the arguments of this resource in their outputs \
             `rollout` and `protection`. They keep their old package until it has succeeded.\n\n\
             The resource changes nothing in the cluster, and destroying it needs no connection.",
            vec![
                Attribute::optional("revision", Type::String, "The setting `revision` that all brokers must report."),
                Attribute::optional("version", Type::String, "The version that all brokers must run, such as `1.2.3`."),
                Attribute::optional(
                    "brokers",
                    Type::Number,
                    "Minimum number of brokers that accept shards; with autoscaling its minimum. Default `1`.",
                )
                .default(1),
                Attribute::optional(
                    "timeout",
                    Type::String,
                    "How long to wait without progress, such as `90s`, `1h30m` or `1d`. It begins again \
                     whenever a new broker has joined or an old one has left. The wait for the first connection is the \
                     provider's `timeouts.ready`. Default `20m`.",
                )
                .default(DEFAULT_TIMEOUT),
                Attribute::required(
                    "protection",
                    Type::String,
                    "The modules' output `protection`. Unless it is `off`, a plan fails if it destroys this resource or \
                     brings another value, as it does when the module's block is removed or renamed. Without a module, write \
                     `off`.",
                ),
                Attribute::computed(
                    "status",
                    Type::String,
                    "`complete`, or `incomplete` after a failure and when a refresh finds a broker with another version or \
                     revision. The next apply then waits again.",
                ),
            ],
        )
    }

    fn validate(&self, config: &RolloutModel) -> Diagnostics {
        let mut diagnostics = Diagnostics::new();
        for (name, value) in [("revision", &config.revision), ("version", &config.version)] {
            if value.as_str() == Some("") {
                diagnostics.push(invalid_attribute(name, format!("{name} is empty. Set it to null to accept any.")));
            }
        }
        if config.brokers.known().is_some() && config.brokers.as_i64().is_none_or(|count| count < 1) {
            diagnostics.push(invalid_attribute("brokers", "brokers must be a whole number of at least 1."));
        }
        if let Some(Err(problem)) = config.timeout.as_str().map(parse_duration) {
            diagnostics.push(invalid_attribute("timeout", problem));
        }
        diagnostics
    }

    async fn plan(&self, plan: &mut ResourcePlan<RolloutModel>, _: &mut PrivateState) -> Diagnostics {
        plan.state.status = STATUS_COMPLETE.to_owned().into();

        // Another `protection` value means that the module's block was renamed, which would delete the cluster. `off` is
        // allowed, because that is how the user turns the protection off.
        if let Some(prior) = &plan.prior
            && plan.state.protection.as_str() != Some(PROTECTION_OFF)
            && plan.state.protection != prior.protection
            && let Some(error) = protection_error(prior)
        {
            return error.into();
        }
        unreachable_warning(&self.session, plan).await
    }

    async fn plan_destroy(&self, prior: &RolloutModel, _: &mut PrivateState) -> Diagnostics {
        protection_error(prior).into()
    }

    /// Marks the rollout as incomplete if a broker has another version or revision. Only an apply makes it complete again.
    ///
    /// An unreachable cluster is not an error, since the apply may repair or destroy it. The number of brokers and the
    /// balance are not checked, since they change with autoscaling.
    async fn read(&self, state: RolloutModel, private: PrivateState) -> ResourceOutcome<RolloutModel> {
        if state.status.as_str() == Some(STATUS_INCOMPLETE) {
            return ResourceOutcome::new(Some(state), private);
        }

        let response = match self.session.plan_connection().await {
            PlanConnection::Ready(connection) => connection.admin.cluster_status().await,
            PlanConnection::Failed(failure) => Err(failure.error.clone()),
            PlanConnection::Unknown => return ResourceOutcome::new(Some(state), private),
        };
        let cluster_status = match response {
            Ok(cluster_status) => cluster_status,
            Err(error) => {
                let warning = Diagnostic::warning("The brokers' versions were not refreshed", error.to_string());
                return ResourceOutcome::new(Some(state), private).with(warning);
            }
        };

        let has_outdated_broker = state.target().outdated(&cluster_status).next().is_some();
        let state = state.with_status(if has_outdated_broker { STATUS_INCOMPLETE } else { STATUS_COMPLETE });
        ResourceOutcome::new(Some(state), private)
    }

    async fn create(&self, planned: RolloutModel, _: RolloutModel) -> ResourceOutcome<RolloutModel> {
        match self.wait(&planned).await {
            Ok(()) => ResourceOutcome::new(Some(planned), PrivateState::default()),
            Err(error) => ResourceOutcome::not_created(error),
        }
    }

    async fn update(
        &self,
        prior: RolloutModel,
        planned: RolloutModel,
        _: RolloutModel,
        private: PrivateState,
    ) -> ResourceOutcome<RolloutModel> {
        if !planned.needs_wait(&prior) {
            return ResourceOutcome::new(Some(planned), private);
        }

        match self.wait(&planned).await {
            Ok(()) => ResourceOutcome::new(Some(planned), private),
            Err(error) => {
                // Keep the prior values, marked incomplete: the next plan then shows a change, whether the user retries or rolls
                // back. The new protection is stored anyway, because a cluster that does not come up has to be removable.
                let state = RolloutModel { protection: planned.protection, ..prior }.with_status(STATUS_INCOMPLETE);
                ResourceOutcome::new(Some(state), private).with(error)
            }
        }
    }

    async fn delete(&self, _: RolloutModel, _: PrivateState) -> ResourceOutcome<RolloutModel> {
        ResourceOutcome::deleted()
    }

    async fn import(&self, id: &str) -> Result<RolloutModel, Diagnostic> {
        if id.is_empty() {
            let detail = "The id of a rollout is the brokers' revision, which `lockgate cluster status` shows.";
            return Err(Diagnostic::invalid_import_id(detail));
        }

        Ok(RolloutModel {
            revision: id.to_owned().into(),
            version: Field::Null,
            brokers: Number::Int(1).into(),
            timeout: DEFAULT_TIMEOUT.to_owned().into(),
            protection: PROTECTION_OFF.into(),
            status: STATUS_COMPLETE.to_owned().into(),
        })
    }
}

impl RolloutResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }

    async fn wait(&self, planned: &RolloutModel) -> Result<(), Diagnostic> {
        let timeout =
            parse_duration(planned.timeout.text()).map_err(|problem| invalid_attribute("timeout", problem))?;
        let connection = self.session.apply_connection(ChangeKind::CreateOrUpdate).await;
        let connection = connection.map_err(|failure| self.session.change_error("wait for the rollout", &failure))?;

        let mut cluster = ObservedCluster::new(&self.session, connection).await;
        let target = planned.target();
        tokio::select! {
            result = rollout::wait(&mut cluster, &target, Timeout::WithoutProgress(timeout)) => {
                result.map(drop).map_err(rollout_error)
            }
            () = self.session.stopped() => {
                let detail = "The cloud goes on replacing brokers. Apply again to wait for the result.";
                Err(Diagnostic::error("The wait for the rollout was interrupted", detail))
            }
        }
    }
}

/// The error for a plan that would delete the cluster. `None` if the prior state has no protection.
fn protection_error(prior: &RolloutModel) -> Option<Diagnostic> {
    let detail = "This plan would delete the cluster. To rename the module's block, add a `moved` block. To delete the cluster \
        with all records, set deletion_protection = false in that block, and apply that first.";
    let is_protected = prior.protection.as_str().is_some_and(|value| value != PROTECTION_OFF);
    if is_protected { Some(Diagnostic::error("The cluster is protected", detail)) } else { None }
}

fn rollout_error(error: RolloutError) -> Diagnostic {
    match error {
        RolloutError::Client(error) => Diagnostic::error("Could not read the cluster's status", error.to_string()),
        RolloutError::StartFailed { .. } | RolloutError::TimedOut { .. } => {
            Diagnostic::error("The rollout has failed", format!("{error}\n\n{RECOVERY_ADVICE}"))
        }
    }
}
