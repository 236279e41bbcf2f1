//! `lockgate_mirror`: copies topics from another Kafka cluster.
//!
//! A promotion or a failover ends a mirror and makes its topics writable. Both are commands, not attributes: they happen once,
//! possibly while Terraform's state is out of reach, and no later apply may undo them.
//!
//! A mirror that was deleted outside Terraform stays in the state as [`DELETED_STATE`] while its topics exist. See [`refresh`].

mod checks;
mod model;
mod schema;
#[cfg(test)]
mod tests;

use lockgate_client::admin::{MirrorRequest, MirrorSecrets, MirrorSpec, MirrorState, MirrorStatus};
use lockgate_client::{Error, ErrorCode};
use lockgate_tfplugin::{
    AttributePath, Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
};
use tonic::async_trait;

use self::checks::{
    deleted_warning, deletion_protection_error, ended_warning, left_login_warning, missing_secret_error, status_warning,
};
use self::model::{DELETED_STATE, MirrorModel};
use super::{connection_for_change, connection_for_read, private_state, unreachable_warning};
use crate::cluster::ClusterAdmin;
use crate::session::{ChangeKind, Session};

pub(crate) struct MirrorResource {
    session: Session,
}

impl MirrorResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session }
    }
}

#[async_trait]
impl Resource for MirrorResource {
    type Model = MirrorModel;

    fn type_name(&self) -> &'static str {
        "lockgate_mirror"
    }

    fn schema(&self) -> Schema {
        schema::schema()
    }

    fn validate(&self, config: &MirrorModel) -> Diagnostics {
        checks::validate(config)
    }

    async fn plan(&self, plan: &mut ResourcePlan<MirrorModel>, _: &mut PrivateState) -> Diagnostics {
        keep_unset_groups(plan);
        let mut diagnostics = Diagnostics::from(missing_secret_error(plan));
        if let Some(prior) = &plan.prior
            && !plan.requires_replace.is_empty()
            && let Some(error) = deletion_protection_error(prior)
        {
            diagnostics.push(error.at(AttributePath::root("name")));
        }
        diagnostics.extend(ended_warning(plan));
        diagnostics.extend(unreachable_warning(&self.session, plan).await);
        diagnostics
    }

    async fn plan_destroy(&self, prior: &MirrorModel, _: &mut PrivateState) -> Diagnostics {
        deletion_protection_error(prior).into()
    }

    async fn read(&self, state: MirrorModel, private: PrivateState) -> ResourceOutcome<MirrorModel> {
        let connection = match connection_for_read(&self.session, &state, &private).await {
            Ok(connection) => connection,
            Err(outcome) => return *outcome,
        };

        match refresh(&*connection.admin, state.clone()).await {
            Ok(Refresh { state, warning }) => {
                ResourceOutcome::new(state, private_state(&connection, private)).with(warning)
            }
            Err(error) => {
                let error = mirror_error(&format!("read mirror {:?}", state.name.text()), &error);
                ResourceOutcome::new(Some(state), private).with(error)
            }
        }
    }

    async fn create(&self, planned: MirrorModel, config: MirrorModel) -> ResourceOutcome<MirrorModel> {
        let name = planned.name.text().to_owned();
        let action = format!("create mirror {name:?}");

        let change = ChangeKind::CreateOrUpdate;
        let connection = match connection_for_change(&self.session, change, &action, &PrivateState::default()).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::not_created(error),
        };

        let spec = Box::new(planned.spec());
        let secrets = config.secrets();
        let request = MirrorRequest::Create {
            name: name.clone(),
            spec,
            secrets,
            dry_run: false,
            own_login: false,
            no_groups: planned.has_no_groups(),
        };
        let first_status = match connection.admin.change_mirror(&request).await {
            Ok(status) => status,
            Err(error) if error.code() == Some(ErrorCode::DuplicateResource) => {
                let detail = format!("To manage it here, import it: terraform import ADDRESS {name}");
                return ResourceOutcome::not_created(
                    Diagnostic::error("The mirror already exists", detail).at(AttributePath::root("name")),
                );
            }
            Err(error) => return ResourceOutcome::not_created(mirror_error(&action, &error)),
        };

        let private = private_state(&connection, PrivateState::default());
        match set_paused(&*connection.admin, &planned.paused, first_status.clone()).await {
            Ok(status) => {
                ResourceOutcome::new(Some(planned.with_status(&status)), private).with(status_warning(&first_status))
            }
            // This is only a warning. An error would make Terraform taint the new mirror, and the next apply would then
            // replace the mirror instead of pausing it.
            Err(error) => {
                let detail = format!("{error} The next apply tries again.");
                let warning = Diagnostic::warning(format!("Could not pause mirror {name:?}"), detail);
                ResourceOutcome::new(Some(planned.with_status(&first_status)), private).with(warning)
            }
        }
    }

    async fn update(
        &self,
        prior: MirrorModel,
        planned: MirrorModel,
        config: MirrorModel,
        private: PrivateState,
    ) -> ResourceOutcome<MirrorModel> {
        if prior.is_deleted() {
            // The cluster has no mirror to update, so only Terraform's state changes.
            let new_state = MirrorModel { state: prior.state, problems: prior.problems, ..planned };
            return ResourceOutcome::new(Some(new_state), private);
        }

        let name = planned.name.text().to_owned();
        let action = format!("update mirror {name:?}");
        let connection = match connection_for_change(&self.session, ChangeKind::CreateOrUpdate, &action, &private).await
        {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(error),
        };

        // Secrets are sent only when `source` changes, because an ephemeral secret may differ in each run.
        let secrets = if planned.source == prior.source { MirrorSecrets::default() } else { config.secrets() };
        let no_groups = planned.has_no_groups() && prior.groups.is_null();
        let request =
            MirrorRequest::Update { name, spec: Box::new(planned.spec()), secrets, own_login: false, no_groups };
        let result = match connection.admin.change_mirror(&request).await {
            Ok(status) => set_paused(&*connection.admin, &planned.paused, status).await,
            Err(error) => Err(error),
        };

        match result {
            Ok(status) => {
                // The status names a login of the previous source that is left, and does so only once.
                let warning = if planned.source == prior.source { None } else { status_warning(&status) };
                ResourceOutcome::new(Some(planned.with_status(&status)), private).with(warning)
            }
            Err(error) => ResourceOutcome::new(Some(prior), private).with(mirror_error(&action, &error)),
        }
    }

    async fn delete(&self, prior: MirrorModel, private: PrivateState) -> ResourceOutcome<MirrorModel> {
        if prior.is_deleted() {
            return ResourceOutcome::deleted();
        }
        // The plan's check is repeated here, because Terraform does not call `plan_destroy` for `-replace`.
        if let Some(error) = deletion_protection_error(&prior) {
            return ResourceOutcome::new(Some(prior), private).with(error);
        }

        let name = prior.name.text().to_owned();
        let action = format!("delete mirror {name:?}");
        let connection = match connection_for_change(&self.session, ChangeKind::Delete, &action, &private).await {
            Ok(connection) => connection,
            Err(error) => return ResourceOutcome::new(Some(prior), private).with(error),
        };

        match connection.admin.mirror_request(&MirrorRequest::Delete { name }).await {
            Ok(statuses) => ResourceOutcome::deleted().with(statuses.first().map(left_login_warning)),
            Err(error) if error.is_not_found() => ResourceOutcome::deleted(),
            Err(error) => ResourceOutcome::new(Some(prior), private).with(mirror_error(&action, &error)),
        }
    }

    async fn import(&self, id: &str) -> Result<MirrorModel, Diagnostic> {
        if id.is_empty() {
            return Err(Diagnostic::invalid_import_id("The id of a mirror is its name."));
        }
        Ok(MirrorModel { name: id.into(), source: Field::Null, ..MirrorModel::from_spec(&MirrorSpec::default()) })
    }
}

/// Leaves an existing mirror without groups as it is, unless the configuration sets `groups`. Its promotion names the groups that
/// it would leave behind.
fn keep_unset_groups(plan: &mut ResourcePlan<MirrorModel>) {
    let Some(prior) = &plan.prior else { return };
    if !prior.groups.is_null() || !plan.config.groups.is_null() || !plan.requires_replace.is_empty() {
        return;
    }
    plan.state.groups = Field::Null;

    // The default has counted as a change, which has made the computed attributes unknown.
    let with_prior_status = MirrorModel {
        state: prior.state.clone(),
        source_cluster_id: prior.source_cluster_id.clone(),
        problems: prior.problems.clone(),
        ..plan.state.clone()
    };
    if with_prior_status == *prior {
        plan.state = with_prior_status;
    }
}

struct Refresh {
    /// The new state. `None` if neither the mirror nor any of its topics exists.
    state: Option<MirrorModel>,
    warning: Option<Diagnostic>,
}

async fn refresh(admin: &dyn ClusterAdmin, state: MirrorModel) -> Result<Refresh, Error> {
    let status = admin.cached_mirror(state.name.text()).await;
    match status {
        Ok(status) => Ok(Refresh { state: Some(state.refreshed(&status)), warning: status_warning(&status) }),
        Err(error) if error.is_not_found() => refresh_deleted(admin, state).await,
        Err(error) => Err(error),
    }
}

/// Refreshes a mirror that was deleted outside Terraform, which has made its topics writable.
///
/// The mirror stays in the state as long as one of these topics exists. Otherwise Terraform would create the mirror again,
/// and the new mirror could take the topics back from the applications that now write to them.
async fn refresh_deleted(admin: &dyn ClusterAdmin, state: MirrorModel) -> Result<Refresh, Error> {
    let name = state.name.text().to_owned();
    // The origins are the mirrors that the cluster's topics came from, including deleted mirrors.
    let origins = admin.mirror_request(&MirrorRequest::Origins).await?;
    let has_remaining_topics = origins
        .iter()
        .any(|origin| origin.name == name && origin.source_cluster_id.as_ref() == state.source_cluster_id.known());
    if !has_remaining_topics {
        return Ok(Refresh { state: None, warning: None });
    }
    Ok(Refresh {
        state: Some(MirrorModel { state: DELETED_STATE.into(), ..state }),
        warning: Some(deleted_warning(&name)),
    })
}

/// Pauses or resumes a mirror as the attribute `paused` says, and returns its new status. Nothing is sent if `paused` is
/// not set, if the mirror is in the wanted state already, or if a promotion or failover has begun.
async fn set_paused(
    admin: &dyn ClusterAdmin,
    paused: &Field<bool>,
    status: MirrorStatus,
) -> Result<MirrorStatus, Error> {
    let name = status.name.clone();
    match (paused.known(), status.state) {
        (Some(true), MirrorState::Mirroring) => admin.change_mirror(&MirrorRequest::Pause { name }).await,
        (Some(false), MirrorState::Paused) => admin.change_mirror(&MirrorRequest::Resume { name }).await,
        _ => Ok(status),
    }
}

/// The error for a failed request about a mirror. The error code does not show which attribute is at fault, so the
/// diagnostic has no attribute path.
fn mirror_error(action: &str, error: &Error) -> Diagnostic {
    Diagnostic::error(format!("Could not {action}"), error.to_paragraphs())
}
