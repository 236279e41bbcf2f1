//! Third-party client libraries.

mod applications;
mod groups;
mod java;
mod libraries;
mod quotas;
mod streams;
mod transactions;
