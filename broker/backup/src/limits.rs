//! Fixed limits of restores, with their reasons.

use std::time::Duration;

/// A restore raises leader epochs by this number, plus one for each second since its restore point was created. For
/// comparison, a move or a repair raises them by 1,000.
pub(crate) const RESTORE_EPOCH_MARGIN: u64 = 100_000;

/// A restore skips this many schema ids, plus one for each second since its restore point was created.
pub(crate) const RESTORE_SCHEMA_ID_MARGIN: u64 = 1_000_000;

/// How long a restore to the cluster's old URL waits. Running brokers notice within 15 s that their bucket is empty, and
/// then need a few seconds to finish the writes that they have begun. Any other broker stops writing within 18 s: see
/// [`lockgate_store_bucket::guard_against_restores`].
pub(crate) const RESTORE_WAIT_FOR_BROKERS: Duration = Duration::from_secs(20);
