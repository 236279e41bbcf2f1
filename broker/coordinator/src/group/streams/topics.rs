//! Derives the partitions of a topology's internal topics from its source topics, as Kafka Streams does with the classic
//! protocol, and finds the problems that keep the topology from running.
//!
//! *Source* topics are the application's input, and have to exist. There are two kinds of *internal* topics: a *repartition* topic
//! carries records from one subtopology (as its *sink*) to another, and a *changelog* backs up a subtopology's state.
//! Their partition counts are derived in this order:
//!
//! 1. The counts of the source topics are passed downstream to the repartition topics.
//! 2. Topics that are joined with each other (a *copartition group*) get equal counts.
//! 3. Each changelog gets one partition for each task of its subtopology.
//!
//! For example, subtopology A reads `orders` (6 partitions) and writes the repartition topic `by-user`. Subtopology B joins
//! `by-user` with `users` (4 partitions). `by-user` first gets 6 partitions, which the join corrects to 4. So B has
//! 4 tasks, and each of its changelogs has 4 partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};
use std::sync::Arc;

use kafka_protocol::messages::streams_group_heartbeat_request::{CopartitionGroup, Subtopology, TopicInfo};
use kafka_protocol::messages::streams_group_heartbeat_response::Status;
use lockgate_catalog::CatalogImage;
use lockgate_protocol::streams::SubtopologyTopics;

use super::topology::{StoredTopology, internal_topics};

/// The partition count of an internal topic for which the application has not chosen one.
const UNSPECIFIED_COUNT: i32 = 0;
const MAX_TOPICS_IN_STATUS: usize = 3;

/// A condition that a heartbeat response reports to a member. The numbers are Kafka's status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamsStatus {
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

impl StreamsStatus {
    pub(super) fn with(self, detail: String) -> Status {
        Status::default().with_status_code(self as i8).with_status_detail(detail.into())
    }
}

/// The result of comparing a topology with the topics that exist.
#[derive(Debug, Default)]
pub(super) struct ConfiguredTopics {
    /// The partition counts of source and internal topics. Empty if they cannot be derived.
    pub(super) partitions: HashMap<String, i32>,
    /// The input topics of each subtopology, those with the most partitions first.
    inputs: HashMap<String, Vec<Input>>,
    pub(super) missing: Vec<TopicInfo>,
    /// Why no tasks can be assigned.
    pub(super) problem: Option<Status>,
}

#[derive(Debug)]
pub(super) struct Input {
    pub(super) topic: Arc<str>,
    pub(super) partition_count: i32,
}

type PartitionCounts<'a> = HashMap<&'a str, i32>;

impl ConfiguredTopics {
    pub(super) fn new(topology: &StoredTopology, image: &CatalogImage) -> Self {
        match Self::derive(topology, image) {
            Ok(topics) => topics,
            Err(problem) => Self { problem: Some(problem), ..Self::default() },
        }
    }

    /// Fails if a source topic is missing, or if partition counts conflict.
    fn derive(topology: &StoredTopology, image: &CatalogImage) -> Result<Self, Status> {
        let missing_sources = source_topics(topology).filter(|name| image.topic(name).is_none());
        if let Some(names) = list_for_status(missing_sources) {
            return Err(StreamsStatus::MissingSourceTopics.with(format!("Source topics {names} are missing.")));
        }

        let mut counts = repartition_counts(topology.subtopologies(), |name| existing_count(image, name).unwrap_or(0));
        for name in source_topics(topology) {
            if let Some(count) = existing_count(image, name) {
                counts.insert(name, count);
            }
        }

        for subtopology in topology.subtopologies() {
            for group in &subtopology.copartition_groups {
                copartition(subtopology, group, &mut counts, image)?;
            }
        }

        add_changelog_counts(topology, &mut counts);

        let missing = missing_internal_topics(topology, &counts, image)?;
        let problem = list_for_status(missing.keys().copied())
            .map(|names| StreamsStatus::MissingInternalTopics.with(format!("Internal topics are missing: {names}")));
        let inputs = sorted_inputs(topology, &counts);
        let partitions = counts.into_iter().map(|(name, count)| (name.to_owned(), count)).collect();
        Ok(Self { partitions, inputs, missing: missing.into_values().collect(), problem })
    }

    pub(super) fn partitions_of(&self, topic: &str) -> Option<i32> {
        self.partitions.get(topic).copied()
    }

    pub(super) fn inputs_of(&self, subtopology: &str) -> &[Input] {
        self.inputs.get(subtopology).map_or(&[], Vec::as_slice)
    }

    /// The number of a subtopology's tasks, which is the partition count of its largest input.
    pub(super) fn tasks_of(&self, subtopology: &Subtopology) -> i32 {
        subtopology.inputs().filter_map(|name| self.partitions_of(name)).max().unwrap_or(0)
    }
}

fn sorted_inputs(topology: &StoredTopology, counts: &PartitionCounts<'_>) -> HashMap<String, Vec<Input>> {
    let mut by_subtopology = HashMap::new();
    for subtopology in topology.subtopologies() {
        let mut inputs = Vec::new();
        for name in subtopology.inputs().map(|name| name.as_str()) {
            inputs.push(Input { topic: name.into(), partition_count: counts.get(name).copied().unwrap_or(0) });
        }
        inputs.sort_by_key(|input| Reverse(input.partition_count));
        by_subtopology.insert(subtopology.subtopology_id.to_string(), inputs);
    }
    by_subtopology
}

fn source_topics(topology: &StoredTopology) -> impl Iterator<Item = &str> {
    topology.subtopologies().flat_map(|subtopology| &subtopology.source_topics).map(|name| name.as_str())
}

fn existing_count(image: &CatalogImage, name: &str) -> Option<i32> {
    image.topic(name).map(|topic| topic.partitions)
}

/// Gives each changelog one partition for each task of its subtopology. After this, every internal topic has a count.
fn add_changelog_counts<'a>(topology: &'a StoredTopology, counts: &mut PartitionCounts<'a>) {
    for subtopology in topology.subtopologies() {
        let task_count = subtopology.inputs().filter_map(|name| counts.get(name.as_str())).copied().max().unwrap_or(0);
        for topic in internal_topics(subtopology) {
            // Repartition topics keep the counts that they have, and so does a source topic that also serves as a changelog.
            counts.entry(topic.name.as_str()).or_insert(task_count);
        }
    }
}

/// Returns the internal topics that have to be created. Fails if one exists with another number of partitions than in
/// `counts`, which has them all.
fn missing_internal_topics<'a>(
    topology: &'a StoredTopology,
    counts: &PartitionCounts<'a>,
    image: &CatalogImage,
) -> Result<BTreeMap<&'a str, TopicInfo>, Status> {
    let mut missing = BTreeMap::new();
    for subtopology in topology.subtopologies() {
        for topic in internal_topics(subtopology) {
            let name = &topic.name.0;
            let partitions = counts[name.as_str()];

            let Some(found) = existing_count(image, name) else {
                missing.insert(name.as_str(), topic.clone().with_partitions(partitions));
                continue;
            };
            if found != partitions {
                return Err(incorrectly_partitioned(format!(
                    "Existing topic {name} has different number of partitions: expected {partitions}, found {found}"
                )));
            }
        }
    }
    Ok(missing)
}

/// An input topic of a subtopology whose partition count is known. `count` is the first field, so a heap of inputs pops the
/// one with the most partitions.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct KnownInput {
    count: i32,
    reading_subtopology: usize,
}

/// Returns the partition counts of the repartition topics. A topic without a count of its own gets that of the largest
/// input of the subtopologies that write it. It is omitted if no source topic leads to it.
pub(super) fn repartition_counts<'a>(
    subtopologies: std::slice::Iter<'a, Subtopology>,
    source_partition_count: impl Fn(&str) -> i32,
) -> PartitionCounts<'a> {
    let subtopologies = subtopologies.as_slice();
    let mut counts = PartitionCounts::new();
    // For each topic whose count is not derived yet, the index of the subtopology that reads it.
    let mut waiting_readers = HashMap::new();
    let mut inputs = BinaryHeap::new();

    for (index, subtopology) in subtopologies.iter().enumerate() {
        for name in &subtopology.source_topics {
            inputs.push(KnownInput { count: source_partition_count(name), reading_subtopology: index });
        }
        for topic in &subtopology.repartition_source_topics {
            if topic.partitions == UNSPECIFIED_COUNT {
                waiting_readers.insert(topic.name.as_str(), index);
            } else {
                counts.insert(&topic.name, topic.partitions);
                inputs.push(KnownInput { count: topic.partitions, reading_subtopology: index });
            }
        }
    }

    pass_counts_downstream(subtopologies, inputs, waiting_readers, &mut counts);
    counts
}

/// Follows the topology from the known `inputs`, and adds a count for each topic of `waiting_readers` that it reaches.
///
/// The largest input is always followed next. So the first count that reaches a topic is its largest, even in a cycle.
fn pass_counts_downstream<'a>(
    subtopologies: &'a [Subtopology],
    mut inputs: BinaryHeap<KnownInput>,
    mut waiting_readers: HashMap<&'a str, usize>,
    counts: &mut PartitionCounts<'a>,
) {
    let mut has_passed_count_on = vec![false; subtopologies.len()];
    while let Some(KnownInput { count, reading_subtopology }) = inputs.pop() {
        if has_passed_count_on[reading_subtopology] {
            // The subtopology has another input that is at least as large.
            continue;
        }
        has_passed_count_on[reading_subtopology] = true;

        for sink in &subtopologies[reading_subtopology].repartition_sink_topics {
            let Some(next_reader) = waiting_readers.remove(sink.as_str()) else {
                // The topic has its count already, or no subtopology reads it.
                continue;
            };
            counts.insert(sink, count);
            inputs.push(KnownInput { count, reading_subtopology: next_reader });
        }
    }
}

struct JoinedTopics<'a> {
    /// Source topics, and repartition topics whose partition count the application has chosen.
    fixed_names: Vec<&'a str>,
    /// The other repartition topics, which can take any count.
    flexible_names: Vec<&'a str>,
}

fn joined_topics<'a>(subtopology: &'a Subtopology, group: &CopartitionGroup) -> JoinedTopics<'a> {
    // The group names its topics by their indexes in the subtopology's lists.
    let mut fixed_names: Vec<_> = group
        .source_topics
        .iter()
        .filter_map(|index| subtopology.source_topics.get(*index as usize))
        .map(|name| name.as_str())
        .collect();
    let mut flexible_names = Vec::new();
    for index in &group.repartition_source_topics {
        match subtopology.repartition_source_topics.get(*index as usize) {
            Some(topic) if topic.partitions == UNSPECIFIED_COUNT => flexible_names.push(topic.name.as_str()),
            Some(topic) => fixed_names.push(topic.name.as_str()),
            None => {}
        }
    }
    JoinedTopics { fixed_names, flexible_names }
}

/// Gives the flexible topics of a join the partition count of its fixed topics, or without those the largest count among
/// themselves. Fails if the fixed topics differ.
fn copartition<'a>(
    subtopology: &'a Subtopology,
    group: &CopartitionGroup,
    counts: &mut PartitionCounts<'a>,
    image: &CatalogImage,
) -> Result<(), Status> {
    let JoinedTopics { fixed_names, flexible_names } = joined_topics(subtopology, group);

    let fixed_count = common_fixed_count(fixed_names, counts)?;
    let common_count = fixed_count.or_else(|| largest_count(&flexible_names, counts, image));
    if let Some(count) = common_count {
        counts.extend(flexible_names.into_iter().map(|name| (name, count)));
    }
    Ok(())
}

/// The largest partition count of these topics. If a topic exists, its real count is used instead of the derived one.
fn largest_count(names: &[&str], counts: &PartitionCounts<'_>, image: &CatalogImage) -> Option<i32> {
    names.iter().filter_map(|&name| existing_count(image, name).or_else(|| counts.get(name).copied())).max()
}

/// The partition count that all these topics have, or `None` if none of them has a count. Fails if their counts differ.
fn common_fixed_count(fixed_names: Vec<&str>, counts: &PartitionCounts<'_>) -> Result<Option<i32>, Status> {
    let mut fixed_counts = BTreeMap::new();
    for name in fixed_names {
        if let Some(count) = counts.get(name) {
            fixed_counts.insert(name, *count);
        }
    }

    let Some(&first_count) = fixed_counts.values().next() else { return Ok(None) };
    if fixed_counts.values().any(|count| *count != first_count) {
        let entries: Vec<_> = fixed_counts.iter().map(|(name, count)| format!("{name}={count}")).collect();
        let topics = entries.join(", ");
        return Err(incorrectly_partitioned(format!(
            "Following topics do not have the same number of partitions: [{{{topics}}}]"
        )));
    }
    Ok(Some(first_count))
}

fn incorrectly_partitioned(detail: String) -> Status {
    StreamsStatus::IncorrectlyPartitionedTopics.with(detail)
}

/// Lists topics for a status, sorted and without duplicates. Returns `None` if there are none.
fn list_for_status<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    if names.is_empty() {
        return None;
    }
    if names.len() <= MAX_TOPICS_IN_STATUS {
        return Some(names.join(", "));
    }

    let (named, rest) = names.split_at(MAX_TOPICS_IN_STATUS);
    Some(format!("{} and {} additional topics", named.join(", "), rest.len()))
}
