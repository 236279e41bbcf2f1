use futures_util::TryStreamExt;
use lockgate_cluster_state::journal::JournalMember;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

use super::*;

impl Cluster {
    async fn objects(&self) -> Vec<ObjectMeta> {
        self.bucket.store.list(None).try_collect().await.expect("listed")
    }

    /// The cluster on a copy of its bucket.
    async fn copy(&self) -> Self {
        let bucket = empty_bucket();
        for object in self.objects().await {
            bucket.store.put(&object.location, "copied".into()).await.expect("written");
        }
        Self { folder: TempDir::new().expect("a folder"), trust: self.trust.clone(), bucket }
    }
}

async fn is_refused(from: &Broker, to: &Broker) -> bool {
    match from.mesh.reach(&to.address).await {
        Ok(()) => false,
        Err(PeerError::OtherBucket { .. }) => true,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn brokers_on_a_bucket_and_its_copy_refuse_each_other() {
    let cluster = Cluster::new().await;
    let before = cluster.broker().await;
    let copy = cluster.copy().await;
    let after = cluster.broker().await;
    let on_copy = copy.broker().await;
    for live in [&before, &after] {
        assert!(is_refused(&on_copy, live).await && is_refused(live, &on_copy).await);
    }
    assert!(!is_refused(&before, &after).await && !is_refused(&on_copy, &copy.broker().await).await);
}

#[tokio::test]
async fn owner_on_a_copy_seals_no_journal_member() {
    let cluster = Cluster::new().await;
    let live = cluster.broker().await;
    let on_copy = cluster.copy().await.broker().await;
    let member = JournalMember { incarnation: Incarnation(Uuid::from_u128(7)), address: live.address.clone() };
    let request = TailRequest { shard: 1, epoch: 9, owner: 3, after: 0 };
    let read = on_copy.mesh.read_writes(&member, request).await;
    assert!(matches!(read, Err(TailError::Lost)), "{read:?}");
    let older = live.handler.journal.read(member.incarnation, TailRequest { epoch: 4, ..request });
    assert!(!matches!(older, Err(TailError::NewerOwner)));
}

#[tokio::test]
async fn journal_member_whose_bucket_check_fails_or_times_out_is_running() {
    let mut cluster = Cluster::new().await;
    let owner = cluster.broker().await;
    // A link to itself makes every lookup of a probe fail with another error than "not found".
    let folder = TempDir::new().expect("a folder");
    let failing = LocalFileSystem::new_with_prefix(folder.path()).expect("a store");
    let break_store = || {
        std::fs::remove_dir_all(folder.path().join("probe")).expect("removed");
        std::os::unix::fs::symlink("probe", folder.path().join("probe")).expect("linked");
    };
    let slow = ThrottledStore::new(InMemory::new(), ThrottleConfig { wait_get_per_call: LONG, ..Default::default() });
    let stores: [Arc<dyn ObjectStore>; 2] = [Arc::new(failing), Arc::new(slow)];
    let mut members = Vec::new();
    for store in stores {
        cluster.bucket.store = store;
        let tls = cluster.tls().await;
        members.push((tls.bucket_check.own_incarnation, Broker::start("127.0.0.1:0", tls).await));
    }
    break_store();
    let request = TailRequest { shard: 1, epoch: 9, owner: 3, after: 0 };
    for (incarnation, broker) in &members {
        let member = JournalMember { incarnation: *incarnation, address: broker.address.clone() };
        let read = owner.mesh.read_writes(&member, request).await;
        assert!(
            matches!(&read, Err(TailError::Interrupted(error)) if error.to_string().contains("bucket check")),
            "{read:?}"
        );

        let predecessor = JournalMember { incarnation: Incarnation(Uuid::new_v4()), ..member };
        let read = owner.mesh.read_writes(&predecessor, request).await;
        assert!(matches!(read, Err(TailError::Unreachable(_))), "{read:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn broker_starts_although_its_probe_is_written_slowly() {
    let delays = ThrottleConfig { wait_put_per_call: Duration::from_secs(20), ..Default::default() };
    let bucket = Bucket { store: Arc::new(ThrottledStore::new(InMemory::new(), delays)), ..empty_bucket() };

    BucketCheck::start(bucket.clone(), Incarnation(Uuid::new_v4())).await.expect("a probe");
    assert_eq!(bucket.store.list(None).count().await, 1);
}

#[tokio::test]
async fn deleted_probes_are_written_again() {
    let cluster = Cluster::new().await;
    let one = cluster.broker().await;
    let two = cluster.broker().await;
    for object in cluster.objects().await {
        cluster.bucket.store.delete(&object.location).await.expect("deleted");
    }
    assert!(!is_refused(&one, &two).await);
    assert_eq!(cluster.objects().await.len(), 2);
}
