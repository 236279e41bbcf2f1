//! Members with a journal folder, across the end of their process.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};

use lockgate_cluster_state::ShardView;
use lockgate_config::Config;
use tempfile::{TempDir, tempdir};
use uuid::Uuid;

use super::*;

const SHARD: ShardId = 3;
const OWNER: Epoch = 5;
const ORIGIN: &str = "cluster one, bucket original";

fn process(number: u128) -> Incarnation {
    Incarnation(Uuid::from_u128(number))
}

fn find(folder: &JournalFolder) -> FoundCopies {
    let mut found = FoundCopies::default();
    found.add_logs(folder);
    found
}

fn start_with_origin(folder: &TempDir, number: u128, origin: &str) -> Arc<JournalKeeper> {
    let folder = JournalFolder::lock(folder.path()).expect("a folder");
    let found = find(&folder);
    JournalKeeper::new(process(number), Ok(folder), found, origin, 128 << 20)
}

pub(in crate::rpc) fn start(folder: &TempDir, number: u128) -> Arc<JournalKeeper> {
    start_with_origin(folder, number, ORIGIN)
}

struct Owner {
    stream: OwnerStream,
    flushes: Receiver<Result<Sequence, String>>,
}

impl Owner {
    fn join(keeper: &Arc<JournalKeeper>, joined: Sequence) -> Self {
        let (sender, flushes) = channel();
        let membership = JournalMembership { member: keeper.own_incarnation, shard: SHARD, epoch: OWNER, joined };
        let stream = keeper.join(membership, Arc::new(move |result| _ = sender.send(result))).expect("joined");
        Self { stream, flushes }
    }

    /// Sends a write, and waits for its flush.
    fn write(&mut self, durable: Sequence, sequence: Sequence) {
        assert_eq!(
            self.stream.keep(JournalPart { durable, writes: writes([sequence]), is_still_named: false }),
            Ok(None),
            "no answer yet"
        );
        assert_eq!(self.flushes.recv(), Ok(Ok(sequence)));
    }
}

fn writes(sequences: impl IntoIterator<Item = Sequence>) -> Vec<(Sequence, Bytes)> {
    sequences.into_iter().map(|sequence| (sequence, vec![sequence as u8; 100].into())).collect()
}

fn read(keeper: &JournalKeeper, member: u128, after: Sequence) -> Option<TailCopy<Bytes>> {
    keeper.read(process(member), TailRequest { shard: SHARD, epoch: 9, owner: OWNER, after }).ok()
}

fn on_disk(sequences: impl IntoIterator<Item = Sequence>) -> Option<TailCopy<Bytes>> {
    Some(TailCopy { source: TailSource::Disk, writes: writes(sequences) })
}

/// The log of process 1.
fn log(folder: &TempDir) -> PathBuf {
    folder.path().join("processes").join(process(1).0.to_string())
}

fn has_marker(folder: &TempDir) -> bool {
    folder.path().join("needed").exists()
}

/// Process 1 has flushed the writes 11 to 13, and has ended.
fn left_behind() -> TempDir {
    let folder = tempdir().expect("a folder");
    let mut owner = Owner::join(&start(&folder, 1), 10);
    for sequence in 11..=13 {
        owner.write(10, sequence);
    }
    folder
}

fn served(epoch: Epoch) -> View {
    View { shards: [(SHARD, ShardView { owner: 0, incarnation: process(0), epoch })].into(), ..View::default() }
}

#[test]
fn successors_answer_from_the_disk_and_accept_no_write_for_a_predecessor() {
    let folder = left_behind();
    for successor in 2..5 {
        let keeper = start(&folder, successor);
        assert_eq!((read(&keeper, 1, 10), read(&keeper, 1, 12)), (on_disk(11..=13), on_disk([13])));
        assert_eq!((read(&keeper, 7, 10), read(&keeper, 1, 9)), (None, None));
        let membership = JournalMembership { member: process(1), shard: SHARD, epoch: OWNER, joined: 10 };
        assert!(keeper.join(membership, Arc::new(drop)).is_err());
    }
    assert_eq!(read(&start(&folder, 5), 2, 10), on_disk([]), "process 2 has never joined");
}

#[test]
fn predecessor_is_kept_until_it_is_replaced() {
    let folder = left_behind();
    let keeper = start(&folder, 2);
    assert!(has_marker(&folder) && keeper.needed_by().contains(&SHARD));
    keeper.forget_replaced_owners(&served(OWNER));
    assert!(keeper.needed_by().contains(&SHARD), "its owner may have just failed");

    let mut owner = Owner::join(&keeper, 20);
    owner.write(19, 21);
    assert!(!keeper.remove_inheritance(Duration::from_secs(30)) && read(&keeper, 1, 10) == on_disk(11..=13));
    owner.write(20, 22);
    assert!(keeper.remove_inheritance(Duration::from_secs(30)));
    assert!(!log(&folder).exists() && read(&keeper, 1, 10).is_none() && has_marker(&folder));
}

#[test]
fn bucket_shows_whether_a_membership_has_ended() {
    let journal = |member, last_write, fencing_epoch| JournalInBucket {
        members: vec![process(member)],
        last_write,
        fencing_epoch,
    };
    let cases = [
        ("the row names it", journal(1, 20, OWNER), true),
        ("the next owner has not recovered the shard", journal(1, 10, OWNER + 1), true),
        ("its row is on its way", journal(7, 9, OWNER), true),
        ("its row was fenced", journal(7, 9, OWNER + 1), false),
        ("a later row has replaced it", journal(7, 20, OWNER), false),
    ];

    for (case, journal, is_needed) in cases {
        let folder = tempdir().expect("a folder");
        let member = start(&folder, 1);
        Owner::join(&member, 10).write(9, 11);
        let left_folder = left_behind();
        for keeper in [member, start(&left_folder, 2)] {
            keeper.forget_ended_memberships(SHARD + 1, &journal);
            assert!(keeper.needed_by().contains(&SHARD), "{case}");
            keeper.forget_ended_memberships(SHARD, &journal);
            assert_eq!(keeper.needed_by().contains(&SHARD), is_needed, "{case}");
        }
    }
}

#[test]
fn former_owner_is_needed_until_it_is_fenced_and_its_row_is_gone() {
    let folder = tempdir().expect("a folder");
    let keeper = start(&folder, 1);
    assert!(keeper.begin_own_row(SHARD, OWNER));
    let is_needed = |members, fencing_epoch| {
        keeper.forget_ended_memberships(SHARD, &JournalInBucket { members, last_write: 20, fencing_epoch });
        keeper.needed_by().contains(&SHARD)
    };
    assert!(is_needed(Vec::new(), OWNER) && is_needed(vec![process(1)], OWNER + 1));
    assert!(!is_needed(Vec::new(), OWNER + 1));
}

#[test]
fn member_without_writes_is_needed_until_its_owner_dismisses_it() {
    for is_still_named in [true, false] {
        let folder = tempdir().expect("a folder");
        let keeper = start(&folder, 1);
        let is_needed = || keeper.needed_by().contains(&SHARD);
        let mut stream = Owner::join(&keeper, 10).stream;
        assert!(is_needed());
        stream.keep(JournalPart { durable: 10, writes: Vec::new(), is_still_named }).expect("kept");
        stream.close();
        assert_eq!(is_needed(), is_still_named);
        keeper.forget_replaced_owners(&served(OWNER + 1));
        assert!(!is_needed());
    }
}

#[test]
fn writes_of_a_broken_stream_are_dropped_only_if_their_owner_goes_on_serving() {
    let folder = tempdir().expect("a folder");
    let keeper = start(&folder, 1);
    Owner::join(&keeper, 10).write(10, 11);
    keeper.drop_flushed_tails(&served(OWNER), Instant::now() + SURELY_FLUSHED_AFTER / 2);
    keeper.drop_flushed_tails(&View::default(), Instant::now() + 100 * SURELY_FLUSHED_AFTER);
    assert!(keeper.bytes() > 0);
    keeper.drop_flushed_tails(&served(OWNER), Instant::now() + SURELY_FLUSHED_AFTER);
    assert_eq!((keeper.bytes(), read(&keeper, 1, 10)), (0, None));
}

#[test]
fn marker_goes_with_the_logs_if_the_successor_is_no_member() {
    let folder = left_behind();
    let keeper = start(&folder, 2);
    keeper.forget_replaced_owners(&served(OWNER + 1));
    assert!(keeper.remove_inheritance(Duration::ZERO) && !has_marker(&folder) && !log(&folder).exists());
}

#[test]
fn owner_is_needed_while_the_bucket_may_name_members() {
    let folder = tempdir().expect("a folder");
    let keeper = start(&folder, 1);
    let is_needed = || keeper.needed_by().contains(&SHARD);
    assert!(keeper.begin_own_row(SHARD, OWNER) && is_needed());
    keeper.end_own_row(SHARD, OWNER);
    assert!(!is_needed() && keeper.begin_own_row(SHARD, OWNER));
    keeper.forget_replaced_owners(&served(OWNER));
    assert!(is_needed());
    keeper.forget_replaced_owners(&served(OWNER + 1));
    keeper.close();
    assert!(!keeper.begin_own_row(SHARD, OWNER + 2) && !is_needed());
}

#[test]
fn damaged_entry_is_reported_and_an_unreadable_log_is_set_aside() {
    let folder = left_behind();
    let segment = log(&folder).join("1.log");
    let mut bytes = fs::read(&segment).expect("a segment");
    let second_write = bytes.windows(100).position(|window| window == [12; 100]).expect("write 12");
    bytes[second_write] ^= 1;
    fs::write(&segment, bytes).expect("written");
    assert_eq!(
        read(&start(&folder, 2), 1, 10),
        Some(TailCopy { source: TailSource::DamagedDisk, writes: writes([11]) })
    );

    fs::write(log(&folder).join("origin"), "").expect("written");
    let keeper = start(&folder, 3);
    assert!(read(&keeper, 1, 10).is_none() && keeper.folder_failures() == 1);
    assert!(
        keeper.remove_inheritance(Duration::MAX) && log(&folder).with_extension("set-aside").join("1.log").exists()
    );
}

#[test]
fn writes_for_another_bucket_are_never_deleted_and_those_of_another_cluster_stop_the_start() {
    let folder = left_behind();
    let found = find(&JournalFolder::lock(folder.path()).expect("a folder"));
    assert!(found.are_needed() && found.check_cluster("one").is_ok() && found.check_cluster("two").is_err());

    let keeper = start_with_origin(&folder, 2, "cluster one, bucket copy");
    assert_eq!(read(&keeper, 1, 10), on_disk(11..=13));
    assert!(keeper.remove_inheritance(Duration::MAX));
    drop(keeper);
    fs::rename(log(&folder).with_extension("set-aside"), log(&folder)).expect("it is kept");
    assert_eq!(read(&start(&folder, 3), 1, 10), on_disk(11..=13));
}

#[test]
fn log_of_a_clean_stop_is_not_needed() {
    let folder = left_behind();
    start(&folder, 2).remove_marker();
    let found = find(&JournalFolder::lock(folder.path()).expect("a folder"));
    assert!(!found.are_needed() && found.check_cluster("two").is_ok());
    assert!(start(&folder, 3).needed_by().is_empty());
}

#[test]
fn broker_without_a_folder_is_no_member_and_says_why() {
    let keeper = JournalKeeper::new(process(1), Err(JournalFolderError::NotSet), FoundCopies::default(), ORIGIN, 1);
    let membership = JournalMembership { member: process(1), shard: SHARD, epoch: OWNER, joined: 10 };
    assert_eq!(keeper.join(membership, Arc::new(drop)).err(), Some(StreamEnd::NoFolder));
    assert!(!keeper.accepts_writes() && keeper.problem().is_some_and(|problem| problem.contains("is empty")));
}

#[test]
fn folder_is_private_and_has_one_process() {
    let folder = tempdir().expect("a folder");
    let linked = tempdir().expect("a folder");
    let _running = start(&folder, 1);
    assert_eq!(fs::metadata(folder.path().join("processes")).expect("a folder").permissions().mode() & 0o777, 0o700);
    assert!(matches!(JournalFolder::lock(folder.path()), Err(JournalFolderError::Locked(_))));
    std::os::unix::fs::symlink(folder.path(), linked.path().join("processes")).expect("a link");
    assert!(matches!(JournalFolder::lock(linked.path()), Err(JournalFolderError::NotPrivate(_))));
}

#[cfg(target_os = "linux")]
#[test]
fn folder_in_memory_is_never_used_and_is_refused_only_if_it_was_set() {
    let mut config = Config { data: "/dev/shm/lockgate-missing".into(), ..Config::default() };
    config.cluster.url = Some("s3://bucket".to_owned());
    assert!(check_journal_folder(&config).is_ok());
    assert!(matches!(JournalFolder::open(&config), Err(JournalFolderError::InMemory(_))));
    config.journal_folder = Some(config.data.clone());
    assert!(matches!(check_journal_folder(&config), Err(JournalFolderError::InMemory(_))));
}
