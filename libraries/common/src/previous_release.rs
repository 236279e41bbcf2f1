//! All that is sent or done only for brokers of release 0.5.0, so that a cluster upgrades from it without a stop, and back.
//!
//! Release 0.7.0 deletes every item of this file, together with its uses.

use crate::format::Format;

/// The newest format of a broker that names none.
pub const FORMAT: u8 = Format::Namespaces.number();

/// The versions of the protocol and of the catalog that 0.5.0 expects a broker to support. As the catalog's active version, the
/// highest one lets it store ACLs of subjects.
pub const LOWEST_VERSION: u32 = 1;
pub const HIGHEST_VERSION: u32 = 2;

/// The bits 2 to 11, one for each of the other features that 0.5.0 activates one by one. It supports them all.
const KNOWN_FLAGS: u64 = 0b1111_1111_1100;
/// A bit that 0.5.0 does not know. While it is active, such a broker starts no election, and refuses itself as controller.
const UNKNOWN_FLAG: u64 = 1 << 12;

/// The number of features in a broker's report of its settings, without which 0.5.0 drops the report.
pub const REPORTED_FEATURES: usize = 12;

/// A journal member announces in its first frame that it unpacks writes. Without that, 0.5.0 sends them in their longer encoding.
pub const ANNOUNCES_UNPACKING: bool = true;

/// The flags that stand for a format in messages between brokers.
pub fn feature_flags(format: u8) -> u64 {
    if format > FORMAT { KNOWN_FLAGS | UNKNOWN_FLAG } else { KNOWN_FLAGS }
}

/// The value of a JSON field that 0.5.0 does not send.
pub fn omitted_field<T: Default>() -> T {
    T::default()
}
