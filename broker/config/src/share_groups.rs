//! Checks of the section `[share_groups]`.
//!
//! Some configs of a share group have three settings here: `KEY` is the default for all groups, and `min_KEY` and `max_KEY`
//! bound the value that a single group may have instead.

use std::ops::RangeInclusive;

use lockgate_catalog::share_config::ShareGroupSettings;

use super::validate::ConfigProblems;

const POSITIVE: RangeInclusive<u32> = 1..=i32::MAX as u32;
const MAX_MEMBERS: usize = 1_000;

/// The values that Kafka accepts for the settings `KEY`, `min_KEY` and `max_KEY`.
struct ValidRanges {
    key: &'static str,
    default: RangeInclusive<u32>,
    min: RangeInclusive<u32>,
    max: RangeInclusive<u32>,
}

/// The entries are in the order of [`ShareGroupSettings::bounded`].
const RANGES: [ValidRanges; 5] = [
    ValidRanges { key: "session_timeout_ms", default: POSITIVE, min: POSITIVE, max: POSITIVE },
    ValidRanges { key: "heartbeat_interval_ms", default: POSITIVE, min: POSITIVE, max: POSITIVE },
    ValidRanges {
        key: "record_lock_duration_ms",
        default: 1_000..=3_600_000,
        min: 1_000..=30_000,
        max: 30_000..=3_600_000,
    },
    ValidRanges { key: "delivery_count_limit", default: 2..=10, min: 2..=5, max: 5..=25 },
    ValidRanges { key: "partition_max_record_locks", default: 100..=10_000, min: 100..=2_000, max: 2_000..=10_000 },
];

pub(super) fn check(settings: &ShareGroupSettings, problems: &mut ConfigProblems) {
    for (ranges, bounded) in RANGES.iter().zip(settings.bounded()) {
        let key = ranges.key;
        check_range(key, bounded.default, &ranges.default, problems);
        check_range(&format!("min_{key}"), bounded.min, &ranges.min, problems);
        check_range(&format!("max_{key}"), bounded.max, &ranges.max, problems);

        let min = bounded.min;
        let max = bounded.max;
        let sentence = format!("must be from share_groups.min_{key} ({min}) to share_groups.max_{key} ({max})");
        problems.require((min..=max).contains(&bounded.default), &format!("share_groups.{key}"), sentence);
    }

    problems.require(
        settings.heartbeat_interval_ms < settings.session_timeout_ms,
        "share_groups.heartbeat_interval_ms",
        "must be below share_groups.session_timeout_ms, or sessions time out between heartbeats",
    );

    let is_size_valid = (1..=MAX_MEMBERS).contains(&settings.max_size);
    problems.require(is_size_valid, "share_groups.max_size", format!("must be from 1 to {MAX_MEMBERS}"));
    let has_session_per_member = settings.max_sessions >= settings.max_size;
    problems.require(has_session_per_member, "share_groups.max_sessions", "must be at least share_groups.max_size");
}

fn check_range(key: &str, value: u32, range: &RangeInclusive<u32>, problems: &mut ConfigProblems) {
    let sentence = format!("must be from {} to {}", range.start(), range.end());
    problems.require(range.contains(&value), &format!("share_groups.{key}"), sentence);
}

#[cfg(test)]
mod tests {
    use crate::tests::{load_text, problem};

    fn section(lines: &str) -> String {
        format!("[share_groups]\n{}", lines.replace(", ", "\n"))
    }

    #[test]
    fn invalid_value_is_refused_with_its_key_and_its_range() {
        for (lines, key, sentence) in [
            ("min_session_timeout_ms = 0", "min_session_timeout_ms", "must be from 1 to 2147483647"),
            ("max_heartbeat_interval_ms = 2147483648", "max_heartbeat_interval_ms", "must be from 1 to 2147483647"),
            ("min_record_lock_duration_ms = 999", "min_record_lock_duration_ms", "must be from 1000 to 30000"),
            ("max_record_lock_duration_ms = 3600001", "max_record_lock_duration_ms", "must be from 30000 to 3600000"),
            ("min_delivery_count_limit = 1", "min_delivery_count_limit", "must be from 2 to 5"),
            ("max_delivery_count_limit = 26", "max_delivery_count_limit", "must be from 5 to 25"),
            (
                "delivery_count_limit = 11, max_delivery_count_limit = 25",
                "delivery_count_limit",
                "must be from 2 to 10",
            ),
            ("min_partition_max_record_locks = 99", "min_partition_max_record_locks", "must be from 100 to 2000"),
            ("max_partition_max_record_locks = 10001", "max_partition_max_record_locks", "must be from 2000 to 10000"),
            (
                "session_timeout_ms = 44999",
                "session_timeout_ms",
                "must be from share_groups.min_session_timeout_ms (45000)",
            ),
            (
                "record_lock_duration_ms = 60001",
                "record_lock_duration_ms",
                "share_groups.max_record_lock_duration_ms (60000)",
            ),
            ("session_timeout_ms = 5000, min_session_timeout_ms = 5000", "heartbeat_interval_ms", "must be below"),
            ("max_size = 0", "max_size", "must be from 1 to 1000"),
            ("max_size = 1001", "max_size", "must be from 1 to 1000"),
            ("max_sessions = 199", "max_sessions", "must be at least share_groups.max_size"),
        ] {
            let problem = problem(&section(lines));
            assert!(
                problem.contains(&format!("`share_groups.{key}`")) && problem.contains(sentence),
                "{lines}: {problem}"
            );
        }
    }

    #[test]
    fn wrong_type_or_name_is_refused_with_the_key() {
        for (lines, key) in [
            ("delivery_count_limit = -1", "delivery_count_limit"),
            ("record_lock_duration_ms = '30s'", "record_lock_duration_ms"),
            ("auto_create_dead_letter_topics = 'always'", "auto_create_dead_letter_topics"),
            ("record_lock_ms = 30000", "record_lock_ms"),
        ] {
            let problem = problem(&section(lines));
            assert!(problem.contains(key), "{lines}: {problem}");
        }
    }

    #[test]
    fn ends_of_the_ranges_are_accepted() {
        let lowest = "record_lock_duration_ms = 1000, min_record_lock_duration_ms = 1000, delivery_count_limit = 2, \
                      partition_max_record_locks = 100, max_size = 1, max_sessions = 1, dead_letter_topic_prefix = ''";
        let highest = "record_lock_duration_ms = 3600000, max_record_lock_duration_ms = 3600000, \
                       delivery_count_limit = 10, max_delivery_count_limit = 25, partition_max_record_locks = 10000, \
                       max_partition_max_record_locks = 10000, max_size = 1000";
        for lines in [lowest, highest] {
            assert_eq!(load_text(&section(lines), &[]).err(), None);
        }
    }
}
