//! Responses to users with few ACLs.

use anyhow::Result;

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
        let binding =
            |(kind, operation): &(i8, i8)| (*kind, name.as_str(), LITERAL, principal.as_str(), "*", *operation, ALLOW);
        let bindings: Vec<Binding> = rights.iter().map(binding).collect();
        queue.admin.call(&acls::create(&bindings), 3)?;
        peer.settle()?;

        let step = |step: &str| format!("{user} {step}");
        let mut connection = peer.user(&login)?;
        peer.ask(&mut connection, &step("heartbeat"), &subscribe(&name, "a", 0, &name), 1)?;
        peer.ask(&mut connection, &step("describe"), &described(&name).with_include_authorized_operations(true), 1)?;
        peer.ask(&mut connection, &step("all offsets"), &offsets::described(&name, None), 1)?;
        peer.ask(&mut connection, &step("offsets"), &offsets::described(&name, Some((&name, &[0]))), 1)?;
        let mut worker = Worker::new(peer.user(&login)?, &name, "a", queue.topic_id);
        worker.fetch(peer, &step("fetch"))?;
        worker.acknowledge(peer, &step("acknowledge"), &[(0, 1, &[ACCEPT])])?;
        peer.ask(&mut connection, &step("leave"), &beat(&name, "z", -1), 1)?;
        queue.leave()?;
        peer.ask(&mut connection, &step("alter offsets"), &offsets::altered(&name, &name, 0, 1), 0)?;
        peer.ask(&mut connection, &step("delete offsets"), &offsets::deleted(&name, &name), 0)?;
    }
    Ok(())
}
