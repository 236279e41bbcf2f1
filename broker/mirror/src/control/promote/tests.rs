//! Single steps of promotions on a single broker, whose fetchers copy from a mock source.

use std::time::Duration;

use lockgate_catalog::memory_log::MemoryCatalogLog;
use lockgate_catalog::mirrors::MirrorOutcome;
use lockgate_catalog::{Catalog, CatalogRecord};
use lockgate_cluster_state::view::{ConfirmedLeases, Membership};
use lockgate_common::clock::ManualClock;
use lockgate_extensions::MirrorSpec;
use lockgate_services::testing;
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::fetch::Fetchers;
use crate::source::SourceConfig;
use crate::source::mock::{CLUSTER_ID, MockSource};

const NOW_MS: i64 = 1_000_000;

struct Fixture {
    control: Control,
    mock: MockSource,
    promotion: Promotion,
    _fetching: AbortOnDropHandle<()>,
    _folder: tempfile::TempDir,
}

impl Fixture {
    /// The topic "t" has two records from before `NOW_MS`, and they are copied.
    async fn new(stop_at_ms: Option<i64>) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("a catalog");
        let clock = Arc::new(ManualClock::at(NOW_MS));
        let membership = Membership::single_broker(1);
        let services =
            Arc::new(testing::services(<_>::default(), folder.path(), clock, catalog, membership, None).await);
        let mock = MockSource::start(1).await;
        mock.create_topic("t", 1);
        let policy = SourceConfig { value: "delete".to_owned(), is_set_on_topic: true };
        mock.change(|state| {
            state.topics.get_mut("t").expect("a topic").configs.insert("cleanup.policy".to_owned(), policy)
        });
        mock.produce("t", 0, &["a", "b"], NOW_MS - 10);
        let spec = MirrorSpec { source: mock.settings(), topics: vec!["t".to_owned()], stop_at_ms, ..<_>::default() };
        let mirror = Mirror { name: "m".to_owned(), spec, source_cluster_id: CLUSTER_ID.to_owned(), ..<_>::default() };
        store(&services, |_| vec![CatalogRecord::Format7, mirror.clone().into_record()]).await.expect("a mirror");
        Follower::default()
            .follow_topics(&services, &mirror, &mock.source(), RoundKind::Periodic)
            .await
            .expect("a topic");

        let fetchers = Fetchers::new(services.clone());
        let fetching = AbortOnDropHandle::new(tokio::spawn(fetchers.clone().run(<_>::default())));
        let control = Control { services, fetchers, reports: <_>::default() };
        let fixture = Self { control, mock, promotion: Promotion::default(), _fetching: fetching, _folder: folder };
        fixture.until(|progress| progress.end_matches_source && progress.end == 2).await;
        fixture
    }

    async fn until(&self, holds: impl Fn(&PartitionProgress) -> bool) {
        let reached = async {
            while !self.control.fetchers.progress("m", &ConfirmedLeases::NONE).first().is_some_and(&holds) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), reached).await.expect("the partition is fetched");
    }

    fn mirror(&self) -> Arc<Mirror> {
        self.control.services.cluster.catalog.image().mirrors["m"].clone()
    }

    async fn set(&self, state: TopicMirrorState) {
        let record = |image: &CatalogImage| vec![topic_record(image.topic("t").expect("a topic"), state.clone())];
        store(&self.control.services, record).await.expect("a new state");
    }

    /// Returns the topic's state afterwards.
    async fn step(&mut self) -> TopicMirrorState {
        let mirror = self.mirror();
        let source = self.mock.source();
        let _ = self.promotion.step(&self.control, &mirror, &source, &mut Follower::default()).await;
        let image = self.control.services.cluster.catalog.image();
        image.topic("t").and_then(|topic| topic.mirror.clone()).expect("a mirrored topic").state
    }

    fn let_still_time_pass(&mut self) {
        self.promotion.still.as_mut().expect("both sides were equal").since -= limits::STILL_TIME;
    }
}

fn promoted_at(end: i64) -> TopicMirrorState {
    TopicMirrorState::Ended { outcome: MirrorOutcome::Promoted, ends: vec![end], at_ms: NOW_MS }
}

#[tokio::test]
async fn promotion_starts_over_whenever_the_source_grows_even_after_the_seal() {
    let mut fixture = Fixture::new(None).await;
    fixture.set(PROMOTION_SEALED).await;
    fixture.mock.produce("t", 0, &["c"], NOW_MS);
    assert_eq!(fixture.step().await, TopicMirrorState::Promoting, "the seal is lifted");
    fixture.until(|progress| progress.end_matches_source && progress.end == 3).await;
    assert_eq!(fixture.step().await, TopicMirrorState::Promoting, "equal once is not still");

    fixture.let_still_time_pass();
    fixture.mock.produce("t", 0, &["d"], NOW_MS);
    fixture.until(|progress| progress.end_matches_source && progress.end == 4).await;
    assert_eq!(fixture.step().await, TopicMirrorState::Promoting, "equal at another end is not still");

    fixture.let_still_time_pass();
    assert_eq!(fixture.step().await, promoted_at(4));
    assert!(fixture.mirror().is_running() && fixture.mirror().released.contains("t"));
}

#[tokio::test]
async fn mirror_with_a_stop_promotes_itself_while_its_source_goes_on() {
    let mut fixture = Fixture::new(Some(NOW_MS - 1)).await;
    fixture.mock.produce("t", 0, &["later"], NOW_MS);
    fixture.until(|progress| progress.reached_stop).await;
    fixture.step().await;
    assert_eq!(fixture.mirror().state, MirrorState::Promoting);
    store(&fixture.control.services, transitions::follow_mirrors).await.expect("the topic follows its mirror");
    assert_eq!(fixture.step().await, promoted_at(2));
    assert_eq!(fixture.mirror().state, MirrorState::Promoted);
}
