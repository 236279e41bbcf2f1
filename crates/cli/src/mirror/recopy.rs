//! `lockgate mirror recopy`. The brokers stop the topic, and this command deletes it with the caller's rights.

use std::time::Duration;

use clap::Args;
use lockgate_client::Admin;
use lockgate_client::admin::{MirrorRequest, MirrorState};

use super::view;
use crate::failure::{CliError, CliResult};
use crate::input::confirm;
use crate::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A mirror with many topics looks for new ones once a minute.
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
    let copy = admin.mirror_status(&name).await?.topics.into_iter().find(|copy| copy.name == topic).unwrap_or_default();
    // The old topic first: otherwise the new copy would find it, and diverge again.
    let deleted = Vec::from_iter(copy.diverged.iter().map(|old| old.name.as_str()).chain([topic.as_str()]));
    confirm(&format!("Delete {}, and copy again what the source has now?", deleted.join(" and ")), yes)?;
    admin.change_mirror(&MirrorRequest::Recopy { name: name.clone(), topic: topic.clone() }).await?;
    for old in deleted {
        if let Some(Err(error)) = admin.delete_topics(&[old]).await?.into_values().next()
            && !error.is_not_found()
        {
            return Err(CliError::Text(format!("{topic} is stopped, but {old} was not deleted: {error}")));
        }
    }
    let copying = async {
        loop {
            let mut status = admin.mirror_status(&name).await?;
            status.topics.retain(|new| new.source_name == copy.source_name && new.state == MirrorState::Mirroring);
            if !status.topics.is_empty() {
                return CliResult::Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let late = |_| {
        CliError::Text(format!("{topic} is deleted, but not copied again yet. See `lockgate mirror status {name}`."))
    };
    let status = tokio::time::timeout(TIMEOUT, copying).await.map_err(late)??;
    output.print(&status, || format!("The copy has begun again.\n{}", view::topics(&status, output.layout())))
}
