//! Reads how far whole groups are behind, for `lockgate group list`.

use crate::output::printable;
use std::collections::HashMap;
use std::time::Duration;

use lockgate_client::admin::{GroupListing, PartitionProgress};
use lockgate_client::{Admin, Result};
use tokio::time::timeout;

/// This many groups share their requests. If the time runs out, the batches that are done are still shown.
const BATCH_GROUPS: usize = 2_000;
/// After this time, the list is shown with the lags that are known.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Default)]
pub(super) struct Summary {
    pub(super) members: Option<usize>,
    pub(super) lag: Option<i64>,
    /// The age of the oldest unread record.
    pub(super) lag_seconds: Option<u64>,
}

impl Summary {
    pub(super) fn new(member_count: usize, partitions: &[PartitionProgress]) -> Self {
        let lag = total_lag(partitions);
        let lag_seconds = if lag == Some(0) {
            Some(0)
        } else {
            let lagging_rows = partitions.iter().filter(|row| row.lag != Some(0));
            lagging_rows.filter_map(|row| row.lag_seconds).max()
        };
        Self { members: Some(member_count), lag, lag_seconds }
    }
}

/// The sum of the lags. `None` if there are no partitions, or if any lag is unknown: a partial sum would make the group
/// look better than it is.
fn total_lag(partitions: &[PartitionProgress]) -> Option<i64> {
    if partitions.is_empty() {
        return None;
    }
    partitions.iter().map(|row| row.lag).sum()
}

#[derive(Default)]
struct Findings {
    summaries: HashMap<String, Summary>,
    last_failure: Option<String>,
}

impl Findings {
    fn value_or_note_error<T>(&mut self, result: Result<T>) -> Option<T> {
        result.inspect_err(|error| self.last_failure = Some(printable(&error.to_string()))).ok()
    }

    async fn read_all(&mut self, admin: &Admin, listings: &[GroupListing]) {
        let mut listings = Vec::from_iter(listings);
        // Groups without members come last, so that they are the ones left out if the time runs out.
        listings.sort_by_key(|listing| listing.state.as_deref() == Some("Empty"));
        let names = Vec::from_iter(listings.iter().map(|listing| listing.group.as_str()));

        for batch in names.chunks(BATCH_GROUPS) {
            let result = self.read_batch(admin, batch).await;
            self.value_or_note_error(result);
        }
    }

    /// Fails if a request does that all the groups share.
    async fn read_batch(&mut self, admin: &Admin, names: &[&str]) -> Result<()> {
        let mut groups = Vec::new();
        for description in admin.describe_groups(names).await?.into_values() {
            groups.extend(self.value_or_note_error(description));
        }
        let mut progress = admin.progress_of_groups(&groups).await?;

        let lagging_rows = progress.iter_mut().flatten().flatten().filter(|row| row.lag != Some(0)).collect();
        admin.add_backlogs(lagging_rows).await?;

        for (group, rows) in groups.into_iter().zip(progress) {
            if let Some(rows) = self.value_or_note_error(rows) {
                self.summaries.insert(group.group, Summary::new(group.members.len(), &rows));
            }
        }
        Ok(())
    }
}

/// Returns the summaries by group, and prints one warning for all that are missing.
pub(super) async fn read_summaries(admin: &Admin, groups: &[GroupListing]) -> HashMap<String, Summary> {
    let mut findings = Findings::default();
    if timeout(TIMEOUT, findings.read_all(admin, groups)).await.is_err() {
        findings.last_failure = Some(format!("timed out after {} s", TIMEOUT.as_secs()));
    }

    let Findings { summaries, last_failure } = findings;
    if let Some(reason) = last_failure {
        let missing = groups.len() - summaries.len();
        eprintln!("lockgate: warning: the lag of {missing} of {} groups is missing: {reason}", groups.len());
    }
    summaries
}
