use super::*;
use crate::simulation::{Fault, World, cluster_of};

const NONE: [&str; 0] = [];

#[tokio::test]
async fn broker_outside_of_its_cluster_fails_apply_and_check_with_the_reason() {
    let cases = [
        (Fault::CannotJoin("a cannot reach b:9094"), "the broker is not ready: a cannot reach b:9094"),
        (Fault::Unregistered, "the cluster has no broker at b:9094"),
    ];
    for (fault, reason) in cases {
        let world = World::default();
        let definition = cluster_of(&["a", "b"]);
        world.apply(&definition).await.expect("a new cluster");
        assert_eq!(world.check(&definition).await, NONE);
        world.set_fault("b", Some(fault));
        let error = world.apply(&definition).await.expect_err(reason);
        assert!(matches!(error, FleetError::Failed(_)), "{error}");
        assert_eq!(error.to_string(), format!("b: timed out after 1 s: {reason}\n    last words of b"));
        assert_eq!(world.check(&definition).await, [format!("b: {reason}")]);
    }
}

#[tokio::test]
async fn apply_with_new_broker_ends_when_the_shards_have_moved() {
    let world = World::default();
    let definition = cluster_of(&["a", "b"]);
    world.apply(&definition).await.expect("a new cluster");
    assert_eq!(world.state.lock().polls_until_balanced, 0);
    world.state.lock().polls_until_balanced = 5;
    assert_eq!(world.check(&definition).await, ["a: the shards are not balanced: shards are still to be moved."]);
}

#[tokio::test]
async fn check_accepts_drained_broker_but_no_stopped_or_unreachable_one() {
    let world = World::default();
    let definition = cluster_of(&["a", "b", "c"]);
    world.apply(&definition).await.expect("a new cluster");
    world.state.lock().machines.get_mut("a").and_then(|a| a.process.as_mut()).expect("a process").is_draining = true;
    assert_eq!(world.check(&definition).await, NONE);
    world.state.lock().machines.get_mut("a").expect("a machine").process = None;
    world.set_fault("c", Some(Fault::Unreachable("no answer")));
    assert_eq!(world.check(&definition).await, ["a: no broker is running; `apply` starts it", "c: no answer"]);
}
