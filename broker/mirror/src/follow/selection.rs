//! Which topics and groups a mirror's spec selects, and the local names of the topics.

use lockgate_catalog::{TopicName, topic_config};
use lockgate_coordinator::group::limits::MAX_NAME_BYTES;
use lockgate_extensions::{MirrorSpec, matches_pattern};
use lockgate_services::schemas::SCHEMAS_TOPIC;

use super::limits::MAX_PATTERNS;
use crate::source::printable;

/// Topics with the state of the source itself. Sources do not flag all of them as internal.
const INTERNAL_PREFIXES: [&str; 3] = ["__", "_confluent", "_redpanda"];

pub(super) fn has_wildcard(pattern: &str) -> bool {
    pattern.contains('*')
}

/// Whether one of the patterns, in which `*` stands for any text, describes the whole name.
pub(super) fn matches_any(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| matches_pattern(pattern, name))
}

fn is_internal(name: &str) -> bool {
    INTERNAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether the spec asks for this topic of the source.
pub(crate) fn selects(spec: &MirrorSpec, source_name: &str) -> bool {
    if source_name == SCHEMAS_TOPIC {
        // The schema registry's topic has to be selected explicitly, so that a wildcard cannot replace this cluster's schemas.
        return spec.schemas || spec.topics.iter().any(|name| name == SCHEMAS_TOPIC);
    }
    !is_internal(source_name)
        && matches_any(&spec.topics, source_name)
        && !matches_any(&spec.exclude_topics, source_name)
}

/// The selected topics that the spec names without a wildcard.
pub(super) fn named_topics(spec: &MirrorSpec) -> impl Iterator<Item = &str> {
    let names = spec.topics.iter().map(String::as_str).chain(spec.schemas.then_some(SCHEMAS_TOPIC));
    names.filter(|name| !has_wildcard(name) && selects(spec, name))
}

pub(super) fn local_name(spec: &MirrorSpec, source_name: &str) -> String {
    match spec.rename.get(source_name) {
        Some(name) => name.clone(),
        None if spec.schemas && source_name == SCHEMAS_TOPIC => SCHEMAS_TOPIC.to_owned(),
        None => format!("{}{source_name}", spec.topic_prefix),
    }
}

/// Checks all parts of a spec that select, name and configure topics and groups.
pub(crate) fn validate_spec(spec: &MirrorSpec) -> Result<(), String> {
    validate_patterns(spec)?;
    validate_names(spec)?;
    validate_stop_offsets(spec)?;

    let changes_names = !spec.rename.is_empty() || !spec.topic_prefix.is_empty();
    if spec.acls && changes_names {
        return Err(
            "acls excludes rename and topic_prefix: the source's ACLs would apply to other topics here".to_owned()
        );
    }

    for (name, value) in &spec.topic_configs {
        topic_config::validate(name, value).map_err(|error| format!("invalid topic_configs: {}", printable(&error)))?;
    }
    Ok(())
}

fn validate_patterns(spec: &MirrorSpec) -> Result<(), String> {
    let counts = [
        ("topics", spec.topics.len()),
        ("exclude_topics", spec.exclude_topics.len()),
        ("groups", spec.groups.len()),
        ("rename", spec.rename.len()),
    ];
    if let Some((field, count)) = counts.into_iter().find(|(_, count)| *count > MAX_PATTERNS) {
        return Err(format!("{field} has {count} entries, the limit is {MAX_PATTERNS}; use `*` or several mirrors"));
    }

    if spec.topics.is_empty() && !spec.schemas {
        return Err("topics is empty; name at least one topic, or `*` for all".to_owned());
    }
    for (field, patterns) in [("topics", &spec.topics), ("exclude_topics", &spec.exclude_topics)] {
        // A pattern is valid if it becomes a valid name with a letter in place of each wildcard.
        if let Some(pattern) = patterns.iter().find(|pattern| TopicName::parse(&pattern.replace('*', "x")).is_err()) {
            return Err(format!(
                "invalid entry '{}' in {field}: must be a topic name, in which `*` stands for any text",
                printable(pattern)
            ));
        }
    }
    if let Some(name) = spec.topics.iter().find(|name| is_internal(name)) {
        return Err(format!("'{name}' in topics is internal to the source and is never mirrored; remove it"));
    }

    if spec.groups.iter().any(|group| group.is_empty() || group.len() > MAX_NAME_BYTES) {
        return Err(format!("each entry of groups must have 1 to {MAX_NAME_BYTES} bytes"));
    }
    Ok(())
}

/// Checks `stop_at_offsets`, which has the offsets at which the copies of single partitions end.
fn validate_stop_offsets(spec: &MirrorSpec) -> Result<(), String> {
    for (key, offset) in &spec.stop_at_offsets {
        let is_valid_key =
            key.rsplit_once(':').is_some_and(|(topic, index)| selects(spec, topic) && is_partition_index(index));
        if *offset < 0 || !is_valid_key {
            return Err(format!(
                "invalid entry '{}' in stop_at_offsets: must be TOPIC:PARTITION of a selected topic, with an offset from 0 on",
                printable(key)
            ));
        }
    }
    Ok(())
}

/// Whether the text is a number without a sign or leading zeros.
fn is_partition_index(text: &str) -> bool {
    text.parse().is_ok_and(|index: i32| index >= 0 && index.to_string() == text)
}

fn validate_names(spec: &MirrorSpec) -> Result<(), String> {
    // A prefix is valid if one more letter makes it a valid name.
    TopicName::parse(&format!("{}x", spec.topic_prefix)).map_err(|_| {
        format!("invalid topic_prefix '{}': must be the beginning of a topic name", printable(&spec.topic_prefix))
    })?;

    for (from, to) in &spec.rename {
        for name in [from, to] {
            TopicName::parse(name).map_err(|error| format!("invalid name in rename: {error}"))?;
        }
        if !selects(spec, from) {
            return Err(format!("rename has topic '{from}', which the mirror does not select; add it to topics"));
        }
        if let Some((other, _)) = spec.rename.iter().find(|(other, name)| *name == to && *other != from) {
            return Err(format!("rename gives topics '{from}' and '{other}' the same name '{to}'"));
        }
    }

    if spec.schemas && spec.rename.contains_key(SCHEMAS_TOPIC) {
        return Err(format!(
            "the registry reads only {SCHEMAS_TOPIC}; to rename it, list it in topics instead of schemas"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    fn spec(topics: &[&str]) -> MirrorSpec {
        MirrorSpec { topics: strings(topics), ..MirrorSpec::default() }
    }

    #[test]
    fn all_short_patterns_agree_with_a_recursive_model() {
        fn model(pattern: &[u8], name: &[u8]) -> bool {
            match pattern.split_first() {
                None => name.is_empty(),
                Some((b'*', rest)) => (0..=name.len()).any(|skipped| model(rest, &name[skipped..])),
                Some((first, rest)) => name.first() == Some(first) && model(rest, &name[1..]),
            }
        }
        fn words(letters: &str, length: usize) -> Vec<String> {
            let shorter = if length == 0 { Vec::new() } else { words(letters, length - 1) };
            let longer = shorter.iter().flat_map(|word| letters.chars().map(move |letter| format!("{word}{letter}")));
            longer.chain([String::new()]).collect()
        }
        let names = words("aä", 5);
        for pattern in words("aä*", 5) {
            for name in &names {
                assert_eq!(
                    matches_pattern(&pattern, name),
                    model(pattern.as_bytes(), name.as_bytes()),
                    "{pattern} {name}"
                );
            }
        }
    }

    #[test]
    fn wildcard_selects_neither_internal_topics_nor_schemas() {
        let all = MirrorSpec { exclude_topics: strings(&["tmp-*"]), ..spec(&["*"]) };
        for name in ["orders", "_private", "app-counts-changelog", "app-words-repartition"] {
            assert!(selects(&all, name), "{name}");
        }
        for name in ["tmp-1", "__consumer_offsets", "__amazon_msk_canary", "_confluent-metrics", "_schemas"] {
            assert!(!selects(&all, name), "{name}");
        }
        assert!(selects(&MirrorSpec { schemas: true, ..all }, "_schemas") && selects(&spec(&["_schemas"]), "_schemas"));
    }

    #[test]
    fn prefix_applies_neither_to_renamed_topics_nor_to_the_registry() {
        let rename = [("a".to_owned(), "b".to_owned())].into();
        let spec = MirrorSpec { rename, topic_prefix: "old.".to_owned(), schemas: true, ..spec(&["*"]) };
        assert_eq!(["a", "c", "_schemas"].map(|name| local_name(&spec, name)), ["b", "old.c", "_schemas"]);
    }

    #[test]
    fn invalid_specs_name_their_field() {
        let map = |pairs: &[(&str, &str)]| pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
        assert_eq!(validate_spec(&MirrorSpec { groups: strings(&["a b*"]), ..spec(&["a", "b-*"]) }), Ok(()));
        for (spec, expected) in [
            (spec(&[]), "topics is empty"),
            (spec(&["orders.+"]), "'orders.+' in topics"),
            (spec(&["__consumer_offsets"]), "never mirrored"),
            (spec(&["a"; MAX_PATTERNS + 1]), "the limit is"),
            (MirrorSpec { exclude_topics: strings(&[""]), ..spec(&["*"]) }, "in exclude_topics"),
            (MirrorSpec { groups: strings(&[""]), ..spec(&["*"]) }, "entry of groups"),
            (MirrorSpec { topic_prefix: "a/".to_owned(), ..spec(&["*"]) }, "topic_prefix"),
            (MirrorSpec { rename: map(&[("b", "c")]), ..spec(&["a"]) }, "does not select"),
            (MirrorSpec { rename: map(&[("a", "*")]), ..spec(&["a"]) }, "name in rename"),
            (MirrorSpec { rename: map(&[("a", "c"), ("b", "c")]), ..spec(&["*"]) }, "the same name"),
            (MirrorSpec { rename: map(&[("_schemas", "c")]), schemas: true, ..spec(&[]) }, "reads only"),
            (MirrorSpec { topic_configs: map(&[("retention.ms", "x")]), ..spec(&["a"]) }, "topic_configs"),
        ] {
            let error = validate_spec(&spec).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }
}
