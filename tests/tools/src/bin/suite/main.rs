//! The long test suites. The end-to-end tests run a part of each.

mod conformance;
mod differential;
mod faults;
mod kafka_tools;
mod upgrade;

use std::time::Duration;

use lockgate_tools::soak;

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.first().map(String::as_str) {
        Some("conformance") => conformance::run(&args[1..]),
        Some("differential") => differential::run(&args[1..]),
        Some("faults") => faults::run(&args[1..]),
        Some("soak") => {
            let minutes = args.get(1).map(|minutes| minutes.parse::<u64>()).transpose()?;
            soak::run(minutes.map_or(soak::DURATION, |minutes| Duration::from_secs(60 * minutes.max(1))))
        }
        Some("tools") => kafka_tools::run(&args[1..]),
        Some("upgrade") => upgrade::run(&args[1..]),
        _ => anyhow::bail!("usage: suite conformance|differential|faults|soak|tools|upgrade [ARGUMENT]…"),
    }
}
