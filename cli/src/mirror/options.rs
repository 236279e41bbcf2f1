//! The flags that say what a mirror copies.

use clap::{Args, ValueEnum};
use lockgate_client::admin::MirrorSpec;
use lockgate_client::time_argument::TimeArgument;

use crate::config::{config_entry, key_value};

#[derive(Debug, Args)]
#[command(next_help_heading = "What to copy")]
pub(super) struct MirrorOptions {
    /// Topic at the source, in which * stands for any text; repeatable
    #[arg(long = "topic", value_name = "PATTERN")]
    topics: Vec<String>,
    /// Topics to leave out; repeatable
    #[arg(long = "exclude-topic", value_name = "PATTERN")]
    exclude_topics: Vec<String>,
    /// Groups whose offsets are copied; repeatable. A new mirror copies all by default
    #[arg(long = "group", value_name = "PATTERN")]
    groups: Vec<String>,
    /// Copy the offsets of no group
    #[arg(long, conflicts_with = "groups")]
    pub(super) no_groups: bool,
    /// Copy the schema registry's topic _schemas, with its ids
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    schemas: Option<bool>,
    /// Another name for one topic in this cluster; repeatable
    #[arg(long, value_name = "SOURCE=LOCAL", value_parser = key_value)]
    rename: Vec<(String, String)>,
    /// Text before the name of each topic that is not renamed
    #[arg(long, value_name = "TEXT")]
    topic_prefix: Option<String>,
    /// Also follow a lower retention of the source, and its deletions of records; not for a standby
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    follow_retention: Option<bool>,
    /// Config of the copies that replaces the source's; repeatable
    #[arg(long = "config", value_name = "KEY=VALUE", value_parser = config_entry)]
    configs: Vec<(String, String)>,
    /// Follow the source's ACLs, except those on the cluster
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    acls: Option<bool>,
    /// Follow the source's ACLs on the cluster, by which it can make anyone an administrator here
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    cluster_acls: Option<bool>,
    /// Follow the source's quotas
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    quotas: Option<bool>,
    /// Follow the users of a Lockgate source with their passwords; needs TLS, and --from URL or a super user there
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    users: Option<bool>,
    /// End this partition of the source before an offset; repeatable. The others end at --stop-at, or else now
    #[arg(long, value_name = "TOPIC:PARTITION=OFFSET", value_parser = stop_offset)]
    stop_at_offset: Vec<(String, i64)>,
    /// End each partition before its first later record, without transactions that commit later: a time such as 2026-01-31T14:00:00Z, or an age such as 15m
    #[arg(long, value_name = "TIME")]
    stop_at: Option<TimeArgument>,
    /// Limit for reading from the source, for all brokers together
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
    max_bytes_per_second: Option<u64>,
    /// Refuse to delete the mirror
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    deletion_protection: Option<bool>,
}

impl MirrorOptions {
    /// Overwrites each setting whose flag was given, and keeps the others.
    pub(super) fn apply(&self, spec: &mut MirrorSpec, now_ms: i64) {
        replace_list(&mut spec.topics, &self.topics);
        replace_list(&mut spec.exclude_topics, &self.exclude_topics);
        replace_list(&mut spec.groups, &self.groups);
        if self.no_groups {
            spec.groups.clear();
        }
        replace_list(&mut spec.rename, &self.rename);
        replace_list(&mut spec.topic_configs, &self.configs);
        replace_list(&mut spec.stop_at_offsets, &self.stop_at_offset);
        if let Some(prefix) = &self.topic_prefix {
            spec.topic_prefix.clone_from(prefix);
        }

        spec.acls = self.acls.unwrap_or(spec.acls);
        spec.cluster_acls = self.cluster_acls.unwrap_or(spec.cluster_acls);
        spec.quotas = self.quotas.unwrap_or(spec.quotas);
        spec.users = self.users.unwrap_or(spec.users);
        spec.schemas = self.schemas.unwrap_or(spec.schemas);
        spec.follow_retention = self.follow_retention.unwrap_or(spec.follow_retention);

        spec.stop_at_ms = self.stop_at.map(|time| time.time_ms(now_ms)).or(spec.stop_at_ms);
        spec.max_bytes_per_second = self.max_bytes_per_second.or(spec.max_bytes_per_second);
        spec.deletion_protection = self.deletion_protection.unwrap_or(spec.deletion_protection);
    }
}

/// Parses `TOPIC:PARTITION=OFFSET` into the text `TOPIC:PARTITION` and the offset.
fn stop_offset(text: &str) -> Result<(String, i64), &'static str> {
    if let Some((partition, offset)) = text.split_once('=')
        && let Ok(offset) = offset.parse()
    {
        return Ok((partition.to_owned(), offset));
    }
    Err("expected a topic, a partition and an offset, such as orders:0=1500")
}

pub(super) fn replace_list<T: Clone, L: FromIterator<T>>(list: &mut L, given: &[T]) {
    if !given.is_empty() {
        *list = given.iter().cloned().collect();
    }
}

/// A setting that no value of its flag removes.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Setting {
    ExcludeTopic,
    Group,
    Rename,
    Config,
    StopAt,
    StopAtOffset,
    MaxBytesPerSecond,
}

impl Setting {
    pub(super) fn clear(self, spec: &mut MirrorSpec) {
        match self {
            Self::ExcludeTopic => spec.exclude_topics.clear(),
            Self::Group => spec.groups.clear(),
            Self::Rename => spec.rename.clear(),
            Self::Config => spec.topic_configs.clear(),
            Self::StopAt => spec.stop_at_ms = None,
            Self::StopAtOffset => spec.stop_at_offsets.clear(),
            Self::MaxBytesPerSecond => spec.max_bytes_per_second = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: MirrorOptions,
    }

    fn apply(spec: &mut MirrorSpec, flags: &str) {
        Line::parse_from(["mirror"].into_iter().chain(flags.split_whitespace())).options.apply(spec, 100_000);
    }

    #[test]
    fn flags_replace_their_own_settings_only() {
        let mut spec = MirrorSpec::default();
        let all = "--topic a --topic b* --exclude-topic bx --group * --schemas --rename a=c --topic-prefix p. \
            --follow-retention --config retention.ms=1 --stop-at 1m --max-bytes-per-second 7 --deletion-protection \
            --stop-at-offset a:0=5 --acls --cluster-acls --quotas --users";
        apply(&mut spec, all);
        let created = MirrorSpec {
            source: Default::default(),
            topics: vec!["a".into(), "b*".into()],
            exclude_topics: vec!["bx".into()],
            groups: vec!["*".into()],
            schemas: true,
            rename: [("a".into(), "c".into())].into(),
            topic_prefix: "p.".into(),
            follow_retention: true,
            topic_configs: [("retention.ms".into(), "1".into())].into(),
            stop_at_ms: Some(40_000),
            max_bytes_per_second: Some(7),
            deletion_protection: true,
            stop_at_offsets: [("a:0".into(), 5)].into(),
            acls: true,
            cluster_acls: true,
            quotas: true,
            users: true,
        };
        assert_eq!(spec, created);
        apply(&mut spec, "--topic d --deletion-protection=false");
        assert_eq!(spec, MirrorSpec { topics: vec!["d".into()], deletion_protection: false, ..created });

        for setting in Setting::value_variants() {
            setting.clear(&mut spec);
        }
        apply(&mut spec, "--schemas=false --follow-retention=false --topic-prefix=");
        apply(&mut spec, "--acls=false --cluster-acls=false --quotas=false --users=false");
        assert_eq!(spec, MirrorSpec { topics: vec!["d".into()], ..MirrorSpec::default() });
    }
}
