use futures_util::FutureExt;
use futures_util::future::pending;
use lockgate_catalog::memory_log::MemoryCatalogLog;
use lockgate_catalog::moves::{MoveCause, MoveRequest};
use lockgate_catalog::{CatalogRecord, Topic, TopicName};
use lockgate_cluster_state::view::testing::broker_1_of_3;
use lockgate_common::clock::ManualClock;
use lockgate_log::store::PartitionId;
use tokio::time::timeout;
use uuid::Uuid;

use super::*;

const TOPIC: Uuid = Uuid::from_u128(1);
/// Each step of the owners takes this time.
const STEP_TIME: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(600);

/// Owners of shards that check the order of the steps. Shard 1 seals in epoch 4, all others in epoch 2.
#[derive(Default)]
struct Owners {
    sealed: Mutex<HashSet<MoveId>>,
    imported: Mutex<HashSet<MoveId>>,
    shard_without_owner: Mutex<Option<ShardId>>,
    damaged_partition: Mutex<Option<i32>>,
    /// The response to this step is lost.
    hangs_after: Mutex<Option<MoveStep>>,
}

impl MoveSteps for Owners {
    fn run(&self, step: MoveStep, batch: MoveBatch) -> BoxFuture<'_, anyhow::Result<StepResults>> {
        async move {
            let shard = step.shard(&batch);
            anyhow::ensure!(*self.shard_without_owner.lock() != Some(shard), "shard {shard} has no owner");
            let result = |one: &MoveId| {
                match step {
                    MoveStep::Seal if *self.damaged_partition.lock() == Some(one.partition.index) => {
                        return Err("damaged".to_owned());
                    }
                    MoveStep::Seal => self.sealed.lock().insert(*one),
                    MoveStep::Import => {
                        assert!(self.sealed.lock().contains(one), "{one:?} is imported before its seal");
                        self.imported.lock().insert(*one)
                    }
                };
                Ok(())
            };
            let results: Vec<_> = batch.moves.iter().map(result).collect();
            if !results.is_empty() {
                sleep(STEP_TIME).await;
                if *self.hangs_after.lock() == Some(step) {
                    pending::<()>().await;
                }
            }
            Ok(StepResults { leader_epoch: if shard == 1 { 4 } else { 2 }, results })
        }
        .boxed()
    }
}

struct Fixture {
    mover: Mover,
    owners: Arc<Owners>,
}

fn id(index: i32) -> PartitionId {
    PartitionId { topic: TOPIC, index }
}

impl Fixture {
    /// Partitions in shard 1 that are to move to shard 2 if they are even, otherwise to shard 3.
    async fn with_moving_partitions(partitions: i32) -> Self {
        let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("a catalog");
        let owners = Arc::new(Owners::default());
        let clock = Arc::new(ManualClock::at(0));
        let audit = Arc::new(AuditLog::new(clock.clone()));
        let mover = Mover { catalog, membership: broker_1_of_3(), steps: owners.clone(), clock, audit };
        let fixture = Self { mover, owners };
        let name = TopicName::parse("orders").expect("a name");
        let shards = vec![1; partitions as usize];
        let topic = Topic {
            id: TOPIC,
            name,
            partitions,
            replication_factor: 1,
            configs: BTreeMap::new(),
            shards,
            holder: None,
            mirror: None,
        };
        fixture.store(vec![CatalogRecord::DataShards { count: 3 }, CatalogRecord::Topic(topic)]).await;
        let mut plan = MovePlan::new(&fixture.image(), 0);
        for index in 0..partitions {
            let to = 2 + index.unsigned_abs() % 2;
            let cause = MoveCause::Balancer;
            plan.start(&MoveRequest { partition: id(index), to, cause, reason: String::new() }).expect("started");
        }
        fixture.store(plan.into_records()).await;
        fixture
    }

    fn image(&self) -> Arc<CatalogImage> {
        self.mover.catalog.image()
    }

    async fn store(&self, records: Vec<CatalogRecord>) {
        self.mover.catalog.change(|_| Ok::<_, Infallible>((records.clone(), ()))).await.expect("stored");
    }

    async fn shards_after_leading_for(&self, time: Duration) -> Vec<u32> {
        timeout(time, self.mover.run()).await.expect_err("a controller does not end");
        self.image().topic("orders").map(|topic| topic.shards.clone()).unwrap_or_default()
    }
}

#[tokio::test(start_paused = true)]
async fn many_partitions_move_in_the_time_of_two_steps_and_their_epochs_rise() {
    let fixture = Fixture::with_moving_partitions(2 * limits::MOVES_PER_BATCH as i32 + 2).await;
    let shards = fixture.shards_after_leading_for(2 * STEP_TIME + Duration::from_millis(10)).await;
    assert!(shards.chunks(2).all(|pair| pair == [2, 3]), "{shards:?}");
    assert_eq!(fixture.owners.imported.lock().len(), shards.len());
    let offset = fixture.image().placement(id(0)).expect("a placement").epoch_offset;
    assert_eq!(2 + offset, 5 + 1_000, "the view has the source in epoch 5, after the seal's");
}

#[tokio::test(start_paused = true)]
async fn new_controller_finishes_moves_after_a_crash_at_any_step() {
    for step in [MoveStep::Seal, MoveStep::Import] {
        let fixture = Fixture::with_moving_partitions(2).await;
        *fixture.owners.hangs_after.lock() = Some(step);
        assert_eq!(fixture.shards_after_leading_for(LONG).await, [1, 1], "{step:?} was not confirmed");
        *fixture.owners.hangs_after.lock() = None;
        assert_eq!(fixture.shards_after_leading_for(LONG).await, [2, 3]);
        assert_eq!(fixture.image().moves.history.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn unavailable_target_seals_nothing_and_failed_moves_delay_no_others() {
    let fixture = Fixture::with_moving_partitions(4).await;
    *fixture.owners.shard_without_owner.lock() = Some(3);
    *fixture.owners.damaged_partition.lock() = Some(2);
    let repair = async {
        sleep(LONG / 2).await;
        assert_eq!(fixture.image().topic("orders").expect("a topic").shards, [2, 1, 1, 1]);
        assert_eq!(*fixture.owners.sealed.lock(), [MoveId { partition: id(0), move_number: 1 }].into());
        *fixture.owners.shard_without_owner.lock() = None;
        *fixture.owners.damaged_partition.lock() = None;
    };
    assert_eq!(tokio::join!(fixture.shards_after_leading_for(LONG), repair).0, [2, 3, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn cancelled_move_returns_and_a_deleted_topic_ends_its_moves() {
    let fixture = Fixture::with_moving_partitions(2).await;
    let mut plan = MovePlan::new(&fixture.image(), 0);
    plan.cancel(id(0), String::new()).expect("cancelled");
    fixture.store(plan.into_records()).await;
    assert_eq!(fixture.shards_after_leading_for(LONG).await, [1, 3]);
    assert!(fixture.owners.imported.lock().contains(&MoveId { partition: id(0), move_number: 2 }));

    let fixture = Fixture::with_moving_partitions(2).await;
    let delete = async {
        sleep(STEP_TIME * 3 / 2).await;
        fixture.store(vec![CatalogRecord::TopicDeleted { id: TOPIC }]).await;
    };
    tokio::join!(fixture.shards_after_leading_for(LONG), delete);
    assert!(fixture.image().moves.is_empty());
}
