//! The requests that check and start a promotion.

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::mirrors::Mirror;
use lockgate_extensions::{MirrorProblem, MirrorStatus};
use lockgate_services::control::ControlError;

use super::{Caller, find, in_time, topics_detail};
use crate::control::problems::{self, Inspection};
use crate::control::validate::{self, invalid};
use crate::control::{refusal, status, transitions};
use crate::follow;

const MAX_PROBLEMS_PER_REFUSAL: usize = 5;

impl Caller<'_> {
    /// The status with the problems that a promotion of these topics would have now.
    pub(super) async fn check_promotion(&self, name: &str, topics: &[String]) -> Result<MirrorStatus, ControlError> {
        let image = self.image();
        let mirror = find(&image, name)?;
        let state_check = transitions::promote(&image, mirror, topics).map(drop);

        // A mirror that is not running does not read its source, so there is nothing to inspect.
        if !mirror.is_running() {
            let status = self.status(&image, mirror).await;
            state_check?;
            return Ok(status);
        }

        let Inspection { mut findings, problems, incomplete_reason } =
            self.inspect_source(&image, mirror, topics).await?;
        findings.warnings.extend(incomplete_reason);
        // If there are problems, the caller gets their list instead of a refusal.
        if problems.is_empty() {
            state_check?;
        }

        let updated_mirror = Mirror { findings, ..Mirror::clone(mirror) };
        let status = MirrorStatus { problems, ..self.status(&image, &updated_mirror).await };
        Ok(status::visible(status, self.access))
    }

    /// Compares the source with this cluster as a promotion of these topics would, without changing anything.
    async fn inspect_source(
        &self,
        image: &CatalogImage,
        mirror: &Mirror,
        topics: &[String],
    ) -> Result<Inspection, ControlError> {
        let services = &self.control.services;
        let ids: Vec<_> = topics.iter().filter_map(|name| image.topic(name)).map(|topic| topic.id).collect();
        let only_topics = if topics.is_empty() { None } else { Some(ids.as_slice()) };
        let source = validate::source(&services.config, mirror)?;
        in_time(async {
            let group_findings =
                follow::compare_offsets(services, mirror, &source, only_topics).await.map_err(invalid)?;
            problems::of_promotion(self.control, mirror, &source, only_topics, group_findings).await.map_err(invalid)
        })
        .await
    }

    /// Starts a promotion. Unless it is forced, it is refused if there are problems.
    pub(super) async fn promote(&self, name: &str, topics: &[String], force: bool) -> Result<(), ControlError> {
        let image = self.image();
        let mirror = find(&image, name)?;
        // This call only refuses a wrong state early. The records are computed again when they are stored.
        transitions::promote(&image, mirror, topics)?;
        if !force && mirror.is_running() {
            // A failed check is no reason to refuse: the controller waits for the source, and checks again before it promotes.
            let problems = self.check_promotion(name, topics).await.map(|status| status.problems).unwrap_or_default();
            refuse_problems(name, &problems)?;
        }

        let mut detail = topics_detail(topics);
        if force {
            detail.push_str(" forced");
        }
        self.change("promote mirror", name, &detail, |image, mirror| {
            let updated_mirror = Mirror { is_forced: force, ..mirror.clone() };
            let mut records = transitions::promote(image, &updated_mirror, topics)?;
            if updated_mirror != *mirror && mirror.is_running() {
                // This comes first, so that it cannot overwrite a record with the mirror's new state.
                records.insert(0, updated_mirror.into_record());
            }
            Ok(records)
        })
        .await
    }
}

/// Refuses a promotion if there are problems, and names the first ones.
fn refuse_problems(mirror: &str, problems: &[MirrorProblem]) -> Result<(), ControlError> {
    if problems.is_empty() {
        return Ok(());
    }

    let messages = Vec::from_iter(
        problems.iter().take(MAX_PROBLEMS_PER_REFUSAL).map(|problem| problem.message.trim_end_matches('.')),
    );
    let reason = format!(
        "cannot promote mirror '{mirror}', which has {} problems: {}. --dry-run lists them, and --force accepts them",
        problems.len(),
        messages.join(". ")
    );
    Err(refusal(ResponseError::PolicyViolation, reason))
}
