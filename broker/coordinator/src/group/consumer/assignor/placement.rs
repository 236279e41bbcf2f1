//! Places partitions on members. The goals are, in this order: an even load, partitions in their member's zone, and
//! few changes of owner.
//! - A *unit* is a set of partitions that go to one member together. Its *owner* is the member that has it now.
//! - A *subscription* is a set of topics that one or more members subscribe to.
//! - The *audience* of a unit is the set of subscriptions that include its topics.
//! - A *class* is all members with the same subscription and zone.
//! - A *kind* is all units with the same audience and zones.
//! - A *link* joins a kind to a class that subscribes to it.
//! - The *amount* of a link is the number of units of its kind that its class gets.
//!
//! Members, units, subscriptions, audiences, classes and kinds are identified by indexes.
//!
//! A flow of minimum cost decides how many units of each kind go to each class. The network is small for any size of
//! group: nine links for one subscription in three zones. Then the members of each class share its units evenly.
//!
//! For example, members A and B are in zone 1, and C is in zone 2. All subscribe to one topic, which has three
//! partitions in each zone. That makes two kinds, two classes and four links. Each member has to get two units, so the
//! amounts are:
//!
//! | | class of A and B | class of C |
//! |---|---|---|
//! | kind in zone 1 | 3 | 0 |
//! | kind in zone 2 | 1 | 2 |
//!
//! A and B first keep as many of their current units as these amounts allow, up to two each. The rest fills their gaps.

use std::collections::BTreeMap;

use super::Zone;
use super::flow::{Cost, Network, SINK, SOURCE};
use crate::group::limits::MAX_ZONE_LINKS;

pub(super) struct Member {
    /// Members with the same number subscribe to the same topics.
    pub(super) subscription: usize,
    pub(super) zone: Option<Zone>,
    /// How many units the member would get in a balanced assignment that ignores zones. It may be too low by one.
    pub(super) share: usize,
}

/// Partitions that go to one member together.
pub(super) struct Unit {
    /// An index into the `audiences` argument of [`place`].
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

/// A number of units for every link.
type LinkCounts = BTreeMap<Link, usize>;

/// Returns the member for each unit, or `None` if there are more than [`MAX_ZONE_LINKS`] links. `audiences` lists the
/// subscriptions in each audience.
pub(super) fn place(members: &[Member], units: &[Unit], audiences: &[Vec<usize>]) -> Option<Vec<usize>> {
    let classes = Grouping::by(members.iter().map(|member| (member.subscription, member.zone)));
    let kinds = Grouping::by(units.iter().map(|unit| (unit.audience, &unit.zones)));
    let placement = Placement { members, units, classes, kinds };

    let owned = placement.count_owned(audiences)?;
    let amounts = placement.amounts(&owned);
    let owned_units = placement.owned_units(&owned, &amounts);
    placement.distribute(owned_units, amounts)
}

/// Groups the items of a list by equal keys. Items and groups are identified by indexes.
///
/// The keys `x, y, x` give the `items` `[[0, 2], [1]]`, and `group_of` is `[0, 1, 0]`.
pub(super) struct Grouping {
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

struct OwnedUnit {
    unit: usize,
    owner: usize,
    /// The unit's kind and the owner's class. The network lacks this link if the owner has unsubscribed.
    link: Link,
}

/// The claim of a unit to stay with its owner. Strong claims sort first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// The owner's class gets at least as many units of this kind as it has.
    Strong,
    /// The owner's class has to give up some units of this kind anyway.
    Weak,
}

/// How the members of a class share its units. Three members share 8 units as 2 per member, and 2 of them get an extra one.
struct Quota {
    per_member: usize,
    members_with_extra: usize,
}

/// The two edges of a link in the flow network.
struct LinkEdges {
    /// Carries the units that the class already owns.
    keep_edge: usize,
    /// Carries the units that move to the class, at a higher cost.
    move_edge: usize,
}

/// The result of [`Placement::distribute`] while it is being built.
struct Distribution {
    /// How many more units each link has to carry.
    amounts_left: LinkCounts,
    quotas: Vec<Quota>,
    /// The new member of each unit, once the unit is placed.
    member_of_unit: Vec<Option<usize>>,
    /// How many of its current units each member keeps.
    kept_counts: Vec<usize>,
}

impl Distribution {
    /// Leaves a unit with its owner, if the link's amount and the owner's quota allow that.
    fn keep_with_owner(&mut self, OwnedUnit { unit, owner, link }: OwnedUnit) {
        let amount_left = self.amounts_left.entry(link).or_default();
        if *amount_left == 0 {
            return;
        }

        let quota = &mut self.quotas[link.class];
        let kept_count = self.kept_counts[owner];
        let is_below_quota = kept_count < quota.per_member;
        let takes_extra_unit = kept_count == quota.per_member && quota.members_with_extra > 0;
        let may_keep = is_below_quota || takes_extra_unit;
        if !may_keep {
            return;
        }

        if takes_extra_unit {
            quota.members_with_extra -= 1;
        }
        *amount_left -= 1;
        self.kept_counts[owner] += 1;
        self.member_of_unit[unit] = Some(owner);
    }
}

struct Placement<'a> {
    members: &'a [Member],
    units: &'a [Unit],
    classes: Grouping,
    kinds: Grouping,
}

impl Placement<'_> {
    /// Returns a member of a class. All others have the same subscription and zone.
    fn first_member(&self, class: usize) -> &Member {
        let members = &self.classes.items[class];
        &self.members[members[0]]
    }

    /// Returns a unit of a kind. All others have the same audience and zones.
    fn first_unit(&self, kind: usize) -> &Unit {
        let units = &self.kinds.items[kind];
        &self.units[units[0]]
    }

    /// Returns all links, each with a count of 0, or `None` if there are too many.
    fn links(&self, audiences: &[Vec<usize>]) -> Option<LinkCounts> {
        let mut classes_by_subscription: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for class in 0..self.classes.items.len() {
            classes_by_subscription.entry(self.first_member(class).subscription).or_default().push(class);
        }

        let mut links = BTreeMap::new();
        for kind in 0..self.kinds.items.len() {
            let subscriptions = &audiences[self.first_unit(kind).audience];
            let classes =
                subscriptions.iter().filter_map(|subscription| classes_by_subscription.get(subscription)).flatten();
            links.extend(classes.map(|&class| (Link { kind, class }, 0)));
            if links.len() > MAX_ZONE_LINKS {
                return None;
            }
        }
        Some(links)
    }

    /// Counts for each link the units of its kind that its class owns now. Returns `None` if there are too many links.
    fn count_owned(&self, audiences: &[Vec<usize>]) -> Option<LinkCounts> {
        let mut owned = self.links(audiences)?;
        for unit in 0..self.units.len() {
            if let Some(OwnedUnit { link, .. }) = self.owner_of(unit)
                && let Some(count) = owned.get_mut(&link)
            {
                *count += 1;
            }
        }
        Some(owned)
    }

    fn owner_of(&self, unit: usize) -> Option<OwnedUnit> {
        let owner = self.units[unit].owner?;
        let link = Link { kind: self.kinds.group_of[unit], class: self.classes.group_of[owner] };
        Some(OwnedUnit { unit, owner, link })
    }

    /// Decides how many units of each kind go to each class. Units flow from the source to the node of their kind, over
    /// a link to the node of a class, and from there to the sink.
    fn amounts(&self, owned: &LinkCounts) -> LinkCounts {
        let mut network = Network::new();
        let mut kind_nodes = Vec::new();
        for units in &self.kinds.items {
            let node = network.add_node();
            network.add_edge(SOURCE, node, units.len(), Cost::default());
            kind_nodes.push(node);
        }

        let mut class_nodes = Vec::new();
        for members in &self.classes.items {
            class_nodes.push(self.add_class_node(&mut network, members));
        }

        let mut link_edges = Vec::with_capacity(owned.len());
        for (&link, &owned_count) in owned {
            let edges =
                self.add_link_edges(&mut network, link, owned_count, kind_nodes[link.kind], class_nodes[link.class]);
            link_edges.push((link, edges));
        }

        network.fill();

        let mut amounts = BTreeMap::new();
        for (link, LinkEdges { keep_edge, move_edge }) in link_edges {
            amounts.insert(link, network.flow(keep_edge) + network.flow(move_edge));
        }
        amounts
    }

    /// Adds the edges of a link. In their costs, any imbalance outweighs remote partitions, and those outweigh moves.
    fn add_link_edges(
        &self,
        network: &mut Network,
        link: Link,
        owned_count: usize,
        kind_node: usize,
        class_node: usize,
    ) -> LinkEdges {
        let unit_count = self.kinds.items[link.kind].len();
        let keep_cost = Cost { imbalance: 0, remote_partitions: self.remote_partitions(link) as i64, moves: 0 };
        let move_cost = Cost { moves: 1, ..keep_cost };

        LinkEdges {
            keep_edge: network.add_edge(kind_node, class_node, owned_count, keep_cost),
            move_edge: network.add_edge(kind_node, class_node, unit_count, move_cost),
        }
    }

    /// Adds the node for the class of these members, with its edges to the sink.
    ///
    /// A member's n-th unit costs n, so the cheapest flow is the most even one. In a balanced assignment a member has
    /// between `share - 1` and `share + 1` units. So its first `share - 1` units are free, and it cannot get more than
    /// `share + 1`.
    ///
    /// For two members with a share of 5, the edges take 8 units for free, 2 at a cost of 5 each, and 2 at a cost of 6.
    fn add_class_node(&self, network: &mut Network, members: &[usize]) -> usize {
        let node = network.add_node();
        let class_share: usize = members.iter().map(|member| self.members[*member].share).sum();
        let share = class_share / members.len();

        let free_units = members.len() * share.saturating_sub(1);
        network.add_edge(node, SINK, free_units, Cost::default());

        // Each of these edges carries the n-th unit of all members. Units count from 1.
        for nth in share.max(1)..=share + 1 {
            network.add_edge(node, SINK, members.len(), Cost { imbalance: nth as i64, ..Cost::default() });
        }
        node
    }

    /// Counts the partitions in one unit of the link's kind that are outside the zone of the link's class.
    fn remote_partitions(&self, link: Link) -> usize {
        let member_zone = self.first_member(link.class).zone;
        self.first_unit(link.kind).zones.iter().filter(|zone| Some(**zone) != member_zone).count()
    }

    /// Returns the member for each unit, so that each link carries its amount. Returns `None` if a unit is left over.
    fn distribute(&self, owned_units: Vec<OwnedUnit>, amounts: LinkCounts) -> Option<Vec<usize>> {
        let mut distribution = Distribution {
            quotas: self.quotas(&amounts),
            amounts_left: amounts,
            member_of_unit: vec![None; self.units.len()],
            kept_counts: vec![0; self.members.len()],
        };

        for unit in owned_units {
            distribution.keep_with_owner(unit);
        }
        self.place_remaining_units(distribution)
    }

    /// Completes a distribution: the units that no owner has kept go to the members that are below their quotas.
    fn place_remaining_units(&self, distribution: Distribution) -> Option<Vec<usize>> {
        let Distribution { amounts_left, quotas, mut member_of_unit, kept_counts } = distribution;
        let mut vacancies_by_class = Vec::new();
        for (members, quota) in self.classes.items.iter().zip(quotas) {
            vacancies_by_class.push(list_vacancies(members, quota, &kept_counts).into_iter());
        }

        // These iterators keep their positions, so a link continues where the last one of its class or kind stopped.
        let mut units_by_kind: Vec<_> = self.kinds.items.iter().map(|units| units.iter()).collect();
        for (Link { kind, class }, amount) in amounts_left {
            let vacancies = &mut vacancies_by_class[class];
            let units = &mut units_by_kind[kind];
            for member in vacancies.take(amount) {
                let unplaced_unit = *units.find(|unit| member_of_unit[**unit].is_none())?;
                member_of_unit[unplaced_unit] = Some(member);
            }
        }

        // This is `None` if any unit is still without a member.
        member_of_unit.into_iter().collect()
    }

    fn quotas(&self, amounts: &LinkCounts) -> Vec<Quota> {
        let mut totals = vec![0; self.classes.items.len()];
        for (link, amount) in amounts {
            totals[link.class] += amount;
        }

        totals
            .iter()
            .zip(&self.classes.items)
            .map(|(total, members)| Quota {
                per_member: total / members.len(),
                members_with_extra: total % members.len(),
            })
            .collect()
    }

    /// Returns the units whose owners still subscribe to them, beginning with those that have the best claim to stay.
    fn owned_units(&self, owned: &LinkCounts, amounts: &LinkCounts) -> Vec<OwnedUnit> {
        let is_owner_subscribed = |unit: &OwnedUnit| owned.contains_key(&unit.link);
        let mut units: Vec<_> =
            (0..self.units.len()).filter_map(|unit| self.owner_of(unit)).filter(is_owner_subscribed).collect();
        let mut unit_counts = vec![0; self.members.len()];
        for unit in &units {
            unit_counts[unit.owner] += 1;
        }

        units.sort_by_cached_key(|unit| {
            let claim = if amounts[&unit.link] < owned[&unit.link] { Claim::Weak } else { Claim::Strong };
            // Among equal claims, owners with few units come first. The others have more that they can keep instead.
            (claim, unit_counts[unit.owner])
        });
        units
    }
}

/// Returns the *vacancies* of a class: each member appears once for every unit that it still has to get.
///
/// With a quota of 3 and no extras, if member 0 has kept one unit and member 1 two, the vacancies are `[0, 0, 1]`.
fn list_vacancies(members: &[usize], mut quota: Quota, kept_counts: &[usize]) -> Vec<usize> {
    let mut vacancies = Vec::new();
    for &member in members {
        let mut target_count = quota.per_member;
        let has_extra_unit = kept_counts[member] > quota.per_member;
        if !has_extra_unit && quota.members_with_extra > 0 {
            quota.members_with_extra -= 1;
            target_count += 1;
        }
        vacancies.extend(std::iter::repeat_n(member, target_count.saturating_sub(kept_counts[member])));
    }
    vacancies
}
