//! Limits of schemas and of the work on them.

/// Largest schema (bytes). Confluent's registry stores 1 MB.
pub const MAX_SCHEMA_BYTES: usize = 2 << 20;
/// Schemas that one schema refers to, directly or not.
pub const MAX_REFERENCES: usize = 1_000;
/// Work for one request (steps of up to about 100 ns).
pub const MAX_REQUEST_STEPS: usize = 100_000_000;
/// Memory for the parsing and comparing of one request (bytes, estimated).
pub const MAX_REQUEST_MEMORY_BYTES: usize = 512 << 20;
/// The depth to which messages, or the brackets in an option, may be nested in a Protobuf schema. It also limits the parts of a
/// dotted name. `protoc` allows 32 levels of messages.
pub(crate) const MAX_PROTOBUF_DEPTH: usize = 48;
/// Nested constraints in a comparison of JSON schemas, references included.
pub(crate) const MAX_COMPARISON_DEPTH: usize = 2_000;
/// Work (steps) and memory (bytes) for comparing two JSON schemas again, with the texts that their `pattern`s match.
pub(crate) const MAX_PATTERN_COMPARISON_STEPS: usize = 10_000_000;
pub(crate) const MAX_PATTERN_COMPARISON_BYTES: usize = 64 << 20;
/// A comparison ends after it has found this many incompatibilities.
pub(crate) const MAX_INCOMPATIBILITIES: usize = 20;
/// The stack for the recursive parsers and comparisons. It is large enough for the depth limits above. Only the pages that are
/// used take memory.
pub(crate) const STACK_BYTES: usize = 64 << 20;
