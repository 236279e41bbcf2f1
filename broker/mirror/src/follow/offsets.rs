//! Reads the offsets of the source's groups, and fits them to the mirrored topics.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::{Findings, Mirror};
use lockgate_catalog::{Catalog, Topic};
use lockgate_common::extensions::{MirrorProblem, matches_pattern};
use lockgate_coordinator::group::MirroredOffset;
use lockgate_coordinator::group::limits::MAX_OFFSET_METADATA_BYTES;
use lockgate_log::store::PartitionId;
use lockgate_services::Services;
use uuid::Uuid;

use super::limits::{GROUPS_AT_ONCE, MAX_GROUPS, OFFSET_BATCH_BYTES};
use super::selection::{has_wildcard, matches_any};
use super::store_offsets::{GroupOffsets, encoded_bytes, store_offsets};
use super::topics::{recreation, source_name};
use super::{FollowError, limit_warnings};
use crate::control::local_ends;
use crate::source::{GroupOffset, Source, SourceError, printable};

/// Protocol types of groups that have no offsets.
const WITHOUT_OFFSETS: [&str; 2] = ["connect", "sr"];
const SHARE: &str = "share";

#[derive(Clone, Debug, Default)]
pub(crate) struct OffsetsRound {
    /// Groups whose offsets are still copied.
    pub(crate) groups: u64,
    pub(crate) warnings: Vec<String>,
    /// The problems that a later round will not solve.
    pub(crate) findings: Findings,
    /// The topics in which each group has offsets at the source.
    pub(crate) seen: HashMap<String, BTreeSet<Uuid>>,
}

/// Copies the offsets of all selected groups. With `last`, this is the final copy for those topics before their promotion: it
/// waits for the source's open transactions, and fails on a temporary problem instead of warning.
pub(crate) async fn copy_offsets(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    last: Option<&[Uuid]>,
) -> Result<OffsetsRound, FollowError> {
    let purpose = if last.is_some() { Purpose::LastCopy } else { Purpose::Copy };
    run(services, mirror, source, last, purpose).await
}

/// What [`copy_offsets`] would find. Stores nothing, since that could overwrite the last copy.
pub(crate) async fn compare_offsets(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    only: Option<&[Uuid]>,
) -> Result<Findings, FollowError> {
    Ok(run(services, mirror, source, only, Purpose::Compare).await?.findings)
}

/// Warns of the patterns that select no group. Named ones are not looked up.
pub(crate) async fn unmatched_groups(mirror: &Mirror, source: &Source) -> Result<Vec<String>, SourceError> {
    let groups = selected_groups(&mirror.spec.groups, source).await?;
    Ok(unmatched(&mirror.spec.groups, &groups.into_iter().map(|(group, _)| group).collect()))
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
enum Purpose {
    Copy,
    LastCopy,
    Compare,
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
    only: Option<&[Uuid]>,
    purpose: Purpose,
) -> Result<OffsetsRound, FollowError> {
    let topics = topics_by_source_name(&services.cluster.catalog, mirror, only);
    if topics.is_empty() {
        return Ok(OffsetsRound::default());
    }
    let mut copy = OffsetCopy {
        services,
        mirror,
        source,
        purpose,
        topics,
        batch: Vec::new(),
        bytes: 0,
        round: OffsetsRound::default(),
        transient: None,
    };

    let mut groups = selected_groups(&mirror.spec.groups, source).await?;
    // A group exists if the source has listed it, or if it turns out to have offsets.
    let mut existing =
        BTreeSet::from_iter(groups.iter().filter(|(_, kind)| kind.is_some()).map(|(group, _)| group.clone()));
    if groups.len() > MAX_GROUPS {
        copy.note(
            format!("more than {MAX_GROUPS} groups are selected, which is the limit; select fewer in groups"),
            Persistence::Lasting,
        );
        groups.truncate(MAX_GROUPS);
    }

    let mut groups = groups.into_iter().peekable();
    while groups.peek().is_some() {
        let require_stable = purpose == Purpose::LastCopy;
        let mut reads = Vec::new();
        for (group, is_share) in groups.by_ref().take(GROUPS_AT_ONCE) {
            reads.push(async move {
                let offsets = read_group(source, &group, is_share, require_stable).await;
                (group, offsets)
            });
        }

        for (group, offsets) in join_all(reads).await {
            let has_no_offsets = offsets.as_ref().is_ok_and(|read| read.offsets.is_empty());
            if !has_no_offsets {
                existing.insert(group.clone());
            }
            copy.add(group, offsets)?;
        }
        if copy.bytes >= OFFSET_BATCH_BYTES || groups.peek().is_none() {
            copy.store().await?;
        }
    }

    copy.round.findings.warnings = unmatched(&mirror.spec.groups, &existing);
    match copy.transient {
        Some(problem) if purpose == Purpose::LastCopy => Err(FollowError::Incomplete(problem)),
        _ => Ok(OffsetsRound { warnings: limit_warnings(copy.round.warnings), ..copy.round }),
    }
}

pub(super) fn topics_by_source_name(
    catalog: &Catalog,
    mirror: &Mirror,
    only: Option<&[Uuid]>,
) -> HashMap<String, Arc<Topic>> {
    if mirror.spec.groups.is_empty() {
        return HashMap::new();
    }

    let only: Option<BTreeSet<_>> = only.map(|ids| ids.iter().collect());
    let image = catalog.image();
    image
        .topics_of_mirror(mirror.id)
        .filter(|(topic, origin)| match &only {
            Some(ids) => ids.contains(&topic.id),
            None => origin.state.is_mirrored(),
        })
        .map(|(topic, origin)| (origin.source_name.clone(), Arc::clone(topic)))
        .collect()
}

/// The selected groups, and whether each is a share group. That is `None` for a named group that the source has not listed:
/// the list is read only for wildcards, and it hides the groups that the mirror may not describe.
async fn selected_groups(patterns: &[String], source: &Source) -> Result<Vec<(String, Option<bool>)>, SourceError> {
    let named = patterns.iter().filter(|pattern| !has_wildcard(pattern));
    let mut groups: BTreeMap<_, _> = named.map(|name| (name.clone(), None)).collect();

    if patterns.iter().any(|pattern| has_wildcard(pattern)) {
        let listed = source.list_groups(&source.metadata(Some(&[])).await?).await?;
        for (group, protocol_type) in listed {
            if !WITHOUT_OFFSETS.contains(&protocol_type.as_str()) && !group.is_empty() && matches_any(patterns, &group)
            {
                groups.insert(group, Some(protocol_type == SHARE));
            }
        }
    }
    Ok(groups.into_iter().collect())
}

pub(super) struct ReadOffsets {
    pub(super) offsets: Vec<GroupOffset>,
    is_share: bool,
}

/// Reads the offsets of a group. A group of unknown kind may be a share group if it has no committed offsets.
pub(super) async fn read_group(
    source: &Source,
    group: &str,
    is_share: Option<bool>,
    require_stable: bool,
) -> Result<ReadOffsets, SourceError> {
    let may_be_consumer_group = is_share != Some(true);
    if may_be_consumer_group {
        let offsets = source.group_offsets(group, require_stable).await?;
        let is_consumer_group = is_share == Some(false) || !offsets.is_empty();
        if is_consumer_group {
            return Ok(ReadOffsets { offsets, is_share: false });
        }
    }
    Ok(ReadOffsets { offsets: source.share_start_offsets(group).await?, is_share: true })
}

struct OffsetCopy<'a> {
    services: &'a Services,
    mirror: &'a Mirror,
    source: &'a Source,
    purpose: Purpose,
    /// The topics whose offsets are copied, by their names at the source.
    topics: HashMap<String, Arc<Topic>>,
    /// Offsets that are read and not yet stored, and their size.
    batch: Vec<GroupOffsets>,
    bytes: usize,
    round: OffsetsRound,
    /// The first problem that another round may not have.
    transient: Option<String>,
}

impl OffsetCopy<'_> {
    fn add(&mut self, group: String, read: Result<ReadOffsets, SourceError>) -> Result<(), SourceError> {
        let ReadOffsets { offsets: read, is_share } = match read {
            Ok(read) => read,
            Err(error) => {
                // The round ends if the source does not answer, because each further group could take a timeout.
                let Some(code) = error.code() else { return Err(error) };
                let is_denied = code == ResponseError::GroupAuthorizationFailed;
                let persistence = if is_denied { Persistence::Lasting } else { Persistence::Transient };
                self.report(&group, &error.to_string(), persistence);
                return Ok(());
            }
        };

        let offsets: Vec<_> = read.into_iter().filter_map(|offset| self.local_offset(offset)).collect();

        if !offsets.is_empty() {
            self.round.seen.insert(group.clone(), offsets.iter().map(|offset| offset.topic).collect());
            self.bytes += offsets.iter().map(encoded_bytes).sum::<usize>();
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

    fn report(&mut self, group: &str, reason: &str, persistence: Persistence) {
        self.note(format!("offsets of group '{}' are not copied: {reason}", printable(group)), persistence);
    }

    fn note(&mut self, message: String, persistence: Persistence) {
        self.round.warnings.push(message.clone());
        if persistence == Persistence::Lasting {
            self.round.findings.problems.push(MirrorProblem::new(MirrorProblem::GROUP_OFFSETS, None, message));
        } else if self.transient.is_none() {
            self.transient = Some(message);
        }
    }

    async fn store(&mut self) -> Result<(), SourceError> {
        let mut batch = std::mem::take(&mut self.batch);
        self.bytes = 0;
        if batch.is_empty() {
            return Ok(());
        }
        self.fit_to_copies(&mut batch).await?;

        let only_compares = self.purpose == Purpose::Compare;
        for (group, stored) in store_offsets(self.services, self.mirror.created_ms, only_compares, batch).await {
            match stored {
                Ok(true) => self.round.groups += 1,
                // The group has committed on this cluster, so its offsets are no longer copied.
                Ok(false) => {}
                Err(error) => {
                    let persistence = if error.is_lasting() { Persistence::Lasting } else { Persistence::Transient };
                    self.report(&group, &error.to_string(), persistence);
                }
            }
        }
        Ok(())
    }

    /// Caps offsets at the local end offsets, and drops the offsets of recreated topics and of partitions without a leader.
    async fn fit_to_copies(&mut self, batch: &mut [GroupOffsets]) -> Result<(), SourceError> {
        let topics = self.unchanged_topics(batch).await?;
        let only_sealed = false;
        let ends = local_ends(&self.services.cluster, &topics, only_sealed).await;
        let unchanged: BTreeSet<_> = topics.iter().map(|topic| topic.id).collect();

        for GroupOffsets { group, offsets, .. } in batch {
            offsets.retain(|offset| unchanged.contains(&offset.topic));
            let count = offsets.len();
            offsets.retain_mut(|offset| {
                let id = PartitionId { topic: offset.topic, index: offset.partition };
                let Some(&end) = ends.get(&id) else { return false };
                offset.offset = offset.offset.min(end);
                true
            });
            if offsets.len() < count {
                self.report(group, "a mirrored partition has no leader", Persistence::Transient);
            }
        }
        Ok(())
    }

    /// The topics of a batch without those that were recreated, whose offsets mean other records. The source is asked after the
    /// offsets were read, because the topic may not be stopped yet.
    async fn unchanged_topics(&self, batch: &[GroupOffsets]) -> Result<Vec<Arc<Topic>>, SourceError> {
        let used: BTreeSet<_> = batch.iter().flat_map(|group| &group.offsets).map(|offset| offset.topic).collect();
        let mut topics: Vec<_> = self.topics.values().filter(|topic| used.contains(&topic.id)).cloned().collect();
        let names: Vec<_> = topics.iter().map(|topic| source_name(topic).to_owned()).collect();
        let metadata = self.source.metadata(Some(&names)).await?;
        topics.retain(|topic| {
            metadata.topics.get(source_name(topic)).is_none_or(|found| recreation(topic, found).is_none())
        });
        Ok(topics)
    }
}
