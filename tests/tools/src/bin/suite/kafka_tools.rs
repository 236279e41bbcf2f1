//! `make tools`: Kafka's command line tools against Apache Kafka and Lockgate.
//!
//! Usage: `suite tools [SCENARIO]…` runs all scenarios, or those that are named.

use anyhow::{Result, ensure};
use lockgate_tools::differential::Pair;
use lockgate_tools::kafka_tools::compare;
use lockgate_tools::kafka_tools::scenarios::ALL;

pub(crate) fn run(named: &[String]) -> Result<()> {
    let unknown: Vec<_> = named.iter().filter(|name| ALL.iter().all(|scenario| scenario.name != **name)).collect();
    let names: Vec<_> = ALL.iter().map(|scenario| scenario.name).collect();
    ensure!(unknown.is_empty(), "unknown scenarios {unknown:?}; expected any of {names:?}");
    let chosen = |name: &str| named.is_empty() || named.iter().any(|one| one == name);
    let scenarios: Vec<_> = ALL.iter().filter(|scenario| chosen(scenario.name)).collect();
    let report = compare(&Pair::start()?, &scenarios)?;
    for (difference, reason) in &report.meant {
        println!("{difference}: {reason}");
    }
    println!("{} commands, {} lines, {} differences as listed", report.steps, report.fields, report.meant.len());
    report.check()
}
