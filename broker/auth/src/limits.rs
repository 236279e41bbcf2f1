//! Fixed limits of tokens and their issuers, with their reasons.

/// Maximum number of sections `[[issuers]]`. Each has its own HTTP client, keys and task.
pub const MAX_ISSUERS: usize = 32;
/// Maximum number of groups in a token. They stay in memory with the connection, and are part of each request to another broker.
pub const MAX_TOKEN_GROUPS: usize = 1_024;
/// The longest `prefix` of an issuer. It is part of the name of each of a token's groups.
pub const MAX_ISSUER_PREFIX_BYTES: usize = 64;
