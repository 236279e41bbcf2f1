//! `lockgate mirror recopy`. The brokers stop mirroring the topic, and this command deletes it with the caller's
//! rights. The mirror then finds the source's topic again, and copies it from the start.

use std::time::Duration;

use clap::Args;
use lockgate_client::Admin;
use lockgate_client::admin::{MirrorRequest, MirrorState, MirrorStatus};

use super::view;
use crate::failure::{CliError, CliResult};
use crate::input::confirm;
use crate::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for the new copy. A mirror with many topics looks for new ones only once a minute.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct RecopyArgs {
    name: String,
    /// The copy, by its name in this cluster
    #[arg(long)]
    topic: String,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(RecopyArgs { name, topic, yes }: RecopyArgs, admin: &Admin, output: Output) -> CliResult {
    let mirrored_topics = admin.mirror_status(&name).await?.topics;
    // A topic that the mirror does not have is left to the brokers to refuse.
    let copy = mirrored_topics.into_iter().find(|copy| copy.name == topic).unwrap_or_default();

    // The diverged topic is deleted first: otherwise the new copy would find it, and diverge again.
    let topics_to_delete = match &copy.diverged {
        Some(diverged_topic) => vec![diverged_topic.name.as_str(), topic.as_str()],
        None => vec![topic.as_str()],
    };
    confirm(&format!("Delete {}, and copy again what the source has now?", topics_to_delete.join(" and ")), yes)?;

    admin.change_mirror(&MirrorRequest::Recopy { name: name.clone(), topic: topic.clone() }).await?;
    for old_topic in topics_to_delete {
        let results = admin.delete_topics(&[old_topic]).await?;
        if let Some(Err(error)) = results.into_values().next()
            && !error.is_not_found()
        {
            return Err(CliError::Text(format!("{topic} is stopped, but {old_topic} was not deleted: {error}")));
        }
    }

    let status = match tokio::time::timeout(TIMEOUT, wait_for_copy(admin, &name, &copy.source_name)).await {
        Ok(status) => status?,
        Err(_) => {
            return Err(CliError::Text(format!(
                "{topic} is deleted, but not copied again yet. See `lockgate mirror status {name}`."
            )));
        }
    };
    output.print(&status, || format!("The copy has begun again.\n{}", view::topics(&status, output.layout())))
}

/// Waits until the source's topic is mirrored again. Returns the mirror's status with only that topic.
async fn wait_for_copy(admin: &Admin, mirror: &str, source_name: &str) -> CliResult<MirrorStatus> {
    loop {
        let mut status = admin.mirror_status(mirror).await?;
        status.topics.retain(|topic| topic.source_name == source_name && topic.state == MirrorState::Mirroring);
        if !status.topics.is_empty() {
            return Ok(status);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
