//! Places partitions on members. The goals are, in this order: an even load, partitions in their member's zone, and
//! few changes of owner.
//!
//! - A *unit* is a set of partitions that go to one member together.
//! - An *audience* is the set of subscriptions that include a unit.
//! - A *class* is all members with the same subscription and zone.
//! - A *kind* is all units with the same audience and zones.
//! - A *link* joins a kind to a class that subscribes to it.
//!
//! All of these but links are identified by indexes. The first item of a class or kind stands for all its items.
//!
//! A flow of minimum cost decides how many units of each kind go to each class. The network is small for any size of
//! group: nine links for one subscription in three zones. Then the members of each class share its units evenly.

use std::collections::BTreeMap;

use super::Zone;
use super::flow::{Cost, Network, SINK, SOURCE};
use crate::group::limits::MAX_ZONE_LINKS;

pub(super) struct Member {
    /// Members with the same number subscribe to the same topics.
    pub(super) subscription: usize,
    pub(super) zone: Option<Zone>,
    /// Its number of units in a balanced assignment that ignores zones, or one less.
    pub(super) share: usize,
}

/// Partitions that go to one member together.
pub(super) struct Unit {
    /// Index of the subscriptions that include it, in the `audiences` of [`place`].
    pub(super) audience: usize,
    /// The zones of its partitions, sorted. Zones without members are left out.
    pub(super) zones: Vec<Zone>,
    /// Index of the member that has it.
    pub(super) owner: Option<usize>,
}

/// A kind of units, and a class of members that subscribes to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Link {
    kind: usize,
    class: usize,
}

/// Returns the member for each unit; `None` with more than [`MAX_ZONE_LINKS`] links.
pub(super) fn place(members: &[Member], units: &[Unit], audiences: &[Vec<usize>]) -> Option<Vec<usize>> {
    let classes = Grouping::by(members.iter().map(|member| (member.subscription, member.zone)));
    let kinds = Grouping::by(units.iter().map(|unit| (unit.audience, &unit.zones)));
    let mut placement = Placement { members, units, classes, kinds, owned: BTreeMap::new() };

    placement.owned = placement.links(audiences)?;
    placement.count_owned();
    let amounts = placement.amounts();
    placement.distribute(amounts)
}

/// Items, grouped by equal keys.
pub(super) struct Grouping {
    /// The items of each group, in order.
    pub(super) items: Vec<Vec<usize>>,
    pub(super) group_of: Vec<usize>,
}

impl Grouping {
    pub(super) fn by<K: Ord>(keys: impl Iterator<Item = K>) -> Self {
        let mut groups = BTreeMap::new();
        let mut grouping = Self { items: Vec::new(), group_of: Vec::new() };
        for (item, key) in keys.enumerate() {
            let group = *groups.entry(key).or_insert_with(|| {
                grouping.items.push(Vec::new());
                grouping.items.len() - 1
            });
            grouping.items[group].push(item);
            grouping.group_of.push(group);
        }
        grouping
    }
}

/// A unit whose current owner still subscribes to it.
struct OwnedUnit {
    unit: usize,
    owner: usize,
    link: Link,
}

/// How the members of a class share its units.
struct Quota {
    per_member: usize,
    /// How many members still get one unit more.
    extras: usize,
}

struct Placement<'a> {
    members: &'a [Member],
    units: &'a [Unit],
    classes: Grouping,
    kinds: Grouping,
    /// For each link, how many units of the kind the members of the class own now.
    owned: BTreeMap<Link, usize>,
}

impl Placement<'_> {
    /// Returns all links, each with a count of 0, or `None` if there are too many.
    fn links(&self, audiences: &[Vec<usize>]) -> Option<BTreeMap<Link, usize>> {
        let mut classes_of: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (class, members) in self.classes.items.iter().enumerate() {
            classes_of.entry(self.members[members[0]].subscription).or_default().push(class);
        }

        let mut links = BTreeMap::new();
        for (kind, units) in self.kinds.items.iter().enumerate() {
            let subscriptions = &audiences[self.units[units[0]].audience];
            let classes = subscriptions.iter().filter_map(|subscription| classes_of.get(subscription)).flatten();
            links.extend(classes.map(|&class| (Link { kind, class }, 0)));
            if links.len() > MAX_ZONE_LINKS {
                return None;
            }
        }
        Some(links)
    }

    /// Counts the owned units of each link.
    fn count_owned(&mut self) {
        for unit in 0..self.units.len() {
            if let Some(OwnedUnit { link, .. }) = self.owner_of(unit) {
                self.owned.entry(link).and_modify(|count| *count += 1);
            }
        }
    }

    /// The member that has a unit, if it still subscribes to it.
    fn owner_of(&self, unit: usize) -> Option<OwnedUnit> {
        let owner = self.units[unit].owner?;
        let link = Link { kind: self.kinds.group_of[unit], class: self.classes.group_of[owner] };
        self.owned.contains_key(&link).then_some(OwnedUnit { unit, owner, link })
    }

    /// How many units of each kind go to each class.
    fn amounts(&self) -> BTreeMap<Link, usize> {
        let mut network = Network::new();
        let mut kind_nodes = Vec::new();
        for units in &self.kinds.items {
            let node = network.add_node();
            network.add_edge(SOURCE, node, units.len(), Cost::default());
            kind_nodes.push(node);
        }

        let mut class_nodes = Vec::new();
        for members in &self.classes.items {
            let node = network.add_node();
            // A member's n-th unit costs n, so the cheapest flow is the most even one. In a balanced assignment a member
            // has between `share - 1` and `share + 1` units. So its first `share - 1` units need no cost, and it has
            // no edge for more than `share + 1`.
            let share = members.iter().map(|member| self.members[*member].share).sum::<usize>() / members.len();
            network.add_edge(node, SINK, members.len() * share.saturating_sub(1), Cost::default());
            for nth in share.max(1)..=share + 1 {
                network.add_edge(node, SINK, members.len(), Cost { imbalance: nth as i64, ..Cost::default() });
            }
            class_nodes.push(node);
        }

        // Each link has one edge for the units that stay with the class, and a more expensive one for those that move to it.
        let mut edges = Vec::with_capacity(self.owned.len());
        for (&Link { kind, class }, &owned) in &self.owned {
            let units = &self.kinds.items[kind];
            let zone = self.members[self.classes.items[class][0]].zone;
            let remote = self.units[units[0]].zones.iter().filter(|other| Some(**other) != zone).count();
            let cost = |moves| Cost { imbalance: 0, remote_partitions: remote as i64, moves };
            let from = kind_nodes[kind];
            let to = class_nodes[class];
            let kept = network.add_edge(from, to, owned, cost(0));
            let moved = network.add_edge(from, to, units.len(), cost(1));
            edges.push([kept, moved]);
        }

        network.fill();
        let amounts = edges.into_iter().map(|[kept, moved]| network.flow(kept) + network.flow(moved));
        self.owned.keys().copied().zip(amounts).collect()
    }

    /// Returns the member for each unit, so that each link carries its amount. Returns `None` if a unit is left over.
    fn distribute(&self, mut amounts: BTreeMap<Link, usize>) -> Option<Vec<usize>> {
        let mut quotas = self.quotas(&amounts);
        let mut placed = vec![None; self.units.len()];
        let mut sizes = vec![0; self.members.len()];

        // Owners keep their units as far as the amounts and their quotas allow.
        for OwnedUnit { unit, owner, link } in self.owned_units(&amounts) {
            let quota = &mut quotas[link.class];
            let takes_extra = sizes[owner] == quota.per_member && quota.extras > 0;
            let amount = amounts.entry(link).or_default();
            if *amount > 0 && (sizes[owner] < quota.per_member || takes_extra) {
                *amount -= 1;
                if takes_extra {
                    quota.extras -= 1;
                }
                sizes[owner] += 1;
                placed[unit] = Some(owner);
            }
        }

        // The other units go to the members that are below their quotas.
        let mut vacancies = Vec::new();
        for (members, quota) in self.classes.items.iter().zip(quotas) {
            vacancies.push(list_vacancies(members, quota, &sizes).into_iter());
        }
        let mut units_of: Vec<_> = self.kinds.items.iter().map(|units| units.iter()).collect();
        for (Link { kind, class }, amount) in amounts {
            for member in vacancies[class].by_ref().take(amount) {
                let unit = *units_of[kind].find(|unit| placed[**unit].is_none())?;
                placed[unit] = Some(member);
            }
        }
        placed.into_iter().collect()
    }

    /// Returns the quota of each class.
    fn quotas(&self, amounts: &BTreeMap<Link, usize>) -> Vec<Quota> {
        let mut totals = vec![0; self.classes.items.len()];
        for (link, amount) in amounts {
            totals[link.class] += amount;
        }

        totals
            .iter()
            .zip(&self.classes.items)
            .map(|(total, members)| Quota { per_member: total / members.len(), extras: total % members.len() })
            .collect()
    }

    /// Returns the owned units, sorted by their right to stay with their owner. First come the units whose class keeps
    /// all its units of that kind. Ties go to the owner with fewer units, which has fewer others to keep instead.
    fn owned_units(&self, amounts: &BTreeMap<Link, usize>) -> Vec<OwnedUnit> {
        let mut owned: Vec<_> = (0..self.units.len()).filter_map(|unit| self.owner_of(unit)).collect();
        let mut counts = vec![0; self.members.len()];
        for unit in &owned {
            counts[unit.owner] += 1;
        }

        owned.sort_by_cached_key(|unit| {
            let class_loses_some = amounts[&unit.link] < self.owned[&unit.link];
            (class_loses_some, counts[unit.owner])
        });
        owned
    }
}

/// Lists each member of a class once for every unit that it lacks.
fn list_vacancies(members: &[usize], mut quota: Quota, sizes: &[usize]) -> Vec<usize> {
    let mut vacancies = Vec::new();
    for &member in members {
        let mut wanted = quota.per_member;
        if sizes[member] <= quota.per_member && quota.extras > 0 {
            quota.extras -= 1;
            wanted += 1;
        }
        vacancies.extend(std::iter::repeat_n(member, wanted.saturating_sub(sizes[member])));
    }
    vacancies
}
