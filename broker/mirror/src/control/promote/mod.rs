//! Promotion: makes topics writable when they have all that their source has, and the source has stopped changing.
//!
//! The steps are:
//!
//! 1. Wait until each partition has the same end offset (its *end*) as at the source, and the ends have stood still for a while.
//! 2. *Seal* the topics: they take no more records, so their ends are final.
//! 3. Copy the groups' offsets, and compare the ends again. If the source has grown, unseal the topics and start over.
//! 4. Make the topics writable. A problem that is found now cancels the promotion, unless it is forced.
//!
//! All topics of a promotion take these steps together, because a transaction can span them.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::slice;
use std::sync::Arc;

use lockgate_catalog::mirrors::{Findings, Mirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic};
use lockgate_common::extensions::MirrorState;
use lockgate_log::store::PartitionId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use super::transitions::{
    self, PROMOTION_SEALED, active_topics, end_promotion, is_unchanged, partitions, topic_record,
};
use super::{Control, limits, local_ends, peers, problems, store};
use crate::fetch::PartitionProgress;
use crate::follow::{AccessFollower, Follower, copy_offsets, remove_stale_offsets, source_name};
use crate::source::{OffsetQuery, Source, SourceMetadata, code_name};

/// What a promotion waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Waiting {
    pub(super) topics: BTreeMap<Uuid, String>,
    /// What the topics without a reason of their own wait for.
    pub(super) others: Option<String>,
}

impl Waiting {
    fn on(reason: impl Display) -> Self {
        Self { topics: BTreeMap::new(), others: Some(reason.to_string()) }
    }

    /// Fails if any topic has a reason to wait.
    fn on_topics(topics: BTreeMap<Uuid, String>) -> Result<(), Self> {
        let others = Some("waits for other topics that are being promoted".to_owned());
        if topics.is_empty() { Ok(()) } else { Err(Self { topics, others }) }
    }
}

type Ends = HashMap<PartitionId, i64>;
type Progress = HashMap<PartitionId, PartitionProgress>;

/// A partition at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceEnd {
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
}

#[derive(Default)]
pub(super) struct Promotion {
    /// The ends at which both sides were last seen equal, and since when.
    still: Option<(Ends, Instant)>,
}

/// What one attempt to advance a promotion works with.
struct Step<'a> {
    control: &'a Control,
    mirror: &'a Mirror,
    source: &'a Source,
}

impl Promotion {
    /// Advances the promotion as far as it can. Returns `Ok` if no promotion is left, or else what it waits for.
    pub(super) async fn step(
        &mut self,
        control: &Control,
        mirror: &Mirror,
        source: &Source,
        follower: &mut Follower,
    ) -> Result<(), Waiting> {
        let step = Step { control, mirror, source };
        let still = self.still.take();

        if step.topics_in(&PROMOTION_SEALED).is_empty() {
            let topics = step.topics_in(&TopicMirrorState::Promoting);
            if topics.is_empty() && mirror.state != MirrorState::Promoting {
                return step.promote_at_stop().await;
            }

            step.check_other_topics(&step.image())?;
            let progress = step.progress().await;
            let ends = step.equal_ends(&topics, &progress).await?;

            let since = match still {
                Some((before, since)) if before == ends => since,
                _ => Instant::now(),
            };
            if since.elapsed() < limits::STILL_TIME && !have_reached_stop(&topics, &progress) {
                self.still = Some((ends, since));
                return Err(Waiting::on("waits to see that the source's topics do not grow"));
            }
            step.seal(&topics, follower).await?;
        }
        step.finish().await
    }
}

fn have_reached_stop(topics: &[Arc<Topic>], progress: &Progress) -> bool {
    topics.iter().flat_map(|topic| partitions(topic)).all(|id| progress.get(&id).is_some_and(|it| it.reached_stop))
}

impl Step<'_> {
    fn image(&self) -> Arc<CatalogImage> {
        self.control.services.cluster.catalog.image()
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

    /// A mirror that stops at a time promotes itself when it has copied everything before that.
    async fn promote_at_stop(&self) -> Result<(), Waiting> {
        let Some(stop_at_ms) = self.mirror.stop_at_ms() else { return Ok(()) };
        let services = &self.control.services;
        let topics = self.topics_in(&TopicMirrorState::Mirroring);
        if topics.is_empty() {
            return Ok(());
        }

        if !have_reached_stop(&topics, &self.progress().await) {
            let is_stop_in_past = stop_at_ms <= services.clock.now_ms();
            return if is_stop_in_past { Err(Waiting::default()) } else { Ok(()) };
        }

        let stored = store(services, |image| match image.mirror_by_id(self.mirror.id) {
            Some(current) if **current == *self.mirror => {
                let promoting = Mirror { is_forced: true, ..transitions::with_state(current, MirrorState::Promoting) };
                vec![promoting.into_record()]
            }
            _ => Vec::new(),
        });
        stored.await.map(drop).map_err(Waiting::on)
    }

    /// Waits while the whole mirror is promoted and one of its topics is not being promoted yet.
    fn check_other_topics(&self, image: &CatalogImage) -> Result<(), Waiting> {
        if self.mirror.state != MirrorState::Promoting {
            return Ok(());
        }
        active_topics(image, self.mirror).try_for_each(|(_, origin)| match origin.state {
            TopicMirrorState::Promoting => Ok(()),
            TopicMirrorState::Stopped { .. } => {
                Err(Waiting::on("waits until stopped topics are failed over or deleted"))
            }
            _ => Err(Waiting::on("waits for other topics of the mirror")),
        })
    }

    /// The ends of the partitions, if each is complete.
    async fn equal_ends(&self, topics: &[Arc<Topic>], progress: &Progress) -> Result<Ends, Waiting> {
        let at_source = self.source_ends(topics, progress).await?;

        let mut reasons = BTreeMap::new();
        for topic in topics {
            for id in partitions(topic) {
                if let Some(reason) = incomplete(progress.get(&id), at_source.get(&id)) {
                    reasons.insert(topic.id, format!("partition {}: {reason}", id.index));
                    break;
                }
            }
        }
        Waiting::on_topics(reasons)?;

        let ids = topics.iter().flat_map(|topic| partitions(topic));
        Ok(ids.filter_map(|id| Some((id, progress.get(&id)?.end))).collect())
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
        Waiting::on_topics(topics.iter().filter_map(|topic| Some((topic.id, mismatch(topic, &metadata)?))).collect())?;

        let mut ids = Vec::new();
        let mut asked = Vec::new();
        for (topic, name) in topics.iter().zip(&names) {
            for id in partitions(topic).filter(|id| !progress.get(id).is_some_and(|it| it.reached_stop)) {
                ids.push(id);
                asked.push((name.clone(), id.index));
            }
        }
        // In this order, equal offsets prove that no transaction was open in between.
        let last_stable = self.source.list_offsets(&metadata, &asked, OffsetQuery::LastStable).await;
        let high_watermarks = self.source.list_offsets(&metadata, &asked, OffsetQuery::HighWatermark).await;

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
                _ => {
                    reasons.insert(id.topic, format!("partition {}: the source names no end", id.index));
                }
            }
        }
        Waiting::on_topics(reasons)?;
        Ok(ends)
    }

    /// Takes over the last changes of the source, and seals the topics unless there are new ones or new partitions.
    async fn seal(&self, topics: &[Arc<Topic>], follower: &mut Follower) -> Result<(), Waiting> {
        let services = &self.control.services;
        let thorough = true;
        follower.follow_topics(services, self.mirror, self.source, thorough).await.map_err(Waiting::on)?;
        let offsets = copy_offsets(services, self.mirror, self.source, None).await.map_err(Waiting::on)?;
        remove_stale_offsets(services, self.mirror, self.source, &offsets.seen).await.map_err(Waiting::on)?;
        let applies_changes = true;
        AccessFollower::default()
            .follow(services, self.mirror, self.source, applies_changes)
            .await
            .map_err(Waiting::on)?;

        let is_stored = store(services, |image| self.seal_records(image, topics)).await.map_err(Waiting::on)?;
        if !is_stored {
            return Err(Waiting::on("waits for topics or partitions that were just added"));
        }
        Ok(())
    }

    /// The records that seal the topics. There are none if the mirror or its topics have changed since the comparison.
    fn seal_records(&self, image: &CatalogImage, compared: &[Arc<Topic>]) -> Vec<CatalogRecord> {
        let promoting: Vec<_> = active_topics(image, self.mirror)
            .filter(|(_, origin)| origin.state == TopicMirrorState::Promoting)
            .map(|(topic, _)| topic)
            .collect();

        let compared_sizes = compared.iter().map(|topic| (topic.id, topic.partitions));
        let is_same = promoting.iter().map(|topic| (topic.id, topic.partitions)).eq(compared_sizes)
            && image.mirror_by_id(self.mirror.id).is_some_and(|now| **now == *self.mirror)
            && self.check_other_topics(image).is_ok();
        if !is_same {
            return Vec::new();
        }

        // A mirror without topics has nothing to seal, so its promotion ends at once.
        if promoting.is_empty() {
            return end_promotion(image, self.mirror, &[], &Ends::new(), 0).unwrap_or_default();
        }
        promoting.iter().map(|topic| topic_record(topic, PROMOTION_SEALED)).collect()
    }

    /// Copies the groups' offsets and records the ends, or unseals the topics if the source has grown.
    async fn finish(&self) -> Result<(), Waiting> {
        let services = &self.control.services;
        let topics = self.topics_in(&PROMOTION_SEALED);
        if topics.is_empty() {
            return Ok(());
        }

        let only_sealed = true;
        let ends = local_ends(&services.cluster, &topics, only_sealed).await;
        let unanswered = topics.iter().filter_map(|topic| {
            let id = partitions(topic).find(|id| !ends.contains_key(id))?;
            Some((topic.id, format!("partition {}: waits for its leader to store its end", id.index)))
        });
        Waiting::on_topics(unanswered.collect())?;

        let progress = self.progress().await;
        let ids: Vec<_> = topics.iter().map(|topic| topic.id).collect();
        let copied = if have_reached_stop(&topics, &progress) {
            // After a stop the source runs on, so its groups have no last offsets to copy.
            Ok(Findings::default())
        } else {
            copy_offsets(services, self.mirror, self.source, Some(&ids))
                .await
                .map(|offsets| offsets.findings)
                .map_err(|error| Waiting::on(format!("waits for the groups' last offsets: {error}")))
        };

        // The ends are compared after the offsets were copied, so that no offset belongs to a
        // transaction whose records are missing here.
        let waiting = match self.source_ends(&topics, &progress).await {
            Ok(at_source) if are_equal(&ends, &at_source) => {
                return self.end_or_cancel(&topics, &ids, &ends, copied?).await;
            }
            Ok(_) => Waiting::on("the source's topics have grown again"),
            Err(waiting) => waiting,
        };
        self.unseal(&topics).await?;
        Err(waiting)
    }

    /// Makes the sealed topics writable. A problem cancels the promotion instead, unless it is forced.
    async fn end_or_cancel(
        &self,
        topics: &[Arc<Topic>],
        ids: &[Uuid],
        ends: &Ends,
        groups: Findings,
    ) -> Result<(), Waiting> {
        let services = &self.control.services;
        let is_whole_mirror = self.mirror.state == MirrorState::Promoting;
        let only = if is_whole_mirror { None } else { Some(ids) };
        let (findings, problems) =
            problems::of_promotion(services, self.mirror, self.source, only, groups).await.map_err(Waiting::on)?;

        let now_ms = services.clock.now_ms();
        let stored = store(services, |image| {
            let Some(current) = image.mirror_by_id(self.mirror.id).filter(|it| it.is_running()) else {
                return Vec::new();
            };

            let is_cancelled = !problems.is_empty() && !current.is_forced;
            let mut mirror = Mirror::clone(current);
            if is_whole_mirror || is_cancelled {
                mirror.findings = findings.clone();
            }
            // The further records have to build on the new findings, so these are applied to a copy of the image.
            let mut image = image.clone();
            image.apply(&mirror.clone().into_record());

            let records = if is_cancelled {
                Some(mirror.cancel_records(&image, MirrorState::Mirroring))
            } else {
                end_promotion(&image, &mirror, topics, ends, now_ms)
            };
            let Some(mut records) = records else { return Vec::new() };
            if mirror != **current {
                records.insert(0, mirror.into_record());
            }
            records
        });

        let is_stored = stored.await.map_err(Waiting::on)?;
        if is_stored { Ok(()) } else { Err(Waiting::default()) }
    }

    async fn unseal(&self, topics: &[Arc<Topic>]) -> Result<(), Waiting> {
        let stored = store(&self.control.services, |image| {
            let unchanged = topics.iter().filter(|topic| is_unchanged(image, topic));
            unchanged.map(|topic| topic_record(topic, TopicMirrorState::Promoting)).collect()
        });
        stored.await.map(drop).map_err(Waiting::on)
    }
}

/// Whether each of the source's partitions ends where its copy does, without an open transaction.
fn are_equal(ends: &Ends, at_source: &HashMap<PartitionId, SourceEnd>) -> bool {
    at_source
        .iter()
        .all(|(id, source)| ends.get(id).is_some_and(|&end| source.last_stable == end && source.high_watermark == end))
}

/// How the source's topic differs from its copy. Further partitions are added before the seal, or else they are a problem.
pub(super) fn mismatch(topic: &Topic, metadata: &SourceMetadata) -> Option<String> {
    let origin = topic.mirror.as_ref()?;
    let Some(at_source) = metadata.topics.get(&origin.source_name) else {
        return Some("the source does not describe the topic".to_owned());
    };
    if let Some(error) = at_source.error {
        return Some(format!("the source answers {}; if its topic is gone, fail this one over", code_name(error)));
    }

    if let Some(known) = origin.source_id
        && let Some(current) = at_source.id
        && known != current
    {
        return Some("the source's topic was recreated".to_owned());
    }

    let count = at_source.partitions.len();
    (count < topic.partitions as usize).then(|| format!("the source's topic has {count} partitions"))
}

/// Why a partition cannot be promoted yet, or `None` if it can. `at_source` is `None` if it has reached the mirror's stop.
pub(super) fn incomplete(progress: Option<&PartitionProgress>, at_source: Option<&SourceEnd>) -> Option<String> {
    let Some(progress) = progress else { return Some("waits for a leader".to_owned()) };
    let &SourceEnd { last_stable, high_watermark } = at_source?;

    if last_stable < high_watermark {
        Some(format!("waits for the source's open transaction at offset {last_stable}"))
    } else if progress.end == high_watermark && progress.verified {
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
