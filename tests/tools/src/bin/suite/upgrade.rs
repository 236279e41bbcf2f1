//! `make test-upgrade`: a rolling upgrade under load.
//!
//! Usage: `suite upgrade BASELINE [--journal]`, where BASELINE is the program of the release before. With `--journal` the brokers
//! have `cluster.acknowledge = "journal"`.

use std::path::Path;

use anyhow::{Result, bail};
use lockgate_tools::faults::upgrade;

pub(crate) fn run(args: &[String]) -> Result<()> {
    match args {
        [baseline] => upgrade::run(Path::new(baseline), false),
        [baseline, option] if option == "--journal" => upgrade::run(Path::new(baseline), true),
        _ => bail!("usage: suite upgrade BASELINE [--journal]"),
    }
}
