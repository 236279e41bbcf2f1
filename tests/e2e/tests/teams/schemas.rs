//! No requests of an owner to the registry, or for ACLs, change what someone may do with subjects outside of its namespace.

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_extensions::{LOCKGATE_TAG, REGISTRY_TAG};
use lockgate_harness::arguments::ApiVersion;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::step;
use lockgate_harness::wire::{Connection, tls_config};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::{PASSWORD, connect, prompt};

const INSIDE: [&str; 3] = ["or-a", "or-b-value", "dlq.or-a-value"];
const OUTSIDE: [&str; 5] = ["common", "secret", "or-value", "pay.a", ":.other:or-a"];

/// The status and the body of the registry's response.
pub(super) fn send(connection: &mut Connection, method: &str, target: &str, body: &str) -> Result<(u16, String)> {
    let field = format!("{method} {target} {body}").into();
    let response = connection
        .call(&DescribeClusterRequest::default().with_unknown_tagged_field(REGISTRY_TAG, field), ApiVersion(1))?;
    let (status, body) = response
        .unknown_tagged_fields
        .get(&LOCKGATE_TAG)
        .and_then(|it| it.split_first_chunk())
        .context("no response")?;
    Ok((u16::from_be_bytes(*status), String::from_utf8_lossy(body).into_owned()))
}

fn schema(name: &str, reference: Option<&str>) -> String {
    let text = json!({"type": "record", "name": name, "fields": []}).to_string();
    let references =
        Vec::from_iter(reference.map(|subject| json!({"name": "other", "subject": subject, "version": 1})));
    json!({"schema": text, "references": references}).to_string()
}

/// The responses that users get about all that is outside. None of these requests changes something.
fn view_outside(users: &mut [Connection]) -> Result<Vec<(u16, String)>> {
    let by_subject = OUTSIDE.iter().flat_map(|it| [format!("/subjects/{it}/versions/1"), format!("/config/{it}")]);
    let targets: Vec<_> = by_subject.chain((1..=4).map(|id| format!("/schemas/ids/{id}"))).collect();
    users
        .iter_mut()
        .flat_map(|user| Vec::from_iter(targets.iter().map(|target| send(user, "GET", target, ""))))
        .collect()
}

#[test]
fn aliases_and_references_of_an_owner_grant_nothing_outside() -> Result<()> {
    let tables = vec!["[schema_registry]\nenabled = true\nbind = '127.0.0.1:0'".to_owned()];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    let prompt = prompt(&broker)?;
    let operator = Operator::of(&broker)?;
    ["owner", "reader"].into_iter().try_for_each(|user| operator.create_user(user, PASSWORD))?;
    let mut admin = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;

    step("register schemas outside the namespace");
    for (index, subject) in OUTSIDE.iter().chain(&["or-old"]).enumerate() {
        let body = schema(&format!("Outside{index}"), (*subject == "or-old").then_some("secret"));
        let response = send(&mut admin, "POST", &format!("/subjects/{subject}/versions"), &body)?;
        ensure!(response.0 == 200, "{response:?}");
    }

    step("create the namespace");
    prompt.run("lockgate acl create -p User:owner --subject common -o Describe")?;
    prompt.prints(
        "lockgate namespace create or- --owner User:owner",
        "readers now need rights of their own (1): secret",
    )?;
    prompt.fails("as owner acl create -p User:reader --subject or- --prefixed -o All", "outside of your namespaces")?;
    let mut users = [connect(&broker, "owner")?, connect(&broker, "reader")?];
    let before = view_outside(&mut users)?;
    ensure!(
        before.iter().filter(|(status, _)| *status == 200).count() == 2,
        "only the owner reads `common`: {before:?}"
    );

    step("make random changes as its owner");
    prompt.run(
        "for prefix in or-a or-o; do as owner acl create -p User:reader --subject $prefix --prefixed -o All; done
        for prefix in or- dlq.or-; do as owner acl create -p User:reader --topic $prefix --prefixed -o All; done",
    )?;
    let mut random = lockgate_seed::rng(1);
    let mut changes = 0;
    let all: Vec<_> = INSIDE.iter().chain(&INSIDE).chain(&OUTSIDE).chain(&["common"]).copied().collect();
    for step in 0..150 {
        let [subject, other] = [(); 2].map(|()| *all.choose(&mut random).expect("subjects"));
        let (method, target, body) = match random.random_range(0..6) {
            0 | 1 => ("POST", format!("/subjects/{subject}/versions"), schema(&format!("S{step}"), Some(other))),
            2 => ("PUT", format!("/config/{subject}"), json!({"alias": other}).to_string()),
            3 => ("PUT", format!("/config/{subject}"), json!({"compatibility": "NONE", "alias": ""}).to_string()),
            4 => ("POST", format!("/subjects/{subject}/versions"), schema(&format!("S{step}"), None)),
            _ => ("DELETE", format!("/subjects/{subject}"), String::new()),
        };
        if send(&mut users[0], method, &target, &body)?.0 == 200 {
            changes += 1;
            ensure!(view_outside(&mut users)? == before, "after {method} {target} {body}");
            for subject in INSIDE {
                let (_, seen) = send(&mut users[1], "GET", &format!("/subjects/{subject}/versions/latest"), "")?;
                ensure!(!seen.contains("Outside"), "{seen}");
            }
        }
    }
    ensure!(changes > 20 && view_outside(&mut users)? == before, "{changes} changes");
    Ok(())
}
