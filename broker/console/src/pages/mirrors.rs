//! The list of mirrors, and a mirror's topics with their lag.

use askama::Template;
use lockgate_client::admin::{MirrorLag, MirrorState, MirrorStatus, MirrorTopicStatus, mirror_lag, mirror_source_name};

use super::Page;
use crate::context::PageContext;
use crate::render::{count, duration};
use crate::view::{Paging, Search, View};

const UNKNOWN: &str = "–";
/// This is as in `lockgate.rules.yml`.
const ALERT_LAG_SECONDS: u64 = 300;

/// Sends no request in a cluster without mirrors.
pub(super) async fn mirror_statuses(context: &PageContext) -> lockgate_client::Result<Vec<MirrorStatus>> {
    if context.access.image().mirrors.is_empty() { Ok(Vec::new()) } else { context.admin.list_mirrors().await }
}

pub(super) fn alert_names(mirror: &MirrorStatus) -> impl Iterator<Item = &'static str> {
    let mut alert_names = Vec::new();
    if mirror_lag(mirror).seconds.is_some_and(|seconds| seconds > ALERT_LAG_SECONDS) {
        alert_names.push("LockgateMirrorLagging");
    }
    if mirror.topics.iter().any(|topic| topic.state == MirrorState::Stopped) {
        alert_names.push("LockgateMirrorStopped");
    }
    alert_names.into_iter()
}

#[derive(Template)]
#[template(path = "mirrors.html")]
struct Mirrors<'a> {
    search: Search,
    mirrors: Vec<Summary<'a>>,
    paging: Paging,
}

#[derive(Template)]
#[template(path = "mirror.html")]
struct MirrorDetails<'a> {
    mirror: Summary<'a>,
    topics: Vec<TopicRow<'a>>,
    paging: Paging,
}

struct Summary<'a> {
    name: &'a str,
    state: &'a str,
    source: String,
    topics: String,
    groups: String,
    lag: Lag,
    problems: String,
}

struct TopicRow<'a> {
    name: &'a str,
    source_name: &'a str,
    state: &'a str,
    exists: bool,
    partitions: String,
    lag: Lag,
    notes: Vec<String>,
}

struct Lag {
    records: String,
    time: String,
}

pub(super) async fn list(context: &PageContext) -> Page {
    let mut mirrors = context.admin.list_mirrors().await?;
    mirrors.retain(|mirror| context.matches(&mirror.name));
    let (mirrors, paging) = context.page_of(&mirrors)?;
    let content = Mirrors { search: context.search(), mirrors: mirrors.iter().map(summary).collect(), paging };
    Ok(View::new("Mirrors", &content).live().into())
}

pub(super) async fn details(context: &PageContext) -> Page {
    let mut mirror = context.admin.mirror_status(context.request.field("mirror")).await?;
    // Topics with a problem come first, so that they are on the first page.
    mirror.topics.sort_by_key(|topic| !has_problem(topic));
    let (topics, paging) = context.page_of(&mirror.topics)?;
    Ok(details_view(&mirror, topics, paging).into())
}

fn details_view(mirror: &MirrorStatus, topics: &[MirrorTopicStatus], paging: Paging) -> View {
    let notes = mirror.error.iter().chain(&mirror.warnings).cloned().collect();
    let content = MirrorDetails { mirror: summary(mirror), topics: topics.iter().map(topic_row).collect(), paging };
    View::new(&mirror.name, &content).live().notes(notes)
}

fn has_problem(topic: &MirrorTopicStatus) -> bool {
    matches!(topic.state, MirrorState::Stopped | MirrorState::Skipped) || topic.diverged.is_some()
}

fn lag(records: Option<i64>, seconds: Option<u64>) -> Lag {
    let unknown = || UNKNOWN.to_owned();
    Lag { records: records.map_or_else(unknown, count), time: seconds.map_or_else(unknown, duration) }
}

fn summary(mirror: &MirrorStatus) -> Summary<'_> {
    let topics = mirror.topics.iter().filter(|topic| topic.state != MirrorState::Skipped).count();
    let mut problems = mirror.topics.iter().filter(|topic| has_problem(topic)).count();
    if mirror.error.is_some() {
        problems += 1;
    }
    let MirrorLag { records: lag_records, seconds: lag_seconds } = mirror_lag(mirror);

    Summary {
        name: &mirror.name,
        state: mirror.state.name(),
        source: mirror_source_name(&mirror.spec.source),
        topics: count(topics as i64),
        // The brokers count the groups only while they copy them.
        groups: if mirror.state.is_final() { UNKNOWN.to_owned() } else { count(mirror.groups as i64) },
        lag: lag(lag_records, lag_seconds),
        problems: count(problems as i64),
    }
}

fn topic_row(topic: &MirrorTopicStatus) -> TopicRow<'_> {
    let error = topic.partitions.iter().find_map(|partition| partition.error.clone());
    let diverged = topic.diverged.as_ref().map(|diverged| {
        format!("{} has diverged from the source; `lockgate mirror status` lists its own records.", diverged.name)
    });
    TopicRow {
        name: &topic.name,
        source_name: &topic.source_name,
        state: topic.state.name(),
        exists: topic.state != MirrorState::Skipped,
        partitions: count(topic.partition_count.into()),
        lag: lag(topic.lag_records, topic.lag_seconds),
        notes: [topic.reason.clone(), error, diverged].into_iter().flatten().collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::PageResponse;
    use crate::view::Frame;

    fn list_html(mirror: &MirrorStatus) -> String {
        Mirrors { search: Search::default(), mirrors: vec![summary(mirror)], paging: Paging::default() }.to_string()
    }

    fn details_html(mirror: &MirrorStatus) -> String {
        let view = details_view(mirror, &mirror.topics, Paging::default());
        let PageResponse::Html { body, .. } = Frame::default().page(200, &view) else { panic!("not a page") };
        body
    }

    fn status(json: serde_json::Value) -> MirrorStatus {
        serde_json::from_value(json).expect("a status")
    }

    #[test]
    fn both_pages_show_the_lag_in_records_and_time() {
        let mirror =
            status(json!({"name": "old", "topics": [{"name": "orders", "lag_records": 1_200, "lag_seconds": 180}]}));

        for body in [list_html(&mirror), details_html(&mirror)] {
            assert!(body.contains("1,200") && body.contains("3m"), "{body}");
        }
    }

    #[test]
    fn both_pages_escape_the_sources_text() {
        let mirror = status(json!({
            "name": "old", "error": "<b>down", "spec": {"source": {"bootstrap_servers": ["<b>:1"]}},
            "topics": [{"name": "taken", "state": "skipped", "reason": "<b>exists"}],
        }));

        for body in [list_html(&mirror), details_html(&mirror)] {
            assert!(!body.contains("<b>"), "{body}");
        }
        assert!(details_html(&mirror).contains("exists"));
    }

    #[test]
    fn skipped_topic_has_no_link() {
        let mirror =
            status(json!({"name": "old", "topics": [{"name": "orders"}, {"name": "taken", "state": "skipped"}]}));

        let body = details_html(&mirror);

        assert!(body.contains("topic=orders") && !body.contains("topic=taken"), "{body}");
    }
}
