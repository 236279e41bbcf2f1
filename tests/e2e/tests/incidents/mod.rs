//! Incidents as an operator meets them: which alert comes first, and whether its runbook's first command prints the cause.

mod brokers;
mod clients;
mod consumers;
mod fixture;
mod healthy;
