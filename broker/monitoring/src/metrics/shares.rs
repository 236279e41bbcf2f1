//! Metrics of share groups by group and topic, for the partitions that this broker leads.
//!
//! A pair of group and topic is *in use* while the callback that was given to
//! [`Metrics::observe_shares`] reports one of its partitions. Only a limited number of pairs have series. A pair that
//! is no longer in use keeps its series for a while, unless new pairs need the room.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Metrics;
use super::limits::{MAX_SHARE_PAIRS, SHARE_SERIES_RETENTION};
use super::scrape::Scrape;

/// The number of series of one pair: one for each family in [`Shares::write`].
const SERIES_PER_PAIR: usize = 11;

/// The numbers of a share group's records, by what has happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareCounts {
    pub accepted: u64,
    pub rejected: u64,
    pub redelivered: u64,
    /// Records that reached the delivery limit.
    pub exhausted: u64,
    pub lock_timeouts: u64,
    pub dead_letters: u64,
    /// Rejected and exhausted records without a dead letter.
    pub discarded: u64,
}

/// Records that were delivered and are not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenRecords {
    pub in_flight: u64,
    pub delayed: u64,
    pub awaiting_dead_letter: u64,
    /// Time since the first delivery of the oldest of these records.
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

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct GroupAndTopic {
    group: String,
    topic: String,
}

impl GroupAndTopic {
    fn new(group: &str, topic: &str) -> Self {
        Self { group: group.to_owned(), topic: topic.to_owned() }
    }
}

/// The state of a pair that has series.
struct PairSeries {
    totals: ShareCounts,
    /// When the pair last had records counted, or was seen in use.
    used_at: Instant,
    /// When a record was last discarded.
    discarded_at: Option<Instant>,
}

impl PairSeries {
    fn count(&mut self, counts: ShareCounts, now: Instant) {
        if counts.discarded > 0 {
            self.discarded_at = Some(now);
        }

        let totals = &mut self.totals;
        totals.discarded += counts.discarded;
        totals.accepted += counts.accepted;
        totals.rejected += counts.rejected;
        totals.redelivered += counts.redelivered;
        totals.exhausted += counts.exhausted;
        totals.lock_timeouts += counts.lock_timeouts;
        totals.dead_letters += counts.dead_letters;
    }
}

#[derive(Default)]
pub(super) struct Shares {
    source: OnceLock<SharesSource>,
    pairs: Mutex<BTreeMap<GroupAndTopic, PairSeries>>,
}

struct Observation {
    /// The values of all pairs that have series.
    shares: Vec<ObservedShare>,
    /// The number of pairs in use that have no series, because the limit is reached.
    omitted_pairs: usize,
}

impl Metrics {
    /// Asks `source` at each scrape from now on.
    pub fn observe_shares(&self, source: impl Fn(&mut dyn FnMut(&str, &str, OpenRecords)) + Send + Sync + 'static) {
        self.shares.source.get_or_init(|| Box::new(source));
    }

    pub fn count_share(&self, group: &str, topic: &str, counts: ShareCounts) {
        if counts != ShareCounts::default() {
            self.shares.add(GroupAndTopic::new(group, topic), counts, Instant::now());
        }
    }

    /// The values that a scrape would report now.
    pub fn shares(&self) -> Vec<ObservedShare> {
        self.shares.observe(Instant::now()).shares
    }

    /// The number of series that a scrape would omit, because too many pairs of group and topic are in use.
    pub fn omitted_share_series(&self) -> usize {
        self.shares.observe(Instant::now()).omitted_pairs * SERIES_PER_PAIR
    }
}

impl Shares {
    /// Adds to the totals of a pair. The counts are ignored if the pair is new and the limit of pairs is reached.
    fn add(&self, pair: GroupAndTopic, counts: ShareCounts, now: Instant) {
        let mut pairs = self.pairs.lock();
        if has_room_for(&pairs, &pair) {
            let entry = mark_used(&mut pairs, pair, now);
            entry.count(counts, now);
        }
    }

    /// Sums the open records of the partitions in use, by group and topic.
    fn open_records(&self) -> BTreeMap<GroupAndTopic, OpenRecords> {
        let mut sums = BTreeMap::<GroupAndTopic, OpenRecords>::new();
        if let Some(source) = self.source.get() {
            source(&mut |group, topic, open| {
                let sum = sums.entry(GroupAndTopic::new(group, topic)).or_default();
                sum.in_flight += open.in_flight;
                sum.delayed += open.delayed;
                sum.awaiting_dead_letter += open.awaiting_dead_letter;
                sum.oldest = sum.oldest.max(open.oldest);
            });
        }
        sums
    }

    /// Removes the unused pairs that have expired. If the new pairs in use would not fit, removes all unused pairs.
    fn remove_unused_pairs(&self, pairs_in_use: &BTreeMap<GroupAndTopic, OpenRecords>, now: Instant) {
        let mut pairs = self.pairs.lock();
        let new_pair_count = pairs_in_use.keys().filter(|pair| !pairs.contains_key(*pair)).count();

        if pairs.len() + new_pair_count > MAX_SHARE_PAIRS {
            pairs.retain(|pair, _| pairs_in_use.contains_key(pair));
        } else {
            pairs.retain(|pair, entry| {
                let is_recent = now < entry.used_at + SHARE_SERIES_RETENTION;
                pairs_in_use.contains_key(pair) || is_recent
            });
        }
    }

    /// Marks the pairs as used now. New ones get series as long as there is room.
    fn admit_pairs(&self, pairs_in_use: &BTreeMap<GroupAndTopic, OpenRecords>, now: Instant) {
        for pair in pairs_in_use.keys().cloned() {
            let mut pairs = self.pairs.lock();
            if has_room_for(&pairs, &pair) {
                mark_used(&mut pairs, pair, now);
            }
        }
    }

    /// Updates the set of pairs that have series, and returns their current values.
    fn observe(&self, now: Instant) -> Observation {
        let pairs_in_use = self.open_records();
        self.remove_unused_pairs(&pairs_in_use, now);
        self.admit_pairs(&pairs_in_use, now);
        self.current_values(&pairs_in_use, now)
    }

    fn current_values(&self, pairs_in_use: &BTreeMap<GroupAndTopic, OpenRecords>, now: Instant) -> Observation {
        let pairs = self.pairs.lock();
        let mut shares = Vec::with_capacity(pairs.len());
        for (pair, entry) in pairs.iter() {
            shares.push(ObservedShare {
                group: pair.group.clone(),
                topic: pair.topic.clone(),
                open: pairs_in_use.get(pair).copied().unwrap_or_default(),
                totals: entry.totals,
                since_discard: entry.discarded_at.map(|at| now.saturating_duration_since(at)),
            });
        }

        let omitted_pairs = pairs_in_use.keys().filter(|pair| !pairs.contains_key(*pair)).count();
        Observation { shares, omitted_pairs }
    }

    pub(super) fn write(&self, scrape: &mut Scrape) {
        let shares = self.observe(Instant::now()).shares;

        scrape.family("lockgate_share_records_in_flight", "Records that members hold");
        write_samples(scrape, &shares, |share| share.open.in_flight);

        scrape.family("lockgate_share_records_delayed", "Records that wait for the backoff before their next delivery");
        write_samples(scrape, &shares, |share| share.open.delayed);

        scrape.family("lockgate_share_dead_letters_pending", "Records whose dead letters are not stored yet");
        write_samples(scrape, &shares, |share| share.open.awaiting_dead_letter);

        scrape.family(
            "lockgate_share_oldest_open_record_seconds",
            "Time since the first delivery of the oldest record that is not finished",
        );
        write_samples(scrape, &shares, |share| share.open.oldest.as_secs());

        scrape.family("lockgate_share_accepted_records_total", "Accepted records");
        write_samples(scrape, &shares, |share| share.totals.accepted);

        scrape.family("lockgate_share_rejected_records_total", "Rejected records");
        write_samples(scrape, &shares, |share| share.totals.rejected);

        scrape.family("lockgate_share_redeliveries_total", "Deliveries after a record's first");
        write_samples(scrape, &shares, |share| share.totals.redelivered);

        scrape.family("lockgate_share_exhausted_records_total", "Records that reached the delivery limit");
        write_samples(scrape, &shares, |share| share.totals.exhausted);

        scrape.family("lockgate_share_discarded_records_total", "Rejected and exhausted records without a dead letter");
        write_samples(scrape, &shares, |share| share.totals.discarded);

        scrape.family("lockgate_share_lock_timeouts_total", "Records whose lock timed out");
        write_samples(scrape, &shares, |share| share.totals.lock_timeouts);

        scrape.family("lockgate_share_dead_letters_total", "Stored dead letters");
        write_samples(scrape, &shares, |share| share.totals.dead_letters);
    }
}

fn has_room_for(pairs: &BTreeMap<GroupAndTopic, PairSeries>, pair: &GroupAndTopic) -> bool {
    pairs.len() < MAX_SHARE_PAIRS || pairs.contains_key(pair)
}

/// Marks a pair as used now, and returns its entry, which is created if necessary.
fn mark_used(pairs: &mut BTreeMap<GroupAndTopic, PairSeries>, pair: GroupAndTopic, now: Instant) -> &mut PairSeries {
    let entry =
        pairs.entry(pair).or_insert(PairSeries { totals: ShareCounts::default(), used_at: now, discarded_at: None });
    entry.used_at = now;
    entry
}

/// Adds a sample for each pair to the current family.
fn write_samples(scrape: &mut Scrape, shares: &[ObservedShare], value_of: fn(&ObservedShare) -> u64) {
    for share in shares {
        scrape.sample(&[("group", &share.group), ("topic", &share.topic)], value_of(share));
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
        assert_eq!(metrics.shares.observe(Instant::now() + SHARE_SERIES_RETENTION).shares.len(), 1);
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
