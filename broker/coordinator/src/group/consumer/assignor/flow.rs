//! A flow of minimum cost through a small network, by successive shortest paths.
//!
//! Each step finds the cheapest path from the source to the sink whose edges all have capacity left, and sends as much
//! along it as fits. The steps repeat until no such path exists. Nodes and edges are identified by indexes.

use std::collections::VecDeque;
use std::ops::{Add, Neg};

pub(super) const SOURCE: usize = 0;
pub(super) const SINK: usize = 1;

/// The drawbacks of an assignment. Costs are compared field by field, so an earlier field outweighs all later ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost {
    /// Grows as partitions are spread less evenly among the members.
    pub(super) imbalance: i64,
    /// The number of partitions outside the zone of their member.
    pub(super) remote_partitions: i64,
    /// The number of changes from one member to another.
    pub(super) moves: i64,
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            imbalance: self.imbalance + other.imbalance,
            remote_partitions: self.remote_partitions + other.remote_partitions,
            moves: self.moves + other.moves,
        }
    }
}

impl Neg for Cost {
    type Output = Self;

    fn neg(self) -> Self {
        Self { imbalance: -self.imbalance, remote_partitions: -self.remote_partitions, moves: -self.moves }
    }
}

struct Edge {
    to: usize,
    capacity_left: usize,
    cost: Cost,
}

/// Returns the number of the opposite edge. The pairs are 0 and 1, 2 and 3, and so on.
fn reverse(edge: usize) -> usize {
    edge ^ 1
}

pub(super) struct Network {
    /// Edges come in pairs: see [`reverse`]. Flow through an edge gives its reverse as much room, so it can be undone.
    edges: Vec<Edge>,
    outgoing_edges_by_node: Vec<Vec<usize>>,
}

impl Network {
    pub(super) fn new() -> Self {
        Self { edges: Vec::new(), outgoing_edges_by_node: vec![Vec::new(); 2] }
    }

    pub(super) fn add_node(&mut self) -> usize {
        self.outgoing_edges_by_node.push(Vec::new());
        self.outgoing_edges_by_node.len() - 1
    }

    /// Adds an edge and its reverse, and returns the number of the edge. `cost` is the cost of one unit of flow.
    pub(super) fn add_edge(&mut self, from: usize, to: usize, capacity: usize, cost: Cost) -> usize {
        let edge = self.edges.len();
        self.edges
            .extend([Edge { to, capacity_left: capacity, cost }, Edge { to: from, capacity_left: 0, cost: -cost }]);
        self.outgoing_edges_by_node[from].push(edge);
        self.outgoing_edges_by_node[to].push(reverse(edge));
        edge
    }

    /// Returns the flow through an edge. Its reverse edge began without room, and has gained exactly that amount.
    pub(super) fn flow(&self, edge: usize) -> usize {
        self.edges[reverse(edge)].capacity_left
    }

    /// Sends as much as possible from the source to the sink, at the lowest cost.
    pub(super) fn fill(&mut self) {
        while let Some(path) = self.cheapest_path() {
            let amount =
                path.iter().map(|edge| self.edges[*edge].capacity_left).min().expect("the sink is not the source");
            for edge in path {
                self.edges[edge].capacity_left -= amount;
                self.edges[reverse(edge)].capacity_left += amount;
            }
        }
    }

    /// Returns the edges of the cheapest path with room, from the sink back to the source. This is Bellman-Ford with a
    /// queue, because reverse edges have negative costs.
    fn cheapest_path(&self) -> Option<Vec<usize>> {
        let node_count = self.outgoing_edges_by_node.len();
        // For each node, the cost and the last edge of the cheapest path to it that was found so far.
        let mut costs = vec![None; node_count];
        let mut last_edges = vec![0; node_count];
        let mut is_queued = vec![false; node_count];
        costs[SOURCE] = Some(Cost::default());

        let mut queue = VecDeque::from([SOURCE]);
        while let Some(node) = queue.pop_front() {
            is_queued[node] = false;
            let path_cost = costs[node].expect("queued nodes have been reached");
            for &edge in &self.outgoing_edges_by_node[node] {
                let Edge { to, capacity_left, cost } = self.edges[edge];
                if capacity_left > 0 && costs[to].is_none_or(|best_cost| path_cost + cost < best_cost) {
                    costs[to] = Some(path_cost + cost);
                    last_edges[to] = edge;
                    if to != SINK && !is_queued[to] {
                        is_queued[to] = true;
                        queue.push_back(to);
                    }
                }
            }
        }

        let reaches_sink = costs[SINK].is_some();
        if reaches_sink { Some(self.trace_back_from_sink(&last_edges)) } else { None }
    }

    /// Returns the path from the sink back to the source. `last_edges` has the edge over which each node is reached.
    fn trace_back_from_sink(&self, last_edges: &[usize]) -> Vec<usize> {
        let mut path = Vec::new();
        let mut node = SINK;
        while node != SOURCE {
            let edge = last_edges[node];
            path.push(edge);
            // An edge starts at the node where its reverse ends.
            node = self.edges[reverse(edge)].to;
        }
        path
    }
}
