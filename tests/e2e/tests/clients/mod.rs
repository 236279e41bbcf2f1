//! Third-party client libraries.

mod groups;
mod java;
mod libraries;
mod quotas;
mod streams;
mod transactions;
