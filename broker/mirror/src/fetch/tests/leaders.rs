//! Changes of leaders on both sides, and connections that fail.

use std::sync::atomic::{AtomicUsize, Ordering};

use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiKey, FetchRequest};
use lockgate_cluster_state::View;
use tokio::sync::mpsc::unbounded_channel;

use super::*;
use crate::fetch::context::{MirrorContext, MirrorUsage};
use crate::fetch::cursor::Appends;
use crate::fetch::replica::{Failure, Replica};
use crate::fetch::start::open_cursors;
use crate::fetch::status::PartitionStatus;
use crate::source::mock::Reply;

#[tokio::test]
async fn each_record_arrives_once_while_leaders_change_and_connections_and_sessions_end() {
    let mut target = Target::new(2).await;
    let requests = AtomicUsize::new(0);
    target.source.intercept(move |request| {
        (request.key == ApiKey::Fetch && requests.fetch_add(1, Ordering::SeqCst) % 5 == 4).then_some(Reply::Close)
    });
    target.start().await;
    for round in 0..6 {
        for index in 0..2 {
            target.source.produce(TOPIC, index, &[&round.to_string()], NOW);
        }
        target.source.change(|state| {
            if round % 2 == 0 {
                return state.sessions.clear();
            }
            let partition = state.partition(TOPIC, 0);
            partition.leader = 1 - partition.leader;
            partition.leader_epoch += 1;
        });
        target.until(0, |progress| progress.end == round + 1).await;
    }
    for index in 0..2 {
        target.reaches(index, 6).await;
        assert_eq!(target.records(index).await, "0=0 1=1 2=2 3=3 4=4 5=5");
    }
    assert_eq!(target.stop_reason(), None);
}

#[tokio::test]
async fn idle_partitions_are_named_once_and_never_again() {
    let mut target = Target::new(20).await;
    target.start().await;
    until("many fetches", || (target.source.requests(ApiKey::Fetch).len() > 10).then_some(())).await;
    let fetches = target.source.requests(ApiKey::Fetch).into_iter().map(|fetch| fetch.decode::<FetchRequest>());
    let named: usize = fetches.flat_map(|fetch| fetch.topics).map(|topic| topic.partitions.len()).sum();
    assert_eq!(named, 20);
}

#[tokio::test]
async fn broker_fetches_the_partitions_of_its_shards_and_reports_them_under_a_lease() {
    let mut target = Target::in_cluster().await;
    for index in 0..2 {
        target.source.produce(TOPIC, index, &["a"], NOW);
    }
    target.start().await;
    target.reaches(0, 1).await;
    assert_eq!((target.progress(1), target.log(1).bounds().log_end), (None, 0));
    target.leases.lock().remove(&1);
    assert_eq!(target.progress(0), None);
    target.leases.lock().insert(1);

    let mut view = View::clone(&testing::view());
    for shard in view.shards.values_mut() {
        shard.owner = 3 - shard.owner;
    }
    target.cluster.membership.update(Some(1), Arc::new(view));
    target.reaches(1, 1).await;
    for index in 0..2 {
        target.source.produce(TOPIC, index, &["b"], NOW);
    }
    target.reaches(1, 2).await;
    assert_eq!((target.progress(0), target.log(0).bounds().log_end), (None, 1));
}

#[tokio::test]
async fn partition_that_was_reopened_without_its_records_gets_them_again_from_an_idle_source() {
    let mut target = Target::new(1).await;
    target.append([batch(0, "a"), batch(1, "b")]);
    target.start().await;
    target.reaches(0, 2).await;
    target.cluster.logs.delete(&[target.log(0).id()]).await.expect("deleted");
    target.store().await;
    target.reaches(0, 2).await;
    assert_eq!(target.records(0).await, "0=a 1=b");
}

#[tokio::test]
async fn cursor_that_is_ahead_of_its_log_writes_no_gap() {
    let mut target = Target::new(1).await;
    target.start().await;
    let broker = Arc::clone(&target.running.as_ref().expect("running fetchers").0.broker);
    target.stop().await;
    let usage = Arc::new(MirrorUsage::new());
    let waiting = unbounded_channel().0;
    let mirror =
        Arc::new(MirrorContext { broker, mirror: Arc::new(target.mirror.clone()), usage, router_inbox: waiting });
    let status = Arc::new(Mutex::new(PartitionStatus::new(tokio::time::Instant::now())));
    let replica =
        Replica::new(Arc::new(target.topic.clone()), target.topic.mirror.as_ref().expect("an origin"), 0, status);
    let source = target.source.source();
    let metadata = source.metadata(None).await.expect("metadata");
    let mut cursor = open_cursors(&mirror, &source, &metadata, vec![replica]).await.pop().expect("a cursor");

    cursor.position = 5;
    cursor.local_end = 5;
    let data = PartitionData::default().with_high_watermark(6).with_records(Some(batch(5, "a")));
    assert!(matches!(cursor.copy(&mirror, &data, &mut Appends::new()).await, Err(Failure::Log(_))));
    assert_eq!(target.log(0).bounds().log_end, 0);
}

#[tokio::test]
async fn unknown_credential_is_the_error_of_each_partition() {
    let mut target = Target::new(1).await;
    target.mirror.spec.source = Default::default();
    target.mirror.spec.source.credential = Some("missing".to_owned());
    target.start().await;
    target.until(0, |progress| progress.error.as_ref().is_some_and(|error| error.contains("missing"))).await;

    target.mirror.spec.source = target.source.settings();
    target.store().await;
    assert_eq!(target.reaches(0, 0).await.error, None);
}
