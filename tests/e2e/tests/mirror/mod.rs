//! Migration from Apache Kafka to Lockgate with MirrorMaker 2, as described in docs/migrate-from-kafka.md.

mod fixture;
mod page;
mod records;

/// The page under test.
const GUIDE: &str = "docs/migrate-from-kafka.md";
/// The password of all users.
const PASSWORD: &str = "correct horse battery staple";
