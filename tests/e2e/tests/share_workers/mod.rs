//! Members of share groups that fetch and acknowledge: under faults, during moves, with ACLs and quotas.

mod access;
mod faults;
mod moves;
mod page;

use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(180);
const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const FROM_EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
