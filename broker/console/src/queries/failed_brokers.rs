//! The brokers that have failed, and are neither back, nor replaced, nor dismissed.
//!
//! [`Membership`] remembers the brokers that disappeared without draining, until their address is in use again. A
//! replacement may have another address, though. It is recognized here, by comparing the brokers with those of the last
//! *observation*, which is made with each sample of the history and for each page.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lockgate_cluster_state::view::Membership;
use lockgate_cluster_state::{Address, BrokerId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// A broker that joins within this time after another has left cleanly counts as that one, restarted with a new address.
const RESTART_TIME: Duration = Duration::from_secs(600);
const MAX_CLEANLY_LEFT_BROKERS: usize = 32;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Dismissal {
    Done,
    /// This broker does not report the other one.
    NotReported,
    /// The failure is newer than the page from which it was dismissed.
    FailedAgain,
}

#[derive(Default)]
pub(super) struct FailedBrokers(Mutex<Observation>);

#[derive(Default)]
struct Observation {
    present: BTreeMap<Address, BrokerId>,
    /// The reported failures, the oldest first.
    failed: Vec<(BrokerId, Address)>,
    /// For each replaced or dismissed broker, the time up to which its failures are not reported.
    unreported_until: BTreeMap<Address, Instant>,
    /// The brokers that have left cleanly, the oldest first.
    cleanly_left: Vec<(Address, Instant)>,
}

impl FailedBrokers {
    /// Makes an observation, and returns the id and the address of each failed broker.
    pub(super) fn observe(&self, membership: &Membership) -> Vec<(BrokerId, Address)> {
        let mut observation = self.0.lock();
        observation.update(membership, Instant::now());
        observation.failed.clone()
    }

    /// Stops reporting the broker at `address`, unless it has failed after the page was shown, which was `page_age` ago.
    pub(super) fn dismiss(&self, membership: &Membership, address: &str, page_age: Duration) -> Dismissal {
        let mut observation = self.0.lock();
        observation.update(membership, Instant::now());

        if !observation.failed.iter().any(|(_, failed)| &**failed == address) {
            return Dismissal::NotReported;
        }
        if was_lost_within(membership, address, page_age) {
            return Dismissal::FailedAgain;
        }
        observation.unreported_until.insert(address.into(), Instant::now());
        Dismissal::Done
    }
}

fn was_lost_within(membership: &Membership, address: &str, time: Duration) -> bool {
    membership.lost_within(time).iter().any(|(_, lost)| &**lost == address)
}

impl Observation {
    fn update(&mut self, membership: &Membership, now: Instant) {
        let Some(view) = membership.view() else { return };
        let present = BTreeMap::from_iter(view.brokers.iter().map(|(id, broker)| (broker.address.clone(), *id)));
        let mut failed = membership.lost_within(Duration::MAX);

        for address in self.present.keys() {
            if !present.contains_key(address) && !failed.iter().any(|(_, lost)| lost == address) {
                self.cleanly_left.push((address.clone(), now));
            }
        }
        self.cleanly_left.drain(..self.cleanly_left.len().saturating_sub(MAX_CLEANLY_LEFT_BROKERS));

        // A broker is reported again if it has returned and failed once more.
        self.unreported_until.retain(|address, at| {
            was_lost_within(membership, address, Duration::MAX) && !was_lost_within(membership, address, at.elapsed())
        });
        failed.retain(|(_, address)| !self.unreported_until.contains_key(address));

        for (address, id) in &present {
            if self.present.contains_key(address) || self.take_return(address, now) {
                continue;
            }
            for (_, replaced) in self.take_replaced(*id, &mut failed) {
                self.unreported_until.insert(replaced, Instant::now());
            }
        }
        self.present = present;
        self.failed = failed;
    }

    /// Whether a broker that has joined is one that was here before. If it had left cleanly, that is forgotten.
    fn take_return(&mut self, address: &Address, now: Instant) -> bool {
        if self.failed.iter().any(|(_, failed)| failed == address) {
            return true;
        }

        let same_address = self.cleanly_left.iter().position(|(left, _)| left == address);
        let recent = self.cleanly_left.iter().position(|(_, at)| now - *at < RESTART_TIME);
        let Some(index) = same_address.or(recent) else { return false };
        self.cleanly_left.remove(index);
        true
    }

    /// Removes the failures that a new broker makes up for: those of brokers with its id, or else the oldest one.
    fn take_replaced(&self, id: BrokerId, failed: &mut Vec<(BrokerId, Address)>) -> Vec<(BrokerId, Address)> {
        let mut replaced = Vec::from_iter(failed.extract_if(.., |(failed_id, _)| *failed_id == id));
        // Only a failure of the last observation is known to have happened before the new broker joined.
        if replaced.is_empty()
            && let Some(index) = failed.iter().position(|failure| self.failed.contains(failure))
        {
            replaced.push(failed.remove(index));
        }
        replaced
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lockgate_cluster_state::{BrokerView, Incarnation, View};
    use uuid::Uuid;

    use super::*;

    struct TestCluster {
        membership: Arc<Membership>,
        brokers: FailedBrokers,
    }

    impl TestCluster {
        fn of_three() -> Self {
            let cluster = Self { membership: Membership::in_cluster(Arc::new(|_| true)), brokers: Default::default() };
            assert_eq!(cluster.observe("a b c"), "");
            cluster
        }

        /// Each word is a broker's address, and its position is the id. `-` is a free id, and `!` marks a draining broker.
        fn change(&self, brokers: &str) {
            let mut view = View::default();
            for (id, word) in (0..).zip(brokers.split(' ')).filter(|(_, word)| *word != "-") {
                let broker = BrokerView {
                    incarnation: Incarnation(Uuid::nil()),
                    address: word.trim_end_matches('!').into(),
                    listeners: Arc::default(),
                    zone: Arc::default(),
                    machine: Arc::default(),
                    metrics: None,
                    draining: word.ends_with('!'),
                };
                view.brokers.insert(id, broker);
            }
            self.membership.update(Some(0), Arc::new(view));
        }

        /// Changes the brokers, and returns the addresses of the failed ones.
        fn observe(&self, brokers: &str) -> String {
            self.change(brokers);
            let failed = self.brokers.observe(&self.membership);
            Vec::from_iter(failed.iter().map(|(_, address)| &**address)).join(" ")
        }
    }

    #[test]
    fn failed_broker_is_reported_until_it_returns_or_is_replaced() {
        let cases: [(&str, &[(&str, &str)]); 7] = [
            ("returns", &[("a - c", "b"), ("a b c", "")]),
            ("is replaced", &[("a - c", "b"), ("a d c", "")]),
            ("is replaced under another id", &[("a - c", "b"), ("a - c d", "")]),
            ("leaves cleanly", &[("a b! c", ""), ("a - c", "")]),
            ("one of two returns", &[("a - c", "b"), ("a - -", "b c"), ("a c -", "b"), ("a c d", "")]),
            ("another restarts", &[("a - c!", "b"), ("a - -", "b"), ("a c -", "b")]),
            ("another restarts at a new address", &[("a - c!", "b"), ("a - -", "b"), ("a d -", "b"), ("a d e", "")]),
        ];
        for (case, steps) in cases {
            let cluster = TestCluster::of_three();
            for (brokers, failed) in steps {
                assert_eq!(cluster.observe(brokers), *failed, "{case}: {brokers}");
            }
        }
    }

    #[test]
    fn changes_between_observations_are_told_apart_by_ids() {
        let cluster = TestCluster::of_three();
        cluster.change("a b c d");
        assert_eq!(cluster.observe("a - c d"), "b", "d was added before b failed");

        cluster.change("a e c d");
        cluster.change("a - c d");
        assert_eq!(cluster.observe("a f c d"), "", "f has taken the place of both b and e");
    }

    #[test]
    fn failure_does_not_expire() {
        let cluster = TestCluster::of_three();
        assert_eq!(cluster.observe("a - c"), "b");

        let mut observation = cluster.brokers.0.lock();
        observation.update(&cluster.membership, Instant::now() + Duration::from_secs(86_400));
        assert_eq!(observation.failed, [(1, Address::from("b"))]);
    }

    #[test]
    fn dismissal_holds_only_for_the_failure_that_was_shown() {
        let cluster = TestCluster::of_three();
        let dismiss = |address, page_age| cluster.brokers.dismiss(&cluster.membership, address, page_age);
        assert_eq!(cluster.observe("a - -"), "b c");

        assert_eq!(dismiss("a", Duration::ZERO), Dismissal::NotReported);
        assert_eq!(dismiss("b", Duration::from_secs(3_600)), Dismissal::FailedAgain);
        assert_eq!(dismiss("b", Duration::ZERO), Dismissal::Done);
        assert_eq!(cluster.observe("a - -"), "c");

        cluster.change("a b -");
        // The second failure has to be later than the dismissal by more than the time between two readings of the clock.
        std::thread::sleep(Duration::from_millis(200));
        assert_eq!(cluster.observe("a - -"), "c b");
    }
}
