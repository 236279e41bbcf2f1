//! The problems of a single broker's disk, and the command that gives up the records of missing segments.

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_auth::audit::AuditLog;
use lockgate_config::Config;
use lockgate_extensions::{AcceptGapsRequest, AcceptedGap, BrokerProblem};
use lockgate_log::store::{MissingOffsets, PartitionId};

use crate::cluster::ClusterServices;
use crate::control::{ControlError, invalid};

/// A batch is refused if it would use the reserve, so a full volume stays above the reserve by up to one batch.
const DEFAULT_MAX_BATCH_BYTES: u64 = 1 << 20;
/// The gaps that are named one by one. The partitions of further ones are only counted.
const MAX_NAMED_GAPS: usize = 20;

/// The disk of a single broker, as operators see and repair it.
#[derive(Clone, Copy)]
pub struct LocalStorage<'a> {
    pub(crate) config: &'a Config,
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) audit: &'a AuditLog,
}

impl<'a> LocalStorage<'a> {
    /// Why a single broker refuses to write or read records. A broker of a cluster has no such problems.
    pub fn problems(&self) -> Vec<BrokerProblem> {
        if self.cluster.logs.has_shared_store() {
            return Vec::new();
        }

        let mut problems = Vec::from_iter(self.full_volume());
        let offline_count = self.cluster.logs.offline_count();
        if offline_count > 0 {
            problems.extend(self.offline_partitions(offline_count));
        }
        problems
    }

    fn full_volume(&self) -> Option<BrokerProblem> {
        let space = self.cluster.logs.space();
        let reserve = self.config.reserve_bytes;
        let is_known = space.total > 0;
        if !is_known || space.free >= reserve.saturating_add(DEFAULT_MAX_BATCH_BYTES) {
            return None;
        }

        let message = format!(
            "the data volume is full, so records are refused: its free space has reached reserve_bytes = {reserve}; \
             enlarge the volume, purge deleted topics, or lower retention.ms of a large topic"
        );
        Some(BrokerProblem::new(BrokerProblem::DISK, message))
    }

    fn offline_partitions(&self, offline_count: usize) -> Vec<BrokerProblem> {
        let image = self.cluster.catalog.image();
        let mut messages = Vec::new();
        let mut named_partitions = Vec::new();
        for MissingOffsets { id, offsets } in self.cluster.logs.missing_offsets().into_iter().take(MAX_NAMED_GAPS) {
            let Some(topic) = image.topic_by_id(id.topic) else { continue };
            let name = topic.name.as_str();
            messages.push(format!(
                "{name}-{} is offline, because the segments with the offsets {}-{} are missing in partitions/{}-{}; restore \
                 the files and restart the broker, or give up their records with `lockgate cluster accept-gaps {name}`",
                id.index,
                offsets.start,
                offsets.end - 1,
                id.topic,
                id.index
            ));
            named_partitions.push(id);
        }

        named_partitions.dedup();
        if offline_count > named_partitions.len() {
            messages.push(format!("offline partitions: {offline_count}; the broker's log says why"));
        }
        messages.into_iter().map(|message| BrokerProblem::new(BrokerProblem::PARTITION, message)).collect()
    }

    /// Gives up the records of a topic's missing segments, and opens its partitions.
    pub fn accept_gaps(
        self,
        access: &'a Access,
        request: AcceptGapsRequest,
    ) -> BoxFuture<'a, Result<Vec<AcceptedGap>, ControlError>> {
        Box::pin(async move {
            let entry = self.audit.begin(access.session(), "AcceptGaps", format!("Topic:{}", request.topic));
            let result = self.accept_gaps_of(&request.topic).await;
            entry.end(result.as_ref().err().map(|error| error.code));
            result
        })
    }

    async fn accept_gaps_of(&self, name: &str) -> Result<Vec<AcceptedGap>, ControlError> {
        let logs = &self.cluster.logs;
        if logs.has_shared_store() {
            return Err(invalid("this is a cluster, not a single broker: use `lockgate cluster repair`".to_owned()));
        }
        let Some(topic) = self.cluster.catalog.image().topic(name).cloned() else {
            return Err(ControlError { code: ResponseError::UnknownTopicOrPartition, reason: String::new() });
        };

        let mut ids: Vec<PartitionId> = logs.missing_offsets().into_iter().map(|missing| missing.id).collect();
        ids.retain(|id| id.topic == topic.id);
        ids.dedup();

        let mut accepted = Vec::new();
        for id in ids {
            let gaps = logs.accept_missing_offsets(id).await.map_err(|error| ControlError {
                code: error.code(),
                reason: format!("{name}-{} stays offline: {error}", id.index),
            })?;
            for gap in gaps {
                let first_offset = gap.start;
                let last_offset = gap.end - 1;
                tracing::warn!(
                    topic = name,
                    partition = id.index,
                    first_offset,
                    last_offset,
                    "missing records given up"
                );
                accepted.push(AcceptedGap { partition: id.index, first_offset, last_offset });
            }
        }
        Ok(accepted)
    }
}
