//! The selection of a shard's journal members.

use std::collections::BTreeSet;
use std::sync::Arc;

use lockgate_extensions::JournalCopies;

use super::JournalMember;
use crate::{BrokerView, Incarnation, ShardId, View};

/// The owner is one of them.
const MAX_MEMBERS: usize = 3;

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

/// Chooses the members of a shard: its owner and two other brokers, or one while only two brokers run. They are on different
/// machines and in other zones than the owner, if there are such brokers. Apart from that, present members stay, and new
/// members are in different zones if possible.
///
/// The result is empty if that takes a failed broker, if all copies would be on one machine, or if they would be in one
/// zone although the cluster has two.
pub fn choose_members(
    view: &View,
    shard: ShardId,
    owner: Incarnation,
    present_members: &[JournalMember],
    failed: &[Incarnation],
) -> Vec<JournalMember> {
    let Some(owner) = view.brokers.values().find(|broker| broker.incarnation == owner) else { return Vec::new() };
    if failed.contains(&owner.incarnation) {
        return Vec::new();
    }

    let mut candidates: Vec<&BrokerView> =
        view.brokers.values().filter(|broker| !broker.draining && broker.incarnation != owner.incarnation).collect();
    let copies = MAX_MEMBERS.min(1 + candidates.len());
    let has_second_zone = candidates.iter().any(|broker| broker.zone != owner.zone);
    candidates.retain(|broker| !failed.contains(&broker.incarnation));
    // Among equals the first candidate wins, so the rotation makes different shards prefer different brokers.
    let count = candidates.len().max(1);
    candidates.rotate_left(shard as usize % count);

    let mut chosen = vec![owner];
    while chosen.len() < copies {
        let best_candidate = candidates.iter().enumerate().min_by_key(|(_, broker)| Drawbacks {
            shares_machine: chosen.iter().any(|member| share_machine(member, broker)),
            is_in_owners_zone: owner.zone == broker.zone,
            is_new: !present_members.iter().any(|member| member.incarnation == broker.incarnation),
            is_in_members_zone: chosen.iter().any(|member| member.zone == broker.zone),
        });
        let Some((position, _)) = best_candidate else { return Vec::new() };
        chosen.push(candidates.remove(position));
    }

    let others = &chosen[1..];
    let is_on_one_machine = others.iter().all(|member| share_machine(member, owner));
    let is_in_one_zone = others.iter().all(|member| member.zone == owner.zone);
    if is_on_one_machine || (has_second_zone && is_in_one_zone) {
        return Vec::new();
    }

    let mut members: Vec<_> = chosen
        .into_iter()
        .map(|broker| JournalMember { incarnation: broker.incarnation, address: broker.address.clone() })
        .collect();
    members.sort();
    members
}

/// A broker that does not name its machine counts as having its own.
fn share_machine(one: &BrokerView, other: &BrokerView) -> bool {
    !one.machine.is_empty() && one.machine == other.machine && one.zone == other.zone
}

/// Compares `kept`, the number of copies that a shard's owner reports, with the number that it could have. Returns `None` if
/// the shard has no owner or no journal. An owner without a journal reports 0 copies.
pub fn describe_copies(view: &View, shard: ShardId, kept: u32) -> Option<JournalCopies> {
    if kept == 0 || !view.has_journals {
        return None;
    }

    let owner = view.shards.get(&shard)?.incarnation;
    let wanted = choose_members(view, shard, owner, &[], &[]).len() as u32;
    // `kept` can be higher, because a draining member keeps its copy until it is replaced.
    Some(JournalCopies { kept, wanted: wanted.max(kept) })
}

/// The machine on which all brokers run, if there are several brokers.
pub fn common_machine(view: &View) -> Option<Arc<str>> {
    let first = view.brokers.values().next()?;
    let is_common = view.brokers.len() > 1 && view.brokers.values().all(|broker| share_machine(first, broker));
    is_common.then(|| first.machine.clone())
}

/// Whether the brokers have too few machines to give each copy of a journal its own.
pub fn copies_share_machines(view: &View) -> bool {
    let machine_names = view.brokers.values().map(|broker| &broker.machine).filter(|machine| !machine.is_empty());
    let distinct_names: BTreeSet<_> = machine_names.clone().collect();
    // A broker that does not name its machine counts as having its own.
    let unnamed_machines = view.brokers.len() - machine_names.count();
    let machine_count = distinct_names.len() + unnamed_machines;

    let brokers_share_machine = machine_count < view.brokers.len();
    brokers_share_machine && machine_count < MAX_MEMBERS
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

    /// The members beside the owner, which is broker 1.
    fn chosen(view: &View, shard: ShardId, present_members: &[i32], failed: &[i32]) -> Vec<u128> {
        let member = |number: &i32| JournalMember { incarnation: id(*number), address: "b:9".into() };
        let present_members: Vec<_> = present_members.iter().map(member).collect();
        let failed: Vec<_> = failed.iter().map(|number| id(*number)).collect();
        let chosen = choose_members(view, shard, id(1), &present_members, &failed);
        assert!(chosen.is_empty() || (chosen.len() > 1 && chosen[0].incarnation == id(1)), "the owner is a member");
        chosen.iter().skip(1).map(|member| member.incarnation.0.as_u128()).collect()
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
        assert_eq!(chosen(&on(&["x", "x", "y"]), 0, &[], &[]), [2, 3]);
        assert!(chosen(&on(&["x", "x", "x"]), 0, &[], &[]).is_empty(), "one machine makes no journal");
        assert_eq!(
            [&["x", "x"][..], &["x", "y"], &["", ""]].map(|all| common_machine(&on(all)).is_some()),
            [true, false, false]
        );
        assert!(chosen(&on(&["x", "x", "x", "y"]), 0, &[2, 3], &[4]).is_empty());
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
        view.has_journals = true;
        assert_eq!([0, 1, 3].map(|kept| wanted(&view, kept)), [None, Some(3), Some(3)]);
        view.brokers.remove(&4);
        view.brokers.get_mut(&3).expect("there").draining = true;
        assert_eq!([2, 3].map(|kept| wanted(&view, kept)), [Some(2), Some(3)]);
    }

    #[test]
    fn two_copies_are_enough_only_while_two_brokers_run() {
        let mut view = view(&["a", "b", "c"]);
        assert!(chosen(&view, 0, &[2, 3], &[3]).is_empty() && chosen(&view, 0, &[2, 3], &[1]).is_empty());
        view.brokers.remove(&3);
        assert_eq!(chosen(&view, 0, &[2], &[3]), [2]);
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
        assert!(chosen(&view, 0, &[2, 4], &[3, 5]).is_empty(), "the cluster has a second zone");
        assert_eq!(chosen(&view, 0, &[2], &[3]), [2, 5]);
        view.brokers.get_mut(&3).expect("there").draining = true;
        assert!(chosen(&view, 0, &[3, 5], &[]).contains(&5));
        assert!(!chosen(&view, 0, &[3, 5], &[]).contains(&3));
    }
}
