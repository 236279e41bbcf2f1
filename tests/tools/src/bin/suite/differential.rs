//! `make differential`: the same requests to Apache Kafka and to Lockgate.
//!
//! Usage: `suite differential [SCENARIO]…` runs all scenarios, or those that are named.

use anyhow::{Result, anyhow, ensure};
use lockgate_tools::differential::scenarios::{ALL, WITH_LIMITS};
use lockgate_tools::differential::{Pair, Scenario, compare};

pub(crate) fn run(named: &[String]) -> Result<()> {
    let names: Vec<_> = ALL.iter().chain(WITH_LIMITS).map(|scenario| scenario.name).collect();
    let unknown: Vec<_> = named.iter().filter(|name| !names.contains(&name.as_str())).collect();
    ensure!(unknown.is_empty(), "unknown scenarios {unknown:?}; expected any of {names:?}");
    let ordinary = play(ALL, named, Pair::start);
    let limited = play(WITH_LIMITS, named, Pair::with_limits);
    match (ordinary, limited) {
        (Err(first), Err(second)) => Err(anyhow!("{first:#}\n{second:#}")),
        (ordinary, limited) => ordinary.and(limited),
    }
}

fn play(scenarios: &[Scenario], named: &[String], start: fn() -> Result<Pair>) -> Result<()> {
    let chosen = |name: &str| named.is_empty() || named.iter().any(|one| one == name);
    let scenarios: Vec<_> = scenarios.iter().filter(|scenario| chosen(scenario.name)).collect();
    if scenarios.is_empty() {
        return Ok(());
    }
    let report = compare(&start()?, &scenarios)?;
    for (difference, reason) in &report.meant {
        println!("{difference}: {reason}");
    }
    println!("{} steps, {} fields, {} differences as listed", report.steps, report.fields, report.meant.len());
    report.check()
}
