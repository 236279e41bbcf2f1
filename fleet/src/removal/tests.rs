use super::*;
use crate::cluster::JournalMember;
use crate::definition::FleetDefinition;
use crate::files::ENVIRONMENT;
use crate::plan::HostState;
use crate::planning::Scope;
use crate::simulation::{Fault, StoredFile, World, payload, run};

async fn installed(text: &str) -> (World, FleetDefinition) {
    let world = World::default();
    let definition = toml::from_str(text).expect("a definition");
    let members = world.members(&definition);
    run(&members, &definition).apply(&payload("1.0.0"), Scope::Everything).await.expect("a new fleet");
    (world, definition)
}

#[tokio::test]
async fn remove_stops_broker_and_refuses_the_last_one() {
    let (world, definition) = installed("cluster = \"s3://b/k\"\n[hosts]\na = {}\nb = {}").await;
    let members = world.members(&definition);
    let run = run(&members, &definition);
    run.remove(&members["a"]).await.expect("another broker remains");
    assert!(world.state.lock().machines["a"].process.is_none());
    let error = run.remove(&members["b"]).await.expect_err("it is the last one");
    assert!(error.to_string().starts_with("b: is the last broker of its cluster"), "{error}");
    assert!(world.state.lock().machines["b"].process.is_some());
    run.remove(&members["a"]).await.expect("it is stopped already");
}

#[tokio::test]
async fn remove_refuses_an_unregistered_broker_whose_journal_is_awaited() {
    let (world, definition) = installed("cluster = \"s3://b/k\"\n[hosts]\na = {}\nb = {}\nc = {}").await;
    let members = world.members(&definition);
    let address = members["c"].peer_addresses(None).remove(0);
    world.state.lock().awaited.push(JournalMember { address });
    world.state.lock().machines.get_mut("c").expect("a machine").fault = Some(Fault::Unregistered);
    let error = run(&members, &definition).remove(&members["c"]).await.expect_err("its records would be lost");
    assert!(error.to_string().starts_with("c: keeps journal records that a shard waits for"), "{error}");
    assert!(world.state.lock().machines["c"].process.is_some());
    world.state.lock().awaited.clear();
    run(&members, &definition).remove(&members["c"]).await.expect("no shard needs it");
}

#[tokio::test]
async fn remove_works_while_another_host_is_unreachable() {
    let (world, definition) = installed("cluster = \"s3://b/k\"\n[hosts]\na = {}\nb = {}\nc = {}").await;
    world.state.lock().machines.get_mut("c").expect("a machine").fault = Some(Fault::Unreachable("no answer"));
    let members = world.members(&definition);
    run(&members, &definition).remove(&members["a"]).await.expect("the others take over");
    let error = run(&members, &definition).remove(&members["c"]).await.expect_err("it does not answer");
    assert_eq!(error.to_string(), "c: no answer");
}

#[tokio::test]
async fn stop_stops_all_brokers_and_status_reports_it() {
    let (world, definition) = installed("[hosts]\na = {}\nb = {}").await;
    let members = world.members(&definition);
    let run = run(&members, &definition);
    assert!(run.status().await.values().all(|host| host.state == HostState::Running && host.ready.is_ok()));
    let error = run.remove(&members["a"]).await.expect_err("it has no others");
    assert!(error.to_string().contains("single broker"), "{error}");
    run.stop().await.expect("all stop");
    let status = run.status().await;
    assert!(status.values().all(|host| host.state == HostState::Stopped && host.ready.is_err()), "{status:?}");
}

const THREE: &str = "cluster = 's3://b/k'\nready_seconds = 1\n[hosts]\na = {}\nb = {}\nc = {}";

fn crash(world: &World, name: &str) {
    let mut state = world.state.lock();
    let machine = state.machines.get_mut(name).expect("a machine");
    machine.process = None;
    machine.has_needed_journal = true;
}

#[tokio::test]
async fn remove_refuses_a_stopped_broker_whose_journal_may_be_needed() {
    let (world, definition) = installed(THREE).await;
    let members = world.members(&definition);
    let run = run(&members, &definition);
    crash(&world, "c");
    world.state.lock().awaited.push(JournalMember { address: members["c"].peer_addresses(None).remove(0) });
    let error = run.remove(&members["c"]).await.expect_err("a shard waits for it");
    assert!(error.to_string().starts_with("c: keeps journal records"), "{error}");

    crash(&world, "a");
    crash(&world, "b");
    let error = run.remove(&members["c"]).await.expect_err("the cluster is down");
    assert!(error.to_string().starts_with("c: the status of the cluster is unknown"), "{error}");
    assert!(world.state.lock().machines["c"].is_enabled);
}

#[tokio::test]
async fn remove_after_an_unclean_stop_succeeds_only_when_the_others_store_their_writes() {
    let (world, definition) = installed(THREE).await;
    let members = world.members(&definition);
    let run = run(&members, &definition);
    world.set_fault("c", Some(Fault::UncleanStop));
    world.state.lock().oldest_write_ms = 5_000;
    for _ in 0..2 {
        let error = run.remove(&members["c"]).await.expect_err("the bucket lacks records");
        assert!(error.to_string().starts_with(&format!("c: {NEEDED_JOURNAL}")), "{error}");
    }

    world.state.lock().oldest_write_ms = 4_999;
    run.remove(&members["c"]).await.expect("the bucket has them");
}

#[tokio::test]
async fn stop_fails_while_a_disk_keeps_copies_and_apply_starts_the_brokers_again() {
    let (world, definition) = installed(THREE).await;
    let members = world.members(&definition);
    let run = run(&members, &definition);
    world.set_fault("b", Some(Fault::UncleanStop));
    for _ in 0..2 {
        let Err(FleetError::Failed(problems)) = run.stop().await else { panic!("b keeps copies") };
        assert!(problems.len() == 1 && problems[0].host == "b" && problems[0].message.starts_with(NEEDED_JOURNAL));
        assert!(world.state.lock().machines.values().all(|machine| machine.process.is_none()));
    }

    world.set_fault("b", None);
    world.state.lock().needs_two_journals = true;
    world.apply(&definition).await.expect("all start together");
    assert_eq!(run.stop().await, Ok(Vec::new()));
}

fn give_keys(world: &World) {
    for machine in world.state.lock().machines.values_mut() {
        let keys = StoredFile { content: "KEY=secret".to_owned(), permissions: "600 root root".to_owned(), written: 0 };
        machine.files.insert(ENVIRONMENT.to_owned(), keys);
    }
}

fn hosts_with_keys(world: &World) -> Vec<String> {
    let state = world.state.lock();
    let with_keys = state.machines.iter().filter(|(_, machine)| machine.files.contains_key(ENVIRONMENT));
    with_keys.map(|(name, _)| name.clone()).collect()
}

#[tokio::test]
async fn remove_takes_the_secrets_only_when_the_journal_is_not_needed() {
    let (world, definition) = installed(THREE).await;
    let members = world.members(&definition);
    let run = run(&members, &definition);
    give_keys(&world);
    world.set_fault("c", Some(Fault::UncleanStop));
    world.state.lock().oldest_write_ms = 5_000;
    run.remove(&members["c"]).await.expect_err("the bucket lacks records");
    assert_eq!(hosts_with_keys(&world), ["a", "b", "c"]);

    world.state.lock().oldest_write_ms = 0;
    run.remove(&members["c"]).await.expect("the bucket has them");
    assert_eq!(hosts_with_keys(&world), ["a", "b"]);
}

#[tokio::test]
async fn remove_all_takes_the_secrets_only_after_a_clean_stop_of_all() {
    for (fault, expected) in [(None, 0), (Some(Fault::UncleanStop), 3)] {
        let (world, definition) = installed(THREE).await;
        let members = world.members(&definition);
        give_keys(&world);
        world.set_fault("b", fault.clone());
        assert_eq!(run(&members, &definition).remove_all().await.is_ok(), fault.is_none());
        assert_eq!(hosts_with_keys(&world).len(), expected);
    }
}

#[tokio::test]
async fn stop_keeps_the_secrets() {
    let (world, definition) = installed(THREE).await;
    let members = world.members(&definition);
    give_keys(&world);
    run(&members, &definition).stop().await.expect("all stop");
    assert_eq!(hosts_with_keys(&world), ["a", "b", "c"]);
}

#[tokio::test]
async fn stop_for_a_restore_only_warns_of_copies() {
    let (world, definition) = installed(THREE).await;
    world.set_fault("b", Some(Fault::UncleanStop));
    let restored = FleetDefinition { cluster: Some("s3://b/restored".to_owned()), ..definition };
    let members = world.members(&restored);
    let warnings = run(&members, &restored).stop().await.expect("the cluster was given up");
    assert!(warnings.len() == 1 && warnings[0].starts_with(&format!("b: {NEEDED_JOURNAL}")), "{warnings:?}");
}

#[tokio::test]
async fn stop_ignores_the_journal_of_a_broker_without_which_the_cluster_has_served() {
    let (world, definition) = installed(THREE).await;
    crash(&world, "c");
    let members = world.members(&definition);
    assert_eq!(run(&members, &definition).stop().await, Ok(Vec::new()));
}

#[test]
fn serves_without_needs_another_owner_for_each_shard() {
    let serves = |shard: &str| {
        let brokers =
            r#"[{"id": 1, "address": "a:1", "draining": false}, {"id": 2, "address": "b:1", "draining": false}]"#;
        let text = format!(
            r#"{{"balanced": true, "brokers": {brokers}, "shards": [{{"shard": 0, "oldest_write_ms": 0, {shard}}}]}}"#
        );
        serde_json::from_str::<ClusterStatus>(&text).expect("a status").serves_without(&["a:1".to_owned()])
    };
    assert!(serves(r#""owner": 2"#));
    for shard in [r#""owner": 1"#, r#""owner": null"#, r#""owner": 2, "waits_for": [{"address": "c:1"}]"#] {
        assert!(!serves(shard), "{shard}");
    }
}
