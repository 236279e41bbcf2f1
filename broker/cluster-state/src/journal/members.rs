//! The selection of a shard's journal members.

use std::collections::BTreeSet;

use lockgate_common::extensions::JournalCopies;

use super::JournalMember;
use crate::{BrokerView, Feature, Incarnation, ShardId, View};

/// The number of members of a journal. With the owner, a write is in the memory of three machines.
const MEMBERS: usize = 2;

/// The reasons not to choose a candidate. The lowest value wins, and earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Drawbacks {
    /// The candidate runs on the machine of the owner, or of a member that is already chosen.
    shares_machine: bool,
    is_in_owners_zone: bool,
    /// The candidate is not a member at present.
    is_new: bool,
    /// The candidate is in the zone of a member that is already chosen.
    is_in_members_zone: bool,
}

/// Chooses the members of a shard. They are on different machines and in other zones than the owner, if there are such brokers.
/// Apart from that, present members stay, and new members are in different zones if possible.
///
/// `working` has the present members. `excluded` has the shard's owner first, and then the failed members.
pub fn choose_members(
    view: &View,
    shard: ShardId,
    working: &[JournalMember],
    excluded: &[Incarnation],
) -> Vec<JournalMember> {
    let mut candidates: Vec<&BrokerView> =
        view.brokers.values().filter(|broker| !broker.draining && !excluded.contains(&broker.incarnation)).collect();
    // Among equals the first candidate wins, so the rotation makes different shards prefer different brokers.
    let count = candidates.len().max(1);
    candidates.rotate_left(shard as usize % count);

    let owner_incarnation = excluded.first().copied();
    let owner = view.brokers.values().find(|broker| Some(broker.incarnation) == owner_incarnation);
    let mut member_zones = Vec::new();
    let mut used_machines = Vec::new();
    if let Some(owner) = owner {
        used_machines.push(&owner.machine);
    }

    let mut members = Vec::new();
    while members.len() < MEMBERS {
        let best_candidate = candidates.iter().enumerate().min_by_key(|(_, broker)| Drawbacks {
            shares_machine: !broker.machine.is_empty() && used_machines.contains(&&broker.machine),
            is_in_owners_zone: owner.is_some_and(|owner| owner.zone == broker.zone),
            is_new: !working.iter().any(|member| member.incarnation == broker.incarnation),
            is_in_members_zone: member_zones.contains(&&broker.zone),
        });
        let Some((position, _)) = best_candidate else { break };

        let broker = candidates.remove(position);
        member_zones.push(&broker.zone);
        used_machines.push(&broker.machine);
        members.push(JournalMember { incarnation: broker.incarnation, address: broker.address.clone() });
    }
    members.sort();
    members
}

/// Compares `kept`, the number of copies that a shard's owner reports, with the number that it could have. Returns `None` if
/// the shard has no owner or no journal. An owner without a journal reports 0 copies.
pub fn describe_copies(view: &View, shard: ShardId, kept: u32) -> Option<JournalCopies> {
    if kept == 0 || !view.is_active(Feature::Journal) {
        return None;
    }

    let owner = view.shards.get(&shard)?.incarnation;
    let possible_members = choose_members(view, shard, &[], &[owner]);
    // The owner has a copy too.
    let wanted = 1 + possible_members.len() as u32;
    // `kept` can be higher, because a draining member keeps its copy until it is replaced.
    Some(JournalCopies { kept, wanted: wanted.max(kept) })
}

/// Whether some journals have two copies on one machine.
pub fn copies_share_machines(view: &View) -> bool {
    let machine_names = view.brokers.values().map(|broker| &broker.machine).filter(|machine| !machine.is_empty());
    let distinct_names: BTreeSet<_> = machine_names.clone().collect();
    // A broker that does not name its machine counts as having its own.
    let unnamed_machines = view.brokers.len() - machine_names.count();
    let machine_count = distinct_names.len() + unnamed_machines;

    let brokers_share_machine = machine_count < view.brokers.len();
    let owner_and_members = 1 + MEMBERS;
    brokers_share_machine && machine_count < owner_and_members
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use uuid::Uuid;

    use super::*;

    fn id(number: i32) -> Incarnation {
        Incarnation(Uuid::from_u128(number as u128))
    }

    /// Brokers from 1 on, in these zones.
    fn view(zones: &[&str]) -> View {
        let broker = |(number, zone): (i32, &&str)| BrokerView {
            incarnation: id(number),
            machine: "".into(),
            address: format!("b{number}:9").into(),
            listeners: [].into(),
            zone: (*zone).into(),
            metrics: None,
            draining: false,
        };
        let brokers: BTreeMap<_, _> = (1..).zip(zones).map(|pair| (pair.0, broker(pair))).collect();
        View { brokers, ..View::default() }
    }

    fn chosen(view: &View, shard: ShardId, working: &[i32], failed: &[i32]) -> Vec<u128> {
        let member = |number: &i32| JournalMember { incarnation: id(*number), address: "b:9".into() };
        let working: Vec<_> = working.iter().map(member).collect();
        let excluded: Vec<_> = [1].iter().chain(failed).map(|number| id(*number)).collect();
        let chosen = choose_members(view, shard, &working, &excluded);
        chosen.iter().map(|member| member.incarnation.0.as_u128()).collect()
    }

    #[test]
    fn members_are_in_other_zones_if_possible() {
        let three = view(&["a", "a", "b", "a", "c"]);
        assert!((0..5).all(|shard| chosen(&three, shard, &[], &[]) == [3, 5]));
        assert_eq!(chosen(&view(&["a", "a", "a"]), 0, &[], &[]), [2, 3]);
        assert_eq!(chosen(&view(&["a"]), 0, &[], &[]), [] as [u128; 0]);
    }

    #[test]
    fn members_in_the_zone_of_the_owner_are_replaced_when_another_zone_has_a_broker() {
        assert_eq!(chosen(&view(&["a"; 5]), 0, &[4, 5], &[]), [4, 5]);
        assert_eq!(chosen(&view(&["a", "a", "a", "a", "b"]), 0, &[3, 4], &[]), [3, 5]);
        assert_eq!(chosen(&view(&["a", "a", "b", "a", "c"]), 0, &[2, 4], &[]), [3, 5]);
        assert_eq!(chosen(&view(&["a", "b", "b", "c"]), 0, &[2, 3], &[]), [2, 3], "outside of it they stay");
    }

    #[test]
    fn members_are_on_other_machines_if_there_are_enough() {
        let on = |machines: &[&str]| {
            let mut view = view(&vec![""; machines.len()]);
            for (broker, machine) in view.brokers.values_mut().zip(machines) {
                broker.machine = (*machine).into();
            }
            view
        };
        assert_eq!(chosen(&on(&["x", "x", "y", "y", "z"]), 0, &[2, 4], &[]), [4, 5]);
        assert_eq!(chosen(&on(&["x", "x", "x"]), 0, &[], &[]), [2, 3]);
        let shared = [&["x", "x", "y", "z"][..], &["", "", ""], &["x"], &["x", "x", "y"]]
            .map(|all| copies_share_machines(&on(all)));
        assert_eq!(shared, [false, false, false, true]);
    }

    #[test]
    fn copies_are_missing_only_if_other_brokers_could_keep_them() {
        let wanted = |view: &View, kept| describe_copies(view, 7, kept).map(|copies| copies.wanted);
        let mut view = view(&["a"; 4]);
        view.shards.insert(7, crate::ShardView { owner: 1, incarnation: id(1), epoch: 1 });
        assert_eq!(wanted(&view, 1), None, "not all brokers allow journals yet");
        view.features = [Feature::Journal].into_iter().collect();
        assert_eq!([0, 1, 3].map(|kept| wanted(&view, kept)), [None, Some(3), Some(3)]);
        view.brokers.remove(&4);
        view.brokers.get_mut(&3).expect("there").draining = true;
        assert_eq!([2, 3].map(|kept| wanted(&view, kept)), [Some(2), Some(3)]);
    }

    #[test]
    fn shards_have_different_members() {
        let view = view(&["a"; 6]);
        let all: BTreeSet<_> = (0..5).flat_map(|shard| chosen(&view, shard, &[], &[])).collect();
        assert_eq!(all.len(), 5);
    }

    #[test]
    fn working_members_stay_and_failed_or_draining_ones_are_replaced() {
        let mut view = view(&["a", "a", "b", "a", "c"]);
        assert_eq!(chosen(&view, 0, &[2, 4], &[3, 5]), [2, 4]);
        assert_eq!(chosen(&view, 0, &[2], &[3]), [2, 5]);
        view.brokers.get_mut(&3).expect("there").draining = true;
        assert!(chosen(&view, 0, &[3, 5], &[]).contains(&5));
        assert!(!chosen(&view, 0, &[3, 5], &[]).contains(&3));
    }
}
