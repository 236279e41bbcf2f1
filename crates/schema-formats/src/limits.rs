//! Limits of schemas and of the work on them. All are in docs/limits.md.

/// Largest schema (bytes). Confluent's registry stores 1 MB.
pub const MAX_SCHEMA_BYTES: usize = 2 << 20;
/// Schemas that one schema refers to, directly or not.
pub const MAX_REFERENCES: usize = 1_000;
/// Work for one request (steps of up to about 100 ns).
pub const MAX_REQUEST_STEPS: usize = 100_000_000;
/// Memory for the parsing and comparing of one request (bytes, estimated).
pub const MAX_REQUEST_MEMORY_BYTES: usize = 512 << 20;
/// Nested messages of a Protobuf schema, brackets in an option, and parts of a name. `protoc` allows 32 levels of messages.
pub(crate) const MAX_PROTOBUF_DEPTH: usize = 48;
/// Nested constraints in a comparison of JSON schemas, references included.
pub(crate) const MAX_COMPARISON_DEPTH: usize = 2_000;
/// The search for a document that only a writer's JSON schema accepts begins no further attempt after this number, or this work (steps).
pub(crate) const MAX_COUNTEREXAMPLE_ATTEMPTS: usize = 2_000;
pub(crate) const MAX_COUNTEREXAMPLE_STEPS: usize = 10_000_000;
/// The part of that work for building the document from the formulas of the proof.
pub(crate) const MAX_CONSTRUCTION_STEPS: usize = 800_000;
/// A comparison ends after this number of findings.
pub(crate) const MAX_INCOMPATIBILITIES: usize = 20;
/// Parsers and comparisons are recursive. Their limits of depth fit this stack, of which only used pages take memory.
pub(crate) const STACK_BYTES: usize = 64 << 20;
