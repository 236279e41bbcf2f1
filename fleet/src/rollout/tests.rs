use rand::RngExt;
use rand::rngs::StdRng;

use super::*;
use crate::definition::FleetDefinition;
use crate::files::CONFIG;
use crate::simulation::{Fault, Machine, World, payload, run};

fn cluster(hosts: usize) -> FleetDefinition {
    let hosts: String = (0..hosts).map(|number| format!("h{number:02} = {{}}\n")).collect();
    toml::from_str(&format!("cluster = \"s3://bucket/kafka\"\n[hosts]\n{hosts}")).expect("a definition")
}

async fn apply(world: &World, definition: &FleetDefinition, version: &str) -> Option<Result<FleetPlan, FleetError>> {
    let members = world.members(definition);
    let run = run(&members, definition);
    let payload = payload(version);
    world.run(run.apply(&payload, Scope::Everything)).await
}

async fn applied(world: &World, definition: &FleetDefinition, version: &str) -> FleetPlan {
    apply(world, definition, version).await.expect("nothing kills this run").expect("a healthy fleet")
}

fn machines(world: &World) -> BTreeMap<String, Machine> {
    world.state.lock().machines.clone()
}

#[tokio::test]
async fn apply_on_new_hosts_installs_and_second_run_changes_nothing() {
    let world = World::default();
    let definition = cluster(3);
    let plan = applied(&world, &definition, "1.0.0").await;
    let version = Change::Version { from: None, to: "1.0.0".to_owned() };
    assert!(
        plan.hosts.values().all(|host| host.changes == [version.clone(), Change::Start] && !host.restart),
        "{plan:?}"
    );
    let before = machines(&world);
    assert!(before.values().all(|machine| machine.is_enabled && machine.process.is_some()));
    let plan = applied(&world, &definition, "1.0.0").await;
    assert!(plan.is_empty() && plan.hosts.len() == 3, "{plan:?}");
    assert_eq!(machines(&world), before);
}

#[tokio::test]
async fn apply_with_three_unsuitable_hosts_of_fifty_reports_all_and_changes_nothing() {
    let world = World::default();
    let definition = cluster(50);
    drop(world.members(&definition));
    let faults = [
        ("h07", Fault::Unreachable("no answer")),
        ("h20", Fault::Unreachable("another key")),
        ("h33", Fault::FullDisk),
    ];
    for (name, fault) in faults {
        world.state.lock().machines.get_mut(name).expect("a machine").fault = Some(fault);
    }
    let before = machines(&world);
    let Some(Err(FleetError::Refused(problems))) = apply(&world, &definition, "1.0.0").await else {
        panic!("it must refuse")
    };
    let hosts: Vec<_> = problems.iter().map(|problem| problem.host.as_str()).collect();
    assert_eq!(hosts, ["h07", "h20", "h33"]);
    assert!(problems[2].message.contains("free space"), "{problems:?}");
    assert_eq!(machines(&world), before);
    assert!(world.state.lock().locked.is_empty());
}

#[tokio::test]
async fn apply_with_refused_configuration_installs_nothing() {
    let world = World::default();
    let definition = cluster(3);
    drop(world.members(&definition));
    world.state.lock().machines.get_mut("h01").expect("a machine").fault = Some(Fault::RefusedConfig);
    let Some(Err(FleetError::Refused(problems))) = apply(&world, &definition, "1.0.0").await else {
        panic!("it must refuse")
    };
    assert_eq!(
        problems,
        [HostProblem { host: "h01".to_owned(), message: "`data` is refused".to_owned(), log: Vec::new() }]
    );
    assert!(machines(&world).values().all(|machine| machine.version.is_none() && machine.files.is_empty()));
}

#[tokio::test]
async fn apply_with_new_version_restarts_one_by_one_with_controller_last() {
    let world = World::default();
    let definition = cluster(4);
    applied(&world, &definition, "1.0.0").await;
    let plan = applied(&world, &definition, "1.1.0").await;
    assert!(plan.hosts.values().all(|host| host.restart), "{plan:?}");
    let state = world.state.lock();
    assert_eq!(state.restarted, ["h01", "h02", "h03", "h00"]);
    assert_eq!(state.violations, Vec::<String>::new());
}

#[tokio::test]
async fn apply_stops_at_broker_that_does_not_start_and_shows_its_log() {
    let world = World::default();
    let definition = cluster(4);
    applied(&world, &definition, "1.0.0").await;
    world.state.lock().machines.get_mut("h02").expect("a machine").fault = Some(Fault::CrashingBroker);
    let Some(Err(FleetError::Failed(problems))) = apply(&world, &definition, "1.1.0").await else {
        panic!("it must fail")
    };
    assert_eq!((problems.len(), problems[0].host.as_str()), (1, "h02"));
    assert_eq!(problems[0].log, ["last words of h02"]);
    assert_eq!(world.state.lock().restarted, ["h01", "h02"]);
    world.state.lock().machines.get_mut("h02").expect("a machine").fault = None;
    applied(&world, &definition, "1.1.0").await;
    let state = world.state.lock();
    assert_eq!(state.restarted, ["h01", "h02", "h03", "h00"]);
    assert_eq!(state.violations, Vec::<String>::new());
}

#[tokio::test]
async fn apply_beside_broker_that_an_operator_has_drained_leaves_it_drained() {
    let world = World::default();
    let definition = cluster(3);
    applied(&world, &definition, "1.1.0").await;
    {
        let mut state = world.state.lock();
        state.machines.get_mut("h01").expect("a machine").process.as_mut().expect("a process").is_draining = true;
        state.machines.get_mut("h02").expect("a machine").version = Some("1.0.0".to_owned());
    }
    applied(&world, &definition, "1.1.0").await;
    assert_eq!(world.state.lock().restarted, ["h02"]);
    assert!(machines(&world)["h01"].process.as_ref().is_some_and(|process| process.is_draining));
}

#[tokio::test]
async fn apply_with_older_version_is_refused() {
    let world = World::default();
    let definition = cluster(1);
    applied(&world, &definition, "1.1.0").await;
    let Some(Err(FleetError::Refused(problems))) = apply(&world, &definition, "1.0.0").await else {
        panic!("it must refuse")
    };
    assert!(problems[0].message.contains("downgrades are not supported"), "{problems:?}");
}

#[tokio::test]
async fn apply_with_another_cluster_leaves_running_broker_alone() {
    let world = World::default();
    let definition = cluster(1);
    applied(&world, &definition, "1.0.0").await;
    let moved = FleetDefinition { cluster: Some("s3://other/kafka".to_owned()), ..definition };
    let Some(Err(FleetError::Refused(problems))) = apply(&world, &moved, "1.0.0").await else {
        panic!("it must refuse")
    };
    assert!(problems[0].message.contains("its records would stay there"), "{problems:?}");
}

#[tokio::test]
async fn apply_with_another_region_restarts_brokers_in_the_same_cluster() {
    let world = World::default();
    let definition = cluster(2);
    applied(&world, &definition, "1.0.0").await;
    let corrected = FleetDefinition { cluster: Some("s3://bucket/kafka?region=eu-west-1".to_owned()), ..definition };
    applied(&world, &corrected, "1.0.0").await;
    assert_eq!(world.state.lock().restarted, ["h01", "h00"]);
}

#[tokio::test]
async fn apply_during_another_run_is_refused() {
    let world = World::default();
    let definition = cluster(2);
    drop(world.members(&definition));
    world.state.lock().locked.insert("h01".to_owned());
    let Some(Err(FleetError::Refused(problems))) = apply(&world, &definition, "1.0.0").await else {
        panic!("it must refuse")
    };
    assert_eq!(problems[0].message, "is in use by another test");
}

#[tokio::test]
async fn upgrade_keeps_configuration_and_ignores_new_hosts() {
    let world = World::default();
    let definition = cluster(2);
    applied(&world, &definition, "1.0.0").await;
    let changed = FleetDefinition { config: toml::toml! { limits.connections = 5 }, ..cluster(3) };
    let members = world.members(&changed);
    let plan = run(&members, &changed).apply(&payload("1.1.0"), Scope::Version).await.expect("an upgrade");
    let change_counts: Vec<_> = plan.hosts.values().map(|host| host.changes.len()).collect();
    assert_eq!(change_counts, [1, 1, 0]);
    let restarted: Vec<_> = plan.hosts.iter().filter(|(_, host)| host.restart).map(|(name, _)| name).collect();
    assert_eq!(restarted, ["h00", "h01"]);
    let machines = machines(&world);
    assert!(!machines["h00"].files[CONFIG].content.contains("connections") && machines["h02"].version.is_none());
}

#[tokio::test]
async fn restart_after_interruption_continues_with_marked_brokers() {
    let world = World::default();
    let definition = cluster(3);
    applied(&world, &definition, "1.0.0").await;
    for (name, marks) in
        [("h00", vec![Mark::Roll]), ("h01", vec![Mark::Restart, Mark::Roll]), ("h02", vec![Mark::Roll])]
    {
        world.state.lock().machines.get_mut(name).expect("a machine").marks = marks.into_iter().collect();
    }
    let members = world.members(&definition);
    run(&members, &definition).restart().await.expect("a restart");
    assert_eq!(world.state.lock().restarted, ["h01"]);
    run(&members, &definition).restart().await.expect("a restart");
    assert_eq!(world.state.lock().restarted, ["h01", "h01", "h02", "h00"]);
}

#[tokio::test]
async fn brokers_with_expired_keys_are_restarted_together() {
    for seed in 0..50 {
        let world = World::default();
        let mut definition = FleetDefinition { ready_seconds: Some(1), ..cluster(3) };
        applied(&world, &definition, "1.1.0").await;
        world.expire_keys();

        definition.config.insert("default_partitions".to_owned(), 3.into());
        finish(&world, &mut lockgate_seed::rng(seed), async || apply(&world, &definition, "1.1.0").await).await;
        check_completion(&world, 3, seed);
    }
}

/// Repeats an operation until it is not killed any more.
async fn finish<T>(world: &World, random: &mut StdRng, operation: impl AsyncFn() -> Option<Result<T, FleetError>>) {
    for _ in 0..random.random_range(0..4) {
        world.kill_at(random.random_range(1..150), random.random());
        if let Some(result) = operation().await {
            result.map(drop).expect("a healthy fleet");
        }
    }
    world.state.lock().killed_at = None;
    operation().await.expect("nothing kills this run").map(drop).expect("a healthy fleet");
}

fn check_completion(world: &World, restarts: usize, seed: u64) {
    let state = world.state.lock();
    assert_eq!(state.violations, Vec::<String>::new(), "seed {seed}");
    assert!(state.restarted.len() >= restarts, "seed {seed}");
    for (name, machine) in &state.machines {
        let process = machine.process.as_ref().expect("a running broker");
        assert!(
            process.version == "1.1.0" && process.polls_until_ready == 0 && !process.is_draining,
            "seed {seed}: {name} {process:?}"
        );
        let config = &machine.files[CONFIG];
        assert!(
            config.content.contains("default_partitions = 3") && config.written < process.started,
            "seed {seed}: {name}"
        );
        assert!(
            !machine.marks.contains(&Mark::Drain) && !machine.marks.contains(&Mark::Restart),
            "seed {seed}: {name}"
        );
    }
}

#[tokio::test]
async fn operations_killed_at_random_points_are_completed_by_the_next_run() {
    for seed in 0..300 {
        let mut random = lockgate_seed::rng(seed);
        let world = World::default();
        let first = cluster(random.random_range(1..5));
        finish(&world, &mut random, async || apply(&world, &first, "1.0.0").await).await;
        let mut second = cluster(first.hosts.len() + random.random_range(0..3));
        second.config.insert("default_partitions".to_owned(), 3.into());
        finish(&world, &mut random, async || apply(&world, &second, "1.1.0").await).await;
        let members = world.members(&second);
        let restarts = world.state.lock().restarted.len();
        finish(&world, &mut random, async || world.run(run(&members, &second).restart()).await).await;
        check_completion(&world, second.hosts.len() + restarts, seed);
        let plan = run(&members, &second).preview(&payload("1.1.0")).await.expect("a plan");
        assert!(plan.is_empty(), "seed {seed}: {plan:?}");
    }
}
