//! Fixed limits and intervals of the control of mirrors, with their reasons.

use std::time::Duration;

/// Maximum number of mirrors of a cluster. Each has a task on the controller, and connections from every broker.
pub(super) const MIRRORS: usize = 100;
/// Length of a mirror's name, which is a label of metrics and can become part of a topic's name.
pub(super) const NAME_BYTES: usize = 64;
/// The largest JSON of a mirror's settings and secrets, because the catalog is in memory. A bundle of public authorities fits.
pub(super) const SPEC_BYTES: usize = 512 << 10;

/// How long a request may take to check a source. It is less than the 30 s for which clients wait.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the deletion of a mirror waits for its topics to become writable. After that, the controller finishes in the background.
pub(super) const DELETE_WAIT: Duration = Duration::from_secs(10);
/// How long a source has to accept a mirror's new login, or to delete it. The command for a failover returns after it.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader waits for the bucket before it answers without an end offset. It is less than the 5 s for which the asking broker waits.
pub(super) const SEALED_END_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause between two rounds, in which the controller reads the source's topics and groups.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between two comparisons of a mirror's topics is at least this time for each topic, so that many idle topics cost little.
pub(super) const ROUND_INTERVAL_PER_TOPIC: Duration = Duration::from_millis(3);
/// Pause between two comparisons of a promotion with the source.
pub(super) const PROMOTE_INTERVAL: Duration = Duration::from_millis(500);
/// How long the source's end offsets must not move before a promotion. A producer that still runs usually writes in this time.
pub(super) const STILL_TIME: Duration = Duration::from_secs(3);
/// Pause before a failover asks the leaders for their end offsets again.
pub(super) const FAILOVER_RETRY: Duration = Duration::from_millis(200);
/// How often the catalog stores that a source has answered.
pub(super) const CONTACT_INTERVAL: Duration = Duration::from_secs(60);
/// Pause between two rounds that also copy ACLs, quotas and users, and remove the group offsets that the source no longer has.
pub(super) const SLOW_ROUND_INTERVAL: Duration = Duration::from_secs(15);
/// Pause between two searches for records that have expired only here, and for groups that are left behind, if they find none.
pub(super) const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Least time for which lost records count as a problem. It is the topic's retention if that is longer.
pub(super) const LOSS_MEMORY: Duration = Duration::from_secs(7 * 86_400);
