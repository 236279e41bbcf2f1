//! Rounds of a single broker against a mock source. Nothing fetches records: the tests move the partitions' ends.

mod offsets;
mod topics;
mod way_back;

use std::convert::Infallible;
use std::sync::Arc;

use lockgate_catalog::memory_log::MemoryCatalogLog;
use lockgate_catalog::mirrors::{Mirror, TopicMirrorState};
use lockgate_catalog::{Catalog, CatalogRecord, Topic};
use lockgate_cluster_state::view::Membership;
use lockgate_common::clock::ManualClock;
use lockgate_extensions::MirrorSpec;
use lockgate_log::records::NewRecord;
use lockgate_log::{LogError, Partition};
use lockgate_services::topics::{CreationMode, NewTopic};
use lockgate_services::{Services, testing};
use uuid::Uuid;

use super::topics::TopicsRound;
use super::{Follower, RoundKind};
use crate::source::mock::{CLUSTER_ID, MockSource};
use crate::source::{Source, SourceConfig};

const NOW_MS: i64 = 1_000_000;

struct Fixture {
    services: Services,
    mock: MockSource,
    source: Source,
    mirror: Mirror,
    follower: Follower,
    _folder: tempfile::TempDir,
}

impl Fixture {
    /// A fixture with the mirror "m" of these topics and all groups.
    async fn new(topics: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("a catalog");
        let clock = Arc::new(ManualClock::at(NOW_MS));
        let membership = Membership::single_broker(1);
        let services = testing::services(Default::default(), folder.path(), clock, catalog, membership, None).await;
        let mock = MockSource::start(1).await;
        let topics = topics.iter().map(|name| (*name).to_owned()).collect();
        let mirror = Mirror {
            id: Uuid::new_v4(),
            name: "m".to_owned(),
            created_ms: NOW_MS,
            source_cluster_id: CLUSTER_ID.to_owned(),
            spec: MirrorSpec { topics, groups: vec!["*".to_owned()], ..MirrorSpec::default() },
            ..Mirror::default()
        };
        let fixture =
            Self { services, source: mock.source(), mock, mirror, follower: Follower::default(), _folder: folder };
        fixture.store(CatalogRecord::Format7).await;
        fixture
    }

    async fn store(&self, record: CatalogRecord) {
        let changed = self.services.mirrored_topics().change(|_| Ok::<_, Infallible>((vec![record.clone()], ())));
        changed.await.expect("stored");
    }

    /// Stores the test's changes of the mirror, and runs a round.
    async fn round(&mut self) -> TopicsRound {
        self.store(self.mirror.clone().into_record()).await;
        self.follower
            .follow_topics(&self.services, &self.mirror, &self.source, RoundKind::Periodic)
            .await
            .expect("a round")
    }

    fn create_at_source(&self, name: &str, partitions: i32) -> Uuid {
        let id = self.mock.create_topic(name, partitions);
        self.configure_at_source(name, "cleanup.policy", "delete");
        id
    }

    fn configure_at_source(&self, topic: &str, name: &str, value: &str) {
        let config = SourceConfig { value: value.to_owned(), is_set_on_topic: true };
        self.mock.change(|state| state.topics.get_mut(topic).expect("a topic").configs.insert(name.to_owned(), config));
    }

    async fn create_here(&self, name: &str) -> Arc<Topic> {
        let topic =
            NewTopic { name: name.to_owned(), partitions: 1, replication_factor: -1, configs: Default::default() };
        self.services
            .topic_creation()
            .create(&lockgate_auth::Session::internal("root", "clients"), vec![topic], CreationMode::Create)
            .await
            .remove(0)
            .expect("a topic")
    }

    fn topic(&self, name: &str) -> Arc<Topic> {
        self.services.cluster.catalog.image().topic(name).expect("a local topic").clone()
    }

    fn names(&self) -> Vec<String> {
        self.services.cluster.catalog.image().topics.keys().map(ToString::to_string).collect()
    }

    fn state(&self, name: &str) -> Option<TopicMirrorState> {
        self.topic(name).mirror.as_ref().map(|origin| origin.state.clone())
    }

    fn partition(&self, name: &str, index: i32) -> Arc<Partition> {
        self.services.cluster.partition(&self.topic(name), index).expect("a partition")
    }

    async fn produce(&self, name: &str) -> Result<(), LogError> {
        let record = NewRecord { key: Some("k".into()), value: None, timestamp: NOW_MS };
        self.partition(name, 0).append_records(&[record])?.wait_until_durable().await.map(drop)
    }
}
