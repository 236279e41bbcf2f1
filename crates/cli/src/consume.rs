//! `lockgate consume`.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use krafka::consumer::{AutoOffsetReset, Consumer};
use krafka::error::ErrorCode;
use krafka::{ConsumerRecord, KrafkaError};
use lockgate_client::admin::{OffsetSpec, TopicPartition};
use lockgate_client::{Admin, Error, IsolationLevel};
use rustix::event::{PollFd, PollFlags, Timespec};

use super::connection::ConnectionArgs;
use super::escapes::unescape;
use super::failure::{CliError, CliResult, ItemErrors};
use super::output::Output;
use super::record_format::{RecordFormat, write_json};
use super::record_schema::RecordDecoder;
use super::unreadable::ReadCheck;

/// Time that one poll waits for records.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// Time to wait for a new leader. A failover takes about ten seconds with default settings.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct ConsumeArgs {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Read as a member of this group, and commit what was printed
    #[arg(long, short)]
    group: Option<String>,
    /// Start at the first record (with --group: of partitions without a committed offset)
    #[arg(long, short = 'b', conflicts_with = "offset")]
    from_beginning: bool,
    /// Start at this offset; negative counts from the end
    #[arg(long, short, conflicts_with = "group", allow_negative_numbers = true)]
    offset: Option<i64>,
    /// Read this partition only, repeatable
    #[arg(long = "partition", short, value_name = "INDEX", conflicts_with = "group")]
    partitions: Vec<i32>,
    /// Stop after this many records
    #[arg(long, short = 'n', value_name = "COUNT")]
    max_messages: Option<u64>,
    /// Stop at the end offsets that the topics had when the command started
    #[arg(long, short = 'e')]
    exit_at_end: bool,
    /// How to print a record: %t topic, %p partition, %o offset, %T timestamp, %k key, %v value, %h headers, \n \t \\
    /// %%
    #[arg(long, short = 'f', default_value = "%v\\n")]
    format: RecordFormat,
    /// What --format prints for a key or value that is null; produce takes the same text
    #[arg(long, value_name = "TEXT", value_parser = unescape, default_value = "", hide_default_value = true)]
    null_marker: String,
    /// read_committed leaves out records of transactions that are open or were aborted; when not given, isolation.level
    /// in the properties file applies, or else read_uncommitted
    #[arg(long, value_enum, value_name = "LEVEL")]
    isolation_level: Option<Isolation>,
    /// Print keys and values that have a schema of the registry as JSON
    #[arg(long)]
    decode: bool,
    /// Print Avro's logical types as people write them, such as 19.99 and "2024-01-31", and not as in Avro's JSON encoding
    #[arg(long, requires = "decode")]
    logical_types: bool,
}

/// Isolation levels with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Isolation {
    #[value(name = "read_uncommitted")]
    ReadUncommitted,
    #[value(name = "read_committed")]
    ReadCommitted,
}

impl From<Isolation> for IsolationLevel {
    fn from(isolation: Isolation) -> Self {
        match isolation {
            Isolation::ReadUncommitted => Self::ReadUncommitted,
            Isolation::ReadCommitted => Self::ReadCommitted,
        }
    }
}

pub(super) async fn run(args: ConsumeArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let prepare = async {
        let settings = connection.resolved()?;
        // The default of Kafka's console consumer.
        let isolation = args.isolation_level.map(IsolationLevel::from).or(settings.isolation_level);
        let isolation = isolation.unwrap_or(IsolationLevel::ReadUncommitted);
        let admin = Admin::open(settings).await?;
        let partitions = partitions(&admin, &args.topics, &args.partitions).await?;
        let read_check = ReadCheck::start(&admin, partitions.clone()).await?;
        let end = match isolation {
            IsolationLevel::ReadCommitted => OffsetSpec::LastStable,
            _ => OffsetSpec::Latest,
        };
        let ends = if args.exit_at_end { offsets(&admin, &partitions, end).await? } else { BTreeMap::new() };
        let consumer = start(&args, isolation, &admin, &partitions).await?;
        Ok::<_, CliError>((ConsumeSession { admin, ends, consumer, output }, read_check))
    };
    let (session, read_check) = tokio::select! {
        prepared = prepare => prepared?,
        _ = tokio::signal::ctrl_c() => return Err(CliError::Interrupted),
    };
    let read = session.read(&args, read_check).await;
    // Commits the printed records and leaves the group, also after an error.
    let closed = session.consumer.close().await;
    read?;
    closed.map_err(|error| session.admin.krafka_error("leaving the group", &error).into())
}

/// The partitions to read: those in `only`, or all. Fails if a topic does not exist.
pub(super) async fn partitions(admin: &Admin, topics: &[String], only: &[i32]) -> CliResult<Vec<TopicPartition>> {
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut partitions = Vec::new();
    for (name, topic) in admin.describe_topics(&names).await? {
        let Some(topic) = failures.collect(&format!("topic {name}"), topic) else { continue };
        let known: Vec<i32> = topic.partitions.iter().map(|partition| partition.index).collect();
        if let Some(missing) = only.iter().find(|index| !known.contains(index)) {
            return Err(CliError::Text(format!(
                "The topic {name} has no partition {missing}; it has {}.",
                known.len()
            )));
        }
        let wanted = known.into_iter().filter(|index| only.is_empty() || only.contains(index));
        partitions.extend(wanted.map(|partition| TopicPartition { topic: name.clone(), partition }));
    }
    failures.into_result()?;
    Ok(partitions)
}

/// An offset of each partition. Waits for a failover, and fails if an offset is still not available.
pub(super) async fn offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> CliResult<BTreeMap<TopicPartition, i64>> {
    let began = Instant::now();
    let mut is_reported = false;
    let listed = loop {
        let listed = admin.list_offsets(partitions, spec).await;
        let cause = match &listed {
            Ok(offsets) => offsets.values().filter_map(|offset| offset.as_ref().err()).find(|error| is_failover(error)),
            Err(error) => Some(error).filter(|error| is_failover(error)),
        };
        let Some(cause) = cause.filter(|_| began.elapsed() < FAILOVER_TIMEOUT) else { break listed? };
        if !std::mem::replace(&mut is_reported, true) {
            eprintln!("lockgate: waiting for the leader of a partition: {cause}");
        }
        tokio::time::sleep(POLL_TIMEOUT).await;
    };
    let mut failures = ItemErrors::default();
    let mut offsets = BTreeMap::new();
    for (partition, offset) in listed {
        if let Some(offset) = failures.collect(&partition.to_string(), offset) {
            offsets.insert(partition, offset);
        }
    }
    failures.into_result()?;
    Ok(offsets)
}

/// Whether a broker has failed or a partition moves, which the cluster resolves by itself.
fn is_failover(error: &Error) -> bool {
    use ErrorCode::{BrokerNotAvailable, LeaderNotAvailable, NotLeaderForPartition};
    matches!(error, Error::Connection { .. } | Error::Unreachable { .. })
        || matches!(error.code(), Some(BrokerNotAvailable | LeaderNotAvailable | NotLeaderForPartition))
}

async fn start(
    args: &ConsumeArgs,
    isolation: IsolationLevel,
    admin: &Admin,
    partitions: &[TopicPartition],
) -> CliResult<Consumer> {
    let failed = |error| CliError::from(admin.krafka_error("starting the consumer", &error));
    let kafka = admin.kafka().await?;
    let reset = if args.from_beginning { AutoOffsetReset::Earliest } else { AutoOffsetReset::Latest };
    let Some(group) = &args.group else {
        // Without a reset policy, krafka returns an error if the next records are deleted.
        let builder = kafka.consumer_without_group().auto_offset_reset(AutoOffsetReset::None).enable_auto_commit(false);
        let builder = builder.isolation_level(isolation).metrics_push(false);
        let consumer = builder.build().await.map_err(failed)?;
        let starts = starts(args, admin, partitions).await?;
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for TopicPartition { topic, partition } in starts.keys() {
            by_topic.entry(topic).or_default().push(*partition);
        }
        for (topic, partitions) in by_topic {
            consumer.assign(topic, partitions).await.map_err(failed)?;
        }
        for (TopicPartition { topic, partition }, offset) in &starts {
            consumer.seek(topic, *partition, *offset).await.map_err(failed)?;
        }
        return Ok(consumer);
    };
    let builder = kafka.consumer(group).auto_offset_reset(reset).enable_auto_commit(true);
    let consumer = builder.isolation_level(isolation).metrics_push(false).build().await.map_err(failed)?;
    consumer.subscribe(&args.topics).await.map_err(failed)?;
    Ok(consumer)
}

/// The start offset of each partition.
async fn starts(
    args: &ConsumeArgs,
    admin: &Admin,
    partitions: &[TopicPartition],
) -> CliResult<BTreeMap<TopicPartition, i64>> {
    let Some(offset) = args.offset else {
        let spec = if args.from_beginning { OffsetSpec::Earliest } else { OffsetSpec::Latest };
        return offsets(admin, partitions, spec).await;
    };
    let first = offsets(admin, partitions, OffsetSpec::Earliest).await?;
    let mut starts = offsets(admin, partitions, OffsetSpec::Latest).await?;
    for (partition, start) in &mut starts {
        let (first, end) = (first.get(partition).copied().unwrap_or(0).min(*start), *start);
        let wanted = if offset < 0 { end.saturating_add(offset) } else { offset };
        *start = wanted.clamp(first, end);
        if offset >= 0 && *start != wanted {
            eprintln!(
                "lockgate: {partition} has the offsets {first} to {end}, so {offset} is out of range; starting at {start}"
            );
        }
    }
    Ok(starts)
}

struct ConsumeSession {
    admin: Admin,
    /// Offsets at which to stop.
    ends: BTreeMap<TopicPartition, i64>,
    consumer: Consumer,
    output: Output,
}

impl ConsumeSession {
    async fn read(&self, args: &ConsumeArgs, mut read_check: ReadCheck) -> CliResult {
        let mut left = args.max_messages.unwrap_or(u64::MAX);
        let mut decoder = args.decode.then(|| RecordDecoder::new(self.admin.schema_registry(), args.logical_types));
        let interrupt = tokio::signal::ctrl_c();
        tokio::pin!(interrupt);
        while left > 0 {
            if args.exit_at_end && at_end(&self.consumer, &self.ends).await {
                return Ok(());
            }
            if is_stdout_closed() {
                return Ok(());
            }
            let mut records = tokio::select! {
                records = self.poll(&mut read_check) => records?,
                _ = &mut interrupt => return Ok(()),
            };
            let keep = usize::try_from(left).unwrap_or(usize::MAX).min(records.len());
            let decoded = match &mut decoder {
                Some(decoder) => decoder.decode(&mut records[..keep]).await,
                None => Ok(()),
            };
            let unwanted = records.split_off(if decoded.is_ok() { keep } else { 0 });
            left -= keep as u64;
            print(args, &records, self.output)?;
            let rewound = rewind(&self.consumer, &unwanted).await;
            rewound.map_err(|error| self.admin.krafka_error("seeking to the last record", &error))?;
            decoded?;
        }
        Ok(())
    }

    /// The next records. May be empty.
    async fn poll(&self, read_check: &mut ReadCheck) -> CliResult<Vec<ConsumerRecord>> {
        match self.consumer.poll(POLL_TIMEOUT).await {
            Ok(records) if records.is_empty() => read_check.check_after_empty_poll(&self.admin).await.map(|()| records),
            Ok(records) => Ok(records),
            Err(KrafkaError::NoOffset { partitions }) => self.skip_deleted(partitions).await.map(|()| Vec::new()),
            Err(error) => Err(self.admin.krafka_error("reading", &error).into()),
        }
    }

    /// Continues at the first existing records, if retention has deleted the next ones.
    async fn skip_deleted(&self, partitions: Vec<(String, i32)>) -> CliResult {
        let partitions: Vec<_> =
            partitions.into_iter().map(|(topic, partition)| TopicPartition { topic, partition }).collect();
        for (partition, first) in offsets(&self.admin, &partitions, OffsetSpec::Earliest).await? {
            eprintln!("lockgate: records of {partition} were deleted before they were read; continuing at {first}");
            let sought = self.consumer.seek(&partition.topic, partition.partition, first).await;
            sought.map_err(|error| self.admin.krafka_error("skipping deleted records", &error))?;
        }
        Ok(())
    }
}

/// Whether the reader of the output has closed the pipe (`lockgate consume … | head`). Without records to print, no
/// write would fail.
fn is_stdout_closed() -> bool {
    let out = io::stdout();
    // Errors and hang-ups are always reported, so no other events are requested.
    let mut fds = [PollFd::new(&out, PollFlags::empty())];
    let now = Timespec { tv_sec: 0, tv_nsec: 0 };
    rustix::event::poll(&mut fds, Some(&now)).is_ok() && fds[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Moves the position back to the first record that was not printed, so that only printed records are committed.
async fn rewind(consumer: &Consumer, unwanted: &[ConsumerRecord]) -> krafka::Result<()> {
    let mut starts: BTreeMap<(&str, i32), i64> = BTreeMap::new();
    for record in unwanted {
        starts.entry((&record.topic, record.partition)).or_insert(record.offset);
    }
    for ((topic, partition), offset) in starts {
        consumer.seek(topic, partition, offset).await?;
    }
    Ok(())
}

fn print(args: &ConsumeArgs, records: &[ConsumerRecord], output: Output) -> io::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    for record in records {
        if output.is_json() {
            write_json(record, &mut out)?;
        } else {
            args.format.write(record, &args.null_marker, &mut out)?;
        }
    }
    out.flush()
}

/// Whether all assigned partitions are read up to `ends`. False while a group member has no partitions.
pub(super) async fn at_end(consumer: &Consumer, ends: &BTreeMap<TopicPartition, i64>) -> bool {
    let mut any = false;
    for (topic, partitions) in consumer.assignment().await {
        for partition in partitions {
            any = true;
            let key = TopicPartition { topic: topic.clone(), partition };
            let end = ends.get(&key).copied().unwrap_or(0);
            // Without a position nothing was read, which is the end of an empty partition only.
            let position = consumer.position(&topic, partition).await.unwrap_or(0);
            if position < end {
                return false;
            }
        }
    }
    any
}
