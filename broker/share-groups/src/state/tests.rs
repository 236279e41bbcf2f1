//! Random operations, compared with a model that has one entry for each offset.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lockgate_catalog::share_config::RedeliveryBackoff;
use rand::prelude::*;

use crate::state::*;

const END: i64 = 120;
const CONFIG: DeliveryConfig = DeliveryConfig {
    lock_duration: Duration::from_secs(10),
    delivery_limit: 5,
    max_record_locks: 30,
    renewal: true,
    backoff: RedeliveryBackoff { first: Duration::ZERO, max: Duration::from_secs(7) },
    dead_letters: true,
};

#[derive(Clone, Debug, PartialEq)]
enum Model {
    Available,
    Held(Arc<str>, Instant),
    DelayedUntil(Instant),
    AwaitingDeadLetter,
    Finished,
}

fn end_delivery((state, count): &mut (Model, i16), is_rejected: bool, config: &DeliveryConfig, now: Instant) {
    *state = match (is_rejected || *count >= config.delivery_limit, config.dead_letters) {
        (false, _) if config.backoff.first.is_zero() => Model::Available,
        (false, _) => Model::DelayedUntil(now + Duration::from_secs([3, 6, 7, 7][*count as usize - 1])),
        (true, true) => Model::AwaitingDeadLetter,
        (true, false) => Model::Finished,
    };
}

fn run(seed: u64) {
    let mut random = lockgate_seed::rng(seed);
    let config = DeliveryConfig { delivery_limit: random.random_range(2..6), dead_letters: random.random(), ..CONFIG };
    let backoff = RedeliveryBackoff { first: Duration::from_secs(seed % 2 * 3), ..CONFIG.backoff };
    let config = DeliveryConfig { backoff, ..config };
    let mut batches = Vec::new();
    for base_offset in (0..END).step_by(6) {
        // Some offsets are in no batch, as after compaction.
        let last_offset = base_offset + random.random_range(3..6);
        batches.push(Batch { base_offset, last_offset, deliverable: random.random_bool(0.8) });
    }
    let exists = |at: i64| batches.iter().any(|b| b.deliverable && (b.base_offset..=b.last_offset).contains(&at));
    let mut model: Vec<_> =
        (0..END).map(|at| (if exists(at) { Model::Available } else { Model::Finished }, 0)).collect();
    let mut now = Instant::now();
    let mut partition = SharePartition::new(&Snapshot::at(0), 0..END, now);
    for step in 0..1_000 {
        // At the end one member accepts all that is left.
        let drains = step >= 400;
        let member: Arc<str> = if drains || random.random() { "a".into() } else { "b".into() };
        let before = partition.snapshot();
        partition.take_change();
        match if drains { [0, 3, 3, 3, 6, 7][step % 6] } else { random.random_range(0..10) } {
            0..=2 => {
                let Some(from) = partition.next_offset(&config) else { continue };
                let mode = if random.random() { AcquireMode::RecordLimit } else { AcquireMode::BatchOptimized };
                let request =
                    AcquireRequest { member: &member, mode, max_records: random.random_range(4..15), batch_size: 5 };
                let read = LogRead { offsets: from - random.random_range(0..3)..END, batches: &batches };
                let mut taken = 0;
                for range in partition.acquire(&request, &read, &config, now) {
                    for at in range.first_offset..=range.last_offset {
                        assert_eq!(model[at as usize], (Model::Available, range.delivery_count - 1), "seed {seed}");
                        model[at as usize] =
                            (Model::Held(member.clone(), now + config.lock_duration), range.delivery_count);
                        assert!(at < partition.start_offset() + i64::from(config.max_record_locks) + 5, "seed {seed}");
                        taken += 1;
                    }
                }
                assert!(
                    taken <= request.max_records + if mode == AcquireMode::RecordLimit { 0 } else { 5 },
                    "seed {seed}"
                );
            }
            3..=5 => {
                let holds = |entry: &(Model, i16)| matches!(&entry.0, Model::Held(holder, _) if *holder == member);
                let Some(first) = model.iter().position(|entry| matches!(entry.0, Model::Held(..))) else { continue };
                let held = model[first..].iter().take_while(|entry| holds(entry)).count().max(1);
                let len = if drains { held } else { random.random_range(1..5usize).min(model.len() - first) };
                let types: Vec<i8> = (0..len).map(|_| if drains { 1 } else { random.random_range(0..5) }).collect();
                let all = Acknowledgement {
                    first_offset: first as i64,
                    last_offset: (first + len - 1) as i64,
                    types: &types,
                };
                let entries = &mut model[first..first + len];
                let is_valid = entries.iter().all(holds);
                assert_eq!(partition.acknowledge(&member, &[all], &config, now).is_ok(), is_valid, "seed {seed}");
                for (entry, kind) in entries.iter_mut().zip(&types).filter(|_| is_valid) {
                    match kind {
                        0 | 1 => entry.0 = Model::Finished,
                        4 => entry.0 = Model::Held(member.clone(), now + config.lock_duration),
                        _ => end_delivery(entry, *kind == 3, &config, now),
                    }
                }
            }
            6 => {
                now += Duration::from_secs(4);
                partition.expire(&config, now);
                let expired = model.iter_mut().filter(|entry| matches!(entry.0, Model::Held(_, until) if until <= now));
                for entry in expired {
                    end_delivery(entry, false, &config, now);
                }
                let due = model.iter_mut().filter(|entry| matches!(entry.0, Model::DelayedUntil(end) if end <= now));
                for entry in due {
                    entry.0 = Model::Available;
                }
            }
            7 => {
                let due: Vec<_> = partition.dead_letters().flat_map(|range| range.offsets).collect();
                assert!(
                    due.iter().copied().eq((0..END).filter(|at| model[*at as usize].0 == Model::AwaitingDeadLetter)),
                    "seed {seed}"
                );
                partition.archive(0..END);
                for at in due {
                    model[at as usize].0 = Model::Finished;
                }
            }
            8 => {
                partition.release_member(&member, &config, now);
                let held =
                    model.iter_mut().filter(|entry| matches!(&entry.0, Model::Held(holder, _) if *holder == member));
                for entry in held {
                    end_delivery(entry, false, &config, now);
                }
            }
            _ if random.random_bool(0.3) => {
                let log_start = (partition.start_offset() + 2).min(END);
                partition.advance_log_start(log_start);
                model[..log_start as usize].fill((Model::Finished, 0));
            }
            _ => {
                let mut bytes = Vec::new();
                before.encode(&mut bytes);
                assert!(Snapshot::decode(&mut &bytes[..random.random_range(0..bytes.len())]).is_err());
                partition = SharePartition::new(&Snapshot::decode(&mut &bytes[..]).expect("a snapshot"), 0..END, now);
                let held = model.iter_mut().filter(|entry| matches!(entry.0, Model::Held(..)));
                for entry in held {
                    *entry = (Model::Available, entry.1 - 1);
                }
                let delayed = model.iter_mut().filter(|entry| matches!(entry.0, Model::DelayedUntil(_)));
                for entry in delayed {
                    entry.0 = Model::Available;
                }
            }
        }
        assert!(partition.snapshot() == before || partition.take_change(), "seed {seed}");
        assert!(
            model[..partition.start_offset() as usize].iter().all(|entry| entry.0 == Model::Finished),
            "seed {seed}"
        );
        let held = model.iter().filter(|entry| matches!(entry.0, Model::Held(..))).count();
        assert_eq!(partition.gauges().in_flight, held as u64, "seed {seed}");
        let ends = model.iter().filter_map(|entry| match entry.0 {
            Model::Held(_, end) | Model::DelayedUntil(end) => Some(end),
            _ => None,
        });
        assert_eq!(partition.gauges().delayed, (ends.clone().count() - held) as u64, "seed {seed}");
        assert_eq!(partition.next_timeout(&config), ends.min(), "seed {seed}");
    }
    assert_eq!((partition.start_offset(), partition.snapshot().lag(0..END)), (END, 0), "seed {seed}");
}

#[test]
fn random_operations_match_the_model() {
    for seed in 0..60 {
        run(seed);
    }
}

#[test]
fn later_deliveries_are_smaller_and_the_last_has_one_record() {
    let now = Instant::now();
    let member = Arc::from("a");
    let mut partition = SharePartition::new(&Snapshot::at(0), 0..40, now);
    let request =
        AcquireRequest { member: &member, mode: AcquireMode::BatchOptimized, max_records: 10, batch_size: 10 };
    let read = LogRead { offsets: 0..40, batches: &[Batch { base_offset: 0, last_offset: 39, deliverable: true }] };
    for (delivery_count, last_offset) in [(1, 39), (2, 39), (3, 39), (4, 19), (5, 0)] {
        let acquired = partition.acquire(&request, &read, &CONFIG, now);
        assert_eq!(acquired, [AcquiredRange { first_offset: 0, last_offset, delivery_count }]);
        partition.release_member("a", &CONFIG, now);
    }
    let due = DeadLetterRange { offsets: 0..1, delivery_count: 5, cause: DeadLetterCause::DeliveryLimit };
    assert_eq!((partition.dead_letters().collect::<Vec<_>>(), partition.start_offset()), (vec![due], 0));

    // Retention removes the record while its letter waits.
    assert_eq!(partition.take_counters().discarded, 0);
    partition.advance_log_start(10);
    partition.discard(0..1);
    assert_eq!(partition.take_counters().discarded, 1);
}

#[test]
fn invalid_acknowledgements_change_nothing_and_a_shorter_log_cuts_the_state() {
    let now = Instant::now();
    let member = Arc::from("a");
    let mut partition = SharePartition::new(&Snapshot::at(0), 0..10, now);
    let request = AcquireRequest { member: &member, mode: AcquireMode::RecordLimit, max_records: 8, batch_size: 8 };
    let read = LogRead { offsets: 0..10, batches: &[Batch { base_offset: 0, last_offset: 9, deliverable: true }] };
    partition.acquire(&request, &read, &CONFIG, now);
    let accept = Acknowledgement { first_offset: 2, last_offset: 5, types: &[1] };
    let config = DeliveryConfig { renewal: false, ..CONFIG };
    for (first_offset, last_offset, types, error) in [
        (5, 6, &[1][..], AcknowledgeError::Order(5)),
        (6, i64::MAX, &[1, 1][..], AcknowledgeError::TypeCount(6)),
        (6, 6, &[5][..], AcknowledgeError::UnknownType(5)),
        (6, i64::MAX, &[1][..], AcknowledgeError::NotDelivered(i64::MAX)),
        (6, 6, &[4][..], AcknowledgeError::RenewalDisabled),
    ] {
        let both = [accept, Acknowledgement { first_offset, last_offset, types }];
        assert_eq!(partition.acknowledge("a", &both, &config, now), Err(error));
    }
    partition.acknowledge("a", &[accept], &config, now).expect("records that are still held");
    assert_eq!(partition.snapshot().lag(0..10), 6);
    assert_eq!(SharePartition::new(&partition.snapshot(), 0..4, now).snapshot().lag(0..10), 8);
    let ahead = SharePartition::new(&Snapshot::at(20), 0..10, now);
    assert_eq!((ahead.next_offset(&CONFIG), ahead.acquirable(10, &CONFIG)), (Some(20), 0));
}
