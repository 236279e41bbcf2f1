//! Finds and deletes the groups that their clients have left behind.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_common::holdings::Holdings;
use lockgate_extensions::FreeRequest;

use super::changes::wait_until_durable;
use super::coordinator::GroupCoordinator;
use super::memory::GroupMemoryShare;
use super::state::{Group, GroupKind};
use crate::runtime::EntryHolder;

/// Whether a group has no members, has been idle for long enough, and matches the request's filters.
fn is_unused(group: &Group, request: &FreeRequest) -> bool {
    let creator = group.holder.as_ref().and_then(EntryHolder::principal);
    let last_user = group.memory_share.as_ref().and_then(GroupMemoryShare::holder);
    let matches_holder =
        request.holder.as_deref().is_none_or(|holder| creator == Some(holder) || last_user == Some(holder));
    let is_kept_for_offsets = request.keep_offsets && has_offsets(group);
    let is_idle = group.used_at.elapsed() >= Duration::from_millis(request.idle_ms.max(0).unsigned_abs());

    group.is_empty() && is_idle && !is_kept_for_offsets && matches_holder && group.id.starts_with(&request.prefix)
}

fn has_offsets(group: &Group) -> bool {
    match &group.kind {
        GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => {
            !group.offsets.is_empty() || group.has_offsets_in_flight()
        }
        GroupKind::Share(share) => share.has_offsets(),
    }
}

impl GroupCoordinator {
    pub fn exists(&self, id: &str) -> Result<bool, ResponseError> {
        Ok(self.runtime.partitions.find(id)?.is_some())
    }

    pub fn memory_holdings(&self) -> &Holdings {
        &self.memory.0
    }

    pub fn find_unused(&self, request: &FreeRequest) -> Vec<Arc<str>> {
        let entries = self.runtime.partitions.entries().into_iter();
        entries.filter(|entry| is_unused(&entry.lock(), request)).map(|entry| entry.id.clone()).collect()
    }

    /// Deletes a group that [`Self::find_unused`] has returned. Returns false if it is gone, or in use again.
    pub async fn delete_unused(self: &Arc<Self>, id: &str, request: &FreeRequest) -> Result<bool, ResponseError> {
        let Some(entry) = self.runtime.partitions.find(id)? else { return Ok(false) };
        let pending_deletion = self.with_group(&entry, |group, now| {
            if !is_unused(group, request) {
                return Ok(None);
            }
            self.delete(&entry, group, now).map(Some)
        })?;

        let Some(receiver) = pending_deletion else { return Ok(false) };
        wait_until_durable(receiver).await?;
        Ok(true)
    }
}
