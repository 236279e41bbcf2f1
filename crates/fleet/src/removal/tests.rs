use super::*;
use crate::cluster::JournalMember;
use crate::definition::FleetDefinition;
use crate::planning::Scope;
use crate::simulation::{Fault, World, payload, run};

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
