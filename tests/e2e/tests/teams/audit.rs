//! Every change through Kafka's protocol has an audit entry.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::{step, until};

use super::{PASSWORD, prompt};

#[test]
fn changes_and_logins_are_logged_without_secrets() -> Result<()> {
    let broker = Broker::start(&Options { top: vec!["auto_create_topics = true".to_owned()], ..Options::default() })?;
    let prompt = prompt(&broker)?;
    prompt.run(&format!(
        "echo {PASSWORD:?} > password
        lockgate user create alice --password-file password
        lockgate namespace create a. --owner User:alice
        as alice topic create a.orders a.planned --dry-run
        as alice topic create a.orders
        as alice topic alter a.orders --partitions 2 -c retention.ms=5000000
        as alice acl create -p User:bob -t a.orders -o Read
        as alice acl delete -p User:bob -t a.orders -o Read --yes
        echo one | as alice produce a.orders -p 0
        as alice group reset-offsets a.readers --topic a.orders --to-earliest
        as alice group delete a.readers --yes
        as alice topic delete-records a.orders --all --yes
        as alice topic delete a.orders --yes
        lockgate config set --all-brokers ssl.key.password=hunter2 || true
        lockgate user delete alice --yes"
    ))?;
    let log = broker.log_text();
    for (principal, parts) in [
        ("admin", ["SetCredentials", "User:alice"]),
        ("admin", ["CreateNamespace", "User:alice"]),
        ("alice", ["logged in", "SCRAM-SHA-512"]),
        ("alice", ["CreateTopics", "Topic:a.orders"]),
        ("alice", ["CreatePartitions", "partitions=2"]),
        ("alice", ["AlterConfigs", "retention.ms=5000000"]),
        ("alice", ["CreateAcls", "Allow User:bob from *: Read on Topic a.orders"]),
        ("alice", ["DeleteAcls", "User:bob"]),
        ("alice", ["OffsetCommit", "Group:a.readers"]),
        ("alice", ["DeleteGroups", "Group:a.readers"]),
        ("alice", ["DeleteRecords", "before=1"]),
        ("alice", ["DeleteTopics", "Topic:a.orders"]),
        ("admin", ["change failed", "ssl.key.password"]),
        ("admin", ["DeleteCredentials", "User:alice"]),
    ] {
        let of_principal = format!("principal=User:{principal} host=127.0.0.1");
        ensure!(
            log.lines().any(|line| line.contains(&of_principal) && parts.iter().all(|part| line.contains(part))),
            "no entry with {parts:?}:\n{log}"
        );
    }
    ensure!(![PASSWORD, "hunter2", "a.planned"].iter().any(|text| log.contains(text)), "{log}");
    let logins = log.lines().filter(|line| line.contains("logged in") && line.contains("User:alice")).count();
    ensure!((5..9).contains(&logins), "{logins} logins");
    Ok(())
}

#[test]
fn limit_free_names_the_groups_and_can_spare_those_with_offsets() -> Result<()> {
    let cluster = Cluster::start(Brokers(2), &Options::default())?;
    cluster.settled()?;
    let prompt = prompt(&cluster.brokers[0])?;

    step("create groups with and without offsets");
    prompt.run(
        "lockgate topic create orders --partitions 1
        for group in 1 2 3 4; do lockgate group reset-offsets job.nightly$group -t orders --to-earliest; done",
    )?;
    prompt.until("lockgate group reset-offsets job.queue --share -t orders --to-earliest", "orders")?;
    prompt.run(
        "lockgate group reset-offsets job.unused --share -t orders --to-earliest
        lockgate group delete-offsets job.unused -t orders --yes",
    )?;

    step("list the groups without deleting them");
    let free = "lockgate limit free --prefix job. --idle-minutes 0 --keep-offsets=false";
    let with_offsets = "group job.nightly1 group job.nightly2 group job.nightly3 group job.nightly4 group job.queue";
    prompt.prints(&format!("{free} --dry-run"), &format!("{with_offsets} group job.unused Would delete 6 groups"))?;
    // Only a terminal gets the question.
    let refused = format!("echo n | script -qc '{free}' /dev/null || true");
    prompt.prints(&refused, &format!("{with_offsets} group job.unused Delete 6 groups"))?;

    step("delete the group without offsets, then the others");
    prompt.prints(
        "lockgate limit free --prefix job. --idle-minutes 0 --yes",
        "group job.unused Deleted 1 groups without offsets",
    )?;
    prompt.prints(&format!("{free} --yes"), &format!("{with_offsets} Deleted 5 groups with their offsets"))?;

    step("check the audit log");
    for group in ["nightly1", "nightly2", "nightly3", "nightly4", "queue", "unused"] {
        let entry = format!(r#"operation="DeleteGroups" resource=Group:job.{group} result="ok""#);
        until(Duration::from_secs(90), &entry, || {
            cluster.brokers.iter().any(|broker| broker.log_text().contains(&entry)).then_some(())
        })
        .with_context(|| cluster.log_tails())?;
    }
    Ok(())
}

#[test]
fn change_of_a_large_namespace_is_logged_as_its_difference() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt(&broker)?;
    prompt.run(
        "lockgate namespace create a. --limit groups=1 $(seq -f --owner=User:%060g 20)
        lockgate namespace alter a. --limit groups=2 --owner User:zoe",
    )?;
    let entries =
        format!("sed -n 's/.*UpdateNamespace.*Namespace:a. \\([ar].*\\) result.*/\\1/p' {:?}", broker.log_path());
    let difference = prompt.until(&entries, "User:zoe")?;
    ensure!(
        difference == "removed limits.groups=1\nadded limits.groups=2\nadded owners=\"User:zoe\"\n",
        "{difference}"
    );
    Ok(())
}

#[test]
fn acl_that_exists_is_not_logged_again() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt(&broker)?;
    prompt.run("for operations in Read Read,Write; do lockgate acl create -p User:bob -t a -o $operations; done")?;
    let entries = prompt.until(&format!("grep CreateAcls {:?}", broker.log_path()), "Write on Topic")?;
    ensure!(entries.lines().count() == 2, "{entries}");
    Ok(())
}
