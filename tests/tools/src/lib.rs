//! Benchmarks, fault injection, and comparisons with Apache Kafka and with the test suites of other projects. The programs
//! `bench` and `suite` run them in full; the end-to-end tests run a part of each.

pub mod bench;
pub mod conformance;
pub mod differential;
pub mod faults;
pub mod java_calls;
pub mod kafka_tools;
pub mod provider_size;
pub mod soak;
