//! The head of a topic's pages: tabs, records, size and retention.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use askama::Template;
use askama::filters::HtmlSafe;
use futures_util::future::join_all;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_common::duration;

use crate::context::PageContext;
use crate::limits::TOPIC_HEAD_TIMEOUT;
use crate::queries::{Query, TopicSize, may_see_load};
use crate::render::{bytes, count};

#[derive(Template)]
#[template(path = "topic_head.html")]
pub(super) struct TopicHead {
    pub(super) topic: String,
    tabs: Vec<Tab>,
    records: String,
    /// Size and retention are `None` if the user may not see them.
    size: Option<String>,
    retention: Option<String>,
    pub(super) partition_bytes: BTreeMap<i32, u64>,
}

impl HtmlSafe for TopicHead {}

struct Tab {
    path: &'static str,
    label: &'static str,
    is_current: bool,
}

impl TopicHead {
    pub(super) async fn new(context: &PageContext, topic: &Topic) -> Self {
        let size = size(context, topic).await;
        let name = topic.name.as_str();
        // The sums are lower bounds if a leader has not answered.
        let bound = if size.partitions < topic.partitions { "at least " } else { "" };

        Self {
            topic: name.to_owned(),
            tabs: tabs(context, name),
            records: format!("{bound}{}", count(size.offsets)),
            size: may_see_load(&context.access, name).then(|| format!("{bound}{}", bytes(size.bytes as f64))),
            retention: retention_of(context, topic),
            partition_bytes: size.partition_bytes,
        }
    }
}

fn tabs(context: &PageContext, name: &str) -> Vec<Tab> {
    let tab = |path, label| Tab { path, label, is_current: path == context.request.path };

    let mut tabs = Vec::new();
    if context.may_on_topic(Operation::Read, name) {
        tabs.push(tab("records", "Records"));
    }
    if context.may_write(name) {
        tabs.push(tab("produce", "Produce"));
    }
    tabs.push(tab("consumers", "Consumers"));
    tabs.push(tab("topic", "Details"));
    if context.may_on_cluster(Operation::Describe) {
        tabs.push(tab("topic-access", "Access"));
    }
    tabs
}

/// The topic's size, summed over the leaders that answer in time.
async fn size(context: &PageContext, topic: &Topic) -> TopicSize {
    let leaders: BTreeSet<i32> =
        (0..topic.partitions).filter_map(|index| Some(context.services.cluster.leader_of(topic, index)?.id)).collect();
    let query = Query::TopicSize { topic: topic.name.to_string() };
    let requests = leaders
        .into_iter()
        .map(|leader| tokio::time::timeout(TOPIC_HEAD_TIMEOUT, context.ask::<TopicSize>(leader, &query)));
    let answers = join_all(requests).await;

    let mut sum = TopicSize::default();
    for answer in answers {
        let Ok(Ok(size)) = answer else { continue };
        sum.partitions += size.partitions;
        sum.offsets = sum.offsets.saturating_add(size.offsets);
        sum.bytes += size.bytes;
        sum.partition_bytes.extend(size.partition_bytes);
    }
    sum
}

/// The topic's retention in words, if the user may see its configs.
fn retention_of(context: &PageContext, topic: &Topic) -> Option<String> {
    if !context.may_on_topic(Operation::DescribeConfigs, topic.name.as_str()) {
        return None;
    }

    // A limit of -1, which means unlimited, becomes `None`.
    let limit = |name| context.config_of(topic, name).parse::<u64>().ok();
    Some(retention(&context.config_of(topic, "cleanup.policy"), limit("retention.ms"), limit("retention.bytes")))
}

fn retention(policy: &str, time_ms: Option<u64>, size: Option<u64>) -> String {
    let mut limits = Vec::new();
    if let Some(time_ms) = time_ms {
        limits.push(duration::format(Duration::from_millis(time_ms)));
    }
    if let Some(size) = size {
        limits.push(format!("{} per partition", bytes(size as f64)));
    }

    let mut parts = Vec::new();
    if policy.contains("compact") {
        parts.push("compacted".to_owned());
    }
    if policy.contains("delete") && !limits.is_empty() {
        parts.push(limits.join(" or "));
    }
    if parts.is_empty() { "unlimited".to_owned() } else { parts.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_names_only_the_limits_that_apply() {
        for (policy, time_ms, size, expected) in [
            ("delete", Some(604_800_000), None, "7d"),
            ("delete", Some(5_400_000), Some(1 << 30), "1h 30m or 1.0 GiB per partition"),
            ("delete", None, None, "unlimited"),
            ("", Some(1_000), None, "unlimited"),
            ("compact", Some(1_000), None, "compacted"),
            ("compact,delete", Some(1_500), None, "compacted, 1s 500ms"),
        ] {
            assert_eq!(retention(policy, time_ms, size), expected);
        }
    }
}
