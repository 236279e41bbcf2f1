//! Reads ranges of offsets from partitions, and fetches each batch once.
//!
//! Each leader has one fetch in flight, whatever the others do, so an idle or dead broker holds up none of them. Responses
//! wait in a buffer. [`Reader::poll`] decodes a part of it, and starts the next fetches before it returns, so they run while
//! the caller works.
//!
//! After an error, a partition pauses, and its leader is looked up again. An error that lasts is printed if it is
//! transient, and otherwise ends the reading.

mod batches;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use krafka::ConsumerRecord;
use lockgate_client::admin::{Fetch, FetchedBatches, Leader, OffsetSpec, TopicPartition};
use lockgate_client::{Admin, Error, ErrorCode, IsolationLevel};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use self::batches::Batches;
use crate::failure::{CliError, CliResult};
use crate::offsets::offsets;
use crate::unreadable::check_password;

pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

/// The end of a range that is read for ever.
pub(crate) const NO_END: i64 = i64::MAX;

/// No fetch starts while this much is fetched and not decoded (bytes).
const BUFFER_BYTES: usize = 8 << 20;
/// The size of the first responses (bytes). It doubles with each one, so a command that wants few records fetches little.
const FIRST_FETCH_BYTES: usize = 1 << 20;
const MAX_FETCH_BYTES: usize = 16 << 20;
/// The responses of all leaders together (bytes), unless that leaves each less than [`FIRST_FETCH_BYTES`].
const IN_FLIGHT_BYTES: usize = 64 << 20;
/// Several batches of the usual maximum size fit, so little is lost where Kafka cuts the last one off.
const PARTITION_FETCH_BYTES: i32 = 4 << 20;
/// A poll stops decoding batches at this size without compression (bytes).
const POLL_BYTES: usize = 1 << 20;
const FETCH_WAIT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// An error counts only after this time, because it may come from a broker that has just started.
const ERROR_GRACE: Duration = Duration::from_secs(2);

/// What happens if records are deleted before they are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDeleted {
    /// Print a note, and continue at the first record.
    Skip,
    Fail,
}

pub(crate) struct Reader {
    admin: Admin,
    isolation: IsolationLevel,
    on_deleted: OnDeleted,
    password_rotations_at_start: usize,
    partitions: BTreeMap<TopicPartition, PartitionState>,
    /// In the order of their arrival. An entry may be outdated.
    fetched_partitions: VecDeque<TopicPartition>,
    requests: JoinSet<Response>,
    leaders_being_fetched: BTreeSet<Leader>,
    is_finding_leaders: bool,
    fetch_bytes: usize,
    /// It is cleared when a partition recovers.
    printed_errors: BTreeSet<String>,
}

struct PartitionState {
    /// The offset after the fetched batches.
    fetch_offset: i64,
    end: i64,
    fetched: VecDeque<Batches>,
    leader: Option<Leader>,
    /// When the last batches arrived. The partition that has waited longest is the first in a fetch.
    served_at: Option<Instant>,
    retry_at: Instant,
    failing_since: Option<Instant>,
}

impl PartitionState {
    fn position(&self) -> i64 {
        self.fetched.front().map_or(self.fetch_offset, |batches| batches.position).min(self.end)
    }
}

enum Response {
    Leaders(Vec<(TopicPartition, lockgate_client::Result<Leader>)>),
    Fetched { leader: Leader, fetch: Fetch, result: FetchResult },
}

type FetchResult = lockgate_client::Result<BTreeMap<TopicPartition, lockgate_client::Result<FetchedBatches>>>;

impl Reader {
    pub(crate) fn new(admin: &Admin, isolation: IsolationLevel, on_deleted: OnDeleted) -> Self {
        Self {
            admin: admin.clone(),
            isolation,
            on_deleted,
            password_rotations_at_start: admin.password_rotations(),
            partitions: BTreeMap::new(),
            fetched_partitions: VecDeque::new(),
            requests: JoinSet::new(),
            leaders_being_fetched: BTreeSet::new(),
            is_finding_leaders: false,
            fetch_bytes: FIRST_FETCH_BYTES,
            printed_errors: BTreeSet::new(),
        }
    }

    /// Reads these offsets of the partition, instead of any that were wanted before.
    pub(crate) fn read(&mut self, partition: TopicPartition, range: Range<i64>) {
        let state = PartitionState {
            fetch_offset: range.start,
            end: range.end.max(range.start),
            fetched: VecDeque::new(),
            leader: self.partitions.remove(&partition).and_then(|earlier| earlier.leader),
            served_at: None,
            retry_at: Instant::now(),
            failing_since: None,
        };
        self.partitions.insert(partition, state);
    }

    /// Reads each partition from its offset in `starts` to that in `ends`, or for ever if it has none there.
    pub(crate) fn read_all(&mut self, starts: &Offsets, ends: &Offsets) {
        for (partition, start) in starts {
            self.read(partition.clone(), *start..ends.get(partition).copied().unwrap_or(NO_END));
        }
    }

    /// Lowers the ends of these partitions.
    pub(crate) fn end_at(&mut self, ends: &Offsets) {
        for (partition, end) in ends {
            if let Some(state) = self.partitions.get_mut(partition) {
                state.end = state.end.min(*end);
            }
        }
    }

    pub(crate) fn remove(&mut self, partition: &TopicPartition) {
        self.partitions.remove(partition);
    }

    pub(crate) fn has_partitions(&self) -> bool {
        !self.partitions.is_empty()
    }

    /// The first offset of each partition that no poll has passed. Polls also pass offsets without a visible record.
    pub(crate) fn positions(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.partitions.iter().map(|(partition, state)| (partition, state.position()))
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.partitions.values().all(|state| state.position() == state.end)
    }

    /// Returns the next records, in order within each partition. There are none if the time is over, or if only offsets without
    /// visible records were passed.
    pub(crate) async fn poll(&mut self, timeout: Duration) -> CliResult<Vec<ConsumerRecord>> {
        let deadline = Instant::now() + timeout;
        while let Some(response) = self.requests.try_join_next() {
            self.handle(response.expect("a request does not panic")).await?;
        }

        while self.fetched_partitions.is_empty() && Instant::now() < deadline {
            self.start_requests();
            // Paused partitions are looked at again when their time is over.
            let wake_at = deadline.min(Instant::now() + RETRY_PAUSE);
            match timeout_at(wake_at, self.requests.join_next()).await {
                Ok(Some(response)) => self.handle(response.expect("a request does not panic")).await?,
                Ok(None) => tokio::time::sleep_until(wake_at).await,
                Err(_elapsed) => {}
            }
        }
        check_password(&self.admin, self.password_rotations_at_start)?;

        let records = self.decode()?;
        self.start_requests();
        Ok(records)
    }

    fn decode(&mut self) -> CliResult<Vec<ConsumerRecord>> {
        let mut records = Vec::new();
        let mut decoded_bytes = 0;
        while decoded_bytes < POLL_BYTES
            && let Some(partition) = self.fetched_partitions.front()
        {
            let Some(state) = self.partitions.get_mut(partition) else {
                self.fetched_partitions.pop_front();
                continue;
            };
            let Some(batches) = state.fetched.front_mut() else {
                self.fetched_partitions.pop_front();
                continue;
            };

            if batches.position < state.end {
                match batches.decode_next(partition, state.end, &mut records) {
                    Ok(bytes) => decoded_bytes += bytes,
                    Err(error) if records.is_empty() => return Err(undecodable(partition, batches.position, &error)),
                    // The records before the batch are returned first. The next poll fails.
                    Err(_) => break,
                }
            }
            if batches.is_empty() || batches.position >= state.end {
                state.fetched.pop_front();
                self.fetched_partitions.pop_front();
            }
        }
        Ok(records)
    }

    /// Fetches from the idle leaders if the buffer has room, and looks up the leaders that are not known.
    fn start_requests(&mut self) {
        let now = Instant::now();
        let mut buffered_bytes = 0;
        let mut without_leader = Vec::new();
        let mut by_leader: BTreeMap<&Leader, Vec<(&TopicPartition, &PartitionState)>> = BTreeMap::new();
        for (partition, state) in &self.partitions {
            buffered_bytes += state.fetched.iter().map(Batches::len).sum::<usize>();
            if state.fetch_offset >= state.end || now < state.retry_at {
                continue;
            }
            match &state.leader {
                Some(leader) if self.leaders_being_fetched.contains(leader) => {}
                Some(leader) => by_leader.entry(leader).or_default().push((partition, state)),
                None => without_leader.push(partition),
            }
        }

        if !without_leader.is_empty() && !self.is_finding_leaders {
            self.is_finding_leaders = true;
            let leaders = self.admin.find_leaders(without_leader.into_iter().cloned().collect());
            self.requests.spawn(async { Response::Leaders(leaders.await) });
        }
        if buffered_bytes >= BUFFER_BYTES || by_leader.is_empty() {
            return;
        }

        let leader_count = by_leader.len() + self.leaders_being_fetched.len();
        let max_bytes = (IN_FLIGHT_BYTES / leader_count).clamp(FIRST_FETCH_BYTES, self.fetch_bytes);
        for (leader, mut partitions) in by_leader {
            partitions.sort_by_key(|(_partition, state)| state.served_at);
            let fetch = Fetch {
                offsets: partitions
                    .iter()
                    .map(|(partition, state)| ((*partition).clone(), state.fetch_offset))
                    .collect(),
                isolation: self.isolation,
                max_bytes: max_bytes as i32,
                partition_max_bytes: PARTITION_FETCH_BYTES,
                max_wait: FETCH_WAIT,
            };
            self.leaders_being_fetched.insert(leader.clone());
            self.requests.spawn(fetch_from(self.admin.clone(), leader.clone(), fetch));
        }
    }

    async fn handle(&mut self, response: Response) -> CliResult {
        match response {
            Response::Leaders(leaders) => {
                self.is_finding_leaders = false;
                self.set_leaders(leaders)
            }
            Response::Fetched { leader, fetch, result } => {
                self.leaders_being_fetched.remove(&leader);
                let out_of_range = self.store(fetch, result)?;
                self.skip_deleted(&out_of_range).await
            }
        }
    }

    fn set_leaders(&mut self, leaders: Vec<(TopicPartition, lockgate_client::Result<Leader>)>) -> CliResult {
        for (partition, result) in leaders {
            let Some(state) = self.partitions.get_mut(&partition) else { continue };
            match result {
                Ok(leader) => state.leader = Some(leader),
                Err(error) => self.pause(&partition, error)?,
            }
        }
        Ok(())
    }

    /// Puts a response into the buffer. Returns the partitions that no longer have the wanted offset.
    fn store(&mut self, fetch: Fetch, mut result: FetchResult) -> CliResult<Vec<TopicPartition>> {
        let mut out_of_range = Vec::new();
        let mut is_first_with_bytes = true;
        for (partition, offset) in fetch.offsets {
            let answer = match &mut result {
                Ok(answers) => answers.remove(&partition).unwrap_or_else(|| Ok(FetchedBatches::default())),
                Err(error) => Err(error.clone()),
            };
            let has_bytes = answer.as_ref().is_ok_and(|fetched| !fetched.bytes.is_empty());
            let must_be_whole = has_bytes && std::mem::take(&mut is_first_with_bytes);

            // The caller may have asked for other offsets meanwhile.
            let Some(state) = self.partitions.get_mut(&partition).filter(|state| state.fetch_offset == offset) else {
                continue;
            };
            let fetched = match answer {
                Ok(fetched) => fetched,
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    out_of_range.push(partition);
                    continue;
                }
                Err(error) => {
                    self.pause(&partition, error)?;
                    continue;
                }
            };
            if state.failing_since.take().is_some() {
                self.printed_errors.clear();
            }

            match Batches::new(fetched, offset).map_err(|error| undecodable(&partition, offset, &error))? {
                Some(batches) => {
                    state.fetch_offset = batches.end;
                    state.served_at = Some(Instant::now());
                    state.fetched.push_back(batches);
                    self.fetched_partitions.push_back(partition);
                }
                None if must_be_whole => return Err(undecodable(&partition, offset, &"it is incomplete")),
                None => {}
            }
        }

        if !is_first_with_bytes {
            self.fetch_bytes = MAX_FETCH_BYTES.min(self.fetch_bytes * 2);
        }
        Ok(out_of_range)
    }

    /// Handles an error of a partition, and fails if waiting does not help.
    fn pause(&mut self, partition: &TopicPartition, error: Error) -> CliResult {
        if matches!(error, Error::Authentication { .. }) {
            return Err(error.into());
        }
        // A smaller response may get through a slow network.
        if matches!(error, Error::Timeout { .. }) {
            self.fetch_bytes = FIRST_FETCH_BYTES;
        }

        let Some(state) = self.partitions.get_mut(partition) else { return Ok(()) };
        let now = Instant::now();
        state.leader = None;
        state.retry_at = now + RETRY_PAUSE;
        if now < *state.failing_since.get_or_insert(now) + ERROR_GRACE {
            return Ok(());
        }

        // An identity provider that issues no token may be back soon, too.
        if !error.is_transient() && !matches!(error, Error::Credential { .. }) {
            return Err(CliError::Text(format!("topic {}: {error}", partition.topic)));
        }
        if self.printed_errors.insert(error.to_string()) {
            eprintln!("lockgate: waiting for {partition}: {error}");
        }
        Ok(())
    }

    async fn skip_deleted(&mut self, partitions: &[TopicPartition]) -> CliResult {
        let Some(first) = partitions.first() else { return Ok(()) };
        if self.on_deleted == OnDeleted::Fail {
            return Err(CliError::Text(format!("Records of {first} were deleted before they were read.")));
        }

        for (partition, log_start) in offsets(&self.admin, partitions, OffsetSpec::Earliest).await? {
            eprintln!("lockgate: records of {partition} were deleted before they were read; continuing at {log_start}");
            if let Some(state) = self.partitions.get_mut(&partition) {
                state.fetch_offset = log_start;
            }
        }
        Ok(())
    }
}

async fn fetch_from(admin: Admin, leader: Leader, fetch: Fetch) -> Response {
    let result = match admin.connect_to_leader(leader.clone()).await {
        Ok(connection) => connection.fetch(&fetch).await,
        Err(error) => Err(error),
    };
    Response::Fetched { leader, fetch, result }
}

fn undecodable(partition: &TopicPartition, offset: i64, reason: &dyn Display) -> CliError {
    CliError::Text(format!("The batch at offset {offset} of {partition} cannot be read: {reason}."))
}
