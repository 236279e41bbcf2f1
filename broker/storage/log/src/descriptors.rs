//! Limits how many file descriptors clients and new partitions use.
//!
//! This module keeps the counts for the whole process, because the kernel's limit applies to that, too.
//!
//! Invariant: clients cannot use the last descriptors, the *reserve*. Storage needs them for new segments, checkpoints
//! and reads.

use std::fs::File;
use std::io;
use std::ops::Deref;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use backon::{BlockingRetryable, ConstantBuilder};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::limits;

/// Retries of an operation that lacks a descriptor, and the pause between them: one second in total.
const MAX_RETRIES: usize = 100;
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// With a low limit, the reserve is at most this fraction (1/n) of it, so that most descriptors remain usable.
const MAX_RESERVE_DIVISOR: u64 = 4;
/// This fraction (1/n) of the limit is always open to connections, so that an administrator can delete topics.
const GUARANTEED_CONNECTIONS_DIVISOR: u64 = 16;

static FILES: AtomicU64 = AtomicU64::new(0);
static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DescriptorPurpose {
    Connection,
    Partition,
    /// A new segment that is not necessary yet, because the next batch fits into the active one.
    Segment,
}

#[derive(Clone, Copy, Debug)]
pub struct Descriptors {
    /// Limit of the process.
    pub limit: u64,
    /// Open files of the store, including those that are being sent.
    pub files: u64,
    /// Connections of clients.
    pub connections: u64,
}

impl Descriptors {
    pub fn now() -> Self {
        Self {
            limit: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
            files: FILES.load(Ordering::Relaxed),
            connections: CONNECTIONS.load(Ordering::Relaxed),
        }
    }

    /// Whether one more descriptor may be used. Files that an existing partition needs are opened without this check.
    pub fn allow(&self, purpose: DescriptorPurpose) -> bool {
        // `OTHER_DESCRIPTORS` is an allowance for those that are not counted here.
        let free_count = self.limit.saturating_sub(limits::OTHER_DESCRIPTORS + self.files + self.connections);
        let reserve = limits::RESERVED_DESCRIPTORS.min(self.limit / MAX_RESERVE_DIVISOR);

        // As descriptors run out, connections are refused first, then new partitions, and then segments that can wait.
        match purpose {
            DescriptorPurpose::Connection => {
                free_count > reserve || self.connections < self.limit / GUARANTEED_CONNECTIONS_DIVISOR
            }
            DescriptorPurpose::Partition => free_count > reserve / 2,
            DescriptorPurpose::Segment => free_count > reserve / 4,
        }
    }
}

/// Whether an operation failed because the process or the machine has too many open files. Then the file itself is
/// fine.
pub fn are_exhausted(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Repeats an operation while it lacks a descriptor. Blocks for up to a second, in which other operations usually close
/// files.
pub fn retry_while_exhausted<T>(work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let pauses = ConstantBuilder::new().with_delay(RETRY_PAUSE).with_max_times(MAX_RETRIES);
    work.retry(pauses).when(are_exhausted).call()
}

/// Counts a descriptor until it is dropped.
#[derive(Debug)]
struct DescriptorCount(&'static AtomicU64);

impl DescriptorCount {
    fn new(count: &'static AtomicU64) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for DescriptorCount {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The descriptor of a client's connection.
#[derive(Debug)]
pub struct ConnectionDescriptor {
    _count: DescriptorCount,
}

impl ConnectionDescriptor {
    pub fn acquire() -> Self {
        Self { _count: DescriptorCount::new(&CONNECTIONS) }
    }
}

/// An open file of the store.
#[derive(Debug)]
pub struct StoredFile {
    file: File,
    _count: DescriptorCount,
}

impl From<File> for StoredFile {
    fn from(file: File) -> Self {
        Self { file, _count: DescriptorCount::new(&FILES) }
    }
}

impl Deref for StoredFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl AsFd for StoredFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::DescriptorPurpose::{Connection, Partition, Segment};
    use super::*;

    fn allowed(descriptors: Descriptors) -> Vec<DescriptorPurpose> {
        [Connection, Partition, Segment].into_iter().filter(|purpose| descriptors.allow(*purpose)).collect()
    }

    #[test]
    fn connections_are_refused_before_new_partitions_and_segments() {
        assert_eq!(
            allowed(Descriptors { limit: 20_000, files: 100, connections: 10_000 }),
            [Connection, Partition, Segment]
        );
        assert_eq!(
            allowed(Descriptors { limit: 20_000, files: 100, connections: 18_900 }),
            [Partition, Segment],
            "the reserve is for storage"
        );
        assert_eq!(
            allowed(Descriptors { limit: 20_000, files: 600, connections: 18_900 }),
            [Segment],
            "half of it is for existing partitions"
        );
        assert_eq!(
            allowed(Descriptors { limit: 20_000, files: 900, connections: 18_900 }),
            [],
            "the last ones are for necessary files"
        );
        assert_eq!(
            allowed(Descriptors { limit: 256, files: 60, connections: 90 }),
            [Connection, Partition, Segment],
            "a small limit has a small reserve"
        );
        assert_eq!(allowed(Descriptors { limit: 256, files: 60, connections: 100 }), [Partition, Segment]);
        assert_eq!(
            allowed(Descriptors { limit: u64::MAX, files: 1 << 40, connections: 1 << 40 }),
            [Connection, Partition, Segment]
        );
    }

    #[test]
    fn some_connections_are_possible_with_any_number_of_partitions() {
        assert_eq!(allowed(Descriptors { limit: 1_024, files: 2_000, connections: 63 }), [Connection]);
        assert_eq!(allowed(Descriptors { limit: 1_024, files: 2_000, connections: 64 }), []);
    }

    #[test]
    fn only_a_lack_of_descriptors_is_retried() {
        let mut tries = 0;
        let work = || {
            tries += 1;
            if tries < 3 { Err(Errno::MFILE.into()) } else { Ok(tries) }
        };
        assert_eq!(retry_while_exhausted(work).expect("the third try succeeds"), 3);
        let mut tries = 0;
        let error = retry_while_exhausted(|| {
            tries += 1;
            Err::<(), _>(Errno::NOSPC.into())
        });
        assert!(error.is_err() && tries == 1);
    }

    #[test]
    fn are_exhausted_only_for_a_lack_of_descriptors() {
        assert!(are_exhausted(&Errno::MFILE.into()) && are_exhausted(&Errno::NFILE.into()));
        assert!(!are_exhausted(&Errno::NOSPC.into()) && !are_exhausted(&io::Error::other("something else")));
    }
}
