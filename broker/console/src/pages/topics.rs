//! The list of topics, and a topic's partitions and configuration.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use askama::Template;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_client::admin::{ConfigEntry, ConfigResource, ConfigSource, OffsetSpec, TopicPartition};
use lockgate_client::typed;
use lockgate_services::acknowledgement::advice::Advice;

use super::Page;
use super::topic_head::TopicHead;
use crate::changes::{may_lose_records, partitions_of};
use crate::context::{BrokerAnswers, PageContext, all_succeeded, is_internal};
use crate::queries::{Query, TopicLoad, may_see_load};
use crate::render::{bytes, count, link};
use crate::view::{Action, Paging, Search, View};

struct TopicLoads {
    loads: HashMap<String, TopicLoad>,
    notes: Vec<String>,
}

/// The load of all topics, or `only` of one, summed over the brokers.
async fn loads(context: &PageContext, only: Option<String>) -> TopicLoads {
    let BrokerAnswers { answers, notes } = context.ask_all::<HashMap<String, TopicLoad>>(&Query::Topics { only }).await;
    let mut sums: HashMap<_, TopicLoad> = HashMap::new();
    for (topic, load) in answers.into_iter().flat_map(|(_, loads)| loads) {
        let sum = sums.entry(topic).or_default();
        sum.stored_bytes += load.stored_bytes;
        sum.produced_bytes_per_second += load.produced_bytes_per_second;
        sum.fetched_bytes_per_second += load.fetched_bytes_per_second;
    }
    TopicLoads { loads: sums, notes }
}

/// The advice of all brokers in words.
async fn advice(context: &PageContext, topic: &str) -> Vec<String> {
    let answers = context.ask_all::<Vec<Advice>>(&Query::Advice { topic: topic.to_owned() }).await.answers;
    let all: BTreeSet<_> = answers.into_iter().flat_map(|(_, advice)| advice).collect();
    all.into_iter().map(|advice| advice_text(advice).to_owned()).collect()
}

fn advice_text(advice: Advice) -> &'static str {
    match advice {
        Advice::SmallBatches => {
            "Producers are limited by small batches: they wait for the bucket with few small requests at a time. Raise \
             their batch.size, for example to 1000000, or set the topic's config acknowledge to journal."
        }
        Advice::JournalCheaper => {
            "This topic would be cheaper with the config acknowledge=journal: its writes to the bucket cost more than \
             copies to other brokers would. Its newest records would then be lost if three brokers fail together."
        }
        Advice::BucketCheaper => {
            "This topic would be cheaper with the config acknowledge=bucket: its copies to other zones cost more than \
             writes to the bucket would. Its producers would then wait longer, and need large batches."
        }
    }
}

#[derive(Template)]
#[template(path = "topics.html")]
struct Topics<'a> {
    search: Search,
    columns: [Column; 3],
    topics: Vec<TopicRow<'a>>,
    paging: Paging,
}

struct Column {
    name: &'static str,
    is_sorted: bool,
}

struct TopicRow<'a> {
    name: &'a str,
    partitions: String,
    load: Option<LoadCells>,
    readable: bool,
}

struct LoadCells {
    bytes: String,
    produced: String,
    fetched: String,
}

impl From<TopicLoad> for LoadCells {
    fn from(load: TopicLoad) -> Self {
        Self {
            bytes: bytes(load.stored_bytes),
            produced: bytes(load.produced_bytes_per_second),
            fetched: bytes(load.fetched_bytes_per_second),
        }
    }
}

pub(super) async fn list(context: &PageContext) -> Page {
    let TopicLoads { loads, notes } = loads(context, None).await;
    let load_of = |name: &str| loads.get(name).copied().unwrap_or_default();
    let topics = context.access.image().topics.values().map(|topic| (topic.name.as_str(), topic.partitions));
    let mut topics: Vec<_> =
        topics.filter(|(name, _)| context.matches(name) && context.may_on_topic(Operation::Describe, name)).collect();

    let sort = context.request.field("sort");
    match sort {
        "size" => topics.sort_by_cached_key(|(name, _)| Reverse(load_of(name).stored_bytes as i64)),
        "produced" => topics.sort_by_cached_key(|(name, _)| Reverse(load_of(name).produced_bytes_per_second as i64)),
        "fetched" => topics.sort_by_cached_key(|(name, _)| Reverse(load_of(name).fetched_bytes_per_second as i64)),
        // Internal topics come last.
        _ => topics.sort_by_key(|(name, _)| name.starts_with('_')),
    }

    let (topics, paging) = context.page_of(&topics)?;
    let rows = topics.iter().map(|&(name, partitions)| TopicRow {
        name,
        partitions: count(partitions.into()),
        load: may_see_load(&context.access, name).then(|| load_of(name).into()),
        readable: context.may_on_topic(Operation::Read, name),
    });

    let may_create =
        context.may_on_cluster(Operation::Create) || context.access.allows_any(Operation::Create, ResourceType::Topic);
    let columns = ["size", "produced", "fetched"].map(|name| Column { name, is_sorted: name == sort });
    let content = Topics { search: context.search(), columns, topics: rows.collect(), paging };
    let create = Action::new("Create a topic", link("change", [("kind", "create-topic")]));
    Ok(View::new("Topics", &content).live().notes(notes).action_if(may_create, create).into())
}

#[derive(Template)]
#[template(path = "topic.html")]
struct TopicDetails<'a> {
    head: TopicHead,
    load: Option<LoadCells>,
    partitions: Vec<PartitionRow>,
    paging: Paging,
    configs: Vec<ConfigRow<'a>>,
    may_configure: bool,
}

struct PartitionRow {
    index: i32,
    leader: String,
    size: String,
    /// `None` if the leader has not answered.
    offsets: Option<PartitionOffsets>,
}

#[derive(Clone, Copy)]
struct PartitionOffsets {
    first: i64,
    end: i64,
}

struct ConfigRow<'a> {
    name: &'a str,
    value: &'a str,
    rank: ConfigRank,
    /// The remark beside the value: its default, or where it comes from.
    remark: String,
    has_effect: bool,
}

/// Where a config's value comes from, in the order of the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ConfigRank {
    /// It is set on the topic.
    Own,
    /// It is the cluster's value, which differs from the built-in default.
    Inherited,
    Default,
}

/// Lists the offsets of each partition whose leader answers.
async fn offsets(context: &PageContext, partitions: &[TopicPartition]) -> HashMap<i32, PartitionOffsets> {
    let first_offsets = context.admin.list_offsets(partitions, OffsetSpec::Earliest).await.unwrap_or_default();
    // A leader that has not answered is not waited for a second time.
    let available_partitions: Vec<_> =
        first_offsets.iter().filter(|(_, first)| first.is_ok()).map(|(partition, _)| partition.clone()).collect();
    let end_offsets = context.admin.list_offsets(&available_partitions, OffsetSpec::Latest).await.unwrap_or_default();

    let mut offsets = HashMap::new();
    for (partition, end) in end_offsets {
        if let Some(Ok(first)) = first_offsets.get(&partition)
            && let Ok(end) = end
        {
            offsets.insert(partition.partition, PartitionOffsets { first: *first, end });
        }
    }
    offsets
}

pub(super) fn missing_partitions(number: usize) -> String {
    let partitions = if number == 1 { "1 partition".to_owned() } else { format!("{number} partitions") };
    format!(
        "The offsets of {partitions} are not available. If a broker is down, another one takes over its partitions."
    )
}

pub(super) async fn details(context: &PageContext) -> Page {
    let topic = context.topic(Operation::Describe)?;
    let name = topic.name.as_str();
    let partitions = partitions_of(&topic);
    let (partitions, paging) = context.page_of(&partitions)?;

    let (TopicLoads { loads, mut notes }, advice, head, offsets) = tokio::join!(
        loads(context, Some(name.to_owned())),
        advice(context, name),
        TopicHead::new(context, &topic),
        offsets(context, partitions),
    );
    if offsets.len() < partitions.len() {
        notes.push(missing_partitions(partitions.len() - offsets.len()));
    }
    notes.extend(advice);

    let mut rows = Vec::new();
    for &TopicPartition { partition: index, .. } in partitions {
        let leader = context.services.cluster.leader_of(&topic, index);
        rows.push(PartitionRow {
            index,
            leader: leader.map_or_else(|| "none".to_owned(), |leader| leader.id.to_string()),
            size: head.partition_bytes.get(&index).map_or("–".to_owned(), |size| bytes(*size as f64)),
            offsets: offsets.get(&index).copied(),
        });
    }

    let mut config_entries = Vec::new();
    if context.may_on_topic(Operation::DescribeConfigs, name) {
        let described = context.admin.describe_configs(&[ConfigResource::Topic(name.to_owned())]).await?;
        for (_, entries) in all_succeeded(described)? {
            config_entries.extend(entries);
        }
    }
    let mut configs: Vec<_> = config_entries.iter().map(config_row).collect();
    // The topic's own configs come first. Within a rank, configs without an effect come last.
    configs.sort_by_key(|config| (config.rank, !config.has_effect));

    let content = TopicDetails {
        head,
        load: may_see_load(&context.access, name).then(|| loads.get(name).copied().unwrap_or_default().into()),
        partitions: rows,
        paging,
        configs,
        may_configure: context.may_on_topic(Operation::AlterConfigs, name),
    };

    let preview = |kind| link("change", [("kind", kind), ("preview", "1"), ("topic", name)]);
    let add = link("change", [("kind", "add-partitions"), ("topic", name)]);
    let may = |operation| !is_internal(name) && context.may_on_topic(operation, name);
    let may_delete = may(Operation::Delete);
    let may_empty = may_delete && may_lose_records(context, &topic);
    let view = View::new(name, &content)
        .live()
        .notes(notes)
        .action_if(may(Operation::Alter), Action::new("Add partitions", add))
        .action_if(may_empty, Action::destructive("Empty the topic", preview("empty-topic")))
        .action_if(may_delete, Action::destructive("Delete the topic", preview("delete-topic")));
    Ok(view.into())
}

fn config_row(entry: &ConfigEntry) -> ConfigRow<'_> {
    let definition = lockgate_catalog::topic_config::find(&entry.name);
    let value = entry.value.as_deref().unwrap_or_default();
    let has_effect = definition.is_none_or(|config| !config.doc.starts_with("No effect"));

    let (rank, remark) = if entry.source == ConfigSource::Topic {
        // Synonyms are the config's values at all levels. The first from another level would apply without this one.
        let inherited = entry.synonyms.iter().find(|synonym| synonym.source != entry.source);
        let default =
            inherited.and_then(|synonym| synonym.value.as_deref()).or(definition.map(|config| config.default));
        (ConfigRank::Own, format!("default: {}", with_unit(&entry.name, default.unwrap_or_default())))
    } else if definition.is_some_and(|config| config.default != value) {
        (ConfigRank::Inherited, "from the cluster".to_owned())
    } else {
        (ConfigRank::Default, String::new())
    };
    ConfigRow { name: &entry.name, value, rank, remark, has_effect }
}

fn with_unit(name: &str, value: &str) -> String {
    // This includes counts such as `flush.messages`, which have no unit.
    if value.parse() == Ok(i64::MAX) {
        return "unlimited".to_owned();
    }
    typed::with_unit(name, value).unwrap_or_else(|| value.to_owned())
}
