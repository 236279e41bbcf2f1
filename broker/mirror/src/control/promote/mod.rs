//! Carries out promotions.
//!
//! The steps are:
//!
//! 1. `equal_ends`: wait until each partition has the same end as at the source. The ends then have to stand still for a while.
//! 2. `seal`: the topics take no more records, so their ends are final.
//! 3. `finish`: copy the groups' offsets, and compare this cluster's `sealed_ends` with the `source_ends` again. If the source
//!    has grown, `unseal` the topics and start over.
//! 4. `end_or_cancel`: make the topics writable. A problem that is found now cancels the promotion, unless it is forced.
//!
//! A promotion is for some topics, or for the whole mirror. All its topics take these steps together, because a transaction can
//! span them.
//!
//! A partition that has reached the mirror's stop is complete, even if the source grows afterwards.
//!
//! A step that cannot finish yet returns [`Waiting`] as its error. The mirror's status shows the reason, and the step is tried again.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::slice;
use std::sync::Arc;

use lockgate_catalog::mirrors::{Findings, Mirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic};
use lockgate_extensions::MirrorState;
use lockgate_log::store::PartitionId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use super::problems::{self, Inspection};
use super::transitions::{
    self, PROMOTION_SEALED, active_topics, end_promotion, is_unchanged, partitions, topic_record,
};
use super::{Control, EndKind, limits, local_ends, peers, store};
use crate::fetch::PartitionProgress;
use crate::follow::{AccessFollower, Follower, Mode, RoundKind, copy_offsets, remove_stale_offsets, source_name};
use crate::source::{OffsetQuery, Source, SourceError, SourceMetadata, code_name};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Waiting {
    #[serde(rename = "topics")]
    pub(super) reason_by_topic: BTreeMap<Uuid, String>,
    #[serde(rename = "others")]
    pub(super) reason_of_other_topics: Option<String>,
}

impl Waiting {
    /// Has the step tried again soon, and shows no reason in the status.
    fn without_reason() -> Self {
        Self::default()
    }

    fn on(reason: impl Display) -> Self {
        Self { reason_by_topic: BTreeMap::new(), reason_of_other_topics: Some(reason.to_string()) }
    }

    /// Returns `Ok` if `topics` is empty. Otherwise these topics wait for their own reasons, and the others wait for them.
    fn on_topics(topics: BTreeMap<Uuid, String>) -> Result<(), Self> {
        if topics.is_empty() {
            return Ok(());
        }
        Err(Self {
            reason_by_topic: topics,
            reason_of_other_topics: Some("waits for other topics that are being promoted".to_owned()),
        })
    }
}

type Ends = HashMap<PartitionId, i64>;
type Progress = HashMap<PartitionId, PartitionProgress>;

/// The end offsets of a partition at the source. They differ while a transaction is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceEnd {
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
}

#[derive(Default)]
pub(super) struct Promotion {
    /// `None` unless the last attempt found the same ends here and at the source.
    still: Option<StillEnds>,
}

/// Ends that are the same here and at the source, and since when they have not moved.
struct StillEnds {
    ends: Ends,
    since: Instant,
}

impl StillEnds {
    /// Continues the `previous` standstill if the ends are the same, and otherwise starts a new one.
    fn after(previous: Option<Self>, ends: Ends) -> Self {
        match previous {
            Some(previous) if previous.ends == ends => previous,
            _ => Self { ends, since: Instant::now() },
        }
    }
}

struct Step<'a> {
    control: &'a Control,
    mirror: &'a Mirror,
    source: &'a Source,
}

impl Promotion {
    /// Advances the promotion as far as it can. Returns `Ok` if no promotion is left, or else the reasons to wait.
    pub(super) async fn step(
        &mut self,
        control: &Control,
        mirror: &Mirror,
        source: &Source,
        follower: &mut Follower,
    ) -> Result<(), Waiting> {
        let step = Step { control, mirror, source };
        // An attempt that returns early leaves `None` behind, so the ends then have to stand still for the whole time again.
        let previous_ends = self.still.take();

        let has_sealed_topics = !step.topics_in(&PROMOTION_SEALED).is_empty();
        if has_sealed_topics {
            // An earlier attempt has already compared the ends and sealed the topics.
            return step.finish().await;
        }

        let topics = step.topics_in(&TopicMirrorState::Promoting);
        let is_promotion_requested = !topics.is_empty() || step.promotes_whole_mirror();
        if !is_promotion_requested {
            return step.promote_at_stop().await;
        }

        step.check_other_topics(&step.image())?;
        let progress = step.progress().await;
        let ends = step.equal_ends(&topics, &progress).await?;

        let still = StillEnds::after(previous_ends, ends);
        let may_grow = still.since.elapsed() < limits::STILL_TIME && !have_reached_stop(&topics, &progress);
        if may_grow {
            self.still = Some(still);
            return Err(Waiting::on("waits to see that the source's topics do not grow"));
        }

        step.seal(&topics, follower).await?;
        step.finish().await
    }
}

fn have_reached_stop(topics: &[Arc<Topic>], progress: &Progress) -> bool {
    topics.iter().flat_map(|topic| partitions(topic)).all(|id| has_partition_reached_stop(id, progress))
}

fn has_partition_reached_stop(id: PartitionId, progress: &Progress) -> bool {
    progress.get(&id).is_some_and(|partition| partition.reached_stop)
}

impl Step<'_> {
    fn image(&self) -> Arc<CatalogImage> {
        self.control.services.cluster.catalog.image()
    }

    fn promotes_whole_mirror(&self) -> bool {
        self.mirror.state == MirrorState::Promoting
    }

    fn topics_in(&self, state: &TopicMirrorState) -> Vec<Arc<Topic>> {
        let image = self.image();
        let topics = image.topics_of_mirror(self.mirror.id).filter(|(_, origin)| origin.state == *state);
        topics.map(|(topic, _)| topic.clone()).collect()
    }

    async fn progress(&self) -> Progress {
        let partitions = peers::progress(self.control, self.mirror).await.partitions.into_iter();
        partitions.map(|it| (PartitionId { topic: it.topic, index: it.partition }, it)).collect()
    }

    /// Starts a forced promotion if the mirror has a stop, and all its topics have reached it.
    async fn promote_at_stop(&self) -> Result<(), Waiting> {
        let Some(stop_at_ms) = self.mirror.stop_at_ms() else { return Ok(()) };
        let services = &self.control.services;
        let topics = self.topics_in(&TopicMirrorState::Mirroring);
        if topics.is_empty() {
            return Ok(());
        }

        if !have_reached_stop(&topics, &self.progress().await) {
            // Once the stop has passed, waiting makes the caller try again soon, instead of after its usual pause.
            let is_stop_in_past = stop_at_ms <= services.clock.now_ms();
            return if is_stop_in_past { Err(Waiting::without_reason()) } else { Ok(()) };
        }

        store(services, |image| match image.mirror_by_id(self.mirror.id) {
            Some(current) if **current == *self.mirror => {
                let promoting = Mirror { is_forced: true, ..transitions::with_state(current, MirrorState::Promoting) };
                vec![promoting.into_record()]
            }
            _ => Vec::new(),
        })
        .await
        .map_err(Waiting::on)?;
        Ok(())
    }

    /// Waits while the whole mirror is promoted and one of its topics is not being promoted yet.
    fn check_other_topics(&self, image: &CatalogImage) -> Result<(), Waiting> {
        if !self.promotes_whole_mirror() {
            return Ok(());
        }

        for (_, origin) in active_topics(image, self.mirror) {
            match origin.state {
                TopicMirrorState::Promoting => {}
                TopicMirrorState::Stopped { .. } => {
                    return Err(Waiting::on("waits until stopped topics are failed over or deleted"));
                }
                _ => return Err(Waiting::on("waits for other topics of the mirror")),
            }
        }
        Ok(())
    }

    /// Returns the ends of the partitions if each has all records of its source, and otherwise the reasons to wait.
    async fn equal_ends(&self, topics: &[Arc<Topic>], progress: &Progress) -> Result<Ends, Waiting> {
        let at_source = self.source_ends(topics, progress).await?;

        let mut reasons = BTreeMap::new();
        for topic in topics {
            for id in partitions(topic) {
                if let Some(reason) = reason_to_wait(progress.get(&id), at_source.get(&id)) {
                    reasons.insert(topic.id, format!("partition {}: {reason}", id.index));
                    break;
                }
            }
        }
        Waiting::on_topics(reasons)?;

        let mut ends = Ends::new();
        for id in topics.iter().flat_map(|topic| partitions(topic)) {
            if let Some(partition) = progress.get(&id) {
                ends.insert(id, partition.end);
            }
        }
        Ok(ends)
    }

    /// Asks the source for the ends of all partitions that have not reached `stop_at_ms`.
    async fn source_ends(
        &self,
        topics: &[Arc<Topic>],
        progress: &Progress,
    ) -> Result<HashMap<PartitionId, SourceEnd>, Waiting> {
        let topics: Vec<_> =
            topics.iter().filter(|topic| !have_reached_stop(slice::from_ref(topic), progress)).collect();
        let names: Vec<_> = topics.iter().map(|topic| source_name(topic).to_owned()).collect();
        let metadata = self.source.metadata(Some(&names)).await.map_err(Waiting::on)?;
        check_comparable(&topics, &metadata)?;

        // These two lists name the same partitions, as this cluster and as the source knows them.
        let mut ids = Vec::new();
        let mut source_partitions = Vec::new();
        for (topic, name) in topics.iter().zip(&names) {
            for id in partitions(topic).filter(|id| !has_partition_reached_stop(*id, progress)) {
                ids.push(id);
                source_partitions.push((name.clone(), id.index));
            }
        }

        // The last stable offset is read first. If the later high watermark equals it, no transaction was open in between.
        let last_stable = self.source.list_offsets(&metadata, &source_partitions, OffsetQuery::LastStable).await;
        let high_watermarks = self.source.list_offsets(&metadata, &source_partitions, OffsetQuery::HighWatermark).await;

        pair_source_ends(ids, last_stable, high_watermarks)
    }

    /// Copies the source's topics, configs, offsets and access rights once more, and then seals the topics.
    /// Waits instead if that has added topics or partitions, which have not been compared yet.
    async fn seal(&self, topics: &[Arc<Topic>], follower: &mut Follower) -> Result<(), Waiting> {
        let services = &self.control.services;
        follower.follow_topics(services, self.mirror, self.source, RoundKind::Thorough).await.map_err(Waiting::on)?;

        // This is an ordinary copy for all topics. `finish` makes the last one, for the promoted topics.
        let last_copy_for = None;
        let offsets = copy_offsets(services, self.mirror, self.source, last_copy_for).await.map_err(Waiting::on)?;
        remove_stale_offsets(services, self.mirror, self.source, &offsets.source_topics_by_group)
            .await
            .map_err(Waiting::on)?;

        AccessFollower::default().follow(services, self.mirror, self.source, Mode::Apply).await.map_err(Waiting::on)?;

        let is_stored = store(services, |image| self.seal_records(image, topics)).await.map_err(Waiting::on)?;
        if !is_stored {
            return Err(Waiting::on("waits for topics or partitions that were just added"));
        }
        Ok(())
    }

    /// The records that seal the topics. There are none if the mirror or its topics have changed since the comparison.
    fn seal_records(&self, image: &CatalogImage, compared_topics: &[Arc<Topic>]) -> Vec<CatalogRecord> {
        let current_topics: Vec<_> = active_topics(image, self.mirror)
            .filter(|(_, origin)| origin.state == TopicMirrorState::Promoting)
            .map(|(topic, _)| topic)
            .collect();

        let compared_sizes = compared_topics.iter().map(|topic| (topic.id, topic.partitions));
        let current_sizes = current_topics.iter().map(|topic| (topic.id, topic.partitions));
        let has_same_topics = current_sizes.eq(compared_sizes);
        let has_same_mirror = image.mirror_by_id(self.mirror.id).is_some_and(|current| **current == *self.mirror);
        if !has_same_topics || !has_same_mirror || self.check_other_topics(image).is_err() {
            return Vec::new();
        }

        // A mirror without topics has nothing to seal, so its promotion ends at once.
        if current_topics.is_empty() {
            return transitions::end_promotion_without_topics(image, self.mirror);
        }
        current_topics.iter().map(|topic| topic_record(topic, PROMOTION_SEALED)).collect()
    }

    /// Copies the groups' offsets and records the ends, or unseals the topics if the source has grown.
    async fn finish(&self) -> Result<(), Waiting> {
        let topics = self.topics_in(&PROMOTION_SEALED);
        if topics.is_empty() {
            return Ok(());
        }

        let ends = self.sealed_ends(&topics).await?;

        let progress = self.progress().await;
        let ids: Vec<_> = topics.iter().map(|topic| topic.id).collect();
        let offsets_result = if have_reached_stop(&topics, &progress) {
            // After a stop the source runs on, so its groups have no last offsets to copy.
            Ok(Findings::default())
        } else {
            self.copy_last_offsets(&ids).await
        };

        // The ends are compared after the offsets were copied, so that no offset belongs to a
        // transaction whose records are missing here.
        if let Err(waiting) = self.check_source_ends_at(&ends, &topics, &progress).await {
            self.unseal(&topics).await?;
            return Err(waiting);
        }

        // A failed copy is reported only now, so that topics whose source has grown are unsealed in any case.
        let group_findings = offsets_result?;
        self.end_or_cancel(&topics, &ids, &ends, group_findings).await
    }

    /// Copies the groups' offsets for these topics for the last time. Returns the problems and warnings about the groups.
    async fn copy_last_offsets(&self, topic_ids: &[Uuid]) -> Result<Findings, Waiting> {
        copy_offsets(&self.control.services, self.mirror, self.source, Some(topic_ids))
            .await
            .map(|offsets| offsets.findings)
            .map_err(|error| Waiting::on(format!("waits for the groups' last offsets: {error}")))
    }

    /// Waits unless the source confirms that its partitions still end at `ends`.
    async fn check_source_ends_at(
        &self,
        ends: &Ends,
        topics: &[Arc<Topic>],
        progress: &Progress,
    ) -> Result<(), Waiting> {
        let at_source = self.source_ends(topics, progress).await?;
        if are_equal(ends, &at_source) { Ok(()) } else { Err(Waiting::on("the source's topics have grown again")) }
    }

    /// Returns the final ends of sealed topics, or waits if a leader has not reported one.
    async fn sealed_ends(&self, topics: &[Arc<Topic>]) -> Result<Ends, Waiting> {
        let ends = local_ends(&self.control.services.cluster, topics, EndKind::Sealed).await;

        let mut reasons = BTreeMap::new();
        for topic in topics {
            if let Some(id) = partitions(topic).find(|id| !ends.contains_key(id)) {
                reasons.insert(topic.id, format!("partition {}: waits for its leader to store its end", id.index));
            }
        }
        Waiting::on_topics(reasons)?;
        Ok(ends)
    }

    /// Makes the sealed topics writable. A problem cancels the promotion instead, unless it is forced.
    async fn end_or_cancel(
        &self,
        topics: &[Arc<Topic>],
        ids: &[Uuid],
        ends: &Ends,
        group_findings: Findings,
    ) -> Result<(), Waiting> {
        let services = &self.control.services;
        let only_topics = if self.promotes_whole_mirror() { None } else { Some(ids) };
        let inspection = problems::of_promotion(self.control, self.mirror, self.source, only_topics, group_findings)
            .await
            .map_err(Waiting::on)?;
        if let Some(reason) = &inspection.incomplete_reason
            && !self.mirror.is_forced
        {
            return Err(Waiting::on(reason));
        }

        let now_ms = services.clock.now_ms();
        let is_stored = store(services, |image| self.end_or_cancel_records(image, topics, ends, &inspection, now_ms))
            .await
            .map_err(Waiting::on)?;
        if is_stored { Ok(()) } else { Err(Waiting::without_reason()) }
    }

    /// The records for [`Self::end_or_cancel`]. There are none if the mirror is no longer running, or if a topic that should become
    /// writable has changed since it was read.
    fn end_or_cancel_records(
        &self,
        image: &CatalogImage,
        topics: &[Arc<Topic>],
        ends: &Ends,
        inspection: &Inspection,
        now_ms: i64,
    ) -> Vec<CatalogRecord> {
        let Some(stored_mirror) = image.mirror_by_id(self.mirror.id).filter(|mirror| mirror.is_running()) else {
            return Vec::new();
        };

        let is_cancelled = !inspection.problems.is_empty() && !stored_mirror.is_forced;
        let mut new_mirror = Mirror::clone(stored_mirror);
        if self.promotes_whole_mirror() || is_cancelled {
            new_mirror.findings = inspection.findings.clone();
        }

        // The further records have to build on the new findings, so these are applied to a copy of the image.
        let mut new_image = image.clone();
        new_image.apply(&new_mirror.clone().into_record());

        let mut records = if is_cancelled {
            // The mirror and its promoted topics go back to mirroring.
            new_mirror.cancel_records(&new_image, MirrorState::Mirroring)
        } else {
            match end_promotion(&new_image, &new_mirror, topics, ends, now_ms) {
                Some(records) => records,
                None => return Vec::new(),
            }
        };
        if new_mirror != **stored_mirror {
            // This comes first, so that it cannot overwrite another record of the mirror among `records`.
            records.insert(0, new_mirror.into_record());
        }
        records
    }

    /// Lets the sealed topics take the source's records again.
    async fn unseal(&self, topics: &[Arc<Topic>]) -> Result<(), Waiting> {
        store(&self.control.services, |image| {
            let unchanged_topics = topics.iter().filter(|topic| is_unchanged(image, topic));
            unchanged_topics.map(|topic| topic_record(topic, TopicMirrorState::Promoting)).collect()
        })
        .await
        .map_err(Waiting::on)?;
        Ok(())
    }
}

/// Combines two answers of the source, both in the order of `ids`. Waits if either lacks an offset.
fn pair_source_ends(
    ids: Vec<PartitionId>,
    last_stable: Vec<Result<Option<i64>, SourceError>>,
    high_watermarks: Vec<Result<Option<i64>, SourceError>>,
) -> Result<HashMap<PartitionId, SourceEnd>, Waiting> {
    let mut ends = HashMap::new();
    let mut reasons = BTreeMap::new();
    for ((id, last_stable), high_watermark) in ids.into_iter().zip(last_stable).zip(high_watermarks) {
        match (last_stable, high_watermark) {
            (Ok(Some(last_stable)), Ok(Some(high_watermark))) => {
                ends.insert(id, SourceEnd { last_stable, high_watermark });
            }
            (Err(error), _) | (_, Err(error)) => {
                reasons.insert(id.topic, format!("partition {}: {error}", id.index));
            }
            (Ok(None), Ok(_)) | (Ok(_), Ok(None)) => {
                reasons.insert(id.topic, format!("partition {}: the source names no end", id.index));
            }
        }
    }
    Waiting::on_topics(reasons)?;
    Ok(ends)
}

/// Whether each of the source's partitions ends where its copy does, without an open transaction.
fn are_equal(ends: &Ends, at_source: &HashMap<PartitionId, SourceEnd>) -> bool {
    at_source
        .iter()
        .all(|(id, source)| ends.get(id).is_some_and(|&end| source.last_stable == end && source.high_watermark == end))
}

/// Waits if one of the topics has a [`reason_not_comparable`].
fn check_comparable(topics: &[&Arc<Topic>], metadata: &SourceMetadata) -> Result<(), Waiting> {
    let mut reasons = BTreeMap::new();
    for topic in topics {
        if let Some(reason) = reason_not_comparable(topic, metadata) {
            reasons.insert(topic.id, reason);
        }
    }
    Waiting::on_topics(reasons)
}

/// Why the source's topic cannot be compared with its copy, or `None` if it can. More partitions at the source are no reason:
/// they are added before the topics are sealed, or else reported as a problem.
pub(super) fn reason_not_comparable(topic: &Topic, metadata: &SourceMetadata) -> Option<String> {
    let origin = topic.mirror.as_ref()?;
    let Some(at_source) = metadata.topics.get(&origin.source_name) else {
        return Some("the source does not describe the topic".to_owned());
    };
    if let Some(error) = at_source.error {
        return Some(format!("the source answers {}; if its topic is gone, fail this one over", code_name(error)));
    }

    if let Some(mirrored_id) = origin.source_id
        && let Some(current_id) = at_source.id
        && mirrored_id != current_id
    {
        return Some("the source's topic was recreated".to_owned());
    }

    let count = at_source.partitions.len();
    (count < topic.partitions as usize).then(|| format!("the source's topic has {count} partitions"))
}

/// Why a partition cannot be promoted yet, or `None` if it can.
pub(super) fn reason_to_wait(progress: Option<&PartitionProgress>, at_source: Option<&SourceEnd>) -> Option<String> {
    let Some(progress) = progress else { return Some("waits for a leader".to_owned()) };
    let Some(&SourceEnd { last_stable, high_watermark }) = at_source else {
        // The source was not asked, because the partition has reached the mirror's stop. So the partition is complete.
        return None;
    };

    if last_stable < high_watermark {
        Some(format!("waits for the source's open transaction at offset {last_stable}"))
    } else if progress.end == high_watermark && progress.end_matches_source {
        // The copy has all offsets, and its last record was found to match the source's.
        None
    } else if let Some(error) = &progress.error {
        Some(error.clone())
    } else if progress.end < high_watermark {
        Some(format!("waits for offsets {} to {}", progress.end, high_watermark - 1))
    } else {
        Some("waits for the comparison of its end with the source".to_owned())
    }
}

#[cfg(test)]
mod tests;
