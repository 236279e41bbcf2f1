//! Limits of the topics, groups and access rights that a mirror follows. Most of them bound the memory that a source can fill here.

/// Maximum number of entries in each of `topics`, `exclude_topics`, `groups` and `rename`. Every broker keeps the spec in memory.
pub(super) const MAX_PATTERNS: usize = 1_000;
/// Maximum number of topics of one mirror, skipped ones included.
pub(super) const MAX_TOPICS: usize = 20_000;
/// Maximum number of groups whose offsets one mirror copies. Each takes a request to the source in each round.
pub(super) const MAX_GROUPS: usize = 20_000;
/// Length of a config value that is copied (bytes). Valid ones are numbers, words and class names.
pub(super) const MAX_CONFIG_VALUE_BYTES: usize = 256;
/// Topics whose configs are compared in one round, and that are created or changed together. A source describes about 35
/// configs for each.
pub(super) const TOPICS_AT_ONCE: usize = 200;
/// Groups whose offsets are read concurrently.
pub(super) const GROUPS_AT_ONCE: usize = 16;
/// Offsets that are collected before they are stored (bytes, about).
pub(super) const OFFSET_BATCH_BYTES: usize = 16 << 20;
/// Offsets in one request between brokers (bytes, about). JSON's escapes can make it six times as large.
pub(super) const OFFSET_REQUEST_BYTES: usize = 512 << 10;
/// Warnings of a round that the status shows.
pub(super) const MAX_WARNINGS: usize = 20;
/// Groups whose stale offsets are removed at a time. Each takes two requests to the source.
pub(super) const STALE_GROUPS_AT_ONCE: usize = 500;
pub(super) const ACCESS_ENTRIES_PER_CHANGE: usize = 2_000;
pub(super) const MAX_NAMES_PER_WARNING: usize = 5;
