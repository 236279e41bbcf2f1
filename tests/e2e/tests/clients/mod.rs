//! Third-party client libraries.

mod applications;
mod groups;
mod java;
mod libraries;
mod quotas;
mod sequences;
mod streams;
mod transactions;
