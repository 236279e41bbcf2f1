//! Asks the source's partition leaders for offsets.
//!
//! A caller passes a list of partitions. [`LeaderQuestions`] groups them by leader, so that each leader gets one request, and puts
//! the answers back into the caller's order.

use std::collections::{BTreeMap, HashMap};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, OffsetForLeaderEpochRequest};

use super::metadata::topic_name;
use super::{Api, Result, ServerAddress, Source, SourceError, SourceMetadata, printable};

/// Version 2 is the first with an isolation level.
const LIST_OFFSETS: Api = Api::new("ListOffsets", 2, 7);
const EPOCH_ENDS: Api = Api::new("OffsetForLeaderEpoch", 2, 4);
const CLIENT_REPLICA_ID: BrokerId = BrokerId(-1);
const LOG_START_TIMESTAMP: i64 = -2;
const LOG_END_TIMESTAMP: i64 = -1;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
const UNKNOWN_LEADER_EPOCH: i32 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    LogStart,
    HighWatermark,
    LastStable,
    /// The first committed record with this timestamp or a later one.
    Timestamp(i64),
}

pub struct EpochQuery {
    pub topic: String,
    pub partition: i32,
    pub leader_epoch: i32,
}

/// The questions for each leader, and the answers so far. A question asks for one offset of one partition.
struct LeaderQuestions<'a, T> {
    api: Api,
    open_questions: BTreeMap<&'a ServerAddress, QuestionsByTopic<'a>>,
    /// The answers so far, by their indexes in the caller's list.
    answers: HashMap<usize, Result<T>>,
    caller_list_len: usize,
}

type QuestionsByTopic<'a> = BTreeMap<&'a str, QuestionsByPartition>;
type QuestionsByPartition = BTreeMap<i32, Question>;

struct Question {
    current_leader_epoch: i32,
    /// The caller's list may have a partition more than once.
    caller_indexes: Vec<usize>,
}

impl<'a, T: Clone> LeaderQuestions<'a, T> {
    /// Prepares a question for each topic and partition. One without a leader gets an error as its answer at once.
    fn new(api: Api, metadata: &'a SourceMetadata, partitions: Vec<(&'a str, i32)>) -> Self {
        let mut this =
            Self { api, open_questions: BTreeMap::new(), answers: HashMap::new(), caller_list_len: partitions.len() };
        for (caller_index, (topic, partition)) in partitions.into_iter().enumerate() {
            let Some(server) = metadata.leader(topic, partition) else {
                let topic_error = metadata.topics.get(topic).and_then(|topic| topic.error);
                let error = topic_error.unwrap_or(ResponseError::LeaderNotAvailable);
                let what = printable(&format!("Metadata for {topic}-{partition}"));
                this.answers.insert(caller_index, Err(SourceError::Refused { what, error }));
                continue;
            };

            let current_leader_epoch =
                metadata.partition(topic, partition).and_then(|it| it.leader_epoch).unwrap_or(UNKNOWN_LEADER_EPOCH);
            let topic_questions = this.open_questions.entry(server).or_default().entry(topic).or_default();
            let question = topic_questions
                .entry(partition)
                .or_insert(Question { current_leader_epoch, caller_indexes: Vec::new() });
            question.caller_indexes.push(caller_index);
        }
        this
    }

    /// Returns each leader, with the request that `build_request` makes of its questions.
    fn requests<R>(&self, build_request: impl Fn(&QuestionsByTopic<'a>) -> R) -> Vec<(ServerAddress, R)> {
        self.open_questions.iter().map(|(server, topics)| ((*server).clone(), build_request(topics))).collect()
    }

    /// Records the answer for a partition: the error of `code`, or else `value`. It is ignored if the server was not asked.
    fn answer(&mut self, server: &ServerAddress, topic: &str, partition: i32, code: i16, value: Result<T>) {
        let question = self.open_questions.get(server).and_then(|topics| topics.get(topic)?.get(&partition));
        let Some(question) = question else { return };

        let answer = match SourceError::check_code(code, || format!("{} for {topic}-{partition}", self.api.name)) {
            Ok(()) => value,
            Err(error) => Err(error),
        };
        for caller_index in &question.caller_indexes {
            self.answers.insert(*caller_index, answer.clone());
        }
    }

    /// Ends a server's response. The questions that it has left open fail, because the response is malformed.
    fn finish(&mut self, server: &ServerAddress) {
        let error = SourceError::malformed(server, &format!("{} lacks a partition", self.api.name));
        self.fail_open_questions(server, &error);
    }

    fn fail_open_questions(&mut self, server: &ServerAddress, error: &SourceError) {
        let topics = self.open_questions.remove(server).unwrap_or_default();
        for caller_index in
            topics.into_values().flat_map(BTreeMap::into_values).flat_map(|question| question.caller_indexes)
        {
            self.answers.entry(caller_index).or_insert_with(|| Err(error.clone()));
        }
    }

    fn into_answers(mut self) -> Vec<Result<T>> {
        (0..self.caller_list_len)
            .map(|caller_index| self.answers.remove(&caller_index).expect("every leader has answered or failed"))
            .collect()
    }
}

impl Source {
    /// One result for each topic and partition, in the same order: `None` only for a timestamp that no record has reached.
    pub async fn list_offsets(
        &self,
        metadata: &SourceMetadata,
        partitions: &[(String, i32)],
        query: OffsetQuery,
    ) -> Vec<Result<Option<i64>>> {
        let names = partitions.iter().map(|(topic, partition)| (topic.as_str(), *partition)).collect();
        let mut leaders = LeaderQuestions::new(LIST_OFFSETS, metadata, names);
        let requests = leaders.requests(|topics| list_offsets_request(topics, query));

        self.call_brokers(LIST_OFFSETS, requests, |server, response| match response {
            Ok(response) => {
                for topic in &response.topics {
                    for partition in &topic.partitions {
                        let value = listed_offset(server, query, partition.offset);
                        leaders.answer(server, &topic.name, partition.partition_index, partition.error_code, value);
                    }
                }
                leaders.finish(server);
            }
            Err(error) => leaders.fail_open_questions(server, &error),
        })
        .await;
        leaders.into_answers()
    }

    /// Returns the end offset for each query, in the same order: `None` if the source does not know the epoch.
    /// A partition can be asked for one epoch only.
    pub async fn epoch_ends(&self, metadata: &SourceMetadata, queries: &[EpochQuery]) -> Vec<Result<Option<i64>>> {
        let names = queries.iter().map(|query| (query.topic.as_str(), query.partition)).collect();
        let mut leaders = LeaderQuestions::new(EPOCH_ENDS, metadata, names);
        let requests = leaders.requests(|topics| epoch_ends_request(topics, queries));

        self.call_brokers(EPOCH_ENDS, requests, |server, response| match response {
            Ok(response) => {
                for topic in &response.topics {
                    for partition in &topic.partitions {
                        let is_known = partition.leader_epoch >= 0 && partition.end_offset >= 0;
                        let end_offset = is_known.then_some(partition.end_offset);
                        leaders.answer(server, &topic.topic, partition.partition, partition.error_code, Ok(end_offset));
                    }
                }
                leaders.finish(server);
            }
            Err(error) => leaders.fail_open_questions(server, &error),
        })
        .await;
        leaders.into_answers()
    }
}

fn list_offsets_request(topics: &QuestionsByTopic<'_>, query: OffsetQuery) -> ListOffsetsRequest {
    let (timestamp, isolation_level) = match query {
        OffsetQuery::LogStart => (LOG_START_TIMESTAMP, READ_UNCOMMITTED),
        OffsetQuery::HighWatermark => (LOG_END_TIMESTAMP, READ_UNCOMMITTED),
        OffsetQuery::LastStable => (LOG_END_TIMESTAMP, READ_COMMITTED),
        // Negative timestamps select other queries.
        OffsetQuery::Timestamp(timestamp) => (timestamp.max(0), READ_COMMITTED),
    };

    let mut request =
        ListOffsetsRequest::default().with_replica_id(CLIENT_REPLICA_ID).with_isolation_level(isolation_level);
    for (topic, questions) in topics {
        let partitions = questions.iter().map(|(partition, question)| {
            ListOffsetsPartition::default()
                .with_partition_index(*partition)
                .with_current_leader_epoch(question.current_leader_epoch)
                .with_timestamp(timestamp)
        });
        request
            .topics
            .push(ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(partitions.collect()));
    }
    request
}

/// `queries` is the caller's list. If it has a partition more than once, the epoch of the first query is asked for.
fn epoch_ends_request(topics: &QuestionsByTopic<'_>, queries: &[EpochQuery]) -> OffsetForLeaderEpochRequest {
    let mut request = OffsetForLeaderEpochRequest::default().with_replica_id(CLIENT_REPLICA_ID);
    for (topic, questions) in topics {
        let partitions = questions.iter().map(|(partition, question)| {
            let first_query = &queries[question.caller_indexes[0]];
            OffsetForLeaderPartition::default()
                .with_partition(*partition)
                .with_current_leader_epoch(question.current_leader_epoch)
                .with_leader_epoch(first_query.leader_epoch)
        });
        request
            .topics
            .push(OffsetForLeaderTopic::default().with_topic(topic_name(topic)).with_partitions(partitions.collect()));
    }
    request
}

/// Interprets an offset of a ListOffsets response. A negative one means "no such record", which is valid only for a timestamp.
fn listed_offset(server: &str, query: OffsetQuery, offset: i64) -> Result<Option<i64>> {
    if offset >= 0 {
        Ok(Some(offset))
    } else if matches!(query, OffsetQuery::Timestamp(_)) {
        Ok(None)
    } else {
        Err(SourceError::malformed(server, "ListOffsets has a negative offset"))
    }
}
