//! Metrics of share groups by group and topic, for the partitions that this broker leads.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Metrics;
use super::limits::{MAX_SHARE_PAIRS, SHARE_SERIES_RETENTION};
use super::scrape::Scrape;

/// Series of one pair of group and topic.
const SERIES_PER_PAIR: usize = 11;

/// The numbers of a share group's records, by what has happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareCounts {
    pub accepted: u64,
    pub rejected: u64,
    pub redelivered: u64,
    pub exhausted: u64,
    pub lock_timeouts: u64,
    pub dead_letters: u64,
    pub discarded: u64,
}

/// Records that were delivered and are not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenRecords {
    pub in_flight: u64,
    pub delayed: u64,
    pub awaiting_dead_letter: u64,
    pub oldest: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct ObservedShare {
    pub group: String,
    pub topic: String,
    pub open: OpenRecords,
    pub totals: ShareCounts,
    /// Time since a record was last discarded.
    pub since_discard: Option<Duration>,
}

/// Calls the given callback for each partition in use, with its group, its topic and its open records.
type SharesSource = Box<dyn Fn(&mut dyn FnMut(&str, &str, OpenRecords)) + Send + Sync>;

struct Entry {
    totals: ShareCounts,
    used: Instant,
    discarded_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Shares {
    source: OnceLock<SharesSource>,
    pairs: Mutex<BTreeMap<(String, String), Entry>>,
}

impl Metrics {
    /// Asks `source` at each scrape from now on.
    pub fn observe_shares(&self, source: impl Fn(&mut dyn FnMut(&str, &str, OpenRecords)) + Send + Sync + 'static) {
        self.shares.source.get_or_init(|| Box::new(source));
    }

    pub fn count_share(&self, group: &str, topic: &str, counts: ShareCounts) {
        if counts != ShareCounts::default() {
            self.shares.add((group.to_owned(), topic.to_owned()), counts, Instant::now());
        }
    }

    /// What a scrape would report.
    pub fn shares(&self) -> Vec<ObservedShare> {
        let (shares, _) = self.shares.observe(Instant::now());
        shares
    }

    /// The series of groups and topics in use that a scrape would omit, because there are too many.
    pub fn omitted_share_series(&self) -> usize {
        let (_, omitted_pairs) = self.shares.observe(Instant::now());
        omitted_pairs * SERIES_PER_PAIR
    }
}

impl Shares {
    fn add(&self, pair: (String, String), counts: ShareCounts, now: Instant) {
        let mut pairs = self.pairs.lock();
        if pairs.len() >= MAX_SHARE_PAIRS && !pairs.contains_key(&pair) {
            return;
        }

        let new = Entry { totals: ShareCounts::default(), used: now, discarded_at: None };
        let Entry { totals, used, discarded_at } = pairs.entry(pair).or_insert(new);
        *used = now;
        if counts.discarded > 0 {
            *discarded_at = Some(now);
        }

        totals.discarded += counts.discarded;
        totals.accepted += counts.accepted;
        totals.rejected += counts.rejected;
        totals.redelivered += counts.redelivered;
        totals.exhausted += counts.exhausted;
        totals.lock_timeouts += counts.lock_timeouts;
        totals.dead_letters += counts.dead_letters;
    }

    /// Sums the open records of the partitions in use, by group and topic.
    fn open_records(&self) -> BTreeMap<(String, String), OpenRecords> {
        let mut live = BTreeMap::<(String, String), OpenRecords>::new();
        if let Some(source) = self.source.get() {
            source(&mut |group, topic, open| {
                let sum = live.entry((group.to_owned(), topic.to_owned())).or_default();
                sum.in_flight += open.in_flight;
                sum.delayed += open.delayed;
                sum.awaiting_dead_letter += open.awaiting_dead_letter;
                sum.oldest = sum.oldest.max(open.oldest);
            });
        }
        live
    }

    /// Returns the pairs of group and topic that have series, and the number of pairs in use that have no room.
    fn observe(&self, now: Instant) -> (Vec<ObservedShare>, usize) {
        let live = self.open_records();

        // A pair that is no longer in use keeps its series for a while, unless new pairs need the room.
        let mut pairs = self.pairs.lock();
        let new_pairs = live.keys().filter(|pair| !pairs.contains_key(*pair)).count();
        let has_room = pairs.len() + new_pairs <= MAX_SHARE_PAIRS;
        pairs.retain(|pair, entry| {
            let is_recent = now < entry.used + SHARE_SERIES_RETENTION;
            live.contains_key(pair) || (has_room && is_recent)
        });
        drop(pairs);

        // Adding nothing creates the entry of a new pair, and marks an existing one as used.
        for pair in live.keys() {
            self.add(pair.clone(), ShareCounts::default(), now);
        }

        let pairs = self.pairs.lock();
        let mut shares = Vec::with_capacity(pairs.len());
        for (pair, entry) in pairs.iter() {
            let (group, topic) = pair.clone();
            shares.push(ObservedShare {
                group,
                topic,
                open: live.get(pair).copied().unwrap_or_default(),
                totals: entry.totals,
                since_discard: entry.discarded_at.map(|at| now.saturating_duration_since(at)),
            });
        }

        let omitted_pairs = live.keys().filter(|pair| !pairs.contains_key(*pair)).count();
        (shares, omitted_pairs)
    }

    pub(super) fn write(&self, scrape: &mut Scrape) {
        let (shares, _) = self.observe(Instant::now());
        let mut family = |name, help, value: fn(&ObservedShare) -> u64| {
            scrape.family(name, help);
            for share in &shares {
                scrape.sample(&[("group", &share.group), ("topic", &share.topic)], value(share));
            }
        };

        family("lockgate_share_records_in_flight", "Records that members hold", |share| share.open.in_flight);
        family(
            "lockgate_share_records_delayed",
            "Records that wait for the backoff before their next delivery",
            |share| share.open.delayed,
        );
        family("lockgate_share_dead_letters_pending", "Records whose dead letters are not stored yet", |share| {
            share.open.awaiting_dead_letter
        });
        family(
            "lockgate_share_oldest_open_record_seconds",
            "Time since the first delivery of the oldest record that is not finished",
            |share| share.open.oldest.as_secs(),
        );

        family("lockgate_share_accepted_records_total", "Accepted records", |share| share.totals.accepted);
        family("lockgate_share_rejected_records_total", "Rejected records", |share| share.totals.rejected);
        family("lockgate_share_redeliveries_total", "Deliveries after a record's first", |share| {
            share.totals.redelivered
        });
        family("lockgate_share_exhausted_records_total", "Records that reached the delivery limit", |share| {
            share.totals.exhausted
        });
        family(
            "lockgate_share_discarded_records_total",
            "Rejected and exhausted records without a dead letter",
            |share| share.totals.discarded,
        );
        family("lockgate_share_lock_timeouts_total", "Records whose lock timed out", |share| {
            share.totals.lock_timeouts
        });
        family("lockgate_share_dead_letters_total", "Stored dead letters", |share| share.totals.dead_letters);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::ObservedState;

    #[test]
    fn partitions_are_added_up_and_unused_series_are_bounded_and_expire() {
        let metrics = Metrics::new(0);
        assert!(!metrics.text(&ObservedState::default()).contains("lockgate_share_"));
        let open = |n| OpenRecords { in_flight: n, oldest: Duration::from_secs(n), ..Default::default() };
        metrics.observe_shares(move |visit| {
            for n in [2, 5] {
                visit("a\"b", "t", open(n));
            }
        });
        let counts = ShareCounts { redelivered: 3, ..Default::default() };
        metrics.count_share("a\"b", "t", counts);
        let text = metrics.text(&ObservedState::default());
        for (name, value) in [("records_in_flight", 7), ("oldest_open_record_seconds", 5), ("redeliveries_total", 3)] {
            assert!(
                text.contains(&format!("lockgate_share_{name}{{group=\"a\\\"b\",topic=\"t\"}} {value}\n")),
                "{text}"
            );
        }
        for group in 0..MAX_SHARE_PAIRS {
            metrics.count_share(&group.to_string(), "t", counts);
        }
        assert_eq!(metrics.shares().len(), MAX_SHARE_PAIRS);
        assert_eq!(metrics.shares.observe(Instant::now() + SHARE_SERIES_RETENTION).0.len(), 1);
    }

    #[test]
    fn pairs_in_use_replace_unused_ones_and_are_counted_if_they_have_no_room() {
        let metrics = Metrics::new(0);
        metrics.count_share("unused", "t", ShareCounts { accepted: 1, ..Default::default() });
        let series = metrics.text(&ObservedState::default()).matches("\nlockgate_share_").count();
        assert_eq!(metrics.omitted_share_series(), 0);
        metrics.observe_shares(|visit| {
            for group in 0..MAX_SHARE_PAIRS + 2 {
                visit(&group.to_string(), "t", OpenRecords::default());
            }
        });
        assert_eq!((metrics.omitted_share_series(), metrics.shares().len()), (2 * series, MAX_SHARE_PAIRS));
    }
}
