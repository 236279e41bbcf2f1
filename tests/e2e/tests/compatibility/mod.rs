//! Comparisons with Apache Kafka, and the test suites of other projects.

mod conformance;
mod differential;
mod tools;
