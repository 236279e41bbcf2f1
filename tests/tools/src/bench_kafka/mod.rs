//! `make bench-kafka`: Apache Kafka and Lockgate in one run, with the same clients. Compare the ratio of two medians;
//! absolute figures mostly depend on the machine.

mod chart;
pub(crate) mod clients;
pub(crate) mod fixture;
pub(crate) mod report;
mod workloads;

use std::path::Path;

use anyhow::{Context, Result, ensure};

use fixture::BenchmarkFixture;
use lockgate_harness::program::workspace;
use report::Report;

/// MiB of records for each run of the unthrottled workloads.
const MIB: usize = 1024;
const USAGE: &str = "usage: bench kafka [--write | --baseline PROGRAM] [MIB [WORKLOAD...]]";

/// Runs everything and prints the table; with `--write` it goes into the docs, with the picture and the figures as JSON.
/// With names of workloads it runs those, and writes nothing. With `--baseline`, another build of the broker takes the
/// place of Kafka.
pub fn run(args: &[String]) -> Result<()> {
    let (write, baseline, rest) = match args {
        [first, rest @ ..] if first == "--write" => (true, None, rest),
        [first, program, rest @ ..] if first == "--baseline" => (false, Some(absolute(program)?), rest),
        _ => (false, None, args),
    };
    let (mib, only) = match rest {
        [] => (MIB, rest),
        [mib, only @ ..] => (mib.parse().with_context(|| format!("{mib} is not a number\n{USAGE}"))?, only),
    };
    ensure!(only.is_empty() || !write, "the docs show all workloads\n{USAGE}");
    let chosen = workloads::choose(only)?;
    let fixture = BenchmarkFixture::start(baseline)?;
    let report = Report { machine: report::machine()?, mib, rows: workloads::measure(&fixture, mib, &chosen)? };
    println!("\n{}", report.markdown(if fixture.has_baseline() { "baseline" } else { report::KAFKA }));
    if !only.is_empty() || fixture.has_baseline() {
        return Ok(());
    }
    let folder = if write { workspace().join("docs") } else { workspace().join("target/bench-kafka") };
    std::fs::create_dir_all(&folder)?;
    write_to(&folder, &report)?;
    if write {
        report.write_into(&folder.join("performance.md"))?;
    }
    println!("Written to {}", folder.display());
    Ok(())
}

fn absolute(program: &str) -> Result<String> {
    let path =
        std::fs::canonicalize(program).with_context(|| format!("the baseline {program} is not found\n{USAGE}"))?;
    Ok(path.display().to_string())
}

fn write_to(folder: &Path, report: &Report) -> Result<()> {
    std::fs::write(folder.join("performance.json"), serde_json::to_string_pretty(report)? + "\n")?;
    std::fs::write(folder.join("performance.svg"), chart::draw(report))?;
    Ok(())
}
