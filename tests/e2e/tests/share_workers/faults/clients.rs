//! A producer and workers that keep trying while brokers are down.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka_protocol::ResponseError;
use lockgate_harness::availability::leaders;
use lockgate_harness::batch::Batch;
use lockgate_harness::moves::ClusterMetadata;
use lockgate_harness::requests::produce;
use lockgate_harness::share::AcknowledgeType::{Accept, Reject, Release};
use lockgate_harness::share::{
    AcknowledgeType, Delivery, ShareMember, ShareSession, VERSION, connect_to_coordinator, deliveries, partitions_of,
};
use lockgate_harness::wire::{Connection, check};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use uuid::Uuid;

use super::history::{History, Hold};
use crate::share_workers::{GROUP, TOPIC};

pub(super) const LOCK: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const PRODUCE_PAUSE: Duration = Duration::from_millis(50);
const FETCH_WAIT_MS: i32 = 100;
/// A worker is replaced after this many fetches, and the next one may choose another broker.
const FETCHES_PER_WORKER: usize = 30;

/// What all threads of a run share.
pub(super) struct Clients {
    pub(super) brokers: Vec<SocketAddr>,
    pub(super) topic_id: Uuid,
    pub(super) is_producing: AtomicBool,
    pub(super) is_working: AtomicBool,
    pub(super) history: Mutex<History>,
}

/// Records that a fetch acquired.
type Fetched = Vec<(Delivery, Hold)>;

impl Clients {
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no panic under the lock")
    }

    pub(super) fn produce(&self, partition: i32, mut rng: StdRng) {
        let mut send = || -> Result<()> {
            let mut leader = Connection::plain(self.leader(partition, &mut rng)?)?;
            while self.is_producing.load(Ordering::Relaxed) {
                let batch = Batch::of(vec!["job"; rng.random_range(1..10)]);
                produce(&mut leader, TOPIC, partition, batch.encode().freeze())?;
                sleep(PRODUCE_PAUSE);
            }
            Ok(())
        };
        while self.is_producing.load(Ordering::Relaxed) && send().is_err() {
            sleep(RETRY_PAUSE);
        }
    }

    /// Runs one worker after the other.
    pub(super) fn work(&self, partition: i32, mut rng: StdRng) {
        while self.is_working.load(Ordering::Relaxed) {
            if self.run_worker(partition, &mut rng).is_err() {
                sleep(RETRY_PAUSE);
            }
        }
    }

    pub(super) fn leader(&self, partition: i32, rng: &mut StdRng) -> Result<SocketAddr> {
        let asked = *self.brokers.choose(rng).context("no brokers")?;
        Ok(SocketAddr::new(asked.ip(), *leaders(asked, TOPIC)?.get(&partition).context("no leader")?))
    }

    /// Reads all partitions of this partition's leader, and never closes its session.
    fn run_worker(&self, partition: i32, rng: &mut StdRng) -> Result<()> {
        let leader = self.leader(partition, rng)?;
        let member = ShareMember::new(GROUP, TOPIC, self.topic_id);
        let mut connection = Connection::plain(leader)?;
        member.join(&mut connect_to_coordinator(&mut connection, GROUP)?)?;
        let mut metadata = ClusterMetadata::of(&mut connection)?;
        let led = leaders(leader, TOPIC)?.into_iter().filter(|(_, port)| *port == leader.port());
        let mut session = member.session(connection, led.map(|(index, _)| index));

        let acquire_mode = rng.random_range(0..=1);
        let max_records = rng.random_range(5..60);
        let mut piggybacked = Vec::new();
        for _ in (0..FETCHES_PER_WORKER).take_while(|_| self.is_working.load(Ordering::Relaxed)) {
            let request = session.next_fetch(&piggybacked, FETCH_WAIT_MS);
            let request = request.with_share_acquire_mode(acquire_mode).with_max_records(max_records);
            let requested = Instant::now();
            let response = session.connection.call(&request, VERSION);
            let received = Instant::now();
            let codes = response.iter().filter(|response| response.error_code == 0).flat_map(partitions_of);
            let codes: Vec<_> = codes.map(|data| (data.partition_index, data.acknowledge_error_code)).collect();
            self.note_acknowledged(&std::mem::take(&mut piggybacked), &codes);

            let response = response?;
            check(response.error_code, "ShareFetch")?;
            let errors: BTreeSet<_> =
                partitions_of(&response).map(|data| data.error_code).filter(|code| *code != 0).collect();
            self.history().fetch_errors.extend(&errors);

            let hold = |delivery: Delivery| Hold {
                requested,
                held: received..requested + LOCK,
                delivery_count: delivery.count,
                broker: leader.port(),
                leader_epoch: None,
            };
            let mut fetched: Fetched = deliveries(&response).into_iter().map(|one| (one, hold(one))).collect();
            if !fetched.is_empty() {
                note_leader_epochs(&mut session, &mut metadata, &mut fetched);
                let Some(acknowledgements) = self.process(&mut session, fetched, rng)? else {
                    self.history().killed_workers += 1;
                    return Ok(());
                };
                piggybacked = acknowledgements;
            }
            ensure!(errors.is_empty(), "ShareFetch: {errors:?}");
        }
        Ok(())
    }

    /// Returns the acknowledgements for the next fetch, or `None` if the worker is killed.
    fn process(
        &self,
        session: &mut ShareSession,
        fetched: Fetched,
        rng: &mut StdRng,
    ) -> Result<Option<Vec<(Delivery, AcknowledgeType)>>> {
        let hangs = rng.random_bool(0.005);
        sleep(if hangs { LOCK + RETRY_PAUSE } else { Duration::from_millis(rng.random_range(0..80)) });
        let acknowledgements: Vec<_> = fetched.iter().map(|(one, _)| (*one, outcome(one.offset, rng))).collect();
        for (delivery, mut hold) in fetched {
            hold.held.end = hold.held.end.min(Instant::now());
            self.history().holds.entry((delivery.partition, delivery.offset)).or_default().push(hold);
        }
        match rng.random_range(0..100) {
            0..5 => Ok(None),
            // The worker is killed before it reads the response.
            5..10 => {
                let request = session.next_fetch(&acknowledgements, FETCH_WAIT_MS);
                self.note_acknowledged(&acknowledgements, &[]);
                session.connection.send(&request, VERSION).map(|_| None)
            }
            10..55 => Ok(Some(acknowledgements)),
            _ => {
                let response = session.acknowledge(&acknowledgements);
                let topics = response.iter().filter(|response| response.error_code == 0).flat_map(|all| &all.responses);
                let codes =
                    topics.flat_map(|topic| &topic.partitions).map(|data| (data.partition_index, data.error_code));
                self.note_acknowledged(&acknowledgements, &codes.collect::<Vec<_>>());
                check(response?.error_code, "ShareAcknowledge").map(|()| Some(Vec::new()))
            }
        }
    }

    /// Records the outcome of acknowledgements. `codes` are the error codes of the partitions in the response.
    fn note_acknowledged(&self, acknowledgements: &[(Delivery, AcknowledgeType)], codes: &[(i32, i16)]) {
        let now = Instant::now();
        let mut history = self.history();
        for (Delivery { partition, offset, .. }, _) in acknowledgements.iter().filter(|(_, kind)| *kind == Accept) {
            if !codes.contains(&(*partition, ResponseError::InvalidRecordState.code())) {
                history.accepted.insert((*partition, *offset));
            }
            if codes.contains(&(*partition, 0)) {
                history.confirmed.entry((*partition, *offset)).or_insert(now);
            }
        }
    }
}

/// `metadata` is from before the fetch, and is replaced.
fn note_leader_epochs(session: &mut ShareSession, metadata: &mut ClusterMetadata, fetched: &mut Fetched) {
    let Ok(after) = ClusterMetadata::of(&mut session.connection) else { return };
    for (delivery, hold) in fetched {
        let partition = (TOPIC.to_owned(), delivery.partition);
        let leader = after.leaders.get(&partition).filter(|leader| after.ports[&leader.broker] == hold.broker);
        let unchanged = leader.filter(|leader| metadata.leaders.get(&partition) == Some(leader));
        hold.leader_epoch = unchanged.map(|leader| leader.epoch);
    }
    *metadata = after;
}

/// Some records are never accepted, so only a dead letter accounts for them.
fn outcome(offset: i64, rng: &mut StdRng) -> AcknowledgeType {
    match offset % 50 {
        7 => Reject,
        23 => Release,
        _ if rng.random_bool(0.05) => Release,
        _ => Accept,
    }
}
