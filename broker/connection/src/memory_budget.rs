//! The memory budget for large requests, from their first bytes until they are answered.
//!
//! A request takes memory as its bytes arrive, and not as much as its length claims. It tries three sources in this
//! order:
//!
//! 1. The *pool* is most of the budget. One address gets at most half of it.
//! 2. The *spare* memory is a tenth on top of the budget, for principals whose requests hold little memory.
//! 3. The *reserve* is enough for the largest request, and serves one request at a time. So partly received requests
//!    never block each other.
//!
//! For example, with a budget of 500 MiB and requests of up to 100 MiB, the reserve is 100 MiB and the pool 400 MiB.
//! One address can take 200 MiB of the pool. The spare memory is another 50 MiB.
//!
//! Each source is a semaphore. A [`MemoryShare`] has the permits of one request.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use lockgate_common::holdings::{Holding, SharedLimit};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::sending::UnsentMemory;

/// A *unit* is one permit of the pool, of an address or of the spare memory.
const UNIT_BYTES: usize = 1 << 10;
const MIN_ADDRESSES_TO_PRUNE: usize = 64;

pub struct MemoryBudget {
    pool: Arc<Semaphore>,
    /// Its only permit stands for the whole reserve.
    reserve: Arc<Semaphore>,
    spare: Arc<Semaphore>,
    /// A principal gets spare memory only if its requests then hold at most this many bytes.
    max_principal_bytes: u64,
    units_per_address: usize,
    addresses: Mutex<AddressShares>,
    /// Responses are counted apart from requests, and take nothing from their budget.
    pub(super) responses: UnsentMemory,
}

#[derive(Default)]
struct AddressShares {
    /// For each address, the semaphore that limits its part of the pool. The address's connections keep it alive.
    shares: HashMap<IpAddr, Weak<Semaphore>>,
    addresses_to_prune_at: usize,
}

impl AddressShares {
    /// Removes the addresses without connections, each time that the number of addresses has doubled.
    fn prune_if_due(&mut self) {
        if self.shares.len() >= self.addresses_to_prune_at {
            self.shares.retain(|_, semaphore| semaphore.strong_count() > 0);
            self.addresses_to_prune_at = (self.shares.len() * 2).max(MIN_ADDRESSES_TO_PRUNE);
        }
    }

    fn get_or_create(&mut self, address: IpAddr, units: usize) -> Arc<Semaphore> {
        if let Some(semaphore) = self.shares.get(&address).and_then(Weak::upgrade) {
            return semaphore;
        }

        let semaphore = Arc::new(Semaphore::new(units));
        self.shares.insert(address, Arc::downgrade(&semaphore));
        semaphore
    }
}

impl MemoryBudget {
    /// Creates a budget of `bytes`, which include the reserve for the largest request.
    pub fn new(bytes: usize, max_request_bytes: usize) -> Arc<Self> {
        let pool_bytes = bytes.saturating_sub(max_request_bytes);
        let pool_units = (pool_bytes / UNIT_BYTES).clamp(1, Semaphore::MAX_PERMITS);

        // The spare memory is the amount that `SharedLimit` calls its reserve. It is not the reserve of this module.
        let shared_limit = SharedLimit(bytes as u64);
        let spare_units = shared_limit.reserve() as usize / UNIT_BYTES;

        Arc::new(Self {
            spare: Arc::new(Semaphore::new(spare_units)),
            max_principal_bytes: shared_limit.little(),
            pool: Arc::new(Semaphore::new(pool_units)),
            reserve: Arc::new(Semaphore::new(1)),
            units_per_address: pool_units.div_ceil(2),
            addresses: Mutex::default(),
            responses: UnsentMemory::default(),
        })
    }

    pub(super) fn for_address(self: &Arc<Self>, address: IpAddr) -> AddressBudget {
        let mut addresses = self.addresses.lock();
        addresses.prune_if_due();
        let address_share = addresses.get_or_create(address, self.units_per_address);
        drop(addresses);

        AddressBudget { budget: Arc::clone(self), address_share, principal: None }
    }
}

/// One connection's access to the budget.
pub(super) struct AddressBudget {
    budget: Arc<MemoryBudget>,
    /// Limits how much of the pool all connections of this address have together.
    address_share: Arc<Semaphore>,
    /// The connection's principal, once that is known. It stays at 0 bytes, and shows how much the principal holds in
    /// total. Each request counts its bytes in a [`Holding::sibling`].
    pub(super) principal: Option<Holding>,
}

/// The memory of one request, until it is dropped.
#[derive(Default)]
pub(super) struct MemoryShare {
    /// The number of permits from the pool and from the spare memory together.
    units: usize,
    pool: Option<OwnedSemaphorePermit>,
    /// As many permits as in `pool`, from the semaphore of the client's address.
    address: Option<OwnedSemaphorePermit>,
    /// Set while it is this request's turn to use the reserve.
    reserve: Option<OwnedSemaphorePermit>,
    spare: Option<OwnedSemaphorePermit>,
    holding: Option<Holding>,
}

struct PoolPermits {
    address: OwnedSemaphorePermit,
    pool: OwnedSemaphorePermit,
}

enum Grant {
    Pool(PoolPermits),
    Spare(OwnedSemaphorePermit),
    Reserve(OwnedSemaphorePermit),
}

impl AddressBudget {
    /// Increases a share to this many bytes, when they are available. Cancel safe.
    pub(super) async fn increase(&self, share: &mut MemoryShare, bytes: usize) {
        let missing_units = bytes.div_ceil(UNIT_BYTES).saturating_sub(share.units);
        // A request that has the reserve never needs more.
        if missing_units == 0 || share.reserve.is_some() {
            return;
        }

        match self.wait_for_any_source(missing_units).await {
            Grant::Pool(PoolPermits { address, pool }) => {
                merge(&mut share.address, address);
                merge(&mut share.pool, pool);
                share.units += missing_units;
            }
            Grant::Spare(spare) => {
                merge(&mut share.spare, spare);
                share.units += missing_units;
            }
            Grant::Reserve(reserve) => share.reserve = Some(reserve),
        }

        if let Some(principal) = &self.principal {
            let holding = share.holding.get_or_insert_with(|| principal.sibling());
            holding.set(bytes as u64);
        }
    }

    /// Takes the memory from the first source that has room. If none has, it waits for the pool or the reserve.
    async fn wait_for_any_source(&self, missing_units: usize) -> Grant {
        tokio::select! {
            biased;
            pool_permits = self.wait_for_pool(missing_units) => Grant::Pool(pool_permits),
            // This is tried once, and only if the pool has no room. `None` disables the branch.
            Some(spare) = async { self.try_take_spare(missing_units) } => Grant::Spare(spare),
            reserve = acquire(&self.budget.reserve, 1) => Grant::Reserve(reserve),
        }
    }

    async fn wait_for_pool(&self, missing_units: usize) -> PoolPermits {
        let permits = permit_count(missing_units);
        let address = acquire(&self.address_share, permits).await;
        let pool = acquire(&self.budget.pool, permits).await;
        PoolPermits { address, pool }
    }

    /// Takes spare memory, if enough of it is free, and the principal is known and holds little memory even with it.
    fn try_take_spare(&self, missing_units: usize) -> Option<OwnedSemaphorePermit> {
        let principal_bytes = self.principal.as_ref()?.held()?;
        let missing_bytes = (missing_units * UNIT_BYTES) as u64;
        if principal_bytes + missing_bytes > self.budget.max_principal_bytes {
            return None;
        }
        Arc::clone(&self.budget.spare).try_acquire_many_owned(permit_count(missing_units)).ok()
    }
}

fn permit_count(units: usize) -> u32 {
    u32::try_from(units).unwrap_or(u32::MAX)
}

async fn acquire(semaphore: &Arc<Semaphore>, permits: u32) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_many_owned(permits).await.expect("the budget's semaphores are never closed")
}

fn merge(held_permits: &mut Option<OwnedSemaphorePermit>, new_permits: OwnedSemaphorePermit) {
    match held_permits {
        Some(held_permits) => held_permits.merge(new_permits),
        None => *held_permits = Some(new_permits),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(50);

    async fn increases(address_budget: &AddressBudget, share: &mut MemoryShare, bytes: usize) -> bool {
        timeout(TIMEOUT, address_budget.increase(share, bytes)).await.is_ok()
    }

    #[tokio::test]
    async fn one_address_gets_half_of_the_budget() {
        let budget = MemoryBudget::new(110 << 10, 10 << 10);
        let one = budget.for_address([10, 0, 0, 1].into());
        let two = budget.for_address([10, 0, 0, 2].into());
        let mut shares: [MemoryShare; 4] = Default::default();
        let [first, more, other, last] = &mut shares;
        assert!(increases(&one, first, 50 << 10).await);
        assert!(increases(&one, more, 10 << 10).await && more.reserve.is_some(), "it continues with the reserve");
        assert!(!increases(&one, last, 1).await);
        assert!(increases(&two, other, 50 << 10).await && other.reserve.is_none(), "another address has its own half");
        *first = MemoryShare::default();
        assert!(increases(&one, last, 30 << 10).await && last.reserve.is_none());
    }

    #[tokio::test]
    async fn partly_received_requests_do_not_block_each_other() {
        let budget = MemoryBudget::new(30 << 10, 10 << 10);
        let address_budget = budget.for_address([10, 0, 0, 1].into());
        let mut one = MemoryShare::default();
        let mut two = MemoryShare::default();
        assert!(
            increases(&address_budget, &mut one, 5 << 10).await && increases(&address_budget, &mut two, 5 << 10).await
        );
        assert!(increases(&address_budget, &mut one, 10 << 10).await);
        assert!(!increases(&address_budget, &mut two, 10 << 10).await);
        drop(one);
        assert!(increases(&address_budget, &mut two, 10 << 10).await);
    }

    #[test]
    fn addresses_without_connections_are_removed() {
        let budget = MemoryBudget::new(1 << 20, 1 << 10);
        for number in 0..1000u32 {
            budget.for_address(IpAddr::from(number.to_be_bytes()));
        }
        assert!(budget.addresses.lock().shares.len() <= 64);
    }

    #[tokio::test(start_paused = true)]
    async fn principal_that_holds_little_gets_memory_when_another_has_it_all() {
        let budget = MemoryBudget::new(1 << 20, 1 << 17);
        let holdings = Arc::new(lockgate_common::holdings::Holdings::default());
        let of = |principal, address: u8| AddressBudget {
            principal: Some(holdings.take(Some(principal), 0)),
            ..budget.for_address([10, 0, 0, address].into())
        };
        let take = async |budget: AddressBudget, bytes| {
            let mut share = MemoryShare::default();
            let increased = tokio::time::timeout(std::time::Duration::from_secs(1), budget.increase(&mut share, bytes));
            increased.await.ok().map(|()| share)
        };
        let mut taken = Vec::new();
        while let Some(share) = take(of("greedy", taken.len() as u8), 8 << 10).await {
            taken.push(share);
        }
        assert!(take(of("other", 0), 8 << 10).await.is_some() && take(of("other", 0), 64 << 10).await.is_none());
    }
}
