//! The checks of leases that request handlers make.
//!
//! On a slow bucket, leases arrive [late](crate::LateLease). A request then waits for the next lease, which *confirms*
//! that this broker still owned the shard when the request arrived. The methods of [`Membership`] answer these
//! questions:
//!
//! | Method         | Question                                                             | For the catalog       |
//! |----------------|----------------------------------------------------------------------|-----------------------|
//! | `may_read`     | Is a lease valid at this moment?                                     | `has_current_catalog` |
//! | `is_serving`   | Is a lease valid, or is it worth waiting for a late one?             |                       |
//! | `confirm`      | Which shards get a late lease for this request? This one waits.      | `confirm_catalog`     |
//! | `is_confirmed` | Did that wait succeed, and does this broker still have the shard?    |                       |

use std::pin::Pin;
use std::sync::Arc;

use super::Membership;
use crate::{CATALOG_SHARD, Epoch, ShardId};

/// The shards for which a request has waited for a [late lease](crate::LateLease), and got one. That lease shows that no
/// other broker had served the shard when the request arrived.
///
/// A request waits once, before it reads anything. Its lease checks for these shards then pass for as long as this broker
/// has them in the same epoch. A check that has to hold after a write needs a new wait.
#[derive(Clone, Debug)]
pub struct ConfirmedLeases {
    /// The confirmed shards with their epochs; `None` if the request has not waited.
    shards: Option<Vec<(ShardId, Epoch)>>,
}

impl ConfirmedLeases {
    /// The value of a caller that has not waited: only leases that are valid now count.
    pub const NONE: Self = Self { shards: None };

    pub fn has_waited(&self) -> bool {
        self.shards.is_some()
    }

    fn shards(&self) -> &[(ShardId, Epoch)] {
        self.shards.as_deref().unwrap_or_default()
    }
}

/// Whether reads of a shard may be answered now, under this broker's lease. For shard 0: whether the local catalog is
/// complete enough to rely on.
pub type LeaseCheck = Arc<dyn Fn(ShardId) -> bool + Send + Sync>;

/// The [late leases](crate::LateLease) of this broker. Shard 0 stands for the catalog.
pub trait LateLeases: Send + Sync {
    /// The shards whose leases arrive late, with their epochs; usually none.
    fn late_shards(&self) -> Vec<(ShardId, Epoch)>;
    /// Waits for a limited time, and returns those of `shards` that have got a lease which lasted at least until this call.
    fn confirm(&self, shards: Vec<(ShardId, Epoch)>) -> Confirmation<'_>;
}

pub type Confirmation<'a> = Pin<Box<dyn Future<Output = Vec<(ShardId, Epoch)>> + Send + 'a>>;

impl Membership {
    /// Returns [`Self::is_serving`] as a function; `None` for a single broker, which needs no leases.
    pub fn lease_check(self: &Arc<Self>) -> Option<LeaseCheck> {
        if self.is_single_broker() {
            return None;
        }
        let membership = self.clone();
        let check: LeaseCheck = Arc::new(move |shard| membership.is_serving(shard));
        Some(check)
    }

    /// Whether reads of a shard are answered, at once or after a wait for a late lease. A read itself still has to pass
    /// [`Self::may_read`] or [`Self::is_confirmed`].
    pub fn is_serving(&self, shard: ShardId) -> bool {
        self.may_read(shard) || self.late_shards().iter().any(|(late_shard, _)| *late_shard == shard)
    }

    pub fn late_shards(&self) -> Vec<(ShardId, Epoch)> {
        self.late().map(LateLeases::late_shards).unwrap_or_default()
    }

    /// Waits for the leases of the wanted shards if they arrive late, see [`LateLeases::confirm`].
    pub async fn confirm(&self, is_wanted: impl Fn(ShardId) -> bool) -> ConfirmedLeases {
        let mut shards = self.late_shards();
        shards.retain(|(shard, _)| is_wanted(*shard));
        let confirmed_shards = match self.late() {
            Some(late_leases) if !shards.is_empty() => late_leases.confirm(shards).await,
            _ => Vec::new(),
        };
        ConfirmedLeases { shards: Some(confirmed_shards) }
    }

    /// Whether the shard's lease was confirmed, and this broker still has the shard in the same epoch.
    pub fn is_confirmed(&self, shard: ShardId, leases: &ConfirmedLeases) -> bool {
        // A shard leaves `late_shards` when this broker loses it, and has another epoch if it is opened again.
        let is_still_owned = |epoch: Epoch| self.late_shards().contains(&(shard, epoch));
        leases.shards().iter().any(|&(confirmed_shard, epoch)| confirmed_shard == shard && is_still_owned(epoch))
    }

    /// Whether the local catalog had all acknowledged changes at the time of the call. Waits if leases arrive late.
    pub async fn confirm_catalog(&self) -> bool {
        if self.has_current_catalog() {
            return true;
        }
        let confirmed = self.confirm(|shard| shard == CATALOG_SHARD).await;
        !confirmed.shards().is_empty()
    }

    fn late(&self) -> Option<&dyn LateLeases> {
        self.cluster.as_ref()?.late.as_deref()
    }

    /// Whether the response to a read may be sent: no other broker can have written to the shard. Check it after
    /// reading, since the process may have been paused at any point.
    pub fn may_read(&self, shard: ShardId) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| (cluster.may_read)(shard))
    }

    /// Whether the local catalog contains all acknowledged changes.
    pub fn has_current_catalog(&self) -> bool {
        self.may_read(CATALOG_SHARD)
    }
}
