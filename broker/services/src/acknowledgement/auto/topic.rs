//! Decides whether one topic in one shard uses the journal or the bucket.
//!
//! - A *stay* is the time that a topic has to spend in the journal before it may try the bucket.
//! - A topic's *flush cost* is the price of the flushes that it would cause. Topics of one shard can share their flushes.
//!
//! A topic starts in the journal, and switches to the bucket when its stay is over and the bucket is cheaper. It returns to the
//! journal if that becomes cheaper, or if the strain is too high. Each return because of strain doubles the stay.
//!
//! For example, with a first stay of 20 s, a busy topic switches to the bucket at second 20. If its producer waits for each record,
//! the strain brings the topic back a window later. It tries again after 40 s in the journal, then after 80 s, and so on.

use std::time::Duration;

use tokio::time::Instant;

use super::producer::{JAVA_DEFAULT_BATCH_BYTES, NO_STRAIN, Producer, STRAINED_WINDOWS, would_be_limited};
use super::traffic::{Rates, Totals};
use super::{Round, WINDOW};
use crate::acknowledgement::disk::DiskBudget;
use crate::acknowledgement::load::SampledBatch;
use crate::acknowledgement::prices::{MIN_MONTHLY_DOLLARS_SAVED, MonthlyCosts, is_cheaper};

/// The longest time for which a topic has to stay in the journal.
const MAX_STAY: Duration = Duration::from_secs(6 * 3_600);
/// If a stay ended this long ago, the doubling starts again from the length of the first stay.
pub(super) const STAY_RESET: Duration = Duration::from_secs(5 * 60);
/// It comes on top of the flush interval.
const TYPICAL_BUCKET_WRITE_TIME: Duration = Duration::from_millis(50);
const SLOWED_SHARE_OF_AVERAGE: f64 = 0.75;
const MIN_ACTIVE_BYTES_PER_SECOND: f64 = 1.0;
/// A topic leaves the bucket if the journal would cost less than this in a month ($). It is half of the saving that a switch to the
/// bucket needs.
const NEGLIGIBLE_COST: f64 = MIN_MONTHLY_DOLLARS_SAVED / 2.0;

/// What has happened to a topic since the last decision.
#[derive(Default)]
struct Window {
    traffic: Totals,
    /// The highest strain of any of the topic's producers. It is measured only while the topic uses the bucket.
    strain: u32,
    /// Whether the bucket would limit one of the topic's producers. It is estimated only while the topic uses the journal.
    would_be_limited: bool,
}

/// The choice for the partitions of one topic in one shard.
pub(super) struct TopicChoice {
    pub(super) uses_bucket: bool,
    window: Window,
    /// The moving average of the traffic.
    pub(super) average: Rates,
    /// It grows until it reaches the averaging period.
    averaged_period: Duration,
    /// The sum of the windows' strain since the last switch to the bucket. Each window without strain lowers it by one.
    strain: u32,
    /// The length of the current or latest stay.
    stay: Duration,
    /// The earliest time at which the topic may switch to the bucket.
    stay_ends: Instant,
    /// Whether the current stay is due to a producer that the bucket limits.
    pub(super) is_held_back: bool,
}

impl TopicChoice {
    pub(super) fn new(first_stay: Duration) -> Self {
        Self {
            uses_bucket: false,
            window: Window::default(),
            average: Rates::default(),
            averaged_period: Duration::ZERO,
            strain: 0,
            stay: first_stay,
            stay_ends: Instant::now() + first_stay,
            is_held_back: false,
        }
    }

    pub(super) fn add_request(&mut self, batches: &[SampledBatch]) {
        self.window.traffic.add_request(batches);
    }

    /// Whether the topic still has traffic, or its last stay is recent enough to affect the length of the next one.
    pub(super) fn is_worth_tracking(&self, now: Instant) -> bool {
        self.average.bytes >= MIN_ACTIVE_BYTES_PER_SECOND || now < self.stay_ends + STAY_RESET
    }

    /// Records in the window whether the bucket limits this producer or, while the topic uses the journal, would limit it.
    pub(super) fn examine(&mut self, producer: &Producer, round: &Round<'_>) {
        if self.uses_bucket {
            // Both rates have to fall: a producer that merely has less to send makes as many requests as before.
            let current = self.window.traffic.per_second(round.elapsed);
            let is_slowed = current.requests < self.average.requests * SLOWED_SHARE_OF_AVERAGE
                && current.bytes < self.average.bytes * SLOWED_SHARE_OF_AVERAGE;
            self.window.strain = self.window.strain.max(producer.strain(round.elapsed, is_slowed));
        } else {
            let wait_in_windows =
                (round.prices.flush_interval + TYPICAL_BUCKET_WRITE_TIME).div_duration_f64(round.elapsed);
            self.window.would_be_limited |= would_be_limited(&producer.load, wait_in_windows);
        }
    }

    /// Adds the window that has just ended to the moving average.
    pub(super) fn update_average(&mut self, round: &Round<'_>) {
        let current = self.window.traffic.per_second(round.elapsed);

        // The window counts in proportion to its share of the averaged period, which is never shorter than the window.
        self.averaged_period = (self.averaged_period + round.elapsed).min(round.averaging_period).max(round.elapsed);
        let weight = round.elapsed.div_duration_f64(self.averaged_period);
        self.average.move_towards(current, weight);
    }

    /// Keeps the topic in the journal while the bucket would limit one of its producers.
    pub(super) fn update_stay(&mut self, now: Instant) {
        if self.window.would_be_limited {
            // Extend the stay beyond the next decision. If the load falls in the middle of the next window, that window has many
            // bytes but a low average batch size, so the producer would wrongly seem able to send larger batches.
            self.stay_ends = self.stay_ends.max(now + 2 * WINDOW);
            self.is_held_back = true;
        } else if now >= self.stay_ends {
            self.is_held_back = false;
        }
    }

    /// Whether the topic may split the price of the shard's flushes with other topics: its stay is over, and its batches are large.
    /// Other topics are charged the whole price, or every small topic would follow a large one into the slower bucket.
    pub(super) fn shares_flushes(&self, round: &Round<'_>) -> bool {
        let has_large_batches = self.average.bytes > self.average.batches * JAVA_DEFAULT_BATCH_BYTES as f64;
        round.now >= self.stay_ends && has_large_batches
    }

    /// Chooses journal or bucket for the next window. `shared_traffic` is the total of the shard's topics that share flushes.
    pub(super) fn decide(&mut self, shared_traffic: Rates, budget: &DiskBudget, round: &Round<'_>) {
        let ended_window = std::mem::take(&mut self.window);
        let costs = MonthlyCosts {
            journal: round.prices.of_copies(self.average.bytes),
            bucket: self.flush_cost(shared_traffic, round),
        };

        if self.uses_bucket {
            self.add_strain(ended_window.strain);
            self.decide_in_bucket(&costs, budget, round);
        } else if round.now >= self.stay_ends {
            // The average stays high for a while after the load has fallen, so the last window has to be too much as well.
            let rate = self.average.bytes.min(ended_window.traffic.per_second(round.elapsed).bytes);
            if !budget.allows_staying(rate) || is_bucket_worth_trying(&costs, &ended_window, round) {
                self.switch_to_bucket();
            }
        }
    }

    /// The monthly price of the topic's own flushes, or its part of the shared flushes if that is less.
    fn flush_cost(&self, shared_traffic: Rates, round: &Round<'_>) -> f64 {
        let cost_alone = round.prices.of_flushes(self.average.requests);
        if !self.shares_flushes(round) {
            return cost_alone;
        }

        // Each topic pays for the shared flushes in proportion to its bytes.
        let shared_cost = round.prices.of_flushes(shared_traffic.requests);
        cost_alone.min(shared_cost * self.average.bytes / shared_traffic.bytes)
    }

    fn switch_to_bucket(&mut self) {
        self.uses_bucket = true;
        self.strain = NO_STRAIN;
    }

    fn add_strain(&mut self, window_strain: u32) {
        if window_strain == NO_STRAIN {
            self.strain = self.strain.saturating_sub(1);
        } else {
            self.strain += window_strain;
        }
    }

    /// Returns to the journal if the strain is too high, or if the bucket no longer saves money and the disks have room.
    fn decide_in_bucket(&mut self, costs: &MonthlyCosts, budget: &DiskBudget, round: &Round<'_>) {
        // These thresholds are below those for choosing the bucket, so that a topic near them does not flap.
        let is_journal_cheap = costs.journal <= costs.bucket || costs.journal < NEGLIGIBLE_COST;

        if self.strain >= STRAINED_WINDOWS {
            self.double_stay(round);
            self.return_to_journal(round.now);
            self.is_held_back = true;
        } else if is_journal_cheap && budget.allows_returning(self.average.bytes) {
            self.return_to_journal(round.now);
        }
    }

    /// Makes the topic try the bucket ever more rarely, because each return pauses the shard's journal.
    fn double_stay(&mut self, round: &Round<'_>) {
        let first_stay = round.averaging_period;
        let previous_stay = if round.now >= self.stay_ends + STAY_RESET { first_stay } else { self.stay };
        self.stay = MAX_STAY.min(previous_stay * 2);
    }

    fn return_to_journal(&mut self, now: Instant) {
        self.uses_bucket = false;
        self.stay_ends = now + self.stay;
    }
}

/// Whether the bucket would save enough money. [`is_cheaper`] demands a margin of at least [`MIN_MONTHLY_DOLLARS_SAVED`].
fn is_bucket_worth_trying(costs: &MonthlyCosts, ended_window: &Window, round: &Round<'_>) -> bool {
    let is_cheaper_on_average = is_cheaper(costs.bucket, costs.journal);
    // The average stays high for a while after the load has fallen, so the last window has to justify the switch too.
    let current_rates = ended_window.traffic.per_second(round.elapsed);
    let is_cheaper_now = is_cheaper(costs.bucket, round.prices.of_copies(current_rates.bytes));
    is_cheaper_now && is_cheaper_on_average
}
