//! Requests to streams groups. A group without members moves between the classic protocol and this one, with its offsets.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;

use super::{StreamsGroup, StreamsHeartbeat, StreamsHeartbeatResult, StreamsProtocol};
use crate::group::coordinator::{GroupCoordinator, GroupEntry, check_group_id};
use crate::group::modern::GroupError;
use crate::group::state::{CurrentTime, DurabilityWait, Group, GroupKind};
use crate::runtime::Requester;

impl GroupCoordinator {
    /// Handles a StreamsGroupHeartbeat, and returns when its changes are durable.
    pub async fn streams_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        heartbeat: &StreamsHeartbeat<'_>,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        let id = heartbeat.request.group_id.as_str();
        let entry = if heartbeat.is_joining() {
            self.find_or_create(&id.into(), Some(requester))?
        } else {
            self.runtime.partitions.find(id)?.ok_or_else(|| not_found(id))?
        };

        // This request has a task of its own, so it is polled while it waits.
        let turn = entry.wait_for_turn().await;
        let handle = || {
            self.with_group_for(Some(requester), &entry, |group, now| {
                let result = self.handle_streams_heartbeat(requester, &entry, group, heartbeat, now);
                result.map(|result| (result, DurabilityWait::new(group)))
            })
        };
        let (result, durability) = if self.is_quick_streams_heartbeat(&entry, heartbeat) {
            let result = handle();
            drop(turn);
            result?
        } else {
            self.run_heartbeat(requester, &entry, turn, &heartbeat.topics(), handle).await?
        };

        durability.wait().await?;
        Ok(result)
    }

    fn is_quick_streams_heartbeat(&self, entry: &GroupEntry, heartbeat: &StreamsHeartbeat) -> bool {
        match &entry.lock().kind {
            GroupKind::Streams(streams) => streams.is_quick(heartbeat, &self.catalog.image()),
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Share(_) => false,
        }
    }

    fn handle_streams_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        heartbeat: &StreamsHeartbeat,
        now: CurrentTime,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        group.check_alive()?;
        let image = self.catalog.image();
        let room = self.memory.room(Some(requester));
        let may_change_kind = heartbeat.is_joining() && group.is_empty();

        match &mut group.kind {
            GroupKind::Streams(streams) => {
                let result = self
                    .change_in_memory(requester, streams, |streams| streams.heartbeat(heartbeat, &image, room, now))?;
                self.append_pending::<StreamsProtocol>(entry, group, now)?;
                Ok(result)
            }
            // The heartbeat is applied to a new streams group, which replaces the empty classic one only if all goes well.
            GroupKind::Classic(classic) if may_change_kind => {
                let mut records = Vec::from_iter(classic.tombstone());
                let mut streams = Box::new(StreamsGroup::new(Arc::clone(&entry.id), Arc::clone(&self.settings)));
                streams.start(&image, now);
                let result = self.change_in_memory(requester, &mut streams, |streams| {
                    streams.heartbeat(heartbeat, &image, room, now)
                })?;

                records.extend(streams.encoded_pending_records());
                self.append_change(entry, group, records, now)?;
                streams.clear_pending();
                group.become_modern_group(GroupKind::Streams(streams));
                Ok(result)
            }
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Share(_) => Err(not_a_streams_group(&entry.id)),
        }
    }

    /// Makes a streams group without members classic, before a classic member joins it.
    pub(in crate::group) fn replace_empty_streams_group(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        if group.is_empty()
            && let GroupKind::Streams(streams) = &group.kind
        {
            let records = streams.encoded_tombstones();
            self.append_change(entry, group, records, now)?;
            group.become_empty_classic_group(now);
        }
        Ok(())
    }

    pub fn describe_streams_group(&self, id: &str) -> Result<DescribedGroup, GroupError> {
        check_group_id(id)?;
        let entry = self.runtime.partitions.find(id)?.ok_or_else(|| not_found(id))?;
        let group = entry.lock();
        if group.is_dead() {
            return Err(not_found(id));
        }

        match &group.kind {
            GroupKind::Streams(streams) => Ok(streams.describe()),
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Share(_) => Err(not_a_streams_group(id)),
        }
    }
}

fn not_found(group: &str) -> GroupError {
    GroupError::new(ResponseError::GroupIdNotFound, format!("Streams group {group} not found."))
}

fn not_a_streams_group(group: &str) -> GroupError {
    GroupError::new(ResponseError::GroupIdNotFound, format!("Group {group} is not a streams group."))
}
