//! How much traffic a broker may put into its journals without overloading the disks of their members.

/// The throughput of Azure's Standard SSD, the slowest default disk of the Terraform modules.
const DISK_BYTES_PER_SECOND: f64 = 60e6;
/// The other half of a disk is left for preallocation, for padding to whole blocks, and for the time until a topic has switched.
const JOURNAL_SHARE: f64 = 0.5;
/// Each write goes to three disks, so on average a disk takes three times what one broker leads.
const DISKS_PER_WRITE: f64 = 3.0;
/// The limit for the records that one broker leads.
pub(super) const MAX_JOURNALED_BYTES_PER_SECOND: f64 = DISK_BYTES_PER_SECOND * JOURNAL_SHARE / DISKS_PER_WRITE;
/// Small topics always have this much, because they would lose their latency in the bucket and hardly relieve the disks.
const MIN_BUDGET: f64 = MAX_JOURNALED_BYTES_PER_SECOND / 10.0;
/// A topic returns to the journal only if there is room for this multiple of its rate, so that it does not flap at the limit.
const RETURN_MARGIN: f64 = 1.5;

/// What is left of [`MAX_JOURNALED_BYTES_PER_SECOND`] for the topics that can leave the journal (bytes per second).
pub(super) struct DiskBudget {
    left: f64,
}

impl DiskBudget {
    pub(super) fn beside(rate_that_must_stay: f64) -> Self {
        Self { left: (MAX_JOURNALED_BYTES_PER_SECOND - rate_that_must_stay).max(MIN_BUDGET) }
    }

    pub(super) fn allows_staying(&self, rate: f64) -> bool {
        rate <= self.left
    }

    pub(super) fn allows_returning(&self, rate: f64) -> bool {
        rate * RETURN_MARGIN <= self.left
    }

    pub(super) fn spend(&mut self, rate: f64) {
        self.left -= rate;
    }
}
