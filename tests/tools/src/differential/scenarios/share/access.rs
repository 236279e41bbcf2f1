//! Responses to users with few ACLs.

use anyhow::Result;
use lockgate_harness::arguments::{ApiVersion, Epoch, Offset, PartitionIndex};

use super::members::{beat, described, subscribe};
use super::offsets;
use super::queue::Queue;
use super::worker::{ACCEPT, Worker};
use crate::differential::Peer;
use crate::differential::scenarios::access::{DESCRIBE, make_user};
use crate::differential::scenarios::acls::{self, ALLOW, Binding, GROUP, LITERAL, READ, TOPIC};

const DELETE: i8 = 6;

/// Users with their permitted operations on the group and on the topic.
const USERS: [(&str, &[(i8, i8)]); 6] = [
    ("none", &[]),
    ("group-describer", &[(GROUP, DESCRIBE)]),
    ("describer", &[(GROUP, DESCRIBE), (TOPIC, DESCRIBE)]),
    ("group-owner", &[(GROUP, READ), (GROUP, DELETE)]),
    ("topic-describer", &[(GROUP, READ), (GROUP, DELETE), (TOPIC, DESCRIBE)]),
    ("reader", &[(GROUP, READ), (TOPIC, READ)]),
];

pub(in crate::differential) fn rights(peer: &mut Peer) -> Result<()> {
    for (user, rights) in USERS {
        let mut queue = Queue::new(peer, user, &[2], &[])?;
        let name = queue.name.clone();
        let login = make_user(peer, &name)?;
        let principal = format!("User:{name}");
        let bindings: Vec<Binding> = rights
            .iter()
            .map(|(kind, operation)| (*kind, name.as_str(), LITERAL, principal.as_str(), "*", *operation, ALLOW))
            .collect();
        queue.admin.call(&acls::create(&bindings), ApiVersion(3))?;
        peer.settle()?;

        let step = |step: &str| format!("{user} {step}");
        let mut connection = peer.user(&login)?;
        peer.ask(&mut connection, &step("heartbeat"), &subscribe(&name, "a", Epoch(0), &name), ApiVersion(1))?;
        peer.ask(
            &mut connection,
            &step("describe"),
            &described(&name).with_include_authorized_operations(true),
            ApiVersion(1),
        )?;
        peer.ask(&mut connection, &step("all offsets"), &offsets::described(&name, None), ApiVersion(1))?;
        peer.ask(&mut connection, &step("offsets"), &offsets::described(&name, Some((&name, &[0]))), ApiVersion(1))?;
        let mut worker = Worker::new(peer.user(&login)?, &name, "a", queue.topic_id);
        worker.fetch(peer, &step("fetch"))?;
        worker.acknowledge(peer, &step("acknowledge"), &[(0, 1, &[ACCEPT])])?;
        peer.ask(&mut connection, &step("leave"), &beat(&name, "z", Epoch(-1)), ApiVersion(1))?;
        queue.leave()?;
        peer.ask(
            &mut connection,
            &step("alter offsets"),
            &offsets::altered(&name, &name, PartitionIndex(0), Offset(1)),
            ApiVersion(0),
        )?;
        peer.ask(&mut connection, &step("delete offsets"), &offsets::deleted(&name, &name), ApiVersion(0))?;
    }
    Ok(())
}
