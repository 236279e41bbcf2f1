//! Names for the numbers and flags that tests pass: `fetch(connection, "orders", PartitionIndex(0), Offset(7), WaitMs(0))`.
//!
//! A function that takes `impl Into<Offset>` also accepts a plain number, for variables and constants that have a name already.

/// `committed` of EndTxn.
pub const COMMIT: bool = true;
pub const ABORT: bool = false;

/// `strict` of a filter for quotas: whether an entity may have parts that the filter does not name.
pub const NO_OTHER_PARTS: bool = true;
pub const ANY_OTHER_PARTS: bool = false;

macro_rules! named_numbers {
    ($($(#[$doc:meta])* $name:ident($usual_type:ty),)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub struct $name<T = $usual_type>(pub T);

        impl<T> From<T> for $name<T> {
            fn from(number: T) -> Self {
                Self(number)
            }
        }
    )*};
}

named_numbers! {
    /// How old records are.
    AgeMs(i64),
    /// The version of a Kafka request.
    ApiVersion(i16),
    Batches(usize),
    /// A position in [`Cluster::brokers`](crate::cluster::Cluster::brokers).
    BrokerIndex(usize),
    Brokers(usize),
    ByteCount(usize),
    /// The position of a code block in a section of the manual.
    CodeBlock(usize),
    ConnectionIndex(usize),
    Consumers(i32),
    DeliveryCount(i16),
    /// The epoch of a leader, a fetch session or a group's member.
    Epoch(i32),
    ErrorCount(usize),
    /// The exit status that a command has to have.
    ExitsWith(i32),
    /// The generation of a classic group.
    Generation(i32),
    Groups(usize),
    /// The iterations of a SCRAM credential.
    Iterations(i32),
    KafkaNodes(usize),
    LastFetchedEpoch(i32),
    LifetimeSeconds(i64),
    MaxBytes(i32),
    NodeId(i32),
    Offset(i64),
    PartitionIndex(i32),
    Partitions(i32),
    /// The number that makes Terraform send a write-only password again.
    PasswordVersion(u32),
    RecordCount(usize),
    RecordsPerSecond(usize),
    Replicas(i16),
    /// The sequence number of a batch's first record.
    Sequence(i32),
    /// The start offset of a share group in a partition.
    StartOffset(i64),
    /// A moment in a history.
    TimeMs(i64),
    /// How long a fetch waits for records.
    WaitMs(i32),
    WorkerThreads(usize),
}
