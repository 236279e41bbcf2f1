//! Limits of Avro schemas and records. All are in docs/limits.md.

/// Nested types, including referenced ones.
pub(super) const MAX_DEPTH: usize = 128;
/// A type's name with its namespace, which counts in each use of the name.
pub(super) const MAX_NAME_BYTES: usize = 1_024;
/// Levels that a comparison follows through names, for defaults and for the choice of a union's branch.
pub(super) const MAX_RESOLUTION_DEPTH: usize = 5_000;
/// Nested records, arrays and maps of a record. Defaults of recursive records can be endless.
pub(super) const MAX_RECORD_DEPTH: usize = 128;
/// What a record may grow by when it is converted (bytes). A few bytes can claim millions of items, or leave out large defaults.
pub(super) const MAX_RECORD_GROWTH_BYTES: usize = 64 << 20;
/// Values that the encoding of a record tries, for each 1,000 bytes of its text. Unions and defaults can multiply them.
pub(super) const MAX_ENCODING_STEPS: usize = 1_000_000;
