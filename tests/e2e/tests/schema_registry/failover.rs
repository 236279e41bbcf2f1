//! Registrations at all brokers at once, while the leader of `_schemas` moves and fails. `LOCKGATE_LONGER` multiplies
//! the seeds.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::moves::move_and_wait;
use lockgate_harness::{longer, step, until};
use rand::prelude::*;

use super::fixture::{Fixture, TIMEOUT, record_schema};
use super::topic::assert_topic_is_protected;

/// Ids and names of acknowledged schemas.
type Acknowledged = Mutex<Vec<(i64, String)>>;

#[test]
fn two_schemas_never_get_one_id() -> Result<()> {
    let mut fixture = Fixture::start(Brokers(3), "acknowledge = \"journal\"")?;
    let clients = (0..6).map(|number| fixture.admin(number % 3)).collect::<Result<Vec<_>>>()?;
    let acknowledged = &Acknowledged::default();
    let is_over = &AtomicBool::new(false);

    step("register schemas while brokers fail");
    thread::scope(|scope| {
        for (number, client) in clients.iter().enumerate() {
            scope.spawn(move || {
                for name in
                    (0..).map(|round| format!("R{number}x{round}")).take_while(|_| !is_over.load(Ordering::Relaxed))
                {
                    match client.register(&name, &name) {
                        Ok(id) => acknowledged.lock().expect("no panic").push((id, name)),
                        Err(_) => thread::sleep(Duration::from_millis(100)),
                    }
                }
            });
        }
        let failed = (0..longer::<u64>(3))
            .try_for_each(|seed| fail(&mut fixture, seed, acknowledged).with_context(|| format!("seed {seed}")));
        is_over.store(true, Ordering::Relaxed);
        failed
    })?;

    step("compare the ids at all brokers");
    let acknowledged = acknowledged.lock().expect("no panic");
    println!("{} schemas", acknowledged.len());
    for client in &clients[..3] {
        let listed = until(TIMEOUT, "the schemas are listed", || client.get("/schemas").ok())?;
        let listed = listed.as_array().context("no list")?;
        let by_id: BTreeMap<_, _> = listed.iter().map(|schema| (schema["id"].as_i64(), &schema["schema"])).collect();
        ensure!(by_id.len() == listed.len(), "an id has two schemas: {listed:?}");
        for (id, name) in acknowledged.iter() {
            ensure!(by_id.get(&Some(*id)).is_some_and(|text| **text == record_schema(name)), "{name} has lost id {id}");
        }
    }
    assert_topic_is_protected(&fixture)
}

fn fail(fixture: &mut Fixture, seed: u64, acknowledged: &Acknowledged) -> Result<()> {
    let progress = || {
        let count = || acknowledged.lock().expect("no panic").len();
        let before = count();
        until(TIMEOUT, "registrations resume", || (count() > before + 10).then_some(()))
    };
    progress()?;
    if seed == 0 {
        move_and_wait(&mut fixture.cluster.connect(BrokerIndex(0))?, &("_schemas".to_owned(), 0))?;
        progress()?;
    }

    let leader = fixture.leader()?;
    thread::sleep(Duration::from_millis(lockgate_seed::rng(seed).random_range(0..500)));
    let brokers = &mut fixture.cluster.brokers;
    match seed % 3 {
        0 => {
            brokers[leader].kill()?;
            progress()?;
            brokers[leader].start_again()?;
        }
        // The leader is paused, and wakes up with requests that it had accepted.
        1 => {
            brokers[leader].pause()?;
            let progressed = progress();
            brokers[leader].resume().and(progressed)?;
        }
        _ => {
            brokers.iter_mut().try_for_each(|broker| broker.kill())?;
            brokers.iter_mut().try_for_each(|broker| broker.launch())?;
        }
    }
    progress()
}
