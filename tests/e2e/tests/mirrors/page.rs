//! `lockgate mirror`, with the commands of docs/mirrors.md.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType, MirrorState, MirrorStatus};
use lockgate_harness::arguments::{ExitsWith, PartitionIndex, Partitions, RecordCount};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::transaction::Transaction;

const PASSWORD: &str = "correct horse battery staple";

fn includes(text: &str, part: &str) -> Result<()> {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(words.contains(part) && !words.contains(PASSWORD), "expected {part:?}, and no password:\n{text}");
    Ok(())
}

#[test]
fn commands_of_the_page_create_change_and_end_mirrors() -> Result<()> {
    step("start both brokers and fill the source");
    let options = Options { plaintext: true, ..Options::default() };
    let source = Broker::start(&options)?;
    let target = Broker::start(&options)?;
    let [source_kcat, target_kcat] = [&source, &target].map(|broker| Kcat::plain(broker.plaintext_address()));

    let operator = Operator::of(&source)?;
    operator.create_user("mirror", PASSWORD)?;
    for topic in ["orders", "payments-eu", "payments-us"] {
        operator.create_topic(topic, Partitions(1), &[])?;
        operator.allow(
            "mirror",
            AclResourceType::Topic,
            topic,
            &[AclOperation::Read, AclOperation::DescribeConfigs],
        )?;
        source_kcat.produce(topic, PartitionIndex(0), "none", "a:1\nb:2\n")?;
    }

    let folder = tempfile::tempdir()?;
    std::fs::copy(source.ca_path(), folder.path().join("source-ca.pem"))?;
    std::fs::write(folder.path().join("mirror.password"), PASSWORD)?;
    let run = |commands: &str| {
        let commands = commands.replace("kafka.example:9093", &source.bootstrap());
        shell(folder.path(), &format!("export LOCKGATE_CLUSTER=file://{}\n{commands}", target.data().display()))
    };
    let fails =
        |command: &str, ExitsWith(status): ExitsWith| run(&format!("{command} 2>&1 && exit 9 || test $? = {status}"));
    let at_source = format!("lockgate --cluster file://{}", source.data().display());
    run(&format!("{at_source} acl create -p User:mirror -o Describe --group '*'"))?;
    let page = Guide::read("docs/mirrors.md")?;
    let follow = |heading: &str| run(&page.section(heading)?.block("shell")?);

    step("try dry runs");
    let from_url =
        format!("lockgate mirror create dry --dry-run --topic 'o*' --from file://{}", source.data().display());
    includes(&run(&from_url)?, "Would create the mirror dry.")?;
    let as_mirror = format!("{from_url} --source-sasl-username mirror");
    includes(&fails(&as_mirror, ExitsWith(2))?, "--source-sasl-password-file")?;
    includes(&run(&format!("LOCKGATE_MIRROR_PASSWORD=$(cat mirror.password) {as_mirror}"))?, "orders orders")?;
    includes(&fails("lockgate mirror status dry", ExitsWith(1))?, "does not exist")?;

    step("create the mirror");
    includes(&follow("## Create a mirror")?, "TLS, SCRAM-SHA-512 as mirror")?;
    ensure!(target_kcat.read("orders")? == source_kcat.read("orders")?, "the mirror had not caught up");

    step("watch and change the mirror");
    includes(&follow("## Watch and change a mirror")?, "The mirror old-cluster is paused.")?;
    includes(&fails("lockgate mirror alter old-cluster --source-sasl-mechanism PLAIN", ExitsWith(1))?, "again")?;
    let status: MirrorStatus = serde_json::from_str(&run("lockgate --json mirror status old-cluster")?)?;
    ensure!(status.state == MirrorState::Mirroring && status.spec.topics.len() == 2, "{status:?}");

    step("fail over a topic with an open transaction");
    // An open transaction holds a promotion back, but not a failover.
    let open = Transaction::open(source.plaintext_address(), "open", "payments-eu", RecordCount(1))?;
    let timed_out = fails("lockgate mirror promote old-cluster --topic payments-eu --timeout 1", ExitsWith(1))?;
    includes(&timed_out, "The promotion goes on")?;
    includes(&run("lockgate mirror failover old-cluster --topic payments-eu")?, "payments-eu 0 2 ")?;
    includes(
        &fails("lockgate mirror promote old-cluster --topic payments-eu", ExitsWith(1))?,
        "Not promoted but failed over",
    )?;
    open.abort()?;

    step("make the topics writable");
    source_kcat.produce("orders", PartitionIndex(0), "none", "c:3\n")?;
    includes(&follow("## Make the topics writable")?, "orders 0 3 ")?;
    target_kcat.produce("orders", PartitionIndex(0), "none", "d:4\n")?;

    step("restore to a point in time");
    let restore = page.section("## Restore to a point in time")?.block("shell")?;
    includes(&run(&restore.replace("2026-01-31T14:00:00Z", "0s"))?, "orders-restored orders promoted")?;
    ensure!(target_kcat.read("orders-restored")?.len() == 4, "{:?}", target_kcat.read("orders-restored"));
    Ok(())
}
