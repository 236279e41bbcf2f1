//! Queries between brokers about mirrors. Only the leader of a partition knows its progress and its end, and only the coordinator
//! of a group has its offsets.
//!
//! Most queries go to all other brokers, and a function with `own` in its name computes this broker's part of the answer.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use lockgate_auth::Session;
use lockgate_catalog::Topic;
use lockgate_catalog::mirrors::Mirror;
use lockgate_cluster_state::Address;
use lockgate_coordinator::group::GroupCoordinator;
use lockgate_log::store::PartitionId;
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;
use lockgate_services::control::to_json;
use lockgate_services::peers::{PeerApi, PeerQuery};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Control;
use super::limits;
use super::status::MirrorReport;
use super::transitions::partitions;
use crate::fetch::{PartitionProgress, TrimLimit};
use crate::follow::{StoreOffsetsRequest, StoreOffsetsResponse, answer_store_offsets};

/// With this epoch, `check_epoch` checks only that the partition is open.
const ANY_LEADER_EPOCH: i32 = -1;
/// The JSON of this many limits fits into a request between brokers.
const TRIM_LIMITS_PER_QUERY: usize = 5_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndKind {
    HighWatermark,
    /// The end of a sealed partition. It is unknown until it is final and durable.
    Sealed,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Query {
    /// Asks for the [`MirrorProgress`] of the mirror with this id and name.
    Progress {
        id: Uuid,
        name: String,
    },
    /// Asks for the ends of these topics' partitions. A broker gives none if its catalog is older than `version`, because it may
    /// have sealed the topics for another purpose.
    Ends {
        topics: Vec<Uuid>,
        #[serde(rename = "sealed")]
        wants_sealed_ends: bool,
        version: u64,
    },
    StoreOffsets(StoreOffsetsRequest),
    /// Asks which groups have offsets that a mirror has copied.
    CopiedGroups,
    RemoveCopiedOffsets {
        /// A group that has been used in this cluster since this time keeps its offsets.
        mirror_created_ms: i64,
        groups: Vec<GroupTopics>,
    },
    AllowTrims {
        mirror: String,
        limits: Vec<TrimLimit>,
    },
}

impl PeerQuery for Query {
    const API: PeerApi = PeerApi::Mirrors;
}

type GroupTopics = (String, BTreeSet<Uuid>);

/// The progress of a mirror, as one broker reports it, or merged from all brokers.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct MirrorProgress {
    pub(super) partitions: Vec<PartitionProgress>,
    /// The warnings and errors from the last comparison with the source. Only the controller has them.
    pub(super) report: Option<MirrorReport>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(from = "(Uuid, i32, i64)", into = "(Uuid, i32, i64)")]
struct PartitionEnd {
    partition: PartitionId,
    offset: i64,
}

impl From<(Uuid, i32, i64)> for PartitionEnd {
    fn from((topic, index, offset): (Uuid, i32, i64)) -> Self {
        Self { partition: PartitionId { topic, index }, offset }
    }
}

impl From<PartitionEnd> for (Uuid, i32, i64) {
    fn from(end: PartitionEnd) -> Self {
        (end.partition.topic, end.partition.index, end.offset)
    }
}

pub(super) async fn answer(control: &Control, query: &[u8]) -> Result<Bytes, String> {
    let services = &control.services;
    let query = serde_json::from_slice(query).map_err(|error| format!("invalid query about mirrors: {error}"))?;

    Ok(match query {
        Query::Progress { id, name } => to_json(&own_progress(control, id, &name).await),
        Query::Ends { topics, wants_sealed_ends, version } => {
            let kind = if wants_sealed_ends { EndKind::Sealed } else { EndKind::HighWatermark };
            to_json(&own_ends(&services.cluster, &topics, kind, version).await)
        }
        Query::StoreOffsets(request) => to_json(&answer_store_offsets(services, request).await),
        Query::CopiedGroups => to_json(&services.groups.copied_groups()),
        Query::RemoveCopiedOffsets { mirror_created_ms, groups } => {
            to_json(&remove_own(&services.groups, mirror_created_ms, groups).await)
        }
        Query::AllowTrims { mirror, limits } => {
            control.fetchers.allow_trims(&mirror, &limits);
            to_json(&limits.len())
        }
    })
}

async fn ask<T: DeserializeOwned>(cluster: &ClusterServices, to: Address, query: &Query) -> Result<T, String> {
    // The connection has authenticated the broker. No ACL is checked for this session.
    let session = Session::internal("User:mirror", "cluster");
    cluster.ask_peer(to, &session, query).await.map_err(|error| error.to_string())
}

/// Asks all other brokers. Those that fail are left out of the result.
async fn ask_others<T: DeserializeOwned>(cluster: &ClusterServices, query: Query) -> Vec<T> {
    let membership = &cluster.membership;
    let others = membership.ids().into_iter().filter(|id| *id != membership.id());
    let requests: Vec<_> = others.filter_map(|id| membership.address(id)).map(|to| ask(cluster, to, &query)).collect();
    join_all(requests).await.into_iter().filter_map(Result::ok).collect()
}

pub(crate) async fn store_offsets(
    cluster: &ClusterServices,
    to: Address,
    request: StoreOffsetsRequest,
) -> Result<StoreOffsetsResponse, String> {
    ask(cluster, to, &Query::StoreOffsets(request)).await
}

/// The groups that have copied offsets. Groups whose coordinator does not answer are missing.
pub(crate) async fn copied_groups(services: &Services) -> Vec<GroupTopics> {
    let others = ask_others::<Vec<GroupTopics>>(&services.cluster, Query::CopiedGroups).await;
    others.into_iter().flatten().chain(services.groups.copied_groups()).collect()
}

/// Removes these copied offsets at all coordinators. Failures are ignored, because the periodic cleanup finds the offsets again.
pub(crate) async fn remove_copied_offsets(services: &Services, mirror_created_ms: i64, groups: Vec<GroupTopics>) {
    let query = Query::RemoveCopiedOffsets { mirror_created_ms, groups: groups.clone() };
    tokio::join!(
        ask_others::<usize>(&services.cluster, query),
        remove_own(&services.groups, mirror_created_ms, groups)
    );
}

/// Removes the copied offsets of the groups that this broker coordinates. Returns the number of removals that succeeded.
async fn remove_own(coordinator: &Arc<GroupCoordinator>, mirror_created_ms: i64, groups: Vec<GroupTopics>) -> usize {
    let mut removals = Vec::new();
    for (group, topics) in groups {
        removals.push(async move { coordinator.remove_copied_offsets(&group.into(), mirror_created_ms, topics).await });
    }
    join_all(removals).await.iter().filter(|removal| removal.is_ok()).count()
}

/// Gives the limits to the partitions' leaders. Failures are ignored, because the next round sends new ones.
pub(super) async fn allow_trims(control: &Control, mirror: &Mirror, limits: &[TrimLimit]) {
    control.fetchers.allow_trims(&mirror.name, limits);
    for chunk in limits.chunks(TRIM_LIMITS_PER_QUERY) {
        let query = Query::AllowTrims { mirror: mirror.name.clone(), limits: chunk.to_vec() };
        ask_others::<usize>(&control.services.cluster, query).await;
    }
}

/// Collects a mirror's progress from all brokers. Partitions whose leader does not answer are missing.
pub(super) async fn progress(control: &Control, mirror: &Mirror) -> MirrorProgress {
    let query = Query::Progress { id: mirror.id, name: mirror.name.clone() };
    let others = ask_others::<MirrorProgress>(&control.services.cluster, query).await;

    let mut all = own_progress(control, mirror.id, &mirror.name).await;
    for other in others {
        all.partitions.extend(other.partitions);
        all.report = all.report.or(other.report);
    }
    all
}

async fn own_progress(control: &Control, id: Uuid, name: &str) -> MirrorProgress {
    let leases = control.services.cluster.confirm_leases().await;
    let report = own_report(control, id);
    MirrorProgress { partitions: control.fetchers.progress(name, &leases), report }
}

/// Returns `None` unless this broker is the controller, and has a report about the mirror.
fn own_report(control: &Control, id: Uuid) -> Option<MirrorReport> {
    let reports = control.reports.lock();
    let report = reports.get(&id)?;
    let is_controller = control.services.cluster.catalog.leads();
    is_controller.then(|| report.clone())
}

/// The ends of the topics' partitions in this cluster. A partition is missing if its leader does not answer or does not know the end.
pub(crate) async fn local_ends(
    cluster: &ClusterServices,
    topics: &[Arc<Topic>],
    kind: EndKind,
) -> HashMap<PartitionId, i64> {
    let topic_ids: Vec<_> = topics.iter().map(|topic| topic.id).collect();
    let version = cluster.catalog.image().version;
    let query = Query::Ends { topics: topic_ids.clone(), wants_sealed_ends: kind == EndKind::Sealed, version };
    let (ends_here, ends_by_peer) =
        tokio::join!(own_ends(cluster, &topic_ids, kind, version), ask_others::<Vec<PartitionEnd>>(cluster, query));

    let ends = ends_here.into_iter().chain(ends_by_peer.into_iter().flatten());
    ends.map(|end| (end.partition, end.offset)).collect()
}

/// The ends of the partitions that this broker leads. It reports none while its catalog is older than `min_version`.
async fn own_ends(cluster: &ClusterServices, topics: &[Uuid], kind: EndKind, min_version: u64) -> Vec<PartitionEnd> {
    let image = cluster.catalog.image();
    if image.version < min_version {
        return Vec::new();
    }

    let mut lookups = Vec::new();
    for topic in topics.iter().filter_map(|id| image.topic_by_id(*id)) {
        lookups.extend(partitions(topic).map(|id| own_end(cluster, topic, id.index, kind)));
    }
    join_all(lookups).await.into_iter().flatten().collect()
}

/// Returns `None` unless this broker leads the partition, has its lease, and knows the end.
async fn own_end(cluster: &ClusterServices, topic: &Topic, index: i32, kind: EndKind) -> Option<PartitionEnd> {
    let partition = cluster.partition(topic, index).ok()?;
    let end = match kind {
        EndKind::Sealed => match tokio::time::timeout(limits::SEALED_END_TIMEOUT, partition.sealed_end()).await {
            Ok(Ok(Some(end))) => end,
            // The partition is not sealed, has failed, or has not stored its records in time.
            _ => return None,
        },
        EndKind::HighWatermark => {
            // A partition that is not open has no bounds.
            partition.check_epoch(ANY_LEADER_EPOCH).ok()?;
            partition.bounds().high_watermark
        }
    };

    // The lease is checked last, because another broker may have taken over during the read.
    cluster.confirm_lease(topic, index).await.ok()?;
    Some(PartitionEnd { partition: topic.partition_id(index), offset: end })
}
