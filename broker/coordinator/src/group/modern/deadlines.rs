//! The deadlines after which members are *fenced* (removed from the group): for sessions, for revoking partitions, and
//! with the classic protocol for JoinGroup and SyncGroup.

use std::sync::Arc;

use lockgate_catalog::CatalogImage;
use tokio::time::Instant;

use super::member::{MemberDeadlines, RevocationDeadline};
use super::{MemberState, Metadata, ModernGroup, Protocol};
use crate::group::limits::FENCE_RETRY_DELAY;
use crate::group::state::{CurrentTime, DeadlineScope};

impl<P: Protocol> ModernGroup<P> {
    /// Returns a member's deadlines for changing them, and remembers the member for [`Self::next_deadline`].
    pub(in crate::group) fn deadlines_of(&mut self, id: &Arc<str>) -> &mut MemberDeadlines {
        self.members_with_new_deadlines.push(Arc::clone(id));
        self.deadlines.entry(Arc::clone(id)).or_default()
    }

    /// Returns the sorted ids of the members with a deadline that has passed, and logs the reason for each.
    pub(in crate::group) fn expired_members(&self, now: CurrentTime) -> Vec<Arc<str>> {
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now.at);
        let mut expired = Vec::new();
        for (id, deadlines) in &self.deadlines {
            let Some(member) = self.members.get(id) else { continue };
            let why = if is_due(deadlines.session) {
                "session timeout"
            } else if is_due(deadlines.revocation_in_epoch(member.current.epoch)) {
                "partitions not revoked in time"
            } else if is_due(deadlines.join) {
                "no JoinGroup in time"
            } else if is_due(deadlines.sync) {
                "no SyncGroup in time"
            } else {
                continue;
            };

            tracing::info!(group = %self.id, member = ?id, why, "group member removed");
            expired.push(Arc::clone(id));
        }

        expired.sort();
        expired
    }

    /// Makes these members expire again a little later, because their removal could not be appended.
    pub(in crate::group) fn postpone_fencing(&mut self, members: &[Arc<str>], now: CurrentTime) {
        for id in members {
            let deadlines = self.deadlines_of(id);
            deadlines.revocation = None;
            deadlines.join = None;
            deadlines.sync = None;
            deadlines.session = Some(now.at + FENCE_RETRY_DELAY);
        }
    }

    /// Removes the revocation deadlines that have passed but no longer apply, because the member has another epoch by
    /// now. Such a deadline would otherwise make the group's timer fire again and again.
    pub(in crate::group) fn remove_obsolete_revocation_deadlines(&mut self, now: CurrentTime) {
        for (id, deadlines) in &mut self.deadlines {
            let Some(RevocationDeadline { epoch, at }) = deadlines.revocation else { continue };
            let is_current = self.members.get(id).is_some_and(|member| member.current.epoch == epoch);
            if at <= now.at && !is_current {
                deadlines.revocation = None;
            }
        }
    }

    /// Returns the earliest deadline. After this call, no deadline counts as new.
    pub(in crate::group) fn next_deadline(&mut self, scope: DeadlineScope) -> Option<Instant> {
        let members_with_new_deadlines = std::mem::take(&mut self.members_with_new_deadlines);
        if scope == DeadlineScope::OnlyNew {
            members_with_new_deadlines.iter().filter_map(|id| self.deadlines.get(id)?.next()).min()
        } else {
            self.deadlines.values().filter_map(|deadlines| deadlines.next()).min()
        }
    }

    /// Starts the sessions of all members, after a load or an upgrade.
    pub(in crate::group) fn start_sessions(&mut self, image: &CatalogImage, now: CurrentTime) {
        let times = P::times(self, image);
        for (id, member) in &self.members {
            self.members_with_new_deadlines.push(Arc::clone(id));
            let deadlines = self.deadlines.entry(Arc::clone(id)).or_default();
            deadlines.session = Some(now.at + member.session_timeout(times.session_timeout));
            if member.current.state == MemberState::UnrevokedPartitions && !member.is_classic() {
                let at = now.at + member.metadata.rebalance_timeout();
                deadlines.revocation = Some(RevocationDeadline { epoch: member.current.epoch, at });
            }
        }
    }
}
