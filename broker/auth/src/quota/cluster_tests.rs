//! Three brokers and the controller's answers, in simulated time.

use std::sync::Arc;

use lockgate_catalog::quota::EntityType;
use lockgate_common::clock::ManualClock;
use uuid::Uuid;

use super::tests::set;
use super::*;

const MIB: f64 = 1_048_576.0;
const KEY: QuotaKey = QuotaKey::ProducerByteRate;
const ALICE: QuotaClient<'_> = QuotaClient { user: "alice", client_id: "app" };
const PIECE: f64 = 64.0 * 1_024.0;

struct Brokers {
    clock: Arc<ManualClock>,
    brokers: Vec<ClientQuotas>,
    divider: QuotaDivider,
    /// Until when each broker throttles the client.
    muted: Vec<i64>,
}

impl Brokers {
    fn new() -> Self {
        let clock = Arc::new(ManualClock::at(1_000_000));
        let broker = |_| {
            let quotas = ClientQuotas::new(clock.clone());
            set(&quotas, EntityType::User, "alice", KEY, Some(MIB));
            quotas.set_broker_count(3);
            quotas
        };
        Self { brokers: (0..3).map(broker).collect(), clock, divider: QuotaDivider::default(), muted: vec![0; 3] }
    }

    /// Lets a client send up to `wanted` bytes per second to each broker. Returns what it sent, in bytes per second.
    fn run(&mut self, seconds: i64, wanted: [f64; 3]) -> [f64; 3] {
        let began = self.clock.now_ms();
        let mut sent = [0.0; 3];
        let mut owed = [0.0; 3];
        for step in 1..=seconds * 100 {
            self.clock.advance(10);
            let now_ms = began + step * 10;
            for (index, quotas) in self.brokers.iter().enumerate() {
                // The client does not queue without limit.
                owed[index] = (owed[index] + wanted[index] / 100.0).min(8.0 * PIECE);
                while owed[index] >= PIECE && self.muted[index] <= now_ms {
                    owed[index] -= PIECE;
                    sent[index] += PIECE;
                    self.muted[index] = now_ms + i64::from(quotas.charge(KEY, ALICE, PIECE));
                }
                if step % 100 == 30 * index as i64 {
                    let broker = Uuid::from_u128(index as u128);
                    quotas.apply_shares(&self.divider.divide(broker, &quotas.take_usages(), now_ms));
                }
            }
        }
        sent.map(|sent| sent / seconds as f64)
    }
}

#[test]
fn rate_holds_for_all_brokers_together() {
    let mut brokers = Brokers::new();
    let plenty = 4.0 * MIB;
    for wanted in [
        [plenty, plenty, plenty],
        [plenty, 0.0, 0.0],
        [0.1 * MIB, plenty, 0.0],
        [0.1 * MIB, plenty, plenty],
        [0.5 * MIB, 0.5 * MIB, 0.5 * MIB],
        [0.0, 0.0, plenty],
    ] {
        brokers.run(5, wanted);
        let sent = brokers.run(20, wanted).map(|rate| rate / MIB);
        let total: f64 = sent.iter().sum();
        assert!((0.85..1.1).contains(&total), "{wanted:?}: {sent:?}");
        for (sent, wanted) in sent.iter().zip(wanted) {
            let fair = (wanted / MIB).min(1.0 / 3.0);
            assert!(*sent >= 0.8 * fair, "{wanted:?}: a broker is starved: {sent}");
        }
    }
}

#[test]
fn client_that_moves_to_another_broker_keeps_its_rate() {
    let mut brokers = Brokers::new();
    let plenty = 4.0 * MIB;
    brokers.run(10, [plenty, 0.0, 0.0]);
    let moved: f64 = brokers.run(10, [0.0, plenty, 0.0]).iter().sum();
    assert!((0.7 * MIB..1.3 * MIB).contains(&moved), "{moved}");
}

#[test]
fn brokers_without_controller_have_equal_shares() {
    let brokers = Brokers::new();
    let quotas = &brokers.brokers[0];
    assert_eq!(quotas.rate(KEY, ALICE), Some(MIB / 3.0));
    quotas.charge(KEY, ALICE, MIB);
    let usages = quotas.take_usages();
    assert!(matches!(usages[..], [QuotaUsage { throttled: true, .. }]), "{usages:?}");
    quotas.apply_shares(&[QuotaShare { quota: usages[0].quota, fraction: 0.75 }]);
    assert_eq!(quotas.rate(KEY, ALICE), Some(0.75 * MIB));
    brokers.clock.advance(10_000);
    assert_eq!(quotas.rate(KEY, ALICE), Some(MIB / 3.0));
    quotas.set_broker_count(1);
    assert_eq!(quotas.rate(KEY, ALICE), Some(MIB));
}
