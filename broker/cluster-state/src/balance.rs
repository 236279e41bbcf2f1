//! Chooses the brokers for shards: evenly over brokers first and then over zones, with as few moves as possible.
//!
//! Shard 0 causes almost no work, so a controller without a data shard counts as idle.
//!
//! The numbers of shards decide whether a shard moves:
//!
//! * Between brokers with 4 and 2 shards, a move gives 3 and 3, and is always useful.
//! * Between brokers with 2 and 1 shards, a move only swaps the numbers. It is useful if it gives an idle controller work, or
//!   evens out the zones.
//!
//! Sizes, in partitions, decide which shard moves. Between brokers of the sizes 100 and 40, a shard of size 30 is
//! best: it gives 70 and 70.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::message::{BrokerId, CATALOG_SHARD, Incarnation, ShardId};

/// A move makes two numbers of shards more even only if they differ by at least this many shards.
pub(super) const MIN_UNEVEN_DIFFERENCE: usize = 2;

/// A broker that accepts shards.
#[derive(Clone, Debug)]
pub(super) struct PlacementCandidate {
    pub(super) incarnation: Incarnation,
    pub(super) id: BrokerId,
    pub(super) zone: Arc<str>,
    /// Shards that the broker has or was ordered to open, including shard 0.
    pub(super) shards: BTreeSet<ShardId>,
    /// False for brokers that have just joined, which get only shards without an owner.
    pub(super) may_receive_moves: bool,
    /// The broker has recently failed to open a shard, so others are preferred.
    pub(super) failed_recently: bool,
}

impl PlacementCandidate {
    fn is_idle_controller(&self) -> bool {
        self.is_controller() && self.data_shard_count() == 0
    }

    fn is_controller(&self) -> bool {
        self.shards.contains(&CATALOG_SHARD)
    }

    fn data_shard_count(&self) -> usize {
        if self.is_controller() { self.shards.len() - 1 } else { self.shards.len() }
    }
}

fn shards_by_zone(candidates: &[PlacementCandidate]) -> BTreeMap<&str, usize> {
    let mut loads = BTreeMap::new();
    for candidate in candidates {
        *loads.entry(&*candidate.zone).or_default() += candidate.shards.len();
    }
    loads
}

/// How well a broker suits a shard without an owner. The lowest rank wins, and earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BrokerRank {
    is_avoided: bool,
    shard_count: usize,
    /// An idle controller comes first among equally loaded brokers.
    is_idle_controller: Reverse<bool>,
    shards_in_zone: usize,
    id: BrokerId,
}

/// Chooses the broker for a shard without an owner. `avoid` is chosen only if there is no other.
pub(super) fn choose_broker(candidates: &[PlacementCandidate], avoid: Option<Incarnation>) -> Option<Incarnation> {
    let zones = shards_by_zone(candidates);
    let best = candidates.iter().min_by_key(|candidate| BrokerRank {
        is_avoided: Some(candidate.incarnation) == avoid || candidate.failed_recently,
        shard_count: candidate.shards.len(),
        is_idle_controller: Reverse(candidate.is_idle_controller()),
        shards_in_zone: zones.get(&*candidate.zone).copied().unwrap_or(0),
        id: candidate.id,
    })?;
    Some(best.incarnation)
}

/// How much a move between two brokers gains. The highest rank wins, and earlier fields count more. Each difference is the
/// amount by which the giving broker, or its zone, exceeds the receiving one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MoveRank {
    evens_out_brokers: bool,
    size_difference: u64,
    shard_difference: usize,
    zone_difference: usize,
    /// Among otherwise equal moves, the receiving broker with the lowest id wins.
    receiver: Reverse<BrokerId>,
}

struct RankedMove<'a> {
    rank: MoveRank,
    from: &'a PlacementCandidate,
    to: Incarnation,
}

/// How well a shard suits a move between two given brokers. The lowest rank wins, and earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ShardRank {
    /// The difference between the sizes of the two brokers after the move.
    remaining_size_difference: u64,
    size: u64,
    /// Among otherwise equal shards, the one with the highest number moves.
    number: Reverse<ShardId>,
}

/// The best move for balance, if there is one: the shard and its new owner. The sizes of shards are ignored.
///
/// A move either makes the shard counts of brokers more even, or leaves them as even as they were. In the second case it has to
/// give the controller its first data shard, or make those of zones more even. So every sequence of moves ends, and
/// with as many data shards as brokers each broker has one.
pub(super) fn choose_move(
    candidates: &[PlacementCandidate],
    is_movable: impl Fn(ShardId) -> bool,
) -> Option<(ShardId, Incarnation)> {
    choose_move_by_size(candidates, is_movable, &BTreeMap::new())
}

/// Chooses as [`choose_move`] does, and among equal moves the one that evens out the sizes. So a restarted broker gets
/// a shard with partitions back, and not an empty one.
pub(super) fn choose_move_by_size(
    candidates: &[PlacementCandidate],
    is_movable: impl Fn(ShardId) -> bool,
    sizes: &BTreeMap<ShardId, u64>,
) -> Option<(ShardId, Incarnation)> {
    let RankedMove { rank, from, to } = best_pair_of_brokers(candidates, &is_movable, sizes)?;

    let movable_shards = from.shards.iter().copied().filter(|shard| is_movable(*shard));
    let shard = movable_shards.min_by_key(|&shard| {
        let size = shard_size(sizes, shard);
        // One broker loses the shard and the other gains it, so their difference changes by twice its size.
        let remaining_size_difference = rank.size_difference.abs_diff(2 * size);
        ShardRank { remaining_size_difference, size, number: Reverse(shard) }
    })?;
    Some((shard, to))
}

fn shard_size(sizes: &BTreeMap<ShardId, u64>, shard: ShardId) -> u64 {
    sizes.get(&shard).copied().unwrap_or(0)
}

fn broker_size(sizes: &BTreeMap<ShardId, u64>, broker: &PlacementCandidate) -> u64 {
    broker.shards.iter().map(|shard| shard_size(sizes, *shard)).sum()
}

/// A broker with the sums by which moves are ranked.
struct MeasuredBroker<'a> {
    broker: &'a PlacementCandidate,
    size: u64,
    shards_in_zone: usize,
}

fn measure<'a>(candidates: &'a [PlacementCandidate], sizes: &BTreeMap<ShardId, u64>) -> Vec<MeasuredBroker<'a>> {
    let zones = shards_by_zone(candidates);
    candidates
        .iter()
        .map(|broker| MeasuredBroker { broker, size: broker_size(sizes, broker), shards_in_zone: zones[&*broker.zone] })
        .collect()
}

fn rank_move(from: &MeasuredBroker<'_>, to: &MeasuredBroker<'_>) -> MoveRank {
    let shard_difference = from.broker.shards.len().saturating_sub(to.broker.shards.len());
    MoveRank {
        evens_out_brokers: shard_difference >= MIN_UNEVEN_DIFFERENCE,
        size_difference: from.size.saturating_sub(to.size),
        shard_difference,
        zone_difference: from.shards_in_zone.saturating_sub(to.shards_in_zone),
        receiver: Reverse(to.broker.id),
    }
}

/// Finds the giving and the receiving broker between which a move gains most. Returns `None` if no move is useful.
fn best_pair_of_brokers<'a>(
    candidates: &'a [PlacementCandidate],
    is_movable: impl Fn(ShardId) -> bool,
    sizes: &BTreeMap<ShardId, u64>,
) -> Option<RankedMove<'a>> {
    let brokers = measure(candidates, sizes);
    let givers = brokers.iter().filter(|from| from.broker.shards.iter().any(|shard| is_movable(*shard)));

    let mut best: Option<RankedMove<'_>> = None;
    for from in givers {
        for to in brokers.iter().filter(|to| to.broker.may_receive_moves) {
            let rank = rank_move(from, to);
            if !is_useful_move(from.broker, to.broker, rank) {
                continue;
            }
            if best.as_ref().is_none_or(|best| rank > best.rank) {
                best = Some(RankedMove { rank, from: from.broker, to: to.broker.incarnation });
            }
        }
    }
    best
}

fn is_useful_move(from: &PlacementCandidate, to: &PlacementCandidate, rank: MoveRank) -> bool {
    let swaps_counts = rank.shard_difference == 1;
    if !swaps_counts {
        return rank.evens_out_brokers;
    }

    // A swap leaves the brokers as even as they were, so it needs another reason.
    let fills_idle_controller = to.is_idle_controller();
    let leaves_controller_idle = from.is_controller() && from.data_shard_count() == 1;
    let evens_out_zones = rank.zone_difference >= MIN_UNEVEN_DIFFERENCE && !leaves_controller_idle;
    fills_idle_controller || evens_out_zones
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn brokers(spec: &[(&str, &[ShardId])]) -> Vec<PlacementCandidate> {
        let candidate = |(index, (zone, shards)): (usize, &(&str, &[ShardId]))| PlacementCandidate {
            incarnation: Incarnation(Uuid::from_u128(index as u128)),
            id: index as BrokerId,
            zone: Arc::from(*zone),
            shards: shards.iter().copied().collect(),
            may_receive_moves: true,
            failed_recently: false,
        };
        spec.iter().enumerate().map(candidate).collect()
    }

    fn incarnation(index: u128) -> Incarnation {
        Incarnation(Uuid::from_u128(index))
    }

    #[test]
    fn choose_broker_prefers_least_loaded_broker_and_zone() {
        let cluster = brokers(&[("a", &[1]), ("a", &[]), ("b", &[])]);
        assert_eq!(choose_broker(&cluster, None), Some(incarnation(2)));
        assert_eq!(choose_broker(&cluster, Some(incarnation(2))), Some(incarnation(1)));
        assert_eq!(choose_broker(&cluster[..1], Some(incarnation(0))), Some(incarnation(0)));
        assert_eq!(choose_broker(&[], None), None);
    }

    #[test]
    fn choose_move_keeps_balanced_cluster() {
        assert_eq!(choose_move(&brokers(&[("a", &[1, 2]), ("b", &[3]), ("c", &[4])]), |_| true), None);
        assert_eq!(choose_move(&brokers(&[("a", &[1, 2]), ("b", &[])]), |_| false), None);
    }

    #[test]
    fn controller_gets_a_data_shard_before_another_broker_gets_two() {
        let cluster = brokers(&[("a", &[1]), ("b", &[2]), ("b", &[0])]);
        assert_eq!(choose_broker(&cluster, None), Some(incarnation(2)));
        assert_eq!(choose_move(&brokers(&[("a", &[1, 2]), ("b", &[0])]), |_| true), Some((2, incarnation(1))));
        assert_eq!(choose_move(&brokers(&[("a", &[0, 1]), ("a", &[2]), ("b", &[3])]), |_| true), None);
    }

    #[test]
    fn restarted_broker_gets_a_shard_with_partitions_and_a_new_one_an_empty_shard() {
        let sizes = BTreeMap::from([(1, 8), (2, 8), (3, 8)]);
        let moved = |cluster| choose_move_by_size(&brokers(cluster), |shard| shard != CATALOG_SHARD, &sizes);
        assert_eq!(moved(&[("a", &[0, 1, 4]), ("b", &[2, 3]), ("c", &[])]), Some((3, incarnation(2))));
        assert_eq!(moved(&[("a", &[0, 1, 4]), ("b", &[2]), ("c", &[3])]), Some((4, incarnation(1))));
        assert_eq!(moved(&[("a", &[0, 1]), ("b", &[2, 3]), ("c", &[4])]), None, "sizes alone move nothing");
    }

    #[test]
    fn choose_move_balances_zones() {
        let cluster = brokers(&[("a", &[1]), ("a", &[2]), ("b", &[]), ("b", &[])]);
        assert_eq!(choose_move(&cluster, |_| true), Some((1, incarnation(2))));
    }

    #[test]
    fn choose_move_ends_with_balanced_cluster() {
        let mut cluster = brokers(&[("a", &[1, 2, 3, 4, 5, 6, 7]), ("a", &[8]), ("b", &[]), ("c", &[]), ("c", &[])]);
        let mut moves = 0;
        while let Some((shard, to)) = choose_move(&cluster, |_| true) {
            for broker in &mut cluster {
                broker.shards.remove(&shard);
                if broker.incarnation == to {
                    broker.shards.insert(shard);
                }
            }
            moves += 1;
            assert!(moves < 20, "balancing does not converge");
        }
        let loads: Vec<_> = cluster.iter().map(|broker| broker.shards.len()).collect();
        assert!(loads.iter().all(|count| (1..=2).contains(count)), "{loads:?}");
    }
}
