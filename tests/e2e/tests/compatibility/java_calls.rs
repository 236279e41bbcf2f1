//! Every method of Kafka's Java clients, with the broker and with Apache Kafka. `make java-calls` runs the comparisons.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_tools::java_calls::{compare, exempt_methods, reasons, uncalled_methods};

#[test]
fn every_method_has_a_scenario_or_a_reason() -> Result<()> {
    let uncalled = uncalled_methods()?;
    let exempt = exempt_methods()?;
    let missing: Vec<_> = uncalled.difference(&exempt).collect();
    ensure!(missing.is_empty(), "neither called nor listed in uncalled.txt: {missing:#?}");
    let unused: Vec<_> = exempt.difference(&uncalled).collect();
    ensure!(unused.is_empty(), "listed in uncalled.txt, but called or unknown: {unused:#?}");
    Ok(())
}

#[test]
fn every_difference_is_documented() -> Result<()> {
    super::ensure_documented(reasons()?)
}

#[test]
#[ignore = "takes minutes: make java-calls"]
fn results_of_a_single_broker_equal_kafkas_except_listed_differences() -> Result<()> {
    results_are_as_listed(Brokers(1))
}

#[test]
#[ignore = "takes minutes: make java-calls"]
fn results_of_three_brokers_equal_kafkas_except_listed_differences() -> Result<()> {
    results_are_as_listed(Brokers(3))
}

fn results_are_as_listed(Brokers(brokers): Brokers) -> Result<()> {
    let report = compare(brokers)?;
    println!("{} runs, {} fields, {} listed differences", report.steps, report.fields, report.meant.len());
    report.check()?;
    ensure!(report.fields > 10_000, "only {} fields were compared", report.fields);
    Ok(())
}
