//! Which unlisted topics may be deleted. Topics that programs create for themselves are spared.

use std::collections::BTreeSet;

use lockgate_client::Admin;

use super::Report;
use super::topics::{ExistingTopic, describe};
use crate::failure::{CliError, CliResult};

/// Returns the topics to delete, and adds the spared ones to the report.
pub(super) async fn find(
    admin: &Admin,
    prefix: &str,
    listed_names: &BTreeSet<&str>,
    report: &mut Report,
) -> CliResult<Vec<String>> {
    let all_topics = admin.list_topics().await?;
    let names = all_topics.iter().filter(|topic| !topic.internal).map(|topic| topic.name.as_str());
    let unlisted_names: Vec<_> =
        names.clone().filter(|name| name.starts_with(prefix) && !listed_names.contains(name)).collect();

    // MirrorMaker creates `SOURCE.checkpoints.internal`, and names its copies `SOURCE.TOPIC`.
    let mirror_maker_prefixes: Vec<_> = names.filter_map(|name| name.strip_suffix("checkpoints.internal")).collect();
    let mirrored_names = mirrored_topics(admin).await?;

    let mut to_delete = Vec::new();
    for (name, topic) in describe(admin, &unlisted_names).await? {
        if mirrored_names.contains(&name) || mirror_maker_prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            report.spared.insert(name, "mirrored");
        } else if retried_topic(&name).is_some_and(|main_topic| listed_names.contains(main_topic)) {
            report.spared.insert(name, "retries");
        } else if let Some(reason) = reason_to_spare(&name, &topic) {
            report.spared.insert(name, reason);
        } else {
            to_delete.push(name);
        }
    }
    Ok(to_delete)
}

async fn mirrored_topics(admin: &Admin) -> CliResult<BTreeSet<String>> {
    if !admin.is_lockgate().await? {
        return Ok(BTreeSet::new());
    }

    let mirrors = admin.list_mirrors().await.map_err(|error| {
        CliError::Text(format!("To spare mirrored topics, remove_unlisted needs Describe on the cluster. {error}"))
    })?;
    Ok(mirrors.into_iter().flat_map(|mirror| mirror.topics).map(|topic| topic.name).collect())
}

/// If `name` is a retry topic of Spring, the name of its main topic. Spring appends `-retry`, and then a delay, an index
/// or both.
fn retried_topic(name: &str) -> Option<&str> {
    let (topic, numbers) = name.rsplit_once("-retry")?;
    let is_numbered = numbers.starts_with('-') && numbers.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit());
    if numbers.is_empty() || is_numbered { Some(topic) } else { None }
}

fn reason_to_spare(name: &str, topic: &ExistingTopic) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    let ends_with = |suffixes: &[&str]| suffixes.iter().any(|suffix| name.ends_with(suffix));
    let has_config =
        |key: &str, value| topic.configs.iter().any(|config| config.name == key && config.has_value(value));

    let is_connect_topic = ends_with(&["-configs", "-offsets", "-status"]) && has_config("cleanup.policy", "compact");
    if name.starts_with('_') || name.ends_with(".internal") || is_connect_topic {
        return Some("internal");
    }

    let is_foreign_key_join_topic = name.contains("-subscription-") && name.ends_with("-topic");
    if ends_with(&["-changelog", "-repartition"]) || is_foreign_key_join_topic {
        return Some("Kafka Streams");
    }

    let has_dead_letter_name = name.split(['.', '-', '_']).any(|word| matches!(word, "dlq" | "dlt"));
    if has_dead_letter_name || has_config("errors.deadletterqueue.group.enable", "true") {
        return Some("dead letters");
    }
    None
}
