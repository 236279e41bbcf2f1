//! Kafka's command line tools on the broker and on Apache Kafka. `make tools` runs every scenario.

use anyhow::{Context, Result, ensure};
use lockgate_harness::program::workspace;
use lockgate_tools::differential::Pair;
use lockgate_tools::kafka_tools::scenarios::{ALL, SHORT};
use lockgate_tools::kafka_tools::{compare, reasons};

#[test]
fn tools_print_same_as_with_apache_kafka_except_listed_differences() -> Result<()> {
    let scenarios: Vec<_> = ALL.iter().filter(|scenario| SHORT.contains(&scenario.name)).collect();
    ensure!(scenarios.len() == SHORT.len(), "unknown scenario in SHORT");
    let pair = Pair::start()?;
    let report = compare(&pair, &scenarios).with_context(|| pair.log_tails())?;
    report.check()?;
    ensure!(report.fields > 200, "only {} lines were compared", report.fields);
    Ok(())
}

#[test]
fn every_difference_is_documented() -> Result<()> {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let page = words(&std::fs::read_to_string(workspace().join("docs/compatibility.md"))?);
    let undocumented: Vec<_> = reasons()?.into_iter().filter(|reason| !page.contains(&words(reason))).collect();
    ensure!(undocumented.is_empty(), "missing from docs/compatibility.md:\n{}", undocumented.join("\n"));
    Ok(())
}
