//! Producers on topics whose old records are deleted or compacted. They record what was acknowledged, where, and when
//! it was sent, so that a reader can check at any time which records must and must not exist.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::arguments::PartitionIndex;
use crate::batch::now_ms;
use crate::records::{Record, Sender, encode};
use crate::requests::{
    ACKS_ALL, PRODUCE, add_to_transaction, end_transaction, init_producer_id, init_transactions, produce_request,
    produced,
};
use crate::wire::Connection;
use crate::workload::{ProduceError, Target};

/// Keys that only one producer writes.
const KEYS: usize = 40;
/// Prefix of values in aborted transactions.
pub const ABORTED_PREFIX: &[u8; 5] = b"abort";

/// The kind of records that a producer writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Values and tombstones for its keys.
    Keyed,
    /// Values and tombstones in transactions, some of which are aborted.
    Transactional,
    /// Larger records without keys.
    Unkeyed,
}

/// A record that was acknowledged.
#[derive(Clone, Debug)]
pub struct AcknowledgedRecord {
    pub record: Record,
    /// Time of the first attempt: the record is not in the log any earlier.
    pub sent: Instant,
}

/// The expected and read records of one topic (of one partition).
#[derive(Debug, Default)]
pub struct TopicHistory {
    /// The acknowledged records, by offset.
    pub placed: BTreeMap<i64, AcknowledgedRecord>,
    /// Offset of the newest committed record of each key.
    pub latest: HashMap<Bytes, i64>,
    /// Offsets of records in transactions that are, or will be, aborted.
    pub doomed: HashSet<i64>,
    /// The records that readers got, by offset.
    pub seen: HashMap<i64, Record>,
    /// The greatest log start offset that a reader got.
    pub log_start: i64,
    /// Size of the acknowledged batches.
    pub written: u64,
    pub faults: Vec<String>,
}

pub type Shared = Arc<Mutex<TopicHistory>>;

pub fn lock(history: &Shared) -> MutexGuard<'_, TopicHistory> {
    history.lock().expect("no load thread panics")
}

/// Starts a producer that writes until `draining`, and then completes its last batch or transaction.
pub fn start(
    target: &Target,
    topic: &str,
    kind: Kind,
    history: &Shared,
    rng: StdRng,
    number: usize,
    draining: &Arc<AtomicBool>,
) -> JoinHandle<()> {
    let producer = Producer {
        target: target.clone(),
        topic: topic.to_owned(),
        name: format!("{topic}-{number}"),
        kind,
        history: history.clone(),
        rng,
        draining: draining.clone(),
        id: None,
        next_sequence: 0,
        sent: 0,
        pending: None,
        transaction: None,
    };
    thread::spawn(move || producer.run())
}

/// An unacknowledged batch. Retries send it unchanged.
struct PendingBatch {
    records: Vec<Record>,
    bytes: Bytes,
    sent: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Commit,
    Abort,
    /// The producer leaves the transaction open. Its next initialization aborts it.
    Abandon,
}

/// An open transaction. Each step can be repeated.
struct Transaction {
    end: End,
    added: bool,
    batches_left: usize,
    placed: Vec<(Bytes, i64)>,
}

struct Producer {
    target: Target,
    topic: String,
    name: String,
    kind: Kind,
    history: Shared,
    rng: StdRng,
    draining: Arc<AtomicBool>,
    id: Option<(i64, i16)>,
    next_sequence: i32,
    sent: u64,
    pending: Option<PendingBatch>,
    transaction: Option<Transaction>,
}

impl Producer {
    fn run(mut self) {
        let always = AtomicBool::new(true);
        while let Some(mut connection) = self.target.connect_while(&always) {
            match self.session(&mut connection) {
                Ok(()) => return,
                Err(ProduceError::Broken) => thread::sleep(Duration::from_millis(5)),
                Err(ProduceError::Wrong(fault)) => {
                    lock(&self.history).faults.push(format!("{}: {fault}", self.name));
                    return;
                }
            }
        }
    }

    /// Returns an error when the connection breaks, and `Ok` when everything is acknowledged and the load is over.
    fn session(&mut self, connection: &mut Connection) -> Result<(), ProduceError> {
        if self.id.is_none() {
            self.id = Some(self.init(connection)?);
        }
        loop {
            let idle = self.pending.is_none() && self.transaction.is_none();
            if idle && self.draining.load(Ordering::Relaxed) {
                return Ok(());
            }
            match self.kind {
                Kind::Transactional => self.transact(connection)?,
                Kind::Keyed | Kind::Unkeyed => self.produce(connection)?,
            }
            thread::sleep(Duration::from_millis(self.rng.random_range(0..6)));
        }
    }

    fn init(&self, connection: &mut Connection) -> Result<(i64, i16), ProduceError> {
        if self.kind != Kind::Transactional {
            return init_producer_id(connection).map_err(|_| ProduceError::Broken);
        }
        let (code, id) = init_transactions(connection, &self.name).map_err(|_| ProduceError::Broken)?;
        ProduceError::check(code, "InitProducerId").map(|()| id)
    }

    fn transact(&mut self, connection: &mut Connection) -> Result<(), ProduceError> {
        let mut open_transaction = match self.transaction.take() {
            Some(open_transaction) => open_transaction,
            None => self.begin(),
        };
        let done = self.resume(connection, &mut open_transaction);
        if done.is_err() {
            self.transaction = Some(open_transaction);
            return done;
        }
        if open_transaction.end == End::Commit {
            lock(&self.history).latest.extend(open_transaction.placed);
        }
        Ok(())
    }

    fn begin(&mut self) -> Transaction {
        let end = match self.rng.random_range(0..10) {
            0..6 => End::Commit,
            6..9 => End::Abort,
            _ => End::Abandon,
        };
        Transaction { end, added: false, batches_left: self.rng.random_range(1..4), placed: Vec::new() }
    }

    fn resume(&mut self, connection: &mut Connection, open_transaction: &mut Transaction) -> Result<(), ProduceError> {
        let id = self.id.unwrap_or((-1, -1));
        if !open_transaction.added {
            let code = add_to_transaction(connection, &self.name, id, &self.topic).map_err(|_| ProduceError::Broken)?;
            ProduceError::check(code, "AddPartitionsToTxn")?;
            open_transaction.added = true;
        }
        let doomed = open_transaction.end != End::Commit;
        while open_transaction.batches_left > 0 {
            if self.pending.is_none() {
                self.make_batch(doomed);
            }
            let placed = self.send(connection)?;
            if doomed {
                lock(&self.history).doomed.extend(placed.iter().map(|(_, offset)| *offset));
            }
            open_transaction.placed.extend(placed);
            open_transaction.batches_left -= 1;
        }
        match open_transaction.end {
            End::Abandon => {
                self.id = Some(self.init(connection)?);
                self.next_sequence = 0;
                Ok(())
            }
            end => {
                let code = end_transaction(connection, &self.name, id, end == End::Commit);
                ProduceError::check(code.map_err(|_| ProduceError::Broken)?, "EndTxn")
            }
        }
    }

    fn produce(&mut self, connection: &mut Connection) -> Result<(), ProduceError> {
        if self.pending.is_none() {
            self.make_batch(false);
        }
        let placed = self.send(connection)?;
        lock(&self.history).latest.extend(placed);
        Ok(())
    }

    fn make_batch(&mut self, doomed: bool) {
        let records: Vec<_> = (0..self.rng.random_range(1..9)).map(|_| self.make_record(doomed)).collect();
        let (producer_id, producer_epoch) = self.id.unwrap_or((-1, -1));
        let transactional = self.kind == Kind::Transactional;
        let sender = Sender { producer_id, producer_epoch, base_sequence: self.next_sequence, transactional };
        self.next_sequence += records.len() as i32;
        let bytes = encode(&records, sender);
        self.pending = Some(PendingBatch { records, bytes, sent: Instant::now() });
    }

    fn make_record(&mut self, doomed: bool) -> Record {
        let rng = &mut self.rng;
        self.sent += 1;
        let filler = if self.kind == Kind::Unkeyed { 2000..6000 } else { 0..300 };
        let what = if doomed { ABORTED_PREFIX } else { b"value" };
        let mut value = what.to_vec();
        value.extend(format!("/{}/{}/", self.name, self.sent).bytes());
        value.resize(value.len() + rng.random_range(filler), b'-');
        let (key, tombstone) = match self.kind {
            Kind::Unkeyed => (None, false),
            _ => (Some(format!("{}/{}", self.name, rng.random_range(0..KEYS)).into()), rng.random_bool(0.15)),
        };
        let header = |_| (Bytes::from("name"), rng.random_bool(0.8).then(|| Bytes::from(vec![b'h'; 5])));
        Record {
            timestamp: now_ms(),
            key,
            value: (!tombstone).then(|| value.into()),
            headers: (0..self.sent % 3).map(header).collect(),
        }
    }

    /// Retries the pending batch until it is acknowledged. Returns keys and offsets.
    fn send(&mut self, connection: &mut Connection) -> Result<Vec<(Bytes, i64)>, ProduceError> {
        let Some(pending) = &self.pending else { return Ok(Vec::new()) };
        let mut request = produce_request(&self.topic, PartitionIndex(0), ACKS_ALL, pending.bytes.clone());
        request.transactional_id =
            (self.kind == Kind::Transactional).then(|| crate::requests::transactional_id(&self.name));
        let answer = connection.call(&request, PRODUCE).map_err(|_| ProduceError::Broken)?;
        let (code, base) = produced(&answer).map_err(|error| ProduceError::Wrong(error.to_string()))?;
        ProduceError::check(code, "Produce")?;
        let Some(PendingBatch { records, bytes, sent }) = self.pending.take() else { return Ok(Vec::new()) };
        let mut history = lock(&self.history);
        history.written += bytes.len() as u64;
        let mut keys = Vec::new();
        for (record, offset) in records.into_iter().zip(base..) {
            keys.extend(record.key.clone().map(|key| (key, offset)));
            if let Some(other) = history.placed.insert(offset, AcknowledgedRecord { record, sent }) {
                history.faults.push(format!("offset {offset} was given twice, first to {:?}", other.record));
            }
        }
        Ok(keys)
    }
}

/// A separate random generator for each producer.
pub fn rng(seed: u64, number: usize) -> StdRng {
    StdRng::seed_from_u64(seed.wrapping_add(number as u64))
}
