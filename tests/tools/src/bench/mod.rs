//! The tables of `make bench`: the broker and a minimal program in the same run, so that a figure is a ratio to what
//! the machine allows. One module for each subject.

pub mod bucket;
mod catch_up;
pub mod cluster;
mod costs;
pub(crate) mod disk_probe;
pub mod failover;
mod figures;
mod floor;
pub mod groups;
mod java_producer;
mod latency;
mod load;
mod machines;
mod measure;
mod metered;
mod mirror;
pub mod ordinary;
pub mod partitions;
mod peer_traffic;
mod rows;
pub mod scaled_down;
mod scaling;
pub mod share_groups;
mod small;
pub mod store;
mod sustained;
mod throughput;
pub mod transactions;
mod upload_floor;
pub mod zones;

use anyhow::{Context, Result, bail};
pub(crate) use measure::{decimal, fill_page_cache, mib};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
pub use store::{Counts, DataObjects, Delays, MeteredStore, ObjectKind, Traffic};

/// MiB of records per workload of the first table.
const MIB: usize = 1024;
/// Members of one group. Few groups have more.
const MEMBERS: usize = 1_000;
/// Partitions of one broker: two and a half times what Kafka recommends at most.
const PARTITIONS: usize = 10_000;

/// Prints one table or all. `args`: see the usage; `floor …` and `upload-floor URL` serve as the minimal programs.
pub fn run(args: &[String]) -> Result<()> {
    raise_open_files()?;
    let number = |default: usize, rest: &[String]| match rest {
        [] => Ok(default),
        [number] => number.parse().with_context(|| format!("{number} is not a number")),
        _ => bail!(USAGE),
    };
    match args.split_first().map(|(first, rest)| (first.as_str(), rest)) {
        Some(("floor", rest)) => floor::serve(rest),
        Some(("upload-floor", [url])) => upload_floor::serve(url),
        Some(("sustained", rest)) => sustained::run(rest),
        Some(("ordinary", rest)) => ordinary::run(rest),
        Some(("small", rest)) => small::run(rest),
        Some(("catch-up", rest)) => catch_up::run(rest),
        Some(("scaling", rest)) => scaling::run(rest),
        Some(("mirror", rest)) => mirror::run(rest),
        Some(("share-groups", rest)) => share_groups::run(rest),
        Some(("throughput", rest)) => throughput::run(number(MIB, rest)?),
        Some(("latency" | "lone", [])) => latency::run(),
        Some(("transactions", rest)) => in_filled_memory(|| transactions::run(number(transactions::COUNT, rest)?)),
        Some(("bucket", rest)) => bucket::run(number(bucket::MIB, rest)?),
        Some(("groups", rest)) => groups::run(number(MEMBERS, rest)?),
        Some(("partitions", rest)) => partitions::run(number(PARTITIONS, rest)?),
        Some(("failover", rest)) => failover::run(rest),
        Some(("zones", [])) => zones::run(),
        Some(("cluster", rest)) => cluster::run(number(cluster::MIB, rest)?),
        Some((first, _)) if first.parse::<usize>().is_err() => bail!(USAGE),
        _ => {
            throughput::run(number(MIB, args)?)?;
            latency::run()?;
            in_filled_memory(|| transactions::run(transactions::COUNT))?;
            groups::run(MEMBERS)?;
            partitions::run(PARTITIONS)?;
            bucket::run(bucket::MIB)?;
            zones::run()?;
            failover::run(&[])
        }
    }
}

fn in_filled_memory(part: impl FnOnce() -> Result<()>) -> Result<()> {
    let folder = tempfile::tempdir()?;
    measure::fill_page_cache(folder.path())?;
    part()
}

const USAGE: &str = "usage: bench [MIB] | throughput [MIB] | latency | transactions [TRANSACTIONS] | groups [MEMBERS] | \
                     partitions [PARTITIONS] | bucket [MIB] | failover [TABLE ...] | zones | cluster [MIB] | \
                     (sustained | ordinary | small | catch-up | scaling | mirror | share-groups) [--rows NAME,...] \
                     [--mib MIB] [--minutes MINUTES]";

/// A thousand connections and more are open at the same time, on either side.
fn raise_open_files() -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum })
        .context("the limit of open files cannot be raised")
}
