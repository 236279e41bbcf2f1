//! How long producers with default settings pause, on a store with the latency of a bucket: when a broker dies, when
//! the controller dies, when a broker stops, and when a broker joins. [`takeover`] measures failures in more detail.

mod clients;
pub(super) mod takeover;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use lockgate_harness::arguments::Brokers;
use lockgate_harness::availability::{AvailabilityProbe, leaders};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::until;

const TOPIC: &str = "bench-failover";
/// Latency of a request to a bucket, in addition to that of the emulator.
const REQUEST: Duration = Duration::from_millis(30);
/// With this many partitions, every shard has some.
const PARTITIONS: i32 = 12;
/// Spreads a topic over all shards, so that a broker leads partitions whichever shards it gets.
const NO_BALANCING: &str = "balance = false";
/// Time limit for all brokers to lead partitions again.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The longest time without an acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct Pauses {
    /// The pause of the partitions that the removed broker led, or that the new one leads.
    pub moved: Duration,
    /// The pause of the other brokers' partitions.
    pub others: Duration,
}

/// What [`measure`] finds.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    pub broker_killed: Pauses,
    pub controller_killed: Pauses,
    pub broker_stopped: Pauses,
    pub broker_joined: Pauses,
}

/// Prints the tables with these names, or all.
pub fn run(tables: &[String]) -> Result<()> {
    const TABLES: [(&str, Table); 4] = [
        ("pauses", print_pauses),
        ("takeover", takeover::print_takeovers),
        ("partitions", takeover::print_with_many_partitions),
        ("clients", clients::print_delays),
    ];
    let names = TABLES.map(|(name, _)| name);
    ensure!(tables.iter().all(|table| names.contains(&table.as_str())), "the tables are {}", names.join(", "));
    let mut wanted = TABLES.iter().filter(|(name, _)| tables.is_empty() || tables.iter().any(|table| table == name));
    wanted.try_for_each(|(name, print)| {
        super::figures::begin("failover", name);
        print()
    })
}

type Table = fn() -> Result<()>;

fn print_pauses() -> Result<()> {
    let figures = measure()?;
    println!("{:<26} {:>12} {:>12}", "longest pause, s", "its shards", "others");
    for (name, pauses) in [
        ("a broker is killed", figures.broker_killed),
        ("the controller is killed", figures.controller_killed),
        ("a broker is told to stop", figures.broker_stopped),
        ("a fourth broker joins", figures.broker_joined),
    ] {
        println!("{name:<26} {:>12.2} {:>12.2}", pauses.moved.as_secs_f64(), pauses.others.as_secs_f64());
    }
    println!();
    Ok(())
}

/// Applies every change to three brokers, one after the other.
pub fn measure() -> Result<Figures> {
    let options =
        Options { real_timing: true, plaintext: true, cluster: vec![NO_BALANCING.to_owned()], ..Options::default() };
    let cluster = Cluster::start_with_latency(Brokers(3), REQUEST, &options)?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, PARTITIONS, &[])?;
    // Later rebalancing would count as pauses of the other partitions.
    cluster.settled()?;
    let availability = AvailabilityProbe::start(&cluster, TOPIC, PARTITIONS)?;
    let mut fixture = FailoverFixture { cluster };

    let victim = (fixture.cluster.controller()? + 1) % 3;
    let broker_killed = fixture.lose(&availability, victim, Broker::kill)?;
    fixture.cluster.brokers[victim].start_again()?;
    let controller = fixture.cluster.controller()?;
    let controller_killed = fixture.lose(&availability, controller, Broker::kill)?;
    fixture.cluster.brokers[controller].start_again()?;
    let leaving = (fixture.cluster.controller()? + 1) % 3;
    let broker_stopped = fixture.lose(&availability, leaving, |broker| broker.stop().map(drop))?;
    fixture.cluster.brokers[leaving].start_again()?;
    let broker_joined = fixture.join(&availability, &options)?;
    availability.finish()?;
    Ok(Figures { broker_killed, controller_killed, broker_stopped, broker_joined })
}

struct FailoverFixture {
    cluster: Cluster,
}

impl FailoverFixture {
    /// Waits until the broker leads partitions, removes it with `go`, and waits until every partition has a leader
    /// again.
    fn lose(
        &mut self,
        availability: &AvailabilityProbe,
        index: usize,
        go: impl FnOnce(&mut Broker) -> Result<()>,
    ) -> Result<Pauses> {
        let its = self.led_by(index)?;
        availability.longest()?;
        go(&mut self.cluster.brokers[index])?;
        let gone = Instant::now();
        let other = self.cluster.brokers[(index + 1) % 3].plaintext_address();
        let port = self.cluster.brokers[index].plaintext_address().port();
        until(TIMEOUT, "others lead all partitions", || {
            let leaders = leaders(other, TOPIC).ok()?;
            let all = leaders.len() == PARTITIONS as usize && leaders.values().all(|leader| *leader != port);
            (all && gone.elapsed() > Duration::from_secs(1)).then_some(())
        })?;
        pauses(availability, &its)
    }

    /// Adds a broker, and waits until it leads its share.
    fn join(&mut self, availability: &AvailabilityProbe, options: &Options) -> Result<Pauses> {
        availability.longest()?;
        self.cluster.join(options)?;
        let its = self.led_by(self.cluster.brokers.len() - 1)?;
        pauses(availability, &its)
    }

    /// The partitions that a broker leads. Waits until there are some and every partition has a leader.
    fn led_by(&self, index: usize) -> Result<Vec<i32>> {
        let address = self.cluster.brokers[index].plaintext_address();
        until(TIMEOUT, "the broker leads its share", || {
            let leaders = leaders(address, TOPIC).ok()?;
            let its = leaders.iter().filter(|(_, port)| **port == address.port()).map(|(partition, _)| *partition);
            let its: Vec<_> = its.collect();
            (leaders.len() == PARTITIONS as usize && !its.is_empty()).then_some(its)
        })
    }
}

/// The pauses of the producers since the last call. Waits until each has an acknowledgement.
fn pauses(availability: &AvailabilityProbe, moved: &[i32]) -> Result<Pauses> {
    // Moves that follow a change belong to its measurement.
    std::thread::sleep(Duration::from_secs(2));
    availability.wait_for_all()?;
    let longest = availability.longest()?;
    let most = |is_meant: &dyn Fn(i32) -> bool| {
        (0..).zip(&longest).filter(|(partition, _)| is_meant(*partition)).map(|(_, pause)| *pause).max()
    };
    ensure!(moved.len() < longest.len(), "one broker led everything");
    Ok(Pauses {
        moved: most(&|partition| moved.contains(&partition)).context("it led nothing")?,
        others: most(&|partition| !moved.contains(&partition)).context("it led everything")?,
    })
}
