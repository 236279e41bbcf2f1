//! Fixed limits of Kerberos, with their reasons.

use std::ops::RangeInclusive;

/// Largest keytab (bytes). It is read for each login, and a key takes about 100 bytes.
pub const KEYTAB_BYTES: usize = 1 << 20;
/// The range of `kerberos.clock_skew_seconds`. Expired tickets are accepted, and logins remembered, for this long.
pub const CLOCK_SKEW_SECONDS: RangeInclusive<u32> = 1..=3_600;
/// Maximum number of logins in the replay cache, about 50 bytes each.
/// That allows 1,600 logins per second with the default clock skew.
pub(crate) const REPLAY_ENTRIES: usize = 500_000;
/// Maximum number of logins of one principal in the replay cache, so that a single principal cannot fill it.
pub(crate) const REPLAY_ENTRIES_PER_CLIENT: usize = 20_000;
/// Maximum number of names of a keytab that a message lists.
pub(crate) const LISTED_NAMES: usize = 5;
