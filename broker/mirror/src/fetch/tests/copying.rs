//! What is copied, and where a partition begins and ends.

use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use lockgate_catalog::mirrors::MirrorOutcome;
use lockgate_extensions::MirrorState;

use super::*;
use crate::source::mock::{MockAbort, MockRequest, Reply};

#[tokio::test]
async fn only_committed_records_are_copied_and_the_end_follows_the_last_stable_offset() {
    let mut target = Target::new(1).await;
    target.append([transactional(0, 1, "a"), transactional(1, 2, "aborted"), marker(2, 2, false), marker(3, 1, true)]);
    target.append([transactional(4, 2, "b"), batch(5, "c")]);
    target.source.change(|state| {
        let partition = state.partition(TOPIC, 0);
        partition.aborted = vec![MockAbort { producer_id: 2, first_offset: 1, marker_offset: 2 }];
        partition.last_stable = Some(4);
    });
    target.start().await;
    assert_eq!(target.reaches(0, 4).await.source_end, Some(6));
    assert_eq!(target.records(0).await, "0=a");
    assert!(target.has_metric("lockgate_mirror_lag_records{mirror=\"old\",topic=\"copy\"} 2"));
    target.until(0, |progress| progress.lag_seconds > 0).await;

    target.append([marker(6, 2, true)]);
    target.source.change(|state| state.partition(TOPIC, 0).last_stable = None);
    target.until(0, |progress| progress.end == 7 && progress.lag_seconds == 0).await;
    assert_eq!(target.records(0).await, "0=a 4=b 5=c");
    assert!(target.has_metric("lockgate_mirror_partitions{mirror=\"old\",state=\"mirroring\"} 1"));
}

#[tokio::test]
async fn partition_begins_at_the_sources_log_start_and_goes_on_behind_huge_gaps_after_a_restart() {
    let mut target = Target::new(2).await;
    let far = 1 << 61;
    target.append([timed_batch(100, &[(NOW, "deleted"), (NOW, "a")], |_| {}), batch(200, "b"), marker(far, 1, true)]);
    target.source.change(|state| {
        state.partition(TOPIC, 0).log_start = 101;
        let empty = state.partition(TOPIC, 1);
        empty.log_start = 50;
        empty.high_watermark = 50;
    });
    target.start().await;
    assert_eq!(target.reaches(0, far + 1).await.lost_offsets + target.reaches(1, 50).await.lost_offsets, 0);
    assert_eq!((target.log(0).bounds().log_start, target.log(1).bounds().log_start), (101, 50));

    target.stop().await;
    target.append([batch(far + 1, "c")]);
    target.start().await;
    target.reaches(0, far + 2).await;
    assert_eq!(target.records(0).await, format!("101=a 200=b {}=c", far + 1));
    let fetches = target.source.requests(ApiKey::Fetch).into_iter().flat_map(|it| it.decode::<FetchRequest>().topics);
    assert!(
        fetches.flat_map(|topic| topic.partitions).any(|at| at.fetch_offset == 200),
        "the last record was compared"
    );
}

#[tokio::test]
async fn log_start_is_followed_only_if_chosen_and_lost_records_are_reported() {
    let mut target = Target::new(1).await;
    target.append([batch(0, "a"), batch(1, "b")]);
    target.start().await;
    target.reaches(0, 2).await;
    target.mirror.state = MirrorState::Paused;
    target.store().await;
    target.until(0, |progress| !progress.end_matches_source).await;
    assert!(target.has_metric("lockgate_mirror_partitions{mirror=\"old\",state=\"paused\"} 1"));
    target.append([timed_batch(2, &[(NOW, "lost"), (NOW, "lost"), (NOW, "c")], |_| {})]);
    target.source.change(|state| state.partition(TOPIC, 0).log_start = 4);
    target.until(0, |progress| progress.lag_seconds > 0).await;

    target.mirror.state = MirrorState::Mirroring;
    target.store().await;
    assert_eq!(target.reaches(0, 5).await.lost_offsets, 2);
    assert!(target.has_metric("lockgate_mirror_lost_offsets_total{mirror=\"old\"} 2"));
    let fetches = target.source.requests(ApiKey::Fetch).len();
    until("several checks", || (target.source.requests(ApiKey::Fetch).len() > fetches + 4).then_some(())).await;
    assert_eq!(target.records(0).await, "0=a 1=b 4=c");

    target.mirror.spec.follow_retention = true;
    target.store().await;
    until("the log start", || (target.log(0).bounds().log_start == 4).then_some(())).await;
}

#[tokio::test]
async fn log_start_does_not_pass_the_limit_that_the_copied_offsets_set() {
    let mut target = Target::new(1).await;
    target.mirror.spec.follow_retention = true;
    target.mirror.spec.groups = vec!["*".to_owned()];
    target.append([batch(0, "a"), batch(1, "b"), batch(2, "c")]);
    target.start().await;
    target.reaches(0, 3).await;
    target.source.change(|state| state.partition(TOPIC, 0).log_start = 2);
    target.append([batch(3, "d")]);
    target.until(0, |progress| progress.source_start == 2).await;
    let fetches = target.source.requests(ApiKey::Fetch).len();
    until("several checks", || (target.source.requests(ApiKey::Fetch).len() > fetches + 4).then_some(())).await;
    assert_eq!(target.log(0).bounds().log_start, 0);

    let (fetchers, ..) = target.running.as_ref().expect("running fetchers");
    fetchers.allow_trims("old", &[crate::fetch::TrimLimit { topic: target.topic.id, partition: 0, offset: 1 }]);
    assert_eq!(target.until(0, |progress| progress.start > 0).await.start, 1);
}

#[tokio::test]
async fn partition_ends_before_its_first_later_record_or_when_the_time_has_passed() {
    let mut target = Target::new(2).await;
    target.mirror.spec.stop_at_ms = Some(NOW + 10);
    target.append([timed_batch(0, &[(NOW, "a"), (NOW + 10, "b"), (NOW + 11, "late"), (NOW, "behind")], |_| {})]);
    target.append([batch(4, "behind")]);
    target.source.produce(TOPIC, 1, &["c"], NOW);
    target.start().await;
    target.until(0, |progress| progress.reached_stop).await;
    assert!(!target.reaches(1, 1).await.reached_stop, "the time has not come");
    target.clock.advance(11);
    target.until(1, |progress| progress.reached_stop).await;

    target.start().await;
    let progress = target.until(0, |progress| progress.reached_stop).await;
    assert_eq!((progress.end, progress.source_end, progress.lag_seconds), (2, Some(2), 0));
    assert_eq!(target.records(0).await, "0=a 1=b");

    // A promotion seals the topic, and still has to see this.
    let sealed = TopicMirrorState::Sealed { outcome: MirrorOutcome::Promoted };
    target.topic = target.topic.with_mirror_state(sealed);
    target.store().await;
    tokio::task::yield_now().await;
    assert!(target.progress(0).is_some_and(|progress| progress.reached_stop && progress.end_matches_source));
}

#[tokio::test]
async fn empty_end_of_a_compacted_log_is_passed_but_not_records_that_the_source_withholds() {
    let mut target = Target::new(1).await;
    target.compact();
    target.append([batch(0, "a")]);
    target.source.change(|state| state.partition(TOPIC, 0).high_watermark = 5);
    target.start().await;
    target.reaches(0, 5).await;

    target.stop().await;
    target.append([timed_batch(5, &[(NOW + 1, "b")], |_| {})]);
    let is_loading = Arc::new(AtomicBool::new(true));
    let withholds = Arc::clone(&is_loading);
    let id = target.topic.mirror.as_ref().and_then(|origin| origin.source_id);
    target.source.intercept(move |request| {
        let data = PartitionData::default().with_high_watermark(6).with_last_stable_offset(6).with_log_start_offset(0);
        let topic = FetchableTopicResponse::default().with_topic_id(id?).with_partitions(vec![data]);
        let is_withheld = request.key == ApiKey::Fetch && withholds.load(Ordering::SeqCst);
        is_withheld.then(|| Reply::response(request.version, &FetchResponse::default().with_responses(vec![topic])))
    });
    target.start().await;
    let is_probe = |request: &&MockRequest| request.decode::<FetchRequest>().session_epoch == -1;
    let probes = || target.source.requests(ApiKey::Fetch).iter().filter(is_probe).count();
    let before = probes();
    until("probes", || (probes() > before + 2).then_some(())).await;
    assert_eq!(target.log(0).bounds().log_end, 5);
    is_loading.store(false, Ordering::SeqCst);
    target.reaches(0, 6).await;
    assert_eq!(target.records(0).await, "0=a 5=b");
}

#[tokio::test]
async fn damaged_batch_holds_up_its_partition_with_an_error_and_no_other() {
    let mut target = Target::new(3).await;
    let mut damaged = batch(1, "b").to_vec();
    *damaged.last_mut().expect("a byte") ^= 1;
    target.append([batch(0, "a"), damaged.into(), batch(2, "c")]);
    target.start().await;
    let progress = target.until(0, |progress| progress.end == 1 && progress.error.is_some()).await;
    assert!(progress.error.is_some_and(|error| error.contains("offset 1") && error.contains("CRC")));
    target.source.produce(TOPIC, 2, &["d"], NOW);
    target.reaches(2, 1).await;
    assert!(target.has_metric("lockgate_mirror_partitions{mirror=\"old\",state=\"failing\"} 1"));

    target.source.change(|state| state.partition(TOPIC, 0).batches[1] = batch(1, "b"));
    assert_eq!(target.reaches(0, 3).await.error, None);
    assert_eq!(target.records(0).await, "0=a 1=b 2=c");
}

#[tokio::test]
async fn limit_of_bytes_delays_the_next_fetch_until_it_is_raised() {
    let mut target = Target::new(1).await;
    target.mirror.spec.max_bytes_per_second = Some(1);
    target.append([batch(0, &"a".repeat(10_000))]);
    target.start().await;
    target.reaches(0, 1).await;
    target.append([batch(1, "b")]);
    let lookups = target.source.requests(ApiKey::Metadata).len();
    until("several checks", || (target.source.requests(ApiKey::Metadata).len() > lookups + 1).then_some(())).await;
    let fetches = target.source.requests(ApiKey::Fetch);
    assert_eq!(fetches.iter().map(|fetch| fetch.decode::<FetchRequest>().max_bytes).collect::<Vec<_>>(), [1]);

    target.mirror.spec.max_bytes_per_second = None;
    target.store().await;
    target.reaches(0, 2).await;
}
