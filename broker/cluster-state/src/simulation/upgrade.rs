//! Rolling upgrades: activation of features, and brokers of releases that lack an active one.

use super::super::{BrokerFeatures, Event, Feature, FeatureSet};
use super::cluster::{ScenarioAction, SimulatedCluster};
use super::scenarios::{assert_invariants, controller};

/// The time for an election, and for the next controller to activate features (ms).
const SETTLE_MS: u64 = 30_000;

/// A feature of a later release.
fn later() -> FeatureSet {
    FeatureSet::from_flags(1 << 63)
}

fn journal() -> FeatureSet {
    FeatureSet::from_iter([Feature::Journal])
}

fn wanting(features: FeatureSet) -> BrokerFeatures {
    BrokerFeatures { supported: features, wanted: features }
}

/// Three brokers that have activated the journal and the later feature.
fn start_upgraded(seed: u64) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(seed, 3, 2, None);
    for host in &mut cluster.hosts {
        host.features = wanting(journal().union(later()));
    }
    cluster.run_for(SETTLE_MS);
    assert_eq!(active(&cluster), [journal().union(later()); 3], "seed {seed}");
    cluster
}

/// The active features as each running broker knows them.
fn active(cluster: &SimulatedCluster) -> Vec<FeatureSet> {
    cluster.hosts.iter().filter_map(|host| Some(host.node.as_ref()?.view().features)).collect()
}

fn restart(cluster: &mut SimulatedCluster, host: usize, features: BrokerFeatures) {
    cluster.hosts[host].features = features;
    cluster.schedule(0, ScenarioAction::Stop(host));
    cluster.schedule(500, ScenarioAction::Start(host));
    cluster.run_for(SETTLE_MS);
}

/// Restarts the controller before the others notice it, so that it becomes controller without a view.
fn restart_as_controller(cluster: &mut SimulatedCluster, host: usize, features: BrokerFeatures) {
    cluster.hosts[host].features = features;
    cluster.schedule(0, ScenarioAction::Vanish(host));
    cluster.schedule(100, ScenarioAction::Start(host));
    cluster.run_for(5_000);
    assert_eq!(controller(cluster), host);
}

fn assert_refused(cluster: &SimulatedCluster, host: usize, missing: &str) {
    let refused = &cluster.hosts[host].refused;
    assert!(refused.as_ref().is_some_and(|reason| reason.contains(&format!("({missing})"))), "{refused:?}");
    let view = cluster.hosts[controller(cluster)].node.as_ref().expect("a running controller").view();
    assert!(view.brokers.values().all(|broker| broker.address != cluster.hosts[host].address), "{view:?}");
}

#[test]
fn feature_is_activated_when_all_brokers_want_it() {
    let mut cluster = SimulatedCluster::new(11, 3, 1, None);
    cluster.hosts[2].features = BrokerFeatures::default();
    cluster.run_for(SETTLE_MS);
    assert_eq!(active(&cluster), [FeatureSet::default(); 3]);
    cluster.schedule(0, ScenarioAction::Stop(2));
    cluster.run_for(SETTLE_MS);
    assert_eq!(active(&cluster), [journal(); 2]);
    cluster.schedule(0, ScenarioAction::Start(2));
    cluster.run_for(SETTLE_MS);
    assert_refused(&cluster, 2, "journal");
    assert_invariants(&mut cluster, 11);
}

#[test]
fn rolling_upgrade_activates_a_flag_and_prevents_a_downgrade() {
    for seed in 0..3 {
        let mut cluster = SimulatedCluster::new(seed, 3, 2, None);
        let old = BrokerFeatures { supported: journal(), wanted: FeatureSet::default() };
        for host in &mut cluster.hosts {
            (host.features, host.drops_flags) = (old, true);
        }
        cluster.run_for(SETTLE_MS);
        // The controller is replaced first, second or last.
        let first = controller(&cluster) + seed as usize;
        for host in (first..first + 3).map(|host| host % 3) {
            assert_eq!(active(&cluster), [FeatureSet::default(); 3], "seed {seed}");
            cluster.hosts[host].drops_flags = false;
            restart(&mut cluster, host, BrokerFeatures { supported: journal().union(later()), wanted: later() });
            assert_eq!(cluster.health_problem(), None, "seed {seed}");
        }
        assert_eq!(active(&cluster), [later(); 3], "seed {seed}: the journal stays inactive");
        let host = (controller(&cluster) + 1) % 3;
        cluster.hosts[host].drops_flags = true;
        restart(&mut cluster, host, old);
        assert_refused(&cluster, host, "feature 63");
        assert_invariants(&mut cluster, seed);
    }
}

#[test]
fn broker_that_waits_for_an_id_prevents_activation() {
    let mut cluster = SimulatedCluster::new(1, 3, 2, None);
    cluster.run_for(3_000);
    let host = controller(&cluster);
    restart_as_controller(&mut cluster, host, BrokerFeatures::default());
    cluster.run_for(SETTLE_MS);
    assert_eq!(active(&cluster), [FeatureSet::default(); 3]);
    assert_eq!(cluster.health_problem(), None);
}

#[test]
fn controller_without_a_view_adopts_active_flags() {
    let mut cluster = start_upgraded(1);
    let host = controller(&cluster);
    let all = journal().union(later());
    restart_as_controller(&mut cluster, host, BrokerFeatures { supported: all, wanted: journal() });
    cluster.run_for(SETTLE_MS);
    assert_eq!((controller(&cluster), active(&cluster)), (host, vec![all; 3]));
    assert_eq!(cluster.health_problem(), None);
}

#[test]
fn controller_refuses_itself_when_it_lacks_an_active_flag() {
    let mut cluster = start_upgraded(1);
    let host = controller(&cluster);
    restart_as_controller(&mut cluster, host, wanting(journal()));
    cluster.run_for(SETTLE_MS);
    assert_refused(&cluster, host, "feature 63");
    assert_eq!(active(&cluster), [journal().union(later()); 3]);
}

#[test]
fn controller_that_drops_flags_is_replaced_and_refused() {
    let mut cluster = start_upgraded(1);
    let host = controller(&cluster);
    cluster.hosts[host].drops_flags = true;
    restart_as_controller(&mut cluster, host, wanting(journal()));
    let has_lost_flag = |cluster: &mut SimulatedCluster| {
        active(cluster).iter().enumerate().any(|(other, features)| other != host && !features.includes(later()))
    };
    assert!(!cluster.run(cluster.time + SETTLE_MS, has_lost_flag));
    assert_ne!(controller(&cluster), host);
    assert_refused(&cluster, host, "feature 63");
    assert_invariants(&mut cluster, 1);
}

#[test]
fn broker_that_lacks_an_active_flag_starts_no_election() {
    let mut cluster = start_upgraded(1);
    let host = (controller(&cluster) + 1) % 3;
    restart(&mut cluster, host, wanting(journal()));
    let controller_changes = cluster.checker.controller_changes;
    for other in (0..3).filter(|other| *other != host) {
        cluster.schedule(0, ScenarioAction::Kill(other));
    }
    cluster.run_for(SETTLE_MS);
    assert_eq!(cluster.checker.controller_changes, controller_changes);
}

#[test]
fn bucket_check_waits_for_a_rollback_of_the_last_broker() {
    let check = FeatureSet::from_iter([Feature::BucketCheck]);
    let mut cluster = SimulatedCluster::new(2, 3, 2, None);
    cluster.timing.rollback_ms = 2 * SETTLE_MS;
    for host in &mut cluster.hosts {
        host.features = wanting(check);
    }
    cluster.hosts[2].features = BrokerFeatures::default();
    cluster.run_for(3 * SETTLE_MS);
    cluster.schedule(0, ScenarioAction::Stop(2));
    cluster.run_for(SETTLE_MS);
    restart(&mut cluster, 2, BrokerFeatures::default());
    assert_eq!((cluster.health_problem(), active(&cluster)), (None, vec![FeatureSet::default(); 3]));
    restart(&mut cluster, 2, wanting(check));
    cluster.run_for(2 * SETTLE_MS);
    assert_eq!(active(&cluster), [check; 3]);
}

#[test]
fn data_objects_and_moves_wait_for_a_rollback_to_a_release_that_has_the_bucket_check() {
    let check = FeatureSet::from_iter([Feature::BucketCheck]);
    let all = FeatureSet::from_iter([Feature::BucketCheck, Feature::DataObjects, Feature::PartitionMoves]);
    let mut cluster = SimulatedCluster::new(2, 3, 2, None);
    cluster.timing.rollback_ms = 2 * SETTLE_MS;
    for host in &mut cluster.hosts {
        host.features = wanting(all);
    }
    cluster.hosts[2].features = wanting(check);
    cluster.run_for(3 * SETTLE_MS);
    restart(&mut cluster, 2, wanting(all));
    assert_eq!(active(&cluster), [check; 3]);
    cluster.run_for(2 * SETTLE_MS);
    assert_eq!(active(&cluster), [all; 3]);
}

#[test]
fn requested_feature_is_activated_without_delay_but_only_by_all_brokers() {
    let mirrors = FeatureSet::from_iter([Feature::Mirrors]);
    let supporting = BrokerFeatures { supported: mirrors, wanted: FeatureSet::default() };
    let request = |cluster: &mut SimulatedCluster, features| {
        for host in 0..3 {
            cluster.event(host, Event::FeaturesRequested(features));
        }
        cluster.run_for(SETTLE_MS);
    };
    let mut cluster = SimulatedCluster::new(2, 3, 2, None);
    for host in &mut cluster.hosts {
        host.features = supporting;
    }
    cluster.hosts[2].features = BrokerFeatures::default();
    cluster.run_for(SETTLE_MS);
    request(&mut cluster, mirrors);
    request(&mut cluster, FeatureSet::default());
    restart(&mut cluster, 2, supporting);
    assert_eq!(active(&cluster), [FeatureSet::default(); 3], "the request was withdrawn before the last upgrade");
    request(&mut cluster, mirrors);
    assert_eq!(active(&cluster), [mirrors; 3]);
}
