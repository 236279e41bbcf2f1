//! Members with a journal folder, across the end of their process.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use lockgate_cluster_state::ShardView;
use lockgate_cluster_state::journal::JournalMember;
use rand::Rng as _;
use tempfile::{TempDir, tempdir};
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

use super::folder::{JournalFolderError, PRIVATE_FOLDER};
use super::tail_files::SEGMENT_BYTES;
use super::*;

const SHARD: ShardId = 3;
const OWNER: Epoch = 5;

fn process(number: u128) -> Incarnation {
    Incarnation(Uuid::from_u128(number))
}

fn open(folder: &TempDir, origin: &'static str) -> Result<JournalFolder, JournalFolderError> {
    JournalFolder::open_with_origin(folder.path(), origin.into())
}

fn start(folder: &TempDir, number: u128) -> Arc<JournalKeeper> {
    JournalKeeper::new(process(number), Some(open(folder, "boot 1").expect("a folder")), 128 << 20)
}

fn join(keeper: &Arc<JournalKeeper>, joined: Sequence) -> OwnerStream {
    keeper.clone().join(JournalMembership { member: keeper.own, shard: SHARD, epoch: OWNER, joined }).expect("joined")
}

fn keep(owner: &OwnerStream, durable: Sequence, writes: &[(Sequence, Bytes)]) -> Option<Sequence> {
    let writes = writes.iter().cloned().map(|(sequence, write)| proto::JournalWrite { sequence, write }).collect();
    owner.keeper.keep(&owner.membership, proto::KeepWritesRequest { membership: None, durable, writes }).ok()
}

fn read(keeper: &JournalKeeper, member: u128, owner: Epoch, after: Sequence) -> Option<Vec<(Sequence, Bytes)>> {
    keeper.read(process(member), TailRequest { shard: SHARD, epoch: 9, owner, after }).ok()
}

fn write(sequence: Sequence, len: u64) -> (Sequence, Bytes) {
    (sequence, vec![sequence as u8; len as usize].into())
}

/// The files of process 1.
fn files(folder: &TempDir) -> PathBuf {
    folder.path().join(PRIVATE_FOLDER).join(format!("{SHARD}-{}", process(1).0))
}

/// Process 1 has kept the writes 11 and 12, in three segments.
fn left_behind() -> (TempDir, Vec<(Sequence, Bytes)>) {
    let folder = tempdir().expect("a folder");
    let writes = vec![write(11, SEGMENT_BYTES), write(12, SEGMENT_BYTES)];
    assert_eq!(keep(&join(&start(&folder, 1), 10), 10, &writes), Some(12));
    (folder, writes)
}

fn served(epoch: Epoch) -> View {
    View { shards: [(SHARD, ShardView { owner: 0, incarnation: process(0), epoch })].into(), ..View::default() }
}

fn change(file: &Path, change: fn(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).expect("a file");
    change(&mut bytes);
    fs::write(file, bytes).expect("written");
}

#[test]
fn files_have_the_kept_writes_after_every_request_and_do_not_grow() {
    let folder = tempdir().expect("a folder");
    let mut random = lockgate_seed::rng(1);
    let owner = join(&start(&folder, 1), 10);
    let mut durable = 10;
    let mut last = 10;
    for _ in 0..150 {
        durable = random.random_range(durable..=last + 1);
        last = last.max(durable);
        let sizes = [0, 100, 9_000, SEGMENT_BYTES / 2, SEGMENT_BYTES - 8];
        // The first write is a repeated one.
        let sequences = last..=last + random.random_range(0..4);
        last = *sequences.end();
        let writes: Vec<_> = sequences.map(|sequence| write(sequence, sizes[random.random_range(0..5)])).collect();
        assert_eq!(keep(&owner, durable, &writes), Some(last));
        let shrinks = random.random_bool(0.3);
        if shrinks {
            owner.keeper.with_folder(|folder| folder.shrink(SHARD));
        }
        let (_, stored) = tail_files::read(&files(&folder), b"boot 1").expect("complete");
        let in_memory = owner.keeper.tails.lock().read(SHARD, OWNER, durable).expect("kept");
        assert!((stored.durable + 1..).zip(stored.writes).eq(in_memory));
        let count = fs::read_dir(files(&folder)).expect("a folder").count();
        assert!(if shrinks && durable == last { count == 1 } else { count < 10 }, "{count} files");
    }
}

#[test]
fn successors_answer_only_for_the_member_its_owner_and_a_bucket_that_has_not_gone_back() {
    let (folder, writes) = left_behind();
    change(&files(&folder).join("2"), |bytes| bytes.extend(b"a torn record"));
    for successor in 2..5 {
        let keeper = start(&folder, successor);
        assert!(read(&keeper, 1, OWNER, 10).as_ref() == Some(&writes));
        assert!(read(&keeper, 1, OWNER, 11).as_deref() == Some(&writes[1..]));
        for (member, owner, after) in [(7, OWNER, 10), (1, OWNER - 1, 10), (1, OWNER + 1, 10), (1, OWNER, 9)] {
            assert!(read(&keeper, member, owner, after).is_none());
        }
        assert!(keeper.join(JournalMembership { member: process(1), shard: SHARD, epoch: OWNER, joined: 10 }).is_err());
    }
}

#[test]
fn header_outlives_its_records_until_a_later_epoch_serves_the_shard() {
    let folder = tempdir().expect("a folder");
    assert_eq!(keep(&join(&start(&folder, 1), 10), 12, &[]), Some(12));
    start(&folder, 2).forget_replaced_owners(&served(OWNER));
    let keeper = start(&folder, 3);
    assert_eq!(read(&keeper, 1, OWNER, 12), Some(vec![]));
    join(&keeper, 20);
    keeper.forget_replaced_owners(&served(OWNER + 1));
    assert_eq!(fs::read_dir(folder.path().join(PRIVATE_FOLDER)).expect("a folder").count(), 0);
}

#[test]
fn predecessor_is_needed_until_the_row_of_its_successor_is_durable() {
    let (folder, _) = left_behind();
    let keeper = start(&folder, 2);
    assert_eq!(keeper.needed_by(None, Instant::now()), [SHARD]);
    keeper.forget_replaced_owners(&served(OWNER));
    assert!(keeper.needed_by(None, Instant::now()).is_empty());
    let owner = join(&keeper, 20);
    for (durable, is_kept) in [(19, true), (20, false)] {
        keep(&owner, durable, &[]);
        assert_eq!((read(&keeper, 1, OWNER, durable).is_some(), files(&folder).exists()), (is_kept, is_kept));
    }
}

#[test]
fn damaged_or_missing_file_is_never_a_shorter_journal() {
    let damages: [fn(&Path); 4] = [
        |file| fs::remove_file(file).expect("removed"),
        |file| change(file, Vec::clear),
        |file| change(file, |bytes| _ = bytes.pop()),
        |file| change(file, |bytes| bytes[9] ^= 1),
    ];
    for damage in damages {
        for file in ["header", "0", "1", "2"] {
            let (folder, _) = left_behind();
            damage(&files(&folder).join(file));
            let keeper = start(&folder, 2);
            assert!(read(&keeper, 1, OWNER, 10).is_none() && keeper.folder_failures() == 1, "{file}");
        }
    }
}

#[test]
fn files_of_another_boot_are_discarded() {
    let (folder, _) = left_behind();
    let keeper = JournalKeeper::new(process(2), Some(open(&folder, "boot 2").expect("a folder")), 128 << 20);
    assert!(read(&keeper, 1, OWNER, 10).is_none() && !files(&folder).exists());
}

#[test]
fn failed_write_ends_the_membership_and_keeps_what_was_acknowledged() {
    let folder = tempdir().expect("a folder");
    let owner = join(&start(&folder, 1), 10);
    assert_eq!(keep(&owner, 10, &[write(11, 5)]), Some(11));
    fs::create_dir(files(&folder).join("1")).expect("an obstacle");
    assert_eq!(keep(&owner, 10, &[write(12, SEGMENT_BYTES)]), None);
    fs::remove_dir(files(&folder).join("1")).expect("removed");
    assert_eq!(keep(&join(&owner.keeper, 10), 10, &[]), None);
    drop(owner);
    assert_eq!(read(&start(&folder, 2), 1, OWNER, 10), Some(vec![write(11, 5)]));
}

#[test]
fn deleted_files_end_the_membership_until_the_next_row() {
    let folder = tempdir().expect("a folder");
    let owner = join(&start(&folder, 1), 10);
    fs::remove_file(files(&folder).join("header")).expect("removed");
    assert_eq!(keep(&owner, 11, &[write(12, 5)]), None);
    assert_eq!(keep(&join(&owner.keeper, 20), 20, &[write(21, 5)]), Some(21));
}

#[test]
fn deleted_folder_is_noticed_without_writes_and_is_created_and_locked_again() {
    let folder = tempdir().expect("a folder");
    let owner = join(&start(&folder, 1), 10);
    fs::remove_dir_all(folder.path()).expect("removed");
    assert!(matches!(owner.keeper.with_folder(|folder| folder.shrink(SHARD)), Some(Err(_))));
    assert_eq!(keep(&join(&owner.keeper, 20), 20, &[write(21, 5)]), Some(21));
    assert!(matches!(open(&folder, "boot 1"), Err(JournalFolderError::Locked(_))));
    drop(owner);
    assert_eq!(read(&start(&folder, 2), 1, OWNER, 20), Some(vec![write(21, 5)]));
}

#[test]
fn folder_is_private_and_has_one_process() {
    let folder = tempdir().expect("a folder");
    let linked = tempdir().expect("a folder");
    let _running = start(&folder, 1);
    assert_eq!(fs::metadata(folder.path().join(PRIVATE_FOLDER)).expect("a folder").permissions().mode() & 0o777, 0o700);
    assert!(matches!(open(&folder, "boot 1"), Err(JournalFolderError::Locked(_))));
    std::os::unix::fs::symlink(folder.path(), linked.path().join(PRIVATE_FOLDER)).expect("a link");
    assert!(matches!(open(&linked, "boot 1"), Err(JournalFolderError::NotPrivate(_))));
}

#[tokio::test]
async fn starting_broker_confirms_only_the_files_that_it_has_and_leaves_them_untouched() {
    let (folder, writes) = left_behind();
    assert!(HeldFiles::find_in(folder.path(), "boot 2").is_empty());

    let held = HeldFiles::find_in(folder.path(), "boot 1");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move { held.serve(&listener).await });
    let _idle = TcpStream::connect(&address).await.expect("connected");

    let member = JournalMember { incarnation: process(1), address: address.into() };
    assert!(HeldFiles::are_at(&member, SHARD).await);
    assert!(!HeldFiles::are_at(&member, SHARD + 1).await);
    assert!(!HeldFiles::are_at(&JournalMember { incarnation: process(7), ..member }, SHARD).await);

    assert_eq!(read(&start(&folder, 2), 1, OWNER, 10), Some(writes));
}
