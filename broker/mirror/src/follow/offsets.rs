//! Copies group offsets from a mirror's source. One round takes these steps:
//!
//! 1. Find the groups that the mirror selects.
//! 2. Read their offsets, a few groups at a time, and collect those of mirrored partitions in a batch.
//! 3. Cap the batch's offsets at the local end offsets, because a copy may be behind its source.
//! 4. Send the batch to the groups' coordinators in this cluster.
//!
//! A problem with one group becomes a warning, and the round goes on with the others. There are two kinds:
//!
//! - A *lasting* problem, such as a missing right, needs an operator. It is also one of the round's findings, and so blocks a
//!   promotion.
//! - A *transient* problem, such as a partition without a leader, is left to the next round. The last round before a promotion
//!   cannot leave anything, so it fails.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::{Findings, Mirror};
use lockgate_catalog::{Catalog, Topic};
use lockgate_coordinator::group::MirroredOffset;
use lockgate_coordinator::group::limits::MAX_OFFSET_METADATA_BYTES;
use lockgate_extensions::{MirrorProblem, matches_pattern};
use lockgate_log::store::PartitionId;
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;
use uuid::Uuid;

use super::limits::{GROUPS_AT_ONCE, MAX_GROUPS, OFFSET_BATCH_BYTES};
use super::selection::{has_wildcard, matches_any};
use super::store_offsets::{GroupOffsets, StoreOffsetsError, StoreOutcome, encoded_bytes, store_offsets};
use super::topics::{recreation, source_name};
use super::{FollowError, limit_warnings};
use crate::control::{EndKind, local_ends};
use crate::source::{GroupOffset, OffsetQuery, Source, SourceError, SourceMetadata, printable};

/// Kafka Connect and the schema registry use these.
const PROTOCOL_TYPES_WITHOUT_OFFSETS: [&str; 2] = ["connect", "sr"];
const SHARE_PROTOCOL_TYPE: &str = "share";

#[derive(Clone, Debug, Default)]
pub(crate) struct OffsetsRound {
    pub(crate) copied_group_count: u64,
    pub(crate) warnings: Vec<String>,
    /// The problems that a later round will not solve.
    pub(crate) findings: Findings,
    pub(crate) source_topics_by_group: HashMap<String, BTreeSet<Uuid>>,
    /// Whether a group that is still to be copied may have kept an older offset here.
    pub(crate) is_incomplete: bool,
}

/// Copies the offsets of all selected groups. With `promoted_topics`, this is the last copy before those topics become writable: it
/// waits for the source's open transactions, and fails on a temporary problem instead of warning.
pub(crate) async fn copy_offsets(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    promoted_topics: Option<&[Uuid]>,
) -> Result<OffsetsRound, FollowError> {
    let purpose = if promoted_topics.is_some() { Purpose::LastCopy } else { Purpose::Copy };
    run(services, mirror, source, promoted_topics, purpose).await
}

/// Finds the problems that [`copy_offsets`] would have. Stores no offsets, because they could overwrite those of a promotion.
pub(crate) async fn compare_offsets(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    only_topics: Option<&[Uuid]>,
) -> Result<Findings, FollowError> {
    Ok(run(services, mirror, source, only_topics, Purpose::Compare).await?.findings)
}

/// Warns of the patterns that select no group. A group that is named without a wildcard is assumed to exist.
pub(crate) async fn unmatched_groups(mirror: &Mirror, source: &Source) -> Result<Vec<String>, SourceError> {
    let groups = selected_groups(&mirror.spec.groups, source).await?;
    let names = groups.into_iter().map(|group| group.name).collect();
    Ok(unmatched(&mirror.spec.groups, &names))
}

fn unmatched(patterns: &[String], groups: &BTreeSet<String>) -> Vec<String> {
    patterns
        .iter()
        .filter(|pattern| !groups.iter().any(|group| matches_pattern(pattern, group)))
        .map(|pattern| {
            format!(
                "'{}' matches no group of the source, or the mirror's user may not describe them there",
                printable(pattern)
            )
        })
        .collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A periodic round.
    Copy,
    /// The last round before a promotion, which has to be complete.
    LastCopy,
    /// A comparison with the source, which stores no offsets.
    Compare,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupKind {
    Consumer,
    Share,
    /// The source has not listed the group. Its list is read only for wildcards, and hides groups that the mirror may not describe.
    Unknown,
}

pub(super) struct SelectedGroup {
    name: String,
    kind: GroupKind,
}

/// Whether a later round may get past a problem by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Persistence {
    Transient,
    Lasting,
}

async fn run(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    only_topics: Option<&[Uuid]>,
    purpose: Purpose,
) -> Result<OffsetsRound, FollowError> {
    let topics = topics_by_source_name(&services.cluster.catalog, mirror, only_topics);
    if topics.is_empty() {
        return Ok(OffsetsRound::default());
    }

    let mut copy = OffsetCopy::new(services, mirror, source, purpose, topics);

    let mut groups = selected_groups(&mirror.spec.groups, source).await?;
    // The existing groups are collected only to warn of patterns that match none. A group exists if the source has listed it,
    // or if it turns out to have offsets.
    let listed_groups = groups.iter().filter(|group| group.kind != GroupKind::Unknown);
    let mut existing_groups = BTreeSet::from_iter(listed_groups.map(|group| group.name.clone()));
    if groups.len() > MAX_GROUPS {
        copy.note(
            format!("more than {MAX_GROUPS} groups are selected, which is the limit; select fewer in groups"),
            Persistence::Lasting,
        );
        copy.round.is_incomplete = true;
        groups.truncate(MAX_GROUPS);
    }

    for next_groups in groups.chunks(GROUPS_AT_ONCE) {
        for (group, offsets) in read_groups(source, next_groups, purpose).await {
            if may_have_offsets(&offsets) {
                existing_groups.insert(group.clone());
            }
            copy.add(group, offsets)?;
        }
        let is_batch_full = copy.estimated_batch_bytes >= OFFSET_BATCH_BYTES;
        if is_batch_full {
            copy.store().await?;
        }
    }
    copy.store().await?;

    copy.round.findings.warnings = unmatched(&mirror.spec.groups, &existing_groups);
    copy.into_result()
}

/// Whether a group has offsets, or could not be read.
fn may_have_offsets(read_result: &Result<ReadOffsets, SourceError>) -> bool {
    match read_result {
        Ok(ReadOffsets { offsets, .. }) => !offsets.is_empty(),
        Err(_) => true,
    }
}

pub(super) async fn read_groups(
    source: &Source,
    groups: &[SelectedGroup],
    purpose: Purpose,
) -> Vec<(String, Result<ReadOffsets, SourceError>)> {
    let mut reads = Vec::new();
    for SelectedGroup { name, kind } in groups {
        reads.push(async move {
            let offsets = read_group(source, name, *kind, purpose).await;
            (name.clone(), offsets)
        });
    }
    join_all(reads).await
}

/// The topics whose offsets are copied: `only_topics`, or else all that are being mirrored. Empty if the mirror selects no groups.
pub(super) fn topics_by_source_name(
    catalog: &Catalog,
    mirror: &Mirror,
    only_topics: Option<&[Uuid]>,
) -> HashMap<String, Arc<Topic>> {
    if mirror.spec.groups.is_empty() {
        return HashMap::new();
    }

    let only_ids: Option<BTreeSet<_>> = only_topics.map(|ids| ids.iter().collect());
    let image = catalog.image();
    image
        .topics_of_mirror(mirror.id)
        .filter(|(topic, origin)| match &only_ids {
            Some(ids) => ids.contains(&topic.id),
            None => origin.state.is_mirrored(),
        })
        .map(|(topic, origin)| (origin.source_name.clone(), Arc::clone(topic)))
        .collect()
}

/// The groups that the patterns select, ordered by name.
pub(super) async fn selected_groups(patterns: &[String], source: &Source) -> Result<Vec<SelectedGroup>, SourceError> {
    let plain_names = patterns.iter().filter(|pattern| !has_wildcard(pattern));
    let mut groups: BTreeMap<_, _> = plain_names.map(|name| (name.clone(), GroupKind::Unknown)).collect();

    if patterns.iter().any(|pattern| has_wildcard(pattern)) {
        let metadata = source.cluster_metadata().await?;
        for (group, protocol_type) in source.list_groups(&metadata).await? {
            if PROTOCOL_TYPES_WITHOUT_OFFSETS.contains(&protocol_type.as_str()) || group.is_empty() {
                continue;
            }
            if matches_any(patterns, &group) {
                let kind = if protocol_type == SHARE_PROTOCOL_TYPE { GroupKind::Share } else { GroupKind::Consumer };
                groups.insert(group, kind);
            }
        }
    }
    Ok(groups.into_iter().map(|(name, kind)| SelectedGroup { name, kind }).collect())
}

pub(super) struct ReadOffsets {
    pub(super) offsets: Vec<GroupOffset>,
    /// Whether they are the start offsets of a share group, and not committed offsets.
    is_share: bool,
}

/// Reads the offsets of a group. A group of unknown kind may be a share group if it has no committed offsets.
pub(super) async fn read_group(
    source: &Source,
    group: &str,
    kind: GroupKind,
    purpose: Purpose,
) -> Result<ReadOffsets, SourceError> {
    match kind {
        GroupKind::Consumer => read_consumer_group(source, group, purpose).await,
        GroupKind::Share => read_share_group(source, group).await,
        GroupKind::Unknown => {
            let committed = read_consumer_group(source, group, purpose).await?;
            if committed.offsets.is_empty() { read_share_group(source, group).await } else { Ok(committed) }
        }
    }
}

async fn read_consumer_group(source: &Source, group: &str, purpose: Purpose) -> Result<ReadOffsets, SourceError> {
    let offsets = match purpose {
        // The last copy must not miss offsets that an open transaction is about to commit.
        Purpose::LastCopy => source.stable_group_offsets(group).await?,
        Purpose::Copy | Purpose::Compare => source.group_offsets(group).await?,
    };
    Ok(ReadOffsets { offsets, is_share: false })
}

async fn read_share_group(source: &Source, group: &str) -> Result<ReadOffsets, SourceError> {
    Ok(ReadOffsets { offsets: source.share_start_offsets(group).await?, is_share: true })
}

struct OffsetCopy<'a> {
    services: &'a Services,
    mirror: &'a Mirror,
    source: &'a Source,
    purpose: Purpose,
    /// The topics whose offsets are copied, by their names at the source.
    topics: HashMap<String, Arc<Topic>>,
    /// Offsets that are read and not yet stored.
    batch: Vec<GroupOffsets>,
    estimated_batch_bytes: usize,
    round: OffsetsRound,
    first_transient_problem: Option<String>,
}

impl<'a> OffsetCopy<'a> {
    fn new(
        services: &'a Services,
        mirror: &'a Mirror,
        source: &'a Source,
        purpose: Purpose,
        topics: HashMap<String, Arc<Topic>>,
    ) -> Self {
        Self {
            services,
            mirror,
            source,
            purpose,
            topics,
            batch: Vec::new(),
            estimated_batch_bytes: 0,
            round: OffsetsRound::default(),
            first_transient_problem: None,
        }
    }

    /// The last copy before a promotion fails if it has had a transient problem.
    fn into_result(self) -> Result<OffsetsRound, FollowError> {
        if self.purpose == Purpose::LastCopy
            && let Some(problem) = self.first_transient_problem
        {
            return Err(FollowError::Incomplete(problem));
        }
        Ok(OffsetsRound { warnings: limit_warnings(self.round.warnings), ..self.round })
    }

    /// Adds a group's offsets to the batch, or reports why they could not be read.
    fn add(&mut self, group: String, read_result: Result<ReadOffsets, SourceError>) -> Result<(), SourceError> {
        let ReadOffsets { offsets: source_offsets, is_share } = match read_result {
            Ok(offsets) => offsets,
            Err(error) => {
                // The round ends if the source does not answer, because each further group could take a timeout.
                let Some(code) = error.code() else { return Err(error) };
                let is_denied = code == ResponseError::GroupAuthorizationFailed;
                let persistence = if is_denied { Persistence::Lasting } else { Persistence::Transient };
                self.report(&group, &error.to_string(), persistence);
                return Ok(());
            }
        };

        let offsets: Vec<_> = source_offsets.into_iter().filter_map(|offset| self.local_offset(offset)).collect();

        if !offsets.is_empty() {
            self.round
                .source_topics_by_group
                .insert(group.clone(), offsets.iter().map(|offset| offset.topic).collect());
            self.estimated_batch_bytes += offsets.iter().map(encoded_bytes).sum::<usize>();
            self.batch.push(GroupOffsets { group, offsets, is_share });
        }
        Ok(())
    }

    /// Translates an offset to the local topic. Returns `None` if its partition is not mirrored.
    fn local_offset(&self, at_source: GroupOffset) -> Option<MirroredOffset> {
        let GroupOffset { topic, partition, offset, metadata } = at_source;
        let topic = self.topics.get(&topic).filter(|topic| (0..topic.partitions).contains(&partition))?;
        let metadata = if metadata.len() <= MAX_OFFSET_METADATA_BYTES { metadata } else { String::new() };
        Some(MirroredOffset { topic: topic.id, partition, offset, metadata })
    }

    /// Notes that the offsets of one group are not copied.
    fn report(&mut self, group: &str, reason: &str, persistence: Persistence) {
        self.round.is_incomplete = true;
        self.note(not_copied(group, reason), persistence);
    }

    /// Adds a warning. A lasting problem also goes into the findings, and the first transient one is remembered.
    fn note(&mut self, message: String, persistence: Persistence) {
        self.round.warnings.push(message.clone());
        if persistence == Persistence::Lasting {
            self.round.findings.problems.push(MirrorProblem::new(MirrorProblem::GROUP_OFFSETS, None, message));
        } else if self.first_transient_problem.is_none() {
            self.first_transient_problem = Some(message);
        }
    }

    async fn store(&mut self) -> Result<(), SourceError> {
        let mut batch = std::mem::take(&mut self.batch);
        self.estimated_batch_bytes = 0;
        if batch.is_empty() {
            return Ok(());
        }
        self.fit_to_copies(&mut batch).await?;

        let groups_with_originals = self.groups_with_originals(&batch);
        let only_compares = self.purpose == Purpose::Compare;
        for (group, result) in store_offsets(self.services, self.mirror.created_ms, only_compares, batch).await {
            match result {
                Ok(StoreOutcome::Accepted) => self.round.copied_group_count += 1,
                Ok(StoreOutcome::KeepsOwnOffsets) => {}
                Err(StoreOffsetsError::BehindSource) if groups_with_originals.contains(&group) => {}
                // The group has its own offsets here, so it does not make the round incomplete.
                Err(error @ StoreOffsetsError::BehindSource) => {
                    self.note(not_copied(&group, &error.to_string()), Persistence::Lasting);
                }
                Err(error) => {
                    let persistence = if error.is_lasting() { Persistence::Lasting } else { Persistence::Transient };
                    self.report(&group, &error.to_string(), persistence);
                }
            }
        }
        Ok(())
    }

    /// The groups that have offsets only in copies beside their originals. They lose nothing by going on with the originals.
    fn groups_with_originals(&self, batch: &[GroupOffsets]) -> BTreeSet<String> {
        let copies = self.topics.values().filter(|topic| is_beside_original(&self.services.cluster, topic));
        let ids: BTreeSet<_> = copies.map(|topic| topic.id).collect();
        let groups = batch.iter().filter(|group| group.offsets.iter().all(|offset| ids.contains(&offset.topic)));
        groups.map(|group| group.group.clone()).collect()
    }

    /// Caps offsets at the local end offsets, and drops the offsets of recreated topics and of partitions without a leader.
    ///
    /// If a group is at 120 at the source, and the copy ends at 100, it gets 100. After a failover, 120 would be out of range.
    async fn fit_to_copies(&mut self, batch: &mut [GroupOffsets]) -> Result<(), SourceError> {
        let (topics, metadata) = self.unchanged_topics(batch).await?;
        let mut ends = local_ends(&self.services.cluster, &topics, EndKind::HighWatermark).await;
        self.raise_ends_of_new_copies(batch, &topics, &metadata, &mut ends).await;
        let unchanged_topic_ids: BTreeSet<_> = topics.iter().map(|topic| topic.id).collect();

        for GroupOffsets { group, offsets, .. } in batch {
            offsets.retain(|offset| unchanged_topic_ids.contains(&offset.topic));

            // `ends` has only the partitions whose leaders have answered.
            let lacks_leader = offsets.iter().any(|offset| !ends.contains_key(&partition_of(offset)));
            if lacks_leader {
                self.report(group, "a mirrored partition has no leader", Persistence::Transient);
                offsets.retain(|offset| ends.contains_key(&partition_of(offset)));
            }

            for offset in offsets.iter_mut() {
                offset.offset = offset.offset.min(ends[&partition_of(offset)]);
            }
        }
        Ok(())
    }

    /// A partition that still ends at 0 is about to begin at the source's log start. An offset below that would be out of range.
    async fn raise_ends_of_new_copies(
        &self,
        batch: &[GroupOffsets],
        topics: &[Arc<Topic>],
        metadata: &SourceMetadata,
        ends: &mut HashMap<PartitionId, i64>,
    ) {
        let names: HashMap<_, _> = topics.iter().map(|topic| (topic.id, source_name(topic))).collect();
        let mut new_partitions = HashMap::new();
        for offset in batch.iter().flat_map(|group| &group.offsets) {
            if offset.offset > 0
                && ends.get(&partition_of(offset)) == Some(&0)
                && let Some(name) = names.get(&offset.topic)
            {
                new_partitions.insert(partition_of(offset), ((*name).to_owned(), offset.partition));
            }
        }

        let (ids, at_source): (Vec<_>, Vec<_>) = new_partitions.into_iter().unzip();
        let log_starts = self.source.list_offsets(metadata, &at_source, OffsetQuery::LogStart).await;
        for (id, log_start) in ids.into_iter().zip(log_starts) {
            if let Ok(Some(log_start)) = log_start {
                ends.insert(id, log_start);
            }
        }
    }

    /// The topics of a batch, except those that were recreated at the source: their offsets refer to other records. The source is
    /// asked after the offsets were read, because the mirror may not have noticed a recreation yet.
    async fn unchanged_topics(&self, batch: &[GroupOffsets]) -> Result<(Vec<Arc<Topic>>, SourceMetadata), SourceError> {
        let topic_ids: BTreeSet<_> = batch.iter().flat_map(|group| &group.offsets).map(|offset| offset.topic).collect();
        let mut topics: Vec<_> = self.topics.values().filter(|topic| topic_ids.contains(&topic.id)).cloned().collect();
        let names: Vec<_> = topics.iter().map(|topic| source_name(topic).to_owned()).collect();
        let metadata = self.source.metadata(Some(&names)).await?;
        topics.retain(|topic| match metadata.topics.get(source_name(topic)) {
            Some(source_topic) => recreation(topic, source_topic).is_none(),
            // There is no evidence of a recreation.
            None => true,
        });
        Ok((topics, metadata))
    }
}

fn not_copied(group: &str, reason: &str) -> String {
    format!("offsets of group '{}' are not copied: {reason}", printable(group))
}

/// Whether a topic is a copy, under another name, from this cluster or from a backup of it.
pub(super) fn is_beside_original(cluster: &ClusterServices, topic: &Topic) -> bool {
    topic
        .mirror
        .as_ref()
        .is_some_and(|origin| origin.source_cluster_id == *cluster.id && origin.source_name != topic.name.as_str())
}

fn partition_of(offset: &MirroredOffset) -> PartitionId {
    PartitionId { topic: offset.topic, index: offset.partition }
}
