//! Checks what the client that moves partitions saw.

use std::collections::HashMap;
use std::time::Duration;

use lockgate_harness::moves::{MoveEvent, Partition};

use super::{Kind, Violation, examples};

/// A broker may show an older leader than another one has shown, but not than it has shown itself, and not at the end.
pub fn check_moves(events: &[(Duration, MoveEvent)]) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut report = |kind, (topic, index): &Partition, what: String| {
        found.push(Violation { kind, what: format!("{topic}-{index} {what}") });
    };
    let mut shown = HashMap::new();
    let mut highest = HashMap::<_, i32>::new();
    for (at, event) in events {
        match event {
            MoveEvent::Seen { connection, partition, leader } => {
                let epoch = leader.epoch;
                highest.entry(partition).and_modify(|highest| *highest = epoch.max(*highest)).or_insert(epoch);
                if let Some(before) = shown.insert((connection, partition), epoch).filter(|before| *before > epoch) {
                    let what = format!("has leader epoch {epoch} after {before} on one connection, at {at:.1?}");
                    report(Kind::EpochDecreased, partition, what);
                }
            }
            MoveEvent::Last { partition, leader: Some(leader) } => {
                if let Some(before) = highest.get(partition).filter(|before| **before > leader.epoch) {
                    report(Kind::EpochDecreased, partition, format!("ends with epoch {} after {before}", leader.epoch));
                }
            }
            MoveEvent::Last { partition, leader: None } => report(Kind::Stuck, partition, "has no leader".to_owned()),
            MoveEvent::Unfinished { partition } => report(Kind::Stuck, partition, "is still moving".to_owned()),
            MoveEvent::Accepted { .. } | MoveEvent::Refused { .. } | MoveEvent::Finished { .. } => {}
        }
    }
    if !events.iter().any(|(_, event)| matches!(event, MoveEvent::Finished { .. })) {
        found.push(Violation { kind: Kind::NotExercised, what: "not exercised: no move has finished".to_owned() });
    }
    examples(found)
}

#[cfg(test)]
mod tests {
    use lockgate_harness::arguments::{ConnectionIndex, Epoch};
    use lockgate_harness::moves::Leader;

    use super::*;

    fn partition() -> Partition {
        ("p".to_owned(), 0)
    }

    fn seen(ConnectionIndex(connection): ConnectionIndex, Epoch(epoch): Epoch) -> MoveEvent {
        MoveEvent::Seen { connection, partition: partition(), leader: Leader { broker: 1, epoch } }
    }

    fn last(epoch: Option<i32>) -> MoveEvent {
        MoveEvent::Last { partition: partition(), leader: epoch.map(|epoch| Leader { broker: 1, epoch }) }
    }

    fn kinds_after_a_move(events: &[MoveEvent]) -> Vec<Kind> {
        let events = [&[MoveEvent::Finished { partition: partition() }], events].concat();
        let events: Vec<_> = events.into_iter().map(|event| (Duration::ZERO, event)).collect();
        check_moves(&events).iter().map(|violation| violation.kind).collect()
    }

    #[test]
    fn only_another_connection_may_show_a_lower_epoch_and_not_at_the_end() {
        assert_eq!(
            kinds_after_a_move(&[
                seen(ConnectionIndex(1), Epoch(9)),
                seen(ConnectionIndex(2), Epoch(3)),
                seen(ConnectionIndex(2), Epoch(9)),
                last(Some(9))
            ]),
            []
        );
        assert_eq!(
            kinds_after_a_move(&[
                seen(ConnectionIndex(1), Epoch(9)),
                seen(ConnectionIndex(1), Epoch(3)),
                seen(ConnectionIndex(1), Epoch(9)),
                last(Some(9))
            ]),
            [Kind::EpochDecreased]
        );
        assert_eq!(
            kinds_after_a_move(&[
                seen(ConnectionIndex(1), Epoch(9)),
                seen(ConnectionIndex(2), Epoch(3)),
                last(Some(3))
            ]),
            [Kind::EpochDecreased]
        );
    }

    #[test]
    fn moves_have_to_finish() {
        assert_eq!(kinds_after_a_move(&[MoveEvent::Unfinished { partition: partition() }]), [Kind::Stuck]);
        assert_eq!(kinds_after_a_move(&[last(None)]), [Kind::Stuck]);
        let accepted = MoveEvent::Accepted { partition: partition(), target: Some(2) };
        assert_eq!(check_moves(&[(Duration::ZERO, accepted)])[0].kind, Kind::NotExercised);
    }
}
