//! What brokers have to agree on: the format of the stored data, and whether they keep journals.

use super::super::{Event, View};
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};
use super::scenarios::{assert_invariants, controller};

/// The time for an election, and for the next controller to activate journals (ms).
const SETTLE_MS: u64 = 30_000;
const OLD_FORMAT: u8 = 1;
const NEW_FORMAT: u8 = 2;

/// Three brokers whose catalog has the new format.
fn start_upgraded() -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(Setup { seed: 1, brokers: 3, shards: 2 });
    for host in &mut cluster.hosts {
        host.newest_format = NEW_FORMAT;
    }
    cluster.run_for(SETTLE_MS);

    cluster.event(controller(&cluster), Event::FormatStored(NEW_FORMAT));
    cluster.run_for(SETTLE_MS);
    assert_eq!(seen(&cluster, |view| view.format), [NEW_FORMAT; 3]);
    cluster
}

/// A part of each running broker's view.
fn seen<T>(cluster: &SimulatedCluster, part: fn(&View) -> T) -> Vec<T> {
    cluster.hosts.iter().filter_map(|host| Some(part(host.node.as_ref()?.view()))).collect()
}

/// Restarts the controller before the others notice it, so that it becomes controller without a view.
fn restart_as_controller(cluster: &mut SimulatedCluster, host: usize) {
    cluster.schedule(0, ScenarioAction::Vanish(host));
    cluster.schedule(100, ScenarioAction::Start(host));
    cluster.run_for(5_000);
    assert_eq!(controller(cluster), host);
    cluster.run_for(SETTLE_MS);
}

fn assert_refused(cluster: &SimulatedCluster, host: usize) {
    let refused = &cluster.hosts[host].refused;
    assert!(refused.as_ref().is_some_and(|reason| reason.contains("the cluster has format 2")), "{refused:?}");
    let view = cluster.hosts[controller(cluster)].node.as_ref().expect("a running controller").view();
    assert!(view.brokers.values().all(|broker| broker.address != cluster.hosts[host].address), "{view:?}");
}

#[test]
fn journals_are_activated_when_all_brokers_allow_them_and_stay_active() {
    let mut cluster = SimulatedCluster::new(Setup { seed: 11, brokers: 3, shards: 1 });
    cluster.hosts[2].allows_journals = false;
    cluster.run_for(SETTLE_MS);
    assert_eq!(seen(&cluster, |view| view.has_journals), [false; 3]);

    cluster.schedule(0, ScenarioAction::Stop(2));
    cluster.run_for(SETTLE_MS);
    cluster.schedule(0, ScenarioAction::Start(2));
    cluster.run_for(SETTLE_MS);
    assert_eq!(seen(&cluster, |view| view.has_journals), [true; 3]);
    assert_invariants(&mut cluster, 11);
}

#[test]
fn broker_that_waits_for_an_id_prevents_journals() {
    let mut cluster = SimulatedCluster::new(Setup { seed: 1, brokers: 3, shards: 2 });
    cluster.run_for(3_000);
    let host = controller(&cluster);
    cluster.hosts[host].allows_journals = false;
    restart_as_controller(&mut cluster, host);
    assert_eq!(seen(&cluster, |view| view.has_journals), [false; 3]);
    assert_eq!(cluster.health_problem(), None);
}

#[test]
fn controller_without_a_view_adopts_the_format() {
    let mut cluster = start_upgraded();
    let host = controller(&cluster);
    restart_as_controller(&mut cluster, host);
    assert_eq!((controller(&cluster), seen(&cluster, |view| view.format)), (host, vec![NEW_FORMAT; 3]));
    assert_eq!(cluster.health_problem(), None);
}

#[test]
fn controller_refuses_itself_when_it_lacks_the_format() {
    let mut cluster = start_upgraded();
    let host = controller(&cluster);
    cluster.hosts[host].newest_format = OLD_FORMAT;
    restart_as_controller(&mut cluster, host);
    assert_refused(&cluster, host);
}

#[test]
fn broker_that_lacks_the_format_is_refused_and_starts_no_election() {
    let mut cluster = start_upgraded();
    let host = (controller(&cluster) + 1) % 3;
    cluster.hosts[host].newest_format = OLD_FORMAT;
    cluster.schedule(0, ScenarioAction::Stop(host));
    cluster.schedule(500, ScenarioAction::Start(host));
    cluster.run_for(SETTLE_MS);
    assert_refused(&cluster, host);

    let controller_changes = cluster.checker.controller_changes;
    for other in (0..3).filter(|other| *other != host) {
        cluster.schedule(0, ScenarioAction::Kill(other));
    }
    cluster.run_for(SETTLE_MS);
    assert_eq!(cluster.checker.controller_changes, controller_changes);
}
