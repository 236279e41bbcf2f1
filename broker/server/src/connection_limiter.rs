//! Limits the number of clients, in total and per address, and keeps file descriptors for storage.
//!
//! Each limit is a [`SharedLimit`], so that one client cannot lock out all others. Beyond a limit, a connection is
//! admitted into the reserve if that has room and its address holds little of it. It is closed after its authentication
//! if its principal turns out to have more than [`SharedLimit::little`] connections.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use lockgate_common::holdings::SharedLimit;
use lockgate_log::descriptors::{ConnectionDescriptor, DescriptorPurpose, Descriptors};
use lockgate_monitoring::metrics::LogLimiter;

const LOG_INTERVAL_PER_REASON: Duration = Duration::from_secs(60);
const MAX_LOGGED_REASONS: usize = usize::MAX;

/// Why a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub(super) enum ConnectionLimit {
    #[error("connection limit reached (limits.connections)")]
    Total,
    #[error("connection limit for this address reached (limits.connections_per_address)")]
    Address,
    #[error(
        "too many open files: the remaining file descriptors are reserved for storage; raise the limit (LimitNOFILE=, ulimit -Hn)"
    )]
    Descriptors,
}

#[derive(Default)]
struct Counts {
    total: usize,
    by_address: HashMap<IpAddr, AddressCounts>,
}

impl Counts {
    fn add(&mut self, host: IpAddr, room: Room) {
        let address_counts = self.by_address.entry(host).or_default();
        address_counts.all += 1;
        if matches!(room, Room::InReserve { .. }) {
            address_counts.in_reserve += 1;
        }
        self.total += 1;
    }

    fn remove(&mut self, host: IpAddr, room: Room) {
        self.total -= 1;
        let Some(address_counts) = self.by_address.get_mut(&host) else { return };
        address_counts.all -= 1;
        if matches!(room, Room::InReserve { .. }) {
            address_counts.in_reserve -= 1;
        }
        if address_counts.all == 0 {
            self.by_address.remove(&host);
        }
    }
}

#[derive(Clone, Copy, Default)]
struct AddressCounts {
    all: usize,
    in_reserve: u64,
}

#[derive(Clone)]
pub(super) struct ConnectionLimiter {
    counts: Arc<Mutex<Counts>>,
    refusal_log: Arc<LogLimiter<ConnectionLimit>>,
    max_total: usize,
    max_per_address: usize,
}

impl ConnectionLimiter {
    pub(super) fn new(max_total: usize, max_per_address: usize) -> Self {
        let refusal_log = Arc::new(LogLimiter::new(LOG_INTERVAL_PER_REASON, MAX_LOGGED_REASONS));
        Self { counts: Arc::default(), refusal_log, max_total, max_per_address }
    }

    /// Admits a connection until the permit is dropped.
    pub(super) fn admit(&self, host: IpAddr) -> Result<ConnectionPermit, ConnectionLimit> {
        self.admit_with(host, &Descriptors::now()).inspect_err(|reason| self.log_refusal(host, *reason))
    }

    /// Logs a refusal, at most once per reason and [`LOG_INTERVAL_PER_REASON`].
    fn log_refusal(&self, host: IpAddr, reason: ConnectionLimit) {
        let Some(omitted) = self.refusal_log.admit(reason, Instant::now()) else { return };
        tracing::warn!(%host, %reason, refused = omitted + 1, "connections refused");
    }

    /// Admits a connection from a load balancer or another broker, whose client is not known yet. Such connections are counted
    /// under the placeholder address 0.0.0.0, to which the limit per address does not apply.
    pub(super) fn admit_unknown(&self) -> Result<ConnectionPermit, ConnectionLimit> {
        let without_address_limit = Self { max_per_address: usize::MAX, ..self.clone() };
        without_address_limit.admit(Ipv4Addr::UNSPECIFIED.into())
    }

    fn admit_with(&self, host: IpAddr, descriptors: &Descriptors) -> Result<ConnectionPermit, ConnectionLimit> {
        let mut counts = self.counts.lock();
        let room = self.find_room(&counts, host)?;
        if !descriptors.allow(DescriptorPurpose::Connection) {
            return Err(ConnectionLimit::Descriptors);
        }
        counts.add(host, room);

        let max_per_principal = match room {
            Room::WithinLimit => None,
            Room::InReserve { max_per_principal } => Some(max_per_principal),
        };
        Ok(ConnectionPermit {
            counts: Arc::clone(&self.counts),
            host,
            room,
            max_per_principal,
            _descriptor: ConnectionDescriptor::acquire(),
        })
    }

    fn find_room(&self, counts: &Counts, host: IpAddr) -> Result<Room, ConnectionLimit> {
        let address_counts = counts.by_address.get(&host).copied().unwrap_or_default();
        // The reserve is only for principals with few connections. The principal is not known yet, so the address is judged
        // instead. The placeholder of `admit_unknown` stands for many clients, so its connections are not held against it.
        let is_client_unknown = host.is_unspecified();
        let held_in_reserve = if is_client_unknown { 0 } else { address_counts.in_reserve };

        let total_room = check_limit(self.max_total, counts.total, held_in_reserve, ConnectionLimit::Total)?;
        let address_room =
            check_limit(self.max_per_address, address_counts.all, held_in_reserve, ConnectionLimit::Address)?;

        // If the connection is in both reserves, the maximum for its address applies.
        match address_room {
            Room::InReserve { .. } => Ok(address_room),
            Room::WithinLimit => Ok(total_room),
        }
    }
}

/// Where a limit has room for a new connection.
#[derive(Clone, Copy)]
enum Room {
    WithinLimit,
    /// The connection stays open only if its principal has at most this many connections.
    InReserve {
        max_per_principal: u64,
    },
}

/// Finds room for one more connection of a client that has `held_in_reserve` connections in the reserve already.
/// Fails with `reason` if there is none.
fn check_limit(
    limit: usize,
    open_connections: usize,
    held_in_reserve: u64,
    reason: ConnectionLimit,
) -> Result<Room, ConnectionLimit> {
    let shared_limit = SharedLimit(limit as u64);
    let new_connections = 1;
    let fits_limit_or_reserve = shared_limit.admits(open_connections as u64, new_connections, || Some(held_in_reserve));
    if !fits_limit_or_reserve {
        return Err(reason);
    }

    if open_connections < limit {
        Ok(Room::WithinLimit)
    } else {
        Ok(Room::InReserve { max_per_principal: shared_limit.little() })
    }
}

/// Counts as a connection until it is dropped.
pub(super) struct ConnectionPermit {
    counts: Arc<Mutex<Counts>>,
    host: IpAddr,
    room: Room,
    /// Set if the connection was admitted into the reserve.
    pub(super) max_per_principal: Option<u64>,
    _descriptor: ConnectionDescriptor,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.counts.lock().remove(self.host, self.room);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_count_connections_until_dropped() {
        let connections = ConnectionLimiter::new(3, 2);
        let one = IpAddr::from([10, 0, 0, 1]);
        let two = IpAddr::from([10, 0, 0, 2]);
        let first = connections.admit(one).expect("first connection of the address");
        let _second = connections.admit(one).expect("second connection of the address");
        assert_eq!(connections.admit(one).err(), Some(ConnectionLimit::Address));
        let _third = connections.admit(two).expect("another address");
        assert_eq!(connections.admit(two).err(), Some(ConnectionLimit::Total));
        drop(first);
        assert!(connections.admit(one).is_ok());
        assert_eq!(connections.counts.lock().by_address.len(), 2);
    }

    #[test]
    fn connections_leave_descriptors_for_storage() {
        let connections = ConnectionLimiter::new(10_000, 10_000);
        let host = IpAddr::from([10, 0, 0, 1]);
        let left = |connections| Descriptors { limit: 4_096, files: 100, connections };
        assert!(connections.admit_with(host, &left(2_900)).is_ok());
        assert_eq!(connections.admit_with(host, &left(3_000)).err(), Some(ConnectionLimit::Descriptors));
        assert_eq!(connections.counts.lock().total, 0);
    }
}
