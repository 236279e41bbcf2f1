//! Limits of Avro schemas and records. All are in docs/limits.md.

/// How deeply the types of a schema may be nested, including the types of referenced schemas.
pub(super) const MAX_DEPTH: usize = 128;
/// The length of a type's name with its namespace. It is limited because each use of the name processes the namespace again.
pub(super) const MAX_NAME_BYTES: usize = 1_024;
/// How deeply a comparison may recurse through named types when it checks a default or chooses the branch of a union.
pub(super) const MAX_RESOLUTION_DEPTH: usize = 5_000;
/// How deeply records, arrays and maps may be nested in a record. This also stops a recursive default, which would never end.
pub(super) const MAX_RECORD_DEPTH: usize = 128;
/// How much a record may grow when it is decoded or encoded (bytes). A few encoded bytes can declare millions of items, and a
/// short JSON text can omit fields with large defaults.
pub(super) const MAX_RECORD_GROWTH_BYTES: usize = 64 << 20;
/// How many values the encoder may write for each 1,000 bytes of a record's text. It can write far more values than the text has,
/// because it tries the branches of unions and fills in defaults.
pub(super) const MAX_ENCODING_STEPS: usize = 1_000_000;
