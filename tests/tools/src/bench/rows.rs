//! The rows of a benchmark: their selection, and their figures beside the goals.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::disk_probe::let_disk_rest;
use super::figures;
use super::measure::{decimal, fill_page_cache, median};
use super::store::{BANDWIDTH, Delays};

/// Smaller runs only show that a row works, and filling the page cache would take longer than they do.
const MIN_MIB_FOR_FULL_CACHE: u64 = 1024;

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    /// Whether it runs without `--rows`.
    pub(super) is_default: bool,
    pub(super) run: fn(&Size) -> Result<()>,
}

/// What the command line sets instead of a row's own size and duration.
pub(super) struct Size {
    mib: Option<u64>,
    duration: Option<Duration>,
    /// This folder outlives the rows, because the page cache loses the pages of a deleted file.
    folder: tempfile::TempDir,
}

impl Size {
    pub(super) fn bytes(&self, default_mib: u64) -> u64 {
        self.mib.unwrap_or(default_mib) << 20
    }

    pub(super) fn duration(&self, default: Duration) -> Duration {
        self.duration.unwrap_or(default)
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Fills the page cache before a run that writes this many bytes to files, unless the run is small.
    pub(super) fn fill_page_cache(&self, bytes: u64) -> Result<()> {
        if bytes >> 20 < MIN_MIB_FOR_FULL_CACHE { Ok(()) } else { fill_page_cache(self.folder()) }
    }
}

/// Runs the rows that `args` select. A row that fails does not end the others, and a missed goal is not an error.
pub(super) fn run(part: &str, rows: &[Row], args: &[String]) -> Result<()> {
    let (selected, size) = parse(rows, args)?;
    let Delays { write, read } = Delays::S3;
    println!(
        "Store: {write:?} for a write, {read:?} for a read, {} MiB/s for each request. As over HTTPS, payloads have a CRC-64 and \
         no signature. Records of 1 KiB.",
        BANDWIDTH >> 20
    );
    let mut failed = Vec::new();
    for row in selected {
        println!("\n{}: {}", row.name, row.title);
        figures::begin(part, row.name);
        let_disk_rest()?;

        let began = Instant::now();
        match (row.run)(&size) {
            Ok(()) => println!("  took {} s", began.elapsed().as_secs()),
            Err(error) => {
                println!("  FAILED: {error:#}");
                failed.push(row.name);
            }
        }
    }
    ensure!(failed.is_empty(), "failed rows: {}", failed.join(", "));
    Ok(())
}

fn parse<'a>(rows: &'a [Row], args: &[String]) -> Result<(Vec<&'a Row>, Size)> {
    let mut selected: Vec<_> = rows.iter().filter(|row| row.is_default).collect();
    let mut size = Size { mib: None, duration: None, folder: tempfile::tempdir()? };
    let find = |name: &str| {
        let names = || rows.iter().map(|row| row.name).collect::<Vec<_>>().join(", ");
        rows.iter()
            .find(|row| row.name == name)
            .with_context(|| format!("unknown row {name:?}; the rows are {}", names()))
    };
    for option in args.chunks(2) {
        match option {
            [name, names] if name == "--rows" => selected = names.split([',', ' ']).map(find).collect::<Result<_>>()?,
            [name, mib] if name == "--mib" => {
                let number = mib.parse().ok().filter(|mib: &u32| *mib > 0);
                size.mib = Some(number.with_context(|| format!("--mib {mib}: must be a positive integer"))?.into());
            }
            [name, minutes] if name == "--minutes" => {
                let seconds = minutes.parse().ok().map(|minutes: f64| minutes * 60.0).filter(|seconds| *seconds >= 1.0);
                let duration = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
                size.duration = Some(duration.with_context(|| format!("--minutes {minutes}: must be at least 0.02"))?);
            }
            _ => bail!(super::USAGE),
        }
    }
    Ok((selected, size))
}

#[derive(Clone, Copy)]
pub(super) enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

impl Goal {
    fn verdict(self, value: f64) -> String {
        let (holds, bound) = match self {
            Self::AtLeast(bound) => (value >= bound, format!("at least {bound}")),
            Self::AtMost(bound) => (value <= bound, format!("at most {bound}")),
        };
        format!("{bound:<14} {}", if holds && value.is_finite() { "holds" } else { "MISSED" })
    }
}

pub(super) fn print_figure(name: &str, value: f64) {
    figures::record(name, value);
    println!("  {name:<52} {:>10}", decimal(value));
}

/// Prints the median of one figure of several rounds, and its values in all of them.
pub(super) fn print_median<T>(name: &str, rounds: &[T], figure: impl Fn(&T) -> f64) {
    let values: Vec<f64> = rounds.iter().map(figure).collect();
    let middle = median(values.clone(), |value| *value);
    figures::record(name, middle);
    println!("  {name:<52} {:>10}   of {values:.2?}", decimal(middle));
}

pub(super) fn print_goal(name: &str, value: f64, goal: Goal) {
    figures::record(name, value);
    println!("  {name:<52} {:>10}   {}", decimal(value), goal.verdict(value));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figure_that_is_not_a_number_misses_its_goal() {
        let holds = |goal: Goal, value| goal.verdict(value).ends_with("holds");
        assert!(holds(Goal::AtMost(2.0), 2.0) && holds(Goal::AtLeast(0.6), 0.6));
        assert!(!holds(Goal::AtMost(2.0), 2.01) && !holds(Goal::AtLeast(0.6), 0.59));
        assert!(!holds(Goal::AtMost(2.0), f64::NAN) && !holds(Goal::AtLeast(0.6), f64::INFINITY));
        assert_eq!([decimal(f64::NAN), decimal(f64::INFINITY), decimal(1.234)], ["-", "-", "1.23"]);
    }

    #[test]
    fn options_select_rows_and_sizes() -> Result<()> {
        let rows = [("one", true), ("two", false)].map(|(name, is_default)| Row {
            name,
            title: "",
            is_default,
            run: |_| Ok(()),
        });
        let parsed = |args: &str| {
            let (selected, size) = parse(&rows, &args.split_whitespace().map(str::to_owned).collect::<Vec<_>>())?;
            let names: Vec<_> = selected.iter().map(|row| row.name).collect();
            anyhow::Ok((names, size.bytes(7) >> 20, size.duration(Duration::from_secs(9)).as_secs()))
        };
        assert_eq!(parsed("")?, (vec!["one"], 7, 9));
        assert_eq!(parsed("--rows two,one --mib 3 --minutes 0.5")?, (vec!["two", "one"], 3, 30));
        for args in ["--rows three", "--mib 0", "--mib", "--minutes -1", "--minutes inf", "256"] {
            assert!(parsed(args).is_err(), "{args}");
        }
        Ok(())
    }
}
