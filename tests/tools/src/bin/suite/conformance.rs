//! `make conformance`: third-party suites against the broker, compared with the lists in `tests/conformance`.
//!
//! Usage: `suite conformance [--brokers NUMBER] [--jobs NUMBER] [--write] [--suite NAME] [PART OF A TEST'S NAME]…`. With `--write`
//! the outcomes go into the lists.

use anyhow::{Context, Result, bail};
use lockgate_tools::conformance::kafka_python::KafkaPython;
use lockgate_tools::conformance::librdkafka::{GroupProtocol, Librdkafka};
use lockgate_tools::conformance::{Selection, Suite, run_and_check};

pub(crate) fn run(args: &[String]) -> Result<()> {
    let mut selection = Selection::default();
    let mut only = None;
    let mut args = args.iter().cloned();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--write" => selection.write = true,
            "--brokers" => selection.brokers = args.next().context("--brokers needs a number")?.parse()?,
            "--jobs" => selection.jobs = args.next().context("--jobs needs a number")?.parse()?,
            "--suite" => only = Some(args.next().context("--suite needs a name")?),
            option if option.starts_with('-') => {
                bail!("unknown option {option}; expected --brokers, --jobs, --write or --suite")
            }
            _ => selection.patterns.push(arg),
        }
    }

    let suites: [Box<dyn Suite>; 4] = [
        Box::new(KafkaPython::built()?),
        Box::new(Librdkafka::built(GroupProtocol::Classic)?),
        Box::new(Librdkafka::built(GroupProtocol::Consumer)?),
        Box::new(Librdkafka::built(GroupProtocol::Share)?),
    ];
    let chosen = suites.iter().filter(|suite| only.as_deref().is_none_or(|name| name == suite.name()));

    let mut lines = Vec::new();
    let mut broken = 0;
    for suite in chosen {
        println!("\n{}", suite.name());
        let summary = run_and_check(suite.as_ref(), &selection)?;
        for test in &summary.now_passing {
            println!("listed as failed, and passes now: {test}");
        }
        if !selection.write {
            for test in &summary.broken {
                println!("not as listed: {test}");
            }
            broken += summary.broken.len();
        }
        lines.push(summary.line(suite.name()));
    }

    println!("\n{}", lines.join("\n"));
    if lines.is_empty() {
        bail!("unknown suite");
    }
    if broken > 0 {
        bail!("{broken} tests are not as listed; their output is in target/conformance");
    }
    Ok(())
}
