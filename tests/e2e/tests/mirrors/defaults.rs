//! What a mirror does without options: it loses no records or offsets, and holds no administrator's password.

use anyhow::{Result, ensure};
use lockgate_extensions::{MirrorSecrets, MirrorSpec};
use lockgate_harness::arguments::{Brokers, Offset, PartitionIndex};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::mirrors::plain_spec;
use lockgate_harness::operator::Operator;

use super::pair::pair;

const PROMOTE: &str = "dst mirror promote m --yes";
const LOGINS: &str = "echo $(src user list | grep -c lockgate-mirror-) users \
                      $(src acl list | grep -c lockgate-mirror-) acls";

#[test]
fn raised_retention_is_followed_and_records_that_expired_only_here_stop_the_promotion() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    prompt.run(
        "src topic create orders spare -c retention.ms=1000
        mirror --topic '*'
        dst mirror alter m --config retention.ms=1000
        for topic in orders spare; do src topic alter $topic -c retention.ms=-1; seq 100 | src produce $topic; done
        caught_up",
    )?;
    prompt.until("echo left: $(for topic in orders spare; do dst consume $topic -b -e; done | wc -l).", "left: 0.")?;
    prompt.run("dst mirror alter m --clear config")?;
    prompt.until("dst topic describe orders", "retention.ms=-1")?;

    let problem = "lacks records that the source's retention still covers, such as offsets 0 to 99";
    prompt.fails(PROMOTE, &format!("orders {problem}"))?;
    prompt.run("dst mirror failover m --topic spare --yes; dst mirror recopy m --topic orders --yes")?;
    prompt.prints(&format!("{PROMOTE}; echo $(dst consume orders -b -e | wc -l) records"), "100 records").map(drop)
}

#[test]
fn following_a_lower_retention_names_the_loss_and_ends_the_advice_at_once() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    prompt.run("src topic create orders; mirror --topic orders; src topic alter orders -c retention.ms=86400000")?;
    prompt.until("dst mirror status m", "alter the mirror with --follow-retention")?;

    let output = prompt.prints("dst mirror alter m --follow-retention 2>&1", "The copies lose the records")?;
    anyhow::ensure!(!output.contains("alter the mirror with"), "{output}");
    Ok(())
}

#[test]
fn groups_are_left_behind_only_if_the_user_says_so() -> Result<()> {
    let (source, target, prompt) = pair()?;
    prompt.run(
        "src topic create orders old none
        seq 100 | src produce orders
        src group reset-offsets billing -t orders --to-offset 40
        for topic in old none; do src group reset-offsets of-$topic -t $topic --to-latest; done
        mirror --topic orders
        dst mirror create none --from $SRC --topic none --no-groups",
    )?;
    let spec = MirrorSpec { groups: Vec::new(), ..plain_spec(&[source.plaintext_address()], &["old"]) };
    let operator = Operator::of(&target)?;
    operator.create_mirror("old", spec, MirrorSecrets::default())?.reaches("old", PartitionIndex(0), Offset(0))?;

    prompt.fails("dst mirror promote old --yes", "would leave behind the offsets of 'of-old';")?;
    prompt.run(
        "dst mirror alter old --no-groups
        for name in old none m; do dst mirror promote $name --no-wait --yes; done
        for name in old none m; do dst mirror wait $name --until writable; done",
    )?;
    prompt.prints("dst --json group list | jq -c '[.[].group]'", r#"["billing"]"#)?;
    prompt.prints("dst --json group describe billing | jq -c '[.[].offsets[].committed]'", "[40]").map(drop)
}

#[test]
fn followed_deletion_never_overtakes_a_copied_offset() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    let offset = "dst --json group describe billing | jq -c '[.[].offsets[].committed]'";
    prompt.run(
        "echo correct-horse-battery >password
        src topic create orders; seq 100 | src produce orders
        src group reset-offsets billing -t orders --to-offset 10
        src user create mirror --password-file password
        src acl create -p User:mirror -o Read,DescribeConfigs -t orders
        src acl create -p User:mirror -o Describe --group billing
        mirror --topic orders --group billing --follow-retention --source-sasl-username mirror \
            --source-sasl-password-file password",
    )?;
    prompt.until(offset, "[10]")?;

    // The copied offset cannot follow, for longer than a fetcher takes to notice the deletion.
    prompt.run(
        "src acl delete -p User:mirror --group billing --yes
        src group reset-offsets billing -t orders --to-offset 60
        src topic delete-records orders -p 0 --before-offset 60 --yes
        sleep 8",
    )?;
    let first = "echo from $(dst consume orders -b -e | sed -n 1p).";
    prompt.prints(first, "from 1.")?;

    prompt.run("src acl create -p User:mirror -o Describe --group billing")?;
    prompt.until(first, "from 61.")?;
    prompt.prints(&format!("dst mirror failover m --yes; {offset}"), "[60]").map(drop)
}

#[test]
fn all_brokers_follow_deletions_once_the_controller_has_copied_the_offsets() -> Result<()> {
    let cluster =
        Cluster::of_folder(Brokers(2), |_| Options { cluster: vec!["shards = 2".to_owned()], ..Options::default() })?;
    cluster.settled()?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", cluster.bucket().display()))?;
    prompt.run(
        "lockgate topic create orders --partitions 4
        for partition in 0 1 2 3; do seq 3 | lockgate produce orders -p $partition; done
        lockgate group reset-offsets billing -t orders --to-latest
        lockgate mirror create m --from self --topic orders --rename orders=copy --follow-retention
        lockgate mirror wait m --until caught-up
        lockgate topic delete-records orders --all --yes",
    )?;
    prompt.until("echo left: $(lockgate consume copy -b -e | wc -l).", "left: 0.")?;
    prompt.prints("lockgate --json group describe billing | jq -c '[.[].offsets[].committed]'", "[3,3,3,3,3,3,3,3]")?;

    // A group that goes on with the original topic is no obstacle to a promotion.
    prompt.run("echo 4 | lockgate produce orders -p 0; lockgate group reset-offsets billing -t orders --to-latest")?;
    prompt.run("lockgate mirror promote m --yes").map(drop)
}

#[test]
fn mirror_from_a_url_has_its_own_login_which_ends_with_it() -> Result<()> {
    let (mut source, target, prompt) = pair()?;
    prompt.run("src topic create orders other; echo one | src produce other")?;
    prompt.prints(&format!("dst mirror create m --from $SRC --topic orders --dry-run; {LOGINS}"), "0 users 0 acls")?;
    prompt.prints(&format!("mirror --topic orders; {LOGINS}"), "1 users 3 acls")?;
    let holders = prompt.run(&format!(
        r#"grep -rlF "$(jq -r .current.password {}/admin/admin.json)" {} || true"#,
        source.data().display(),
        target.data().display()
    ))?;
    ensure!(holders.is_empty(), "the source's password is in {holders}");

    let wider = "dst mirror alter m --topic orders --topic other";
    prompt.fails(wider, "add --from")?;
    prompt.prints(&format!("{wider} --from $SRC; {LOGINS}"), "1 users 5 acls")?;
    prompt.until("dst consume other -b -e", "one")?;
    let promoted = prompt.prints(&format!("{PROMOTE}; {LOGINS}"), "0 users 0 acls")?;
    ensure!(!promoted.contains("login"), "{promoted}");

    let create = |name: &str| format!("dst mirror create {name} --from $SRC --topic orders --topic-prefix {name}.");
    prompt.run(&format!("{}; dst mirror wait a --until caught-up", create("a")))?;
    prompt.fails("dst mirror delete a --yes", "The mirror a has not ended")?;
    prompt.prints(&format!("dst mirror failover a --yes; dst mirror delete a --yes; {LOGINS}"), "0 users 0 acls")?;
    prompt.run(&create("b"))?;
    source.kill()?;
    prompt.prints("dst mirror failover b --yes", "lockgate user delete lockgate-mirror-b-")?;
    prompt.prints("dst mirror delete b --yes 2>&1", "lockgate user delete lockgate-mirror-b-").map(drop)
}
