//! Remembers which partitions of a shard are open, and with which configs, so that a sync skips those that are up to date.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use lockgate_catalog::moves::PartitionMove;
use lockgate_catalog::retained::RetainedTopic;
use lockgate_catalog::{CatalogImage, Topic, TopicName};
use lockgate_log::store::PartitionId;
use uuid::Uuid;

/// The dynamic broker configs, which are the defaults of topics.
pub(super) type Defaults = Arc<BTreeMap<String, String>>;

/// The parts of the catalog that partitions depend on. Unchanged parts are shared between images, so comparing
/// pointers is enough.
pub(super) struct CatalogParts {
    topics: Arc<BTreeMap<TopicName, Arc<Topic>>>,
    /// Deleted topics whose grace period is not over yet.
    retained: Arc<BTreeMap<Uuid, RetainedTopic>>,
    defaults: Defaults,
    moves: Arc<BTreeMap<PartitionId, PartitionMove>>,
}

impl CatalogParts {
    pub(super) fn of(image: &CatalogImage) -> Self {
        Self {
            topics: image.topics.clone(),
            retained: image.retained.clone(),
            defaults: image.broker_configs.clone(),
            moves: image.moves.running.clone(),
        }
    }
}

/// The topic and the defaults from which a partition's log config was built.
pub(super) struct ConfigSources {
    pub(super) topic: Arc<Topic>,
    pub(super) defaults: Defaults,
}

/// The partitions that a shard's task has opened.
#[derive(Default)]
pub(super) struct OpenPartitions {
    /// The partitions that were opened successfully, each with the sources of its config.
    pub(super) partitions: HashMap<PartitionId, ConfigSources>,
    /// All partitions whose opening has started. A cancelled opening may have succeeded unnoticed, so this set, and
    /// not `partitions`, says which partitions have to be released.
    pub(super) started: HashSet<PartitionId>,
    /// The catalog's state for which all partitions are up to date.
    pub(super) up_to_date_with: Option<CatalogParts>,
    /// Whether this broker's catalog has all changes that were committed before the shard was opened.
    pub(super) has_current_catalog: bool,
}

impl OpenPartitions {
    /// Makes the next sync configure all partitions again. They stay open meanwhile.
    pub(super) fn forget_configs(&mut self) {
        self.partitions.clear();
        self.up_to_date_with = None;
    }

    /// Whether the partition is open with the current configs of its topic and the current defaults.
    pub(super) fn is_configured(&self, id: PartitionId, topic: &Arc<Topic>, image: &CatalogImage) -> bool {
        let Some(sources) = self.partitions.get(&id) else { return false };
        Arc::ptr_eq(&sources.topic, topic) && Arc::ptr_eq(&sources.defaults, &image.broker_configs)
    }

    /// Whether nothing that partitions depend on has changed since the last complete sync.
    pub(super) fn is_up_to_date(&self, image: &CatalogImage) -> bool {
        self.up_to_date_with.as_ref().is_some_and(|CatalogParts { topics, retained, defaults, moves }| {
            Arc::ptr_eq(topics, &image.topics)
                && Arc::ptr_eq(retained, &image.retained)
                && Arc::ptr_eq(defaults, &image.broker_configs)
                && Arc::ptr_eq(moves, &image.moves.running)
        })
    }
}
