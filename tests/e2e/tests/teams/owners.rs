//! Blocking an owner, its deleted topics, and what it is told about mistakes.

use anyhow::{Result, ensure};
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_extensions::DELETED_TOPICS_TAG;
use lockgate_harness::arguments::ApiVersion;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::console::{LinkSession, ask};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::installed;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;
use serde_json::json;

use super::{PASSWORD, connect, prompt};

/// A broker on which alice owns the namespace `pay.`, which is created with these flags.
fn start(flags: &str) -> Result<(Broker, Prompt)> {
    let tables = vec![
        "[share_groups]\nauto_create_dead_letter_topics = true".to_owned(),
        "[schema_registry]\nenabled = true\nbind = '127.0.0.1:0'".to_owned(),
    ];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    Operator::of(&broker)?.create_user("alice", PASSWORD)?;
    let prompt = prompt(&broker)?;
    prompt.run(&format!("lockgate namespace create pay. --owner User:alice {flags}"))?;
    Ok((broker, prompt))
}

/// The command for a Python program, which has librdkafka's settings for alice in `config`.
fn python(broker: &Broker, program: &str) -> Result<String> {
    let config = json!({
        "bootstrap.servers": broker.bootstrap(), "security.protocol": "SASL_SSL", "ssl.ca.location": broker.ca_path(),
        "sasl.mechanism": "PLAIN", "sasl.username": "alice", "sasl.password": PASSWORD,
    });
    Ok(format!("{:?} - <<'END'\nconfig = {config}\n{program}\nEND", installed("venv/bin/python")?))
}

#[test]
fn commands_of_the_page_block_an_owners_open_connection() -> Result<()> {
    const PROGRAM: &str = r#"
import subprocess
from confluent_kafka.admin import *
admin = AdminClient(config)
acl = ("topic", "pay.", "prefixed", "User:*", "*", "all", "allow")
def attempt(futures):
    error = list(futures.values())[0].exception(60)
    print(error.args[0].name() if error else "ok")
attempt(admin.create_acls([AclBinding(*acl)]))
subprocess.run(["sh", "-e", "block"], check=True, stdout=subprocess.DEVNULL)
attempt(admin.create_acls([AclBinding(*acl)]))
attempt(admin.delete_acls([AclBindingFilter(*acl)]))
attempt(admin.create_topics([NewTopic("pay.more")]))"#;
    let (broker, prompt) = start("")?;
    let commands = Guide::read("docs/security.md")?.section("## Block a user")?.block("sh")?;
    std::fs::write(prompt.folder.path().join("block"), commands)?;
    // Neither of these ends the ownership.
    prompt.run(
        "lockgate acl create --deny -p User:alice -o Alter --cluster-resource
        lockgate acl create --deny -p User:alice -o All --cluster-resource --host 192.0.2.7",
    )?;
    let results = "ok CLUSTER_AUTHORIZATION_FAILED CLUSTER_AUTHORIZATION_FAILED TOPIC_AUTHORIZATION_FAILED";
    prompt.prints(&python(&broker, PROGRAM)?, results).map(drop)
}

#[test]
fn owner_lists_and_restores_its_deleted_topics_and_purges_where_allowed() -> Result<()> {
    let (mut broker, prompt) = start("")?;
    prompt.run("lockgate topic create pay.a other; echo kept | as alice produce pay.a; lockgate topic delete pay.a other --yes")?;
    prompt.prints("as alice --json topic list --deleted | jq -c 'map(.name)'", r#"["pay.a"]"#)?;
    prompt.fails("as alice topic restore pay.a --as pay.b --yes", "another name needs Alter")?;
    prompt.prints(
        "as alice topic restore pay.a; as alice consume pay.a -b -e; as alice topic delete pay.a --yes",
        "kept",
    )?;
    let purge = "as alice topic purge pay.a --yes";
    prompt.fails(purge, "without owners_may_purge")?;

    step("allow purges, which outlasts other changes and a restart");
    prompt.run("lockgate namespace alter pay. --owners-may-purge; lockgate namespace alter pay. --limit groups=9")?;
    prompt.prints("lockgate namespace create oth --owners-may-purge", "deleted topics (1): other")?;
    broker.stop()?;
    broker.start_again()?;
    let mut connection = connect(&broker, "alice")?;
    let session = LinkSession::open(&ask(&mut connection, &json!("LoginLink"))?)?;
    let page = format!("curl -sb {:?} {}/namespaces", session.cookies.path(), session.url.trim_end_matches('/'));
    prompt.prints(&page, "User:alice (may purge deleted topics)")?;

    step("refuse another team's topic, and one with a Deny");
    let id = prompt.run("lockgate --json topic list --deleted | jq -j '.[0].id'")?;
    for command in ["purge", "restore"] {
        let field = json!({command: {"id": id}}).to_string().into();
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(DELETED_TOPICS_TAG, field);
        let message = connection.call(&request, ApiVersion(1))?.error_message.unwrap_or_default();
        ensure!(message.contains("outside of your namespaces"), "{command}: {message}");
    }
    prompt.run("lockgate acl create --deny -p User:alice -o Create,Delete -t pay.a")?;
    prompt.fails(purge, "with a Deny")?;
    prompt.fails("as alice topic restore pay.a", "with a Deny")?;
    prompt.run(
        "lockgate acl delete -p User:alice --yes; lockgate acl create --deny -p User:alice -o All --cluster-resource",
    )?;
    prompt.fails(purge, "CLUSTER_AUTHORIZATION_FAILED")?;
    prompt.prints(&format!("lockgate acl delete -p User:alice --yes; {purge}"), "Purged pay.a").map(drop)
}

#[test]
fn terraform_switches_purges_on_and_off() -> Result<()> {
    let (broker, prompt) = start("")?;
    let config = |line: &str| {
        format!(
            "provider \"lockgate\" {{\n cluster = \"file://{}\"\n}}\n\
             resource \"lockgate_namespace\" \"a\" {{\n prefix = \"a.\"\n owners = [\"User:typo\"]\n {line}\n}}\n",
            broker.data().display()
        )
    };
    let stored = "lockgate --json namespace list | jq '.[0].owners_may_purge'";

    let terraform = Terraform::new(&config("owners_may_purge = true"))?;
    terraform.apply()?.includes("owner User:typo does not exist")?;
    for line in ["", "owners_may_purge = false"] {
        prompt.prints(stored, "true")?;
        terraform.write("main.tf", &config(line))?;
        terraform.apply()?;
        prompt.prints(stored, "null")?;
        terraform.plans_nothing()?;
        prompt.run("lockgate namespace alter a. --owners-may-purge")?;
    }
    Ok(())
}

#[test]
fn refusal_at_the_limit_names_the_deleted_topic() -> Result<()> {
    let (_broker, prompt) = start("--limit partitions=5")?;
    let create = "as alice topic create pay.large --partitions 4";
    prompt.run(&format!("{create}; as alice topic delete pay.large --yes"))?;
    prompt.fails(create, "deleted topic 'pay.large' holds 4 until it is purged").map(drop)
}

#[test]
fn doubtful_settings_get_warnings() -> Result<()> {
    let (_broker, prompt) = start("")?;
    let create = |flags: &str| format!("lockgate namespace create a. --dry-run {flags} 2>&1");
    for (flags, warning) in [
        ("--owner User:alcie", "warning: owner User:alcie does not exist"),
        ("--owner Group:ops", "warning: owner Group:ops does not exist"),
        ("--name-pattern '[a-z]+'", "warning: the name pattern matches no name that begins with 'a.'"),
        ("--rule retention.ms=..5", "retention.ms is 604800000 by default, but must be at most 5"),
    ] {
        prompt.prints(&create(flags), warning)?;
    }
    let output = prompt.run(&create("--owner User:alice --name-pattern 'a[.][a-z]+' --rule retention.ms=5.."))?;
    ensure!(!output.contains("warning"), "{output}");
    Ok(())
}

#[test]
fn dead_letter_topic_that_the_rules_forbid_is_reported() -> Result<()> {
    let (_broker, prompt) = start("--name-pattern 'pay[.][a-z]+'")?;
    let reason = "the dead letter topic cannot be created: topic 'dlq.pay.X': the name does not match";
    let configs = "share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.pay.X";
    prompt.prints(&format!("as alice config set --group pay.queue {configs} 2>&1"), reason)?;
    prompt.run(
        "as alice topic create pay.a; echo poison | as alice produce pay.a
        as alice consume pay.a --group pay.queue --share --acknowledge reject -n 1",
    )?;
    prompt.until("as alice group describe pay.queue 2>&1", reason).map(drop)
}

#[test]
fn refusal_of_a_group_names_the_limit() -> Result<()> {
    let (_broker, prompt) = start("--limit groups=0")?;
    prompt.run("as alice topic create pay.a")?;
    let reset = "as alice group reset-offsets pay.g -t pay.a --to-earliest";
    prompt.fails(&format!("{reset} --share"), "namespace has reached its limit of groups")?;
    prompt.fails(reset, "limit of groups or transactional ids").map(drop)
}

#[test]
fn refusal_of_acls_says_how_many_were_requested() -> Result<()> {
    let (_broker, prompt) = start("--limit acls=2")?;
    let create = "as alice acl create -p User:bob -t pay.a -o Read,Write,Delete";
    prompt.fails(create, "has 0 ACLs, the request adds 3, and its limit is 2").map(drop)
}

#[test]
fn violations_include_the_limit_of_acls() -> Result<()> {
    let (_broker, prompt) = start("--limit acls=2")?;
    prompt.run(
        "lockgate acl create -p User:bob -t pay.a -o Read,Write; lockgate acl create -p User:bob -t other -o Read",
    )?;
    prompt.prints("lockgate namespace violations", "No violations")?;
    prompt.run("lockgate acl create -p User:bob -t pay.b -o Read")?;
    prompt.fails("lockgate namespace violations", "acls: 3").map(drop)
}

#[test]
fn owner_that_mistypes_its_prefix_gets_its_namespaces() -> Result<()> {
    let (_broker, prompt) = start("")?;
    for command in ["topic create pya.a", "acl create -p User:bob -t pya.a -o Read"] {
        let output = prompt.fails(&format!("as alice {command}"), r#"outside of your namespaces ["pay."]"#)?;
        ensure!(!output.contains("ask an admin"), "{output}");
    }
    prompt.fails("as alice topic describe pya.a", "lockgate whoami").map(drop)
}
