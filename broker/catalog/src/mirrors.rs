//! Mirrors and the state of their topics, as the catalog stores them.
//!
//! A mirror's topics refuse producers until mirroring ends with a [`MirrorOutcome`].
//!
//! A promotion leads a topic through the states `Mirroring`,
//! `Promoting`, `Sealed` and `Ended`. A mirror usually creates its topics, but it can also *adopt* an existing topic, and append
//! to the records that the topic has.

use std::collections::BTreeSet;
use std::sync::Arc;

use lockgate_common::names::is_mirror_login;
use lockgate_extensions::{DivergedTopic, MirrorProblem, MirrorSecrets, MirrorSpec, MirrorState, OffsetRange};
use lockgate_log::{LogConfig, WriteMode};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::limits::MAX_MIRROR_FINDINGS_PER_PART;
use crate::topic_config::{TopicDefaults, log_config};
use crate::{CatalogImage, CatalogRecord, Topic};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub id: Uuid,
    pub name: String,
    pub created_ms: i64,
    pub spec: MirrorSpec,
    /// The secrets for the source. They are removed when the mirror ends, after its own login is deleted with them.
    pub secrets: MirrorSecrets,
    /// The id of the cluster that answered when the mirror was created. The mirror never reads from another cluster.
    pub source_cluster_id: String,
    pub state: MirrorState,
    /// Topics that were promoted or failed over, by their names at the source. They are not mirrored again if their copy is deleted.
    pub released: BTreeSet<String>,
    /// The problems and warnings of the controller's last check of the source.
    #[serde(default, skip_serializing_if = "is_default")]
    pub findings: Findings,
    /// Whether the mirror's promotion goes on although there are problems.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_forced: bool,
    /// Whether the spec has no groups on purpose. Otherwise a mirror without groups is not promoted while the source has some.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_groups: bool,
    /// The warning that the mirror's own login was not deleted at the source when the mirror ended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub left_login_warning: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Findings {
    pub problems: Vec<MirrorProblem>,
    pub warnings: Vec<String>,
}

impl Findings {
    /// Adds up to [`MAX_MIRROR_FINDINGS_PER_PART`] problems of `other`, and as many warnings.
    pub fn extend(&mut self, other: Self) {
        self.problems.extend(other.problems.into_iter().take(MAX_MIRROR_FINDINGS_PER_PART));
        self.warnings.extend(other.warnings.into_iter().take(MAX_MIRROR_FINDINGS_PER_PART));
    }
}

impl Mirror {
    /// The time at which the mirror stops copying; `None` if it does not stop. If only stop offsets are given, the mirror's
    /// creation time applies to the partitions that have no stop offset.
    pub fn stop_at_ms(&self) -> Option<i64> {
        let has_stop_offsets = !self.spec.stop_at_offsets.is_empty();
        match self.spec.stop_at_ms {
            Some(stop_ms) => Some(stop_ms),
            None if has_stop_offsets => Some(self.created_ms),
            None => None,
        }
    }

    /// The name of the user that the mirror has created for itself at the source, if it logs in with one.
    pub fn own_login(&self) -> Option<&str> {
        let user = self.spec.source.sasl.as_ref()?.username.as_str();
        is_mirror_login(user).then_some(user)
    }

    /// Whether the mirror reads its source.
    pub fn is_running(&self) -> bool {
        matches!(self.state, MirrorState::Mirroring | MirrorState::Promoting)
    }

    pub fn into_record(self) -> CatalogRecord {
        CatalogRecord::Mirror(Box::new(self))
    }

    /// The records that cancel the promotions of the mirror's topics, and set the mirror to `state`. That must not be a final
    /// state, because this function does not clear the secrets.
    pub fn cancel_records(&self, image: &CatalogImage, state: MirrorState) -> Vec<CatalogRecord> {
        let promotion_states =
            [TopicMirrorState::Promoting, TopicMirrorState::Sealed { outcome: MirrorOutcome::Promoted }];
        let mut records = Vec::new();
        for (topic, origin) in image.topics_of_mirror(self.id) {
            if promotion_states.contains(&origin.state) {
                records.push(CatalogRecord::Topic(topic.with_mirror_state(TopicMirrorState::Mirroring)));
            }
        }

        let updated_mirror = Self { state, ..self.clone() };
        if updated_mirror != *self {
            records.push(updated_mirror.into_record());
        }
        records
    }
}

/// The *origin* of a topic: its source and its state. It outlives the mirror, because it is needed to mirror the topic back to its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicMirror {
    pub mirror: Uuid,
    pub mirror_name: String,
    pub source_cluster_id: String,
    pub source_name: String,
    /// The topic's id at the source; `None` if the source has no topic ids.
    pub source_id: Option<Uuid>,
    pub state: TopicMirrorState,
    /// The end offset of each partition when the mirror adopted the topic. The mirror has not written the records below it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adopted_ends: Vec<i64>,
    /// The local topic that this one replaces, because the mirror could not adopt it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverged: Option<DivergedTopic>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub history: CopyHistory,
}

/// The events that affect how complete a mirrored topic is. A gap in the copy is stored here before mirroring continues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyHistory {
    /// When the mirror created the topic; 0 if the topic was adopted, or the record lacks the time.
    pub began_ms: i64,
    /// The offsets that the source deleted before they were copied, and the time at which that was last noticed (ms).
    pub lost: Option<(OffsetRange, i64)>,
    pub may_miss_tombstones: bool,
    /// A transaction was left out because it commits after the mirror's stop.
    pub omits_transactions: bool,
    /// Why mirroring of the topic was stopped before its failover.
    pub stop_reason: Option<String>,
}

impl TopicMirror {
    pub fn new(mirror: &Mirror, source_name: &str, source_id: Option<Uuid>) -> Self {
        Self {
            mirror: mirror.id,
            mirror_name: mirror.name.clone(),
            source_cluster_id: mirror.source_cluster_id.clone(),
            source_name: source_name.to_owned(),
            source_id,
            ..Self::default()
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TopicMirrorState {
    /// An existing topic is sealed while a mirror checks whether it can adopt it. If not, the topic gets its `previous` origin back.
    Adopting { previous: Option<Box<TopicMirror>> },
    #[default]
    Mirroring,
    /// The topic is mirrored until it has all records of the source.
    Promoting,
    /// The topic cannot be mirrored any further, and is sealed until a failover.
    Stopped { reason: String },
    /// Nothing is appended, so that the end offsets of the partitions can be recorded.
    Sealed { outcome: MirrorOutcome },
    /// Mirroring ended at `at_ms`, and the topic is writable. `ends` has the end offset of each partition at that time.
    Ended { outcome: MirrorOutcome, ends: Vec<i64>, at_ms: i64 },
}

impl TopicMirrorState {
    /// Whether the source's records are appended.
    pub fn is_mirrored(&self) -> bool {
        matches!(self, Self::Mirroring | Self::Promoting)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorOutcome {
    /// A *promotion* makes a topic writable once it has all records of the source.
    Promoted,
    /// A *failover* makes a topic writable without waiting for the source.
    FailedOver,
}

impl Topic {
    /// The topic's origin, unless mirroring has ended. While there is one, the topic refuses producers.
    pub fn active_mirror(&self) -> Option<&TopicMirror> {
        self.mirror.as_deref().filter(|origin| !matches!(origin.state, TopicMirrorState::Ended { .. }))
    }

    /// The log settings of this topic's partitions. `internal` and `journaled` are false; a caller that needs them sets them.
    pub fn log_config(&self, defaults: &TopicDefaults) -> LogConfig {
        let mode = match self.active_mirror() {
            Some(origin) => {
                let mirror = origin.mirror_name.as_str().into();
                if origin.state.is_mirrored() { WriteMode::Mirrored { mirror } } else { WriteMode::Sealed { mirror } }
            }
            None => WriteMode::Writable,
        };

        let config = log_config(&self.configs, defaults);
        // A mirror stores its source's frames as they are.
        let may_have_legacy_lz4 = config.may_have_legacy_lz4 || self.mirror.is_some();
        LogConfig { mode, may_have_legacy_lz4, ..config }
    }

    /// Returns a copy of the topic with another mirror state. A topic without a mirror stays as it is.
    pub fn with_mirror_state(&self, state: TopicMirrorState) -> Self {
        let mut topic = self.clone();
        if let Some(origin) = &mut topic.mirror {
            let previous_state = std::mem::replace(&mut origin.state, state);
            if let TopicMirrorState::Stopped { reason } = previous_state {
                origin.history.stop_reason = Some(reason);
            }
        }
        topic
    }
}

impl CatalogImage {
    pub fn mirror_by_id(&self, id: Uuid) -> Option<&Arc<Mirror>> {
        self.mirrors.values().find(|mirror| mirror.id == id)
    }

    /// The topics of a mirror in all states, ordered by name.
    pub fn topics_of_mirror(&self, id: Uuid) -> impl Iterator<Item = (&Arc<Topic>, &TopicMirror)> {
        self.topics_with_origin().filter(move |(_, origin)| origin.mirror == id)
    }

    /// The topics that a mirror fills or has filled, even if that mirror was deleted.
    pub fn topics_with_origin(&self) -> impl Iterator<Item = (&Arc<Topic>, &TopicMirror)> {
        self.topics.values().filter_map(|topic| Some((topic, topic.mirror.as_deref()?)))
    }

    /// The mirror that fetches this topic at present.
    pub fn fetching_mirror(&self, topic: &Topic) -> Option<&Arc<Mirror>> {
        let origin = topic.mirror.as_deref().filter(|origin| origin.state.is_mirrored())?;
        self.mirrors.get(&origin.mirror_name).filter(|mirror| mirror.id == origin.mirror && mirror.is_running())
    }

    pub(crate) fn delete_mirror(&mut self, id: Uuid) {
        Arc::make_mut(&mut self.mirrors).retain(|_, mirror| mirror.id != id);
        Arc::make_mut(&mut self.mirror_contacts).remove(&id);
    }

    /// The records that rebuild the mirrors, and the times at which they last reached their sources.
    pub(crate) fn mirror_snapshot(&self) -> impl Iterator<Item = CatalogRecord> {
        let contacts = self.mirror_contacts.iter().map(|(&id, &at_ms)| CatalogRecord::MirrorContact { id, at_ms });
        self.mirrors.values().map(|mirror| Mirror::clone(mirror).into_record()).chain(contacts)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::shards::tests::topic;

    fn mirror() -> Mirror {
        let secrets = MirrorSecrets { password: Some("hunter2".into()), client_key: None };
        Mirror { id: Uuid::from_u128(7), name: "old".to_owned(), secrets, ..Mirror::default() }
    }

    fn mirrored() -> Topic {
        Topic { mirror: Some(Box::new(TopicMirror::new(&mirror(), "orders", None))), ..topic(1, &[1]) }
    }

    #[test]
    fn mirrors_survive_snapshots_and_origins_survive_their_mirror() {
        let mut image = CatalogImage::default();
        let contact = CatalogRecord::MirrorContact { id: mirror().id, at_ms: 5 };
        for record in [CatalogRecord::Format7, mirror().into_record(), contact, CatalogRecord::Topic(mirrored())] {
            image.apply(&record);
        }
        let mut restored = CatalogImage::default();
        for record in image.snapshot() {
            restored.apply(&serde_json::from_value(json!(record)).expect("a record"));
        }
        assert_eq!(restored, image);
        assert!(!format!("{image:?}").contains("hunter2"));

        image.apply(&CatalogRecord::MirrorDeleted { id: mirror().id });
        assert!(image.mirrors.is_empty() && image.mirror_contacts.is_empty());
        assert_eq!(image.topics_of_mirror(mirror().id).count(), 1);
    }

    #[test]
    fn topic_is_fetched_only_while_it_and_its_own_mirror_run() {
        let is_fetched = |mirror: Mirror, state| {
            let mut image = CatalogImage::default();
            image.apply(&mirror.into_record());
            image.fetching_mirror(&mirrored().with_mirror_state(state)).is_some()
        };
        assert!(is_fetched(mirror(), TopicMirrorState::Promoting));
        assert!(!is_fetched(mirror(), TopicMirrorState::Sealed { outcome: MirrorOutcome::Promoted }));
        assert!(!is_fetched(Mirror { state: MirrorState::Paused, ..mirror() }, TopicMirrorState::Mirroring));
        assert!(!is_fetched(Mirror { id: Uuid::from_u128(8), ..mirror() }, TopicMirrorState::Mirroring));
    }
}
