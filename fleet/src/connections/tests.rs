use super::*;
use crate::simulation::{Fault, World, cluster_of, payload, run};

const ADVICE: &str = "allow TCP port 9094 between all hosts, or correct `advertised`";

fn block(world: &World, from: &str, to: &str, result: ProbeResult) {
    world.state.lock().blocked.insert((from.to_owned(), to.to_owned()), result);
}

fn dropped() -> ProbeResult {
    ProbeResult::Failed("timed out".to_owned())
}

async fn three_brokers() -> World {
    let world = World::default();
    world.apply(&cluster_of(&["a", "b", "c"])).await.expect("a new cluster");
    world
}

#[tokio::test]
async fn apply_with_new_host_that_is_cut_off_in_either_direction_changes_nothing() {
    let cases = [
        (vec![("a", "d"), ("c", "d")], dropped(), "d: d:9094 cannot be reached from a, c (timed out)"),
        (vec![("b", "d")], ProbeResult::Refused, "d: d:9094 cannot be reached from b (connection refused)"),
        (vec![("d", "a")], dropped(), "a: a:9094 cannot be reached from d (timed out)"),
        (vec![("d", "b")], ProbeResult::Refused, "b: b:9094 cannot be reached from d (connection refused)"),
    ];
    for (pairs, result, expected) in cases {
        let world = three_brokers().await;
        let four = cluster_of(&["a", "b", "c", "d"]);
        drop(world.members(&four));
        for (from, to) in pairs {
            block(&world, from, to, result.clone());
        }
        let before = world.state.lock().machines.clone();
        let error = world.apply(&four).await.expect_err(expected);
        assert!(matches!(error, FleetError::Refused(_)), "{error}");
        assert_eq!(error.to_string(), format!("{expected}; {ADVICE}"));
        assert_eq!(world.state.lock().machines, before);
        world.state.lock().blocked.clear();
        world.apply(&four).await.expect("open ports");
    }
}

#[tokio::test]
async fn apply_with_address_of_another_machine_is_refused() {
    let world = three_brokers().await;
    let mut definition = cluster_of(&["a", "b", "d"]);
    definition.hosts.get_mut("d").expect("a host").advertised = Some("c".to_owned());
    let error = world.apply(&definition).await.expect_err("c is another broker").to_string();
    assert_eq!(error, format!("d: c:9094 cannot be reached from a, b (another machine or program answers); {ADVICE}"));
}

#[tokio::test]
async fn running_brokers_that_cannot_connect_fail_apply_upgrade_and_check() {
    let world = three_brokers().await;
    let definition = cluster_of(&["a", "b", "c"]);
    block(&world, "c", "a", dropped());
    let expected = format!("a: a:9094 cannot be reached from c (timed out); {ADVICE}");
    assert_eq!(world.apply(&definition).await.expect_err("a closed port").to_string(), expected);
    let members = world.members(&definition);
    let upgrade = run(&members, &definition).apply(&payload("1.1.0"), Scope::Version).await;
    assert_eq!(upgrade.expect_err("a closed port").to_string(), expected);
    assert_eq!(world.check(&definition).await, [expected]);
}

#[tokio::test]
async fn apply_waits_for_a_firewall_rule_that_takes_effect_late() {
    let world = World::default();
    let mut definition = cluster_of(&["a", "b"]);
    definition.ready_seconds = None;
    block(&world, "a", "b", dropped());
    let open = async {
        sleep(RETRY_INTERVAL / 2).await;
        world.state.lock().blocked.clear();
    };
    tokio::join!(world.apply(&definition), open).0.expect("the second attempt succeeds");
}

#[tokio::test]
async fn apply_on_host_without_tools_warns() {
    let world = World::default();
    world.set_fault("b", Some(Fault::NoTools));
    let plan = world.apply(&cluster_of(&["a", "b"])).await.expect("b refuses the connection, so it can be reached");
    assert_eq!(plan.warnings, ["b: connections to the other hosts were not tested, which needs bash"]);
}
