//! The task that finds the leaders of a mirror's partitions at the source, and hands the partitions to the fetcher for each
//! leader.
//!
//! Partitions arrive in the router's inbox when this broker begins to mirror them, and again after each failure. They are routed
//! after a back-off, with two exceptions:
//!
//! - A released partition is dropped.
//! - The mirroring of a diverged partition's topic is stopped.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::Mirror;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::context::MirrorContext;
use super::fetcher::{Fetcher, FetcherMessage};
use super::limits::MIRROR_SOURCE_BROKERS;
use super::replica::{Failure, Replica};
use super::start::open_cursors;
use crate::source::{ServerAddress, Source, SourceError, SourceMetadata};

/// Maximum number of partitions that begin together.
/// The first ones are copied while the local logs of the others are still being read.
const PARTITIONS_PER_START: usize = 1_000;

pub(super) struct Router {
    context: Arc<MirrorContext>,
    /// `None` until metadata is first needed.
    source: Option<Source>,
    fetcher_inboxes: HashMap<ServerAddress, UnboundedSender<FetcherMessage>>,
    /// The fetchers, and the tasks that find the offsets at which their partitions continue.
    tasks: JoinSet<()>,
}

/// The partitions that wait for their back-off. All are retried with the earliest one, so that they share one metadata request.
#[derive(Default)]
struct RetryQueue {
    replicas: Vec<Replica>,
    /// `None` while the queue is empty.
    due_at: Option<Instant>,
}

impl RetryQueue {
    fn push(&mut self, mut replica: Replica) {
        let due_at = Instant::now() + replica.backoff.next_delay();
        if self.due_at.is_none_or(|earliest| due_at < earliest) {
            self.due_at = Some(due_at);
        }
        self.replicas.push(replica);
    }

    fn take_all(&mut self) -> Vec<Replica> {
        self.due_at = None;
        std::mem::take(&mut self.replicas)
    }
}

/// Sleeps until the deadline, or forever if there is none.
async fn sleep_until_due(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

impl Router {
    pub(super) fn new(context: Arc<MirrorContext>) -> Self {
        Self { context, source: None, fetcher_inboxes: HashMap::new(), tasks: JoinSet::new() }
    }

    /// Runs until it is dropped, with all its tasks, or until one of them panics and its partitions are lost.
    pub(super) async fn run(mut self, mut inbox: UnboundedReceiver<Replica>) {
        let mut retries = RetryQueue::default();
        let mut refresh_at = Instant::now() + self.context.broker.timing.metadata_interval;

        loop {
            tokio::select! {
                biased;
                Some(task_result) = self.tasks.join_next() => {
                    let has_panicked = task_result.is_err();
                    if has_panicked {
                        return;
                    }
                }
                Some(replica) = inbox.recv() => retries.push(replica),
                () = sleep_until_due(retries.due_at) => self.route(retries.take_all()).await,
                () = sleep_until(refresh_at) => {
                    self.refresh().await;
                    refresh_at = Instant::now() + self.context.broker.timing.metadata_interval;
                }
            }
        }
    }

    /// Looks up the leaders of these partitions, and starts to fetch from them.
    async fn route(&mut self, mut replicas: Vec<Replica>) {
        replicas.retain(|replica| !replica.is_released());
        let diverged_replicas = replicas.extract_if(.., |replica| replica.divergence_reason.is_some()).collect();
        self.stop_topics(diverged_replicas).await;
        if replicas.is_empty() {
            return;
        }

        let topics = replicas.iter().map(|replica| replica.key.topic.as_str()).collect();
        match self.metadata(topics).await {
            Ok((source, metadata)) => self.start_at_leaders(replicas, source, metadata),
            Err(error) => self.fail_all(replicas, &Failure::Source(error)),
        }
    }

    /// Spawns a task for each leader, which hands its partitions to its fetcher. Partitions that fail return to the inbox.
    fn start_at_leaders(&mut self, replicas: Vec<Replica>, source: Source, metadata: Arc<SourceMetadata>) {
        let mut by_leader: HashMap<&ServerAddress, Vec<Replica>> = HashMap::new();
        for replica in replicas {
            match leader_of(&metadata, &replica) {
                Ok(server) => by_leader.entry(server).or_default().push(replica),
                Err(failure) => self.context.fail(replica, &failure),
            }
        }

        for (server, replicas) in by_leader {
            let Some(fetcher) = self.fetcher(&source, server) else {
                self.fail_all(replicas, &Failure::TooManyBrokers(MIRROR_SOURCE_BROKERS));
                continue;
            };
            self.tasks.spawn(start(
                Arc::clone(&self.context),
                source.clone(),
                Arc::clone(&metadata),
                replicas,
                fetcher,
            ));
        }
    }

    fn fail_all(&self, replicas: Vec<Replica>, failure: &Failure) {
        for replica in replicas {
            self.context.fail(replica, failure);
        }
    }

    /// Stops the topics of diverged partitions.
    /// The partitions are retried until this cluster's metadata shows their topic as stopped, so a failed attempt is repeated.
    async fn stop_topics(&self, replicas: Vec<Replica>) {
        let reasons: HashMap<_, _> = replicas
            .iter()
            .filter_map(|replica| Some((replica.topic.id, replica.divergence_reason.clone()?)))
            .collect();
        for (topic, reason) in reasons {
            if let Err(error) = (self.context.broker.stop_topic)(topic, reason).await {
                tracing::debug!(mirror = self.context.mirror.name, %topic, %error, "topic not stopped: it is retried");
            }
        }

        for replica in replicas {
            self.context.retry(replica);
        }
    }

    /// Sends new metadata to all fetchers, so that they notice changed leaders.
    async fn refresh(&mut self) {
        let image = self.context.broker.cluster.catalog.image();
        let mirrored = image.topics_of_mirror(self.context.mirror.id).filter(|(_, origin)| origin.state.is_mirrored());
        let topics = mirrored.map(|(_, origin)| origin.source_name.as_str()).collect();

        // An error is ignored here, because the fetchers report a source that cannot be reached.
        let Ok((_, metadata)) = self.metadata(topics).await else { return };
        for fetcher in self.fetcher_inboxes.values() {
            let _ = fetcher.send(FetcherMessage::Metadata(Arc::clone(&metadata)));
        }
    }

    fn get_or_create_source(&mut self) -> Result<Source, SourceError> {
        if let Some(source) = &self.source {
            return Ok(source.clone());
        }

        let Mirror { spec, secrets, source_cluster_id, .. } = &*self.context.mirror;
        let credentials = &self.context.broker.config.mirror_credentials;
        let source = Source::new(&spec.source, secrets, credentials, Some(source_cluster_id))?;
        self.source = Some(source.clone());
        Ok(source)
    }

    /// Returns the source and its metadata for these topics. Also ends the fetchers of source brokers that are gone.
    async fn metadata(&mut self, topics: BTreeSet<&str>) -> Result<(Source, Arc<SourceMetadata>), SourceError> {
        let source = self.get_or_create_source()?;
        let topics: Vec<_> = topics.into_iter().map(str::to_owned).collect();
        let metadata = source.metadata(Some(&topics)).await?;

        // A fetcher whose inbox loses its last sender ends, and hands back its partitions.
        self.fetcher_inboxes.retain(|server, _| metadata.brokers.values().any(|listed| listed == server));
        self.context.usage.budget.set_source_brokers(self.fetcher_inboxes.len());
        Ok((source, Arc::new(metadata)))
    }

    /// The inbox of a source broker's fetcher, which is started if necessary. `None` if there are too many fetchers.
    fn fetcher(&mut self, source: &Source, server: &ServerAddress) -> Option<UnboundedSender<FetcherMessage>> {
        if let Some(sender) = self.fetcher_inboxes.get(server) {
            return Some(sender.clone());
        }
        if self.fetcher_inboxes.len() >= MIRROR_SOURCE_BROKERS {
            return None;
        }

        let (sender, inbox) = unbounded_channel();
        self.tasks.spawn(Fetcher::new(Arc::clone(&self.context), source.clone(), server).run(inbox));
        self.fetcher_inboxes.insert(server.clone(), sender.clone());
        self.context.usage.budget.set_source_brokers(self.fetcher_inboxes.len());
        Some(sender)
    }
}

pub(super) fn leader_of<'a>(metadata: &'a SourceMetadata, replica: &Replica) -> Result<&'a ServerAddress, Failure> {
    let topic = metadata.topics.get(replica.key.topic.as_str());
    let topic = topic.ok_or_else(|| replica.refused(ResponseError::UnknownTopicOrPartition))?;
    if let Some(error) = topic.error {
        return Err(replica.refused(error));
    }
    replica.check_topic_id(topic.id)?;

    match metadata.leader(replica.key.topic.as_str(), replica.key.index) {
        Some(server) => Ok(server),
        None if replica.key.index as usize >= topic.partitions.len() => {
            Err(replica.refused(ResponseError::UnknownTopicOrPartition))
        }
        None => Err(replica.refused(ResponseError::LeaderNotAvailable)),
    }
}

/// Opens the cursors of partitions, a limited number at a time, and sends them to their fetcher.
async fn start(
    context: Arc<MirrorContext>,
    source: Source,
    metadata: Arc<SourceMetadata>,
    mut replicas: Vec<Replica>,
    fetcher: UnboundedSender<FetcherMessage>,
) {
    while !replicas.is_empty() {
        let chunk = replicas.split_off(replicas.len().saturating_sub(PARTITIONS_PER_START));
        let cursors = open_cursors(&context, &source, &metadata, chunk).await;
        // A fetcher runs as long as it has a sender, so this fails only if the mirror's tasks are ending.
        let _ = fetcher.send(FetcherMessage::Add(cursors));
    }
}
