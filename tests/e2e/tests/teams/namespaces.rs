//! The example of two teams, the commands of the manual, and the rules on each way to a topic.

use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::ResponseError;
use lockgate_harness::arguments::{Brokers, ErrorCount};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Guide;
use lockgate_harness::issuer::{AUDIENCE, ISSUER, Issuer};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::init_transactions;
use lockgate_harness::streams::{Streams, output_tail};
use lockgate_harness::terraform::Terraform;
use lockgate_harness::{step, until};
use serde_json::json;

use super::{PASSWORD, connect, login, prompt};

const TIMEOUT: Duration = Duration::from_secs(120);

fn example(folder: &str) -> Result<Terraform> {
    Terraform::copy_of(&lockgate_harness::program::workspace().join("terraform/examples/namespaces").join(folder))
}

#[test]
fn team_runs_streams_and_dead_letters_with_its_own_login() -> Result<()> {
    step("apply the platform's configuration");
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt(&broker)?;
    let mut platform = example("platform")?;
    let mut team = example("team")?;
    prompt.run("lockgate topic create search.index")?;
    platform.set("TF_VAR_cluster", &format!("file://{}", broker.data().display()));
    platform.set(
        "TF_VAR_passwords",
        &json!({"payments-ci": PASSWORD, "payments-app": PASSWORD, "search-ci": PASSWORD}).to_string(),
    );
    let applied = platform.apply()?;
    applied.includes("topics (1): search.index")?;
    applied.includes("retention.ms is 604800000 by default, but must be at most 86400000")?;
    platform.imports("lockgate_namespace.payments", "payments.")?;
    platform.plans_nothing()?;

    step("apply the team's configuration and start Kafka Streams");
    team.set("TF_VAR_bootstrap_servers", &json!([broker.bootstrap()]).to_string());
    team.set("TF_VAR_ca_file", &broker.ca_path().display().to_string());
    team.set("LOCKGATE_SASL_PASSWORD", PASSWORD);
    team.apply()?.includes("10 added")?;
    team.plans_nothing()?;
    let folder = tempfile::tempdir()?;
    let streams = Streams { bootstrap: broker.bootstrap(), login: Some((broker.ca_path(), login("payments-app"))) };
    let log = folder.path().join("java");
    let state = folder.path().join("state").display().to_string();
    let application = streams.start_with_prefix("payments.", &["Numbering", &state], &log)?;

    step("refuse plans that break the rules");
    let topic =
        |label: &str, name: &str| format!("resource \"lockgate_topic\" \"{label}\" {{\n name = \"{name}\"\n}}\n");
    team.write("more.tf", &(topic("good", "payments.good") + &topic("bad", "payments.Bad")))?;
    team.run(&["plan"])?.refused(ErrorCount(1), "the name does not match")?;
    team.remove("more.tf")?;
    let main = std::fs::read_to_string(team.path().join("main.tf"))?;
    team.write("main.tf", &main.replace("partitions = 1", "partitions = 600"))?;
    team.run(&["plan"])?.refused(ErrorCount(1), "the limit is 500")?;

    prompt.run("echo key:7 | as payments-app produce payments.counted-in -K :")?;
    let read = prompt.until("as search-ci consume payments.numbered -b -e --isolation-level read_committed", "1 7");
    read.map_err(|error| error.context(output_tail(&log)))?;

    step("produce and consume as the teams");
    drop(application);
    prompt.fails("as search-ci consume payments.counted-in -b -e", "TOPIC_AUTHORIZATION_FAILED")?;
    prompt.run("echo poison | as payments-app produce payments.refunds")?;
    prompt
        .run("as payments-app consume payments.refunds --group payments.workers --share --acknowledge reject -n 1")?;
    prompt.until("as payments-ci consume dlq.payments.refunds -b -e", "poison")?;

    step("show the usage");
    let usage = prompt.prints("as payments-ci namespace usage", "2 of 200")?;
    ensure!(
        usage.contains("User:payments-ci") && !usage.contains("search") && !usage.contains("payments-app"),
        "{usage}"
    );
    prompt.fails("as payments-app namespace usage", "needs Describe on the cluster")?;
    prompt.prints("lockgate --json namespace usage | jq '.namespaces[0] | .stored_bytes > 0 and .produced_bytes > 0 and .fetched_bytes > 0'", "true")?;

    step("change the namespace outside Terraform");
    prompt.run("lockgate namespace alter payments. --limit groups=5")?;
    platform.plans("0 to add, 1 to change, 0 to destroy")?;
    platform.run(&["plan", "-destroy"])?.includes("Allow User:search-ci from *: Read on Topic payments.numbered")
}

#[test]
fn rules_hold_on_every_way_to_a_topic() -> Result<()> {
    step("follow the page");
    let top = ["auto_create_topics = true", "topic_deletion_grace_ms = 86400000"].map(str::to_owned).into();
    let tables = vec!["[share_groups]\nauto_create_dead_letter_topics = true".to_owned()];
    let broker = Broker::start(&Options { top, tables, plaintext: true, ..Options::default() })?;
    let prompt = prompt(&broker)?;
    Operator::of(&broker)?.create_user("payments-ci", PASSWORD)?;
    prompt.run("lockgate topic create payments.old source -c retention.ms=-1; lockgate topic create gone")?;
    let page = Guide::read("docs/namespaces.md")?;
    let output =
        prompt.run(&page.blocks("sh").concat().replace("namespace violations", "namespace violations || true"))?;
    ensure!(
        output.contains("topics (1): payments.old") && output.contains("retention.ms is -1, but must be at most"),
        "{output}"
    );
    prompt.run("lockgate namespace alter payments. --limit partitions=5")?;

    step("break the rules on each way to a topic");
    let refusal = "(rule of namespace 'payments.')";
    prompt.fails("as payments-ci topic create payments.a.v1 -c cleanup.policy=compact,delete", "but must be one of")?;
    prompt.run("as payments-ci topic create payments.a.v1 payments.app-store-changelog")?;
    prompt.fails(
        "as payments-ci topic alter payments.a.v1 --partitions 4",
        "cannot add 3 partitions to 3; the limit is 5",
    )?;
    prompt.fails("as payments-ci topic alter payments.a.v1 -c retention.ms=-1", refusal)?;
    prompt.run("as payments-ci topic alter payments.old -c retention.ms=9000000000")?;
    prompt.fails("lockgate config set --all-brokers log.retention.ms=-1", "payments.a.v1")?;
    prompt
        .fails("lockgate topic delete gone --yes && lockgate topic restore gone --as payments.gone --yes", refusal)?;

    let kcat = format!("kcat -b {} -X allow.auto.create.topics=true -L -t", broker.plaintext_address());
    prompt.prints(&format!("{kcat} payments.auto"), "Policy violation")?;
    let source = format!("--source-bootstrap-servers {}", broker.plaintext_address());
    prompt.prints(
        &format!("lockgate mirror create copy {source} --topic source --topic-prefix payments. 2>&1 || true"),
        refusal,
    )?;

    prompt.run(
        "as payments-ci config set --group payments.queue share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.payments.x
        echo poison | as payments-ci produce payments.a.v1
        as payments-ci consume payments.a.v1 --group payments.queue --share --acknowledge reject -n 1",
    )?;
    until(TIMEOUT, "the dead letter topic is refused", || {
        broker.log_text().contains("topic 'dlq.payments.x': the name").then_some(())
    })?;

    step("report violations without refusing them");
    prompt.run(
        "lockgate namespace alter payments. --report-only --limit acls=2; as payments-ci topic create payments.Any",
    )?;
    ensure!(broker.log_text().contains("namespace rule violated"));

    step("restrict the owner's ACLs");
    prompt.run("lockgate acl create -p User:payments-ci -t payments.old -o Write --deny")?;
    prompt.fails("echo x | as payments-ci produce payments.old", "TOPIC_AUTHORIZATION_FAILED")?;
    prompt.fails("as payments-ci acl delete -p User:payments-ci --yes", "needs Alter on the cluster")?;
    prompt.fails("as payments-ci acl create -p User:b -t payments.old -o Write,Delete", "its limit is 2")?;
    prompt.fails("as payments-ci namespace alter payments. --limit acls=9", "needs Alter on the cluster")?;

    step("refuse invalid prefixes");
    for (prefix, error) in
        [("pay", "overlaps"), ("dlq.", "overlaps"), ("_a", "not a valid prefix"), ("'a*'", "not a valid prefix")]
    {
        prompt.fails(&format!("lockgate namespace create {prefix}"), error)?;
    }

    step("remove the owner");
    prompt.prints("lockgate namespace alter payments. --remove-owner User:payments-ci", "Deny User:payments-ci")?;
    prompt.fails("as payments-ci topic create payments.b.v1", "TOPIC_AUTHORIZATION_FAILED").map(drop)
}

#[test]
fn cluster_counts_for_a_namespace_whose_owner_is_a_group() -> Result<()> {
    let issuer = Issuer::start()?;
    let section = format!(
        "[[issuers]]\nissuer = {ISSUER:?}\njwks = {:?}\naudiences = [{AUDIENCE:?}]\nrequired_claims = ['any']\nprefix = 'sso:'\ngroups_claim = 'groups'",
        issuer.keys_url()
    );
    let listener = vec!["mechanisms = ['OAUTHBEARER', 'SCRAM-SHA-512', 'SCRAM-SHA-256']".to_owned()];
    let cluster = Cluster::start(Brokers(2), &Options { listener, tables: vec![section], ..Options::default() })?;
    // While a coordinator's shard moves, its ids may be missing from the count.
    cluster.settled()?;
    let mut prompt = prompt(&cluster.brokers[0])?;

    // The token has as many groups as are allowed, with long names.
    let groups =
        (1..1_024).map(|number| format!("CN=group-{number:04},OU=Security Groups,OU=Europe,DC=corp,DC=example,DC=com"));
    std::fs::write(
        prompt.folder.path().join("token"),
        issuer.with("groups", groups.chain(["team".to_owned()]).collect())?,
    )?;
    let ca = cluster.brokers[0].ca_path();
    prompt.setup += &format!(
        "\nperson() {{ env -u LOCKGATE_CLUSTER lockgate --tls-ca-file {ca:?} --sasl-token-file token \"$@\"; }}"
    );

    step("use the namespace as a member of the group");
    Operator::of(&cluster.brokers[0])?.create_user("app", PASSWORD)?;
    prompt.run("lockgate namespace create t. --owner Group:sso:team --owner User:app --limit transactional_ids=6")?;
    prompt.prints("person whoami | grep -v ^group", "principal User:sso:app super user no namespaces t. expires 20")?;
    prompt.run("person topic create t.in dlq.t.in -c errors.deadletterqueue.group.enable=true")?;
    let letters = "config set --group t.queue errors.deadletterqueue.topic.name=dlq.t.in";
    prompt.fails(
        &format!("person {letters} errors.deadletterqueue.copy.record.enable=true"),
        "would outlast your membership",
    )?;
    prompt.run(&format!("person {letters}"))?;

    let mut connections = [connect(&cluster.brokers[0], "app")?, connect(&cluster.brokers[1], "app")?];
    let mut init = |number: usize| {
        let is_answer = |code: &i16| [0, ResponseError::PolicyViolation.code()].contains(code);
        until(TIMEOUT, "the coordinator answers", || {
            connections
                .iter_mut()
                .find_map(|it| Some(init_transactions(it, &format!("t.{number}")).ok()?.0).filter(is_answer))
        })
    };

    step("exceed the limit of transactional ids");
    ensure!((0..6).all(|number| init(number).is_ok_and(|code| code == 0)));
    for broker in &cluster.brokers {
        let counted = "lockgate_namespace_used{prefix=\"t.\",limit=\"transactional_ids\"} 6\n";
        until(TIMEOUT, "each broker has the count", || broker.metrics().ok()?.contains(counted).then_some(()))?;
    }
    ensure!((6..12).all(|number| init(number).is_ok_and(|code| code != 0)), "the limit does not hold");

    step("free them");
    prompt.prints("person limit free --prefix t. --idle-minutes 0 --yes", "6 transactional ids")?;
    until(TIMEOUT, "there is room again", || (init(6).ok()? == 0).then_some(()))?;

    step("block a member of the group");
    prompt.run("lockgate acl create --deny -p User:sso:app -o All --cluster-resource")?;
    prompt.fails("person acl create -p 'User:*' -t t.in -o Read", "CLUSTER_AUTHORIZATION_FAILED").map(drop)
}
