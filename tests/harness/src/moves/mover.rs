//! A client that keeps moving partitions between brokers, and records the moves and the leader epochs that it sees.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rustls::ClientConfig;

use super::{ClusterMetadata, Leader, Partition, REQUEST_TIMEOUT_MS, in_progress, reassign};
use crate::arguments::ApiVersion;
use crate::cluster::Cluster;
use crate::operator::admin_login;
use crate::requests::topic_name;
use crate::until;
use crate::wire::{Connection, Login, tls_config};

/// Short, so that the mover soon leaves a paused broker.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(3);
/// A move that is not listed and has another leader than its target for this long was overtaken by a failover.
const MAX_UNLISTED: Duration = Duration::from_secs(3);
/// Each round moves the next groups of partitions, and one of the last ones again.
const NEW_GROUPS: usize = 2;
const RECENT_GROUPS: usize = 6;
const CANCEL_PROBABILITY: f64 = 0.1;
/// Rounds from the creation of a topic to its deletion, which follows the request to move it.
const DELETION_ROUNDS: usize = 8;

pub struct MoverSettings {
    /// The partitions of a group are moved in one request, and to one broker.
    pub groups: Vec<Vec<Partition>>,
    /// Time between two rounds.
    pub interval: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveEvent {
    /// A connection was told a partition's leader for the first time, or another leader than before.
    Seen {
        connection: usize,
        partition: Partition,
        leader: Leader,
    },
    /// The cluster has accepted a move, or a cancellation if there is no target.
    Accepted {
        partition: Partition,
        target: Option<i32>,
    },
    Refused {
        partition: Partition,
        reason: String,
    },
    /// The move is not in progress, and its target leads the partition with a higher epoch.
    Finished {
        partition: Partition,
    },
    /// The leader of a partition at the end.
    Last {
        partition: Partition,
        leader: Option<Leader>,
    },
    /// The move is still in progress at the end.
    Unfinished {
        partition: Partition,
    },
}

#[derive(Default)]
struct Shared {
    brokers: Vec<SocketAddr>,
    /// The events, each with the time since the start.
    events: Vec<(Duration, MoveEvent)>,
}

/// A client that moves partitions until it is dropped.
pub struct Mover {
    shared: Arc<Mutex<Shared>>,
    running: Sender<()>,
    thread: JoinHandle<Client>,
}

impl Mover {
    pub fn start(cluster: &Cluster, settings: MoverSettings) -> Result<Self> {
        let MoverSettings { mut groups, interval } = settings;
        groups.shuffle(&mut lockgate_seed::next_rng());
        let first = cluster.brokers.first().context("a cluster without brokers")?;
        let brokers = cluster.brokers.iter().map(|broker| broker.address()).collect();
        let shared = Arc::new(Mutex::new(Shared { brokers, events: Vec::new() }));
        let mut client = Client {
            shared: shared.clone(),
            login: admin_login(first)?,
            tls: tls_config(&first.ca_path())?,
            began: Instant::now(),
            watched: groups.iter().flatten().map(|partition| (partition.clone(), i32::MIN)).collect(),
            groups,
            sessions: HashMap::new(),
            connections: 0,
            rounds: 0,
            moves: BTreeMap::new(),
            sources: HashMap::new(),
        };
        let (running, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                // Brokers may be down. The next round asks another one.
                let _ = client.with_any_broker(Client::round);
            }
            client
        });
        Ok(Self { shared, running, thread })
    }

    /// Makes the mover use the cluster's current brokers. Call it after brokers were added.
    pub fn use_brokers_of(&self, cluster: &Cluster) {
        lock(&self.shared).brokers = cluster.brokers.iter().map(|broker| broker.address()).collect();
    }

    /// The number of finished moves of each topic that has any.
    pub fn finished(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for (_, event) in &lock(&self.shared).events {
            if let MoveEvent::Finished { partition: (topic, _) } = event {
                *counts.entry(topic.clone()).or_default() += 1;
            }
        }
        counts
    }

    /// Starts no more moves, and waits at most this long for a state without moves and with all leaders. Returns all events.
    pub fn finish(self, timeout: Duration) -> Result<Vec<(Duration, MoveEvent)>> {
        drop(self.running);
        let mut client = self.thread.join().map_err(|_| anyhow!("the mover panicked"))?;
        let mut last = None;
        let waited = until(timeout, "a broker responds", || {
            let (metadata, moving) = &*last.insert(client.with_any_broker(Client::observe).ok()?);
            let is_current = |(partition, highest): (&Partition, &i32)| {
                metadata.leaders.get(partition).is_some_and(|leader| leader.epoch >= *highest)
            };
            (moving.is_empty() && client.watched.iter().all(is_current)).then_some(())
        });
        let Some((metadata, moving)) = last else { return waited.map(|()| Vec::new()) };
        for partition in client.watched.keys() {
            client.note(MoveEvent::Last {
                partition: partition.clone(),
                leader: metadata.leaders.get(partition).copied(),
            });
        }
        for partition in moving {
            client.note(MoveEvent::Unfinished { partition });
        }
        Ok(std::mem::take(&mut lock(&self.shared).events))
    }
}

struct Client {
    shared: Arc<Mutex<Shared>>,
    login: Login,
    tls: Arc<ClientConfig>,
    began: Instant,
    groups: Vec<Vec<Partition>>,
    /// The partitions of all groups, with the highest epoch that any broker has shown.
    watched: BTreeMap<Partition, i32>,
    sessions: HashMap<SocketAddr, Session>,
    /// The number of connections so far.
    connections: usize,
    rounds: usize,
    moves: BTreeMap<Partition, RequestedMove>,
    /// The broker that each partition was last moved from.
    sources: HashMap<Partition, i32>,
}

struct Session {
    number: usize,
    connection: Connection,
    leaders: HashMap<Partition, Leader>,
}

struct RequestedMove {
    epoch_before: i32,
    target: i32,
    /// The move was accepted or listed. A slow cluster also makes moves whose response comes too late.
    is_stored: bool,
    last_listed: Instant,
}

impl Client {
    fn note(&self, event: MoveEvent) {
        lock(&self.shared).events.push((self.began.elapsed(), event));
    }

    /// Closes the connection if `work` fails.
    fn with_any_broker<T>(&mut self, work: fn(&mut Self, &mut Session) -> Result<T>) -> Result<T> {
        let mut addresses = lock(&self.shared).brokers.clone();
        addresses.shuffle(&mut lockgate_seed::next_rng());
        let found = addresses.into_iter().find_map(|address| Some((address, self.session(address).ok()?)));
        let (address, mut session) = found.context("no broker accepts connections")?;
        let done = work(self, &mut session)?;
        self.sessions.insert(address, session);
        Ok(done)
    }

    fn session(&mut self, address: SocketAddr) -> Result<Session> {
        if let Some(session) = self.sessions.remove(&address) {
            return Ok(session);
        }
        let mut connection = Connection::tls_with_timeout(address, self.tls.clone(), SOCKET_TIMEOUT)?;
        connection.authenticate(&self.login)?;
        self.connections += 1;
        Ok(Session { number: self.connections, connection, leaders: HashMap::new() })
    }

    /// Records new leaders and finished moves. Also returns the moves in progress.
    fn observe(&mut self, session: &mut Session) -> Result<(ClusterMetadata, BTreeSet<Partition>)> {
        let moving = in_progress(&mut session.connection)?;
        let metadata = ClusterMetadata::of(&mut session.connection)?;
        for (partition, leader) in &metadata.leaders {
            let Some(highest) = self.watched.get_mut(partition) else { continue };
            *highest = leader.epoch.max(*highest);
            if session.leaders.insert(partition.clone(), *leader) != Some(*leader) {
                let connection = session.number;
                let partition = partition.clone();
                self.note(MoveEvent::Seen { connection, partition, leader: *leader });
            }
        }
        for (partition, requested) in std::mem::take(&mut self.moves) {
            let has_arrived =
                |leader: &Leader| leader.broker == requested.target && leader.epoch > requested.epoch_before;
            if moving.contains(&partition) {
                self.moves
                    .insert(partition, RequestedMove { is_stored: true, last_listed: Instant::now(), ..requested });
            } else if requested.is_stored && metadata.leaders.get(&partition).is_some_and(has_arrived) {
                self.note(MoveEvent::Finished { partition });
            } else if requested.last_listed.elapsed() < MAX_UNLISTED {
                self.moves.insert(partition, requested);
            }
        }
        Ok((metadata, moving))
    }

    fn round(&mut self, session: &mut Session) -> Result<()> {
        let (metadata, _) = self.observe(session)?;

        let first = self.rounds * NEW_GROUPS;
        self.rounds += 1;
        let recent = lockgate_seed::next_rng().random_range(first.saturating_sub(RECENT_GROUPS)..=first);
        let chosen = (first..first + NEW_GROUPS).chain([recent]).map(|index| index % self.groups.len());
        let mut moves = Vec::new();
        for group in chosen.collect::<BTreeSet<_>>().into_iter().map(|index| &self.groups[index]) {
            let Some(replicas) = self.choose_replicas(&metadata, &group[0]) else { continue };
            moves.extend(group.iter().map(|partition| (partition.clone(), replicas.clone())));
        }

        let response = reassign(&mut session.connection, &moves);
        for (partition, replicas) in moves {
            if let Some(reason) = response.as_ref().ok().and_then(|refused| refused.get(&partition)).cloned() {
                self.note(MoveEvent::Refused { partition, reason });
                continue;
            }

            let target = replicas.first().copied();
            if let (Some(target), Some(leader)) = (target, metadata.leaders.get(&partition))
                && leader.broker != target
            {
                self.sources.insert(partition.clone(), leader.broker);
                let epoch_before = leader.epoch;
                let is_stored = response.is_ok();
                let requested = RequestedMove { epoch_before, target, is_stored, last_listed: Instant::now() };
                self.moves.insert(partition.clone(), requested);
            }
            if response.is_ok() {
                self.note(MoveEvent::Accepted { partition, target });
            }
        }

        response?;
        self.delete_moving_topic(&mut session.connection, &metadata)
    }

    /// Half of the moves return a partition to the broker that it came from. A few are cancellations.
    fn choose_replicas(&self, metadata: &ClusterMetadata, partition: &Partition) -> Option<Vec<i32>> {
        let mut rng = lockgate_seed::next_rng();
        if self.moves.contains_key(partition) && rng.random_bool(CANCEL_PROBABILITY) {
            return Some(Vec::new());
        }
        let leader = metadata.leaders.get(partition).map(|leader| leader.broker);
        let others: Vec<_> = metadata.ports.keys().copied().filter(|broker| Some(*broker) != leader).collect();
        let source = self.sources.get(partition).filter(|source| others.contains(source) && rng.random_bool(0.5));
        source.or_else(|| others.choose(&mut rng)).map(|target| vec![*target])
    }

    /// The error codes do not matter. The move of a deleted topic must not stay in progress, or hold up others.
    fn delete_moving_topic(&self, connection: &mut Connection, metadata: &ClusterMetadata) -> Result<()> {
        let partition = (format!("deleted-{}", self.rounds / DELETION_ROUNDS), 0);
        let name = topic_name(&partition.0);
        if self.rounds % DELETION_ROUNDS == 1 {
            let topic = CreatableTopic::default().with_name(name).with_num_partitions(1).with_replication_factor(1);
            let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(REQUEST_TIMEOUT_MS);
            connection.call(&request, ApiVersion(5))?;
        } else if self.rounds % DELETION_ROUNDS == DELETION_ROUNDS - 1
            && let Some(target) = metadata.next_broker(&partition)
        {
            reassign(connection, &[(partition, vec![target])])?;
            thread::sleep(Duration::from_millis(lockgate_seed::next_rng().random_range(0..500)));
            let request = DeleteTopicsRequest::default().with_topic_names(vec![name]);
            connection.call(&request.with_timeout_ms(REQUEST_TIMEOUT_MS), ApiVersion(5))?;
        }
        Ok(())
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().expect("no panic under the lock")
}
