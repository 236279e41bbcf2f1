//! Situations in which a copy lacks something. None of them may end with a promotion that reports success.

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::until;
use uuid::Uuid;

use super::pair::pair;

const COMPACTED: &str =
    "-c cleanup.policy=compact -c delete.retention.ms=2000 -c segment.ms=200 -c min.cleanable.dirty.ratio=0.01";
const PROMOTE: &str = "dst mirror promote m --yes";
const VERIFY: &str = "dst mirror verify m --from $SRC";

#[test]
fn throttled_copy_that_missed_a_tombstone_is_copied_again() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    prompt.run(&format!(
        "src topic create kv {COMPACTED}
        echo gone:1 | src produce kv -K :
        mirror --topic kv
        dst mirror alter m --max-bytes-per-second 1
        printf 'large:%09999d\\n' 0 | src produce kv -K :"
    ))?;
    prompt.until("dst consume kv -b -e -f '%k '", "gone large")?;
    prompt.run("echo gone:null | src produce kv -K : --null-marker null")?;
    prompt.until(
        "echo tick:1 | src produce kv -K :; echo keys $(src consume kv -b -e -f '%k\n' | sort -u)",
        "keys large",
    )?;
    prompt.run("dst mirror alter m --clear max-bytes-per-second; caught_up")?;

    prompt.fails(PROMOTE, "kv may have missed tombstones")?;
    prompt.fails(VERIFY, "the key at offset 0 is deleted at the source")?;
    prompt.run("dst mirror recopy m --topic kv --yes; caught_up")?;
    prompt.prints(VERIFY, "No differences found")?;
    prompt
        .prints(&format!("{PROMOTE}; echo keys $(dst consume kv -b -e -f '%k\n' | sort -u)"), "keys large tick")
        .map(drop)
}

#[test]
fn skipped_topic_is_refused_counted_and_remembered() -> Result<()> {
    let (_source, mut target, prompt) = pair()?;
    prompt.run("src topic create orders payments returns; dst topic create orders")?;
    prompt.prints("mirror --topic '*'", "orders is skipped")?;

    prompt.fails(PROMOTE, "orders is skipped")?;
    prompt.fails("dst mirror promote m --dry-run", "orders is skipped")?;
    prompt.fails(VERIFY, "orders is skipped")?;
    let series = r#"lockgate_mirror_problems{mirror="m",reason="skipped-topic"} 1"#;
    until(TIMEOUT, series, || target.metrics().ok().filter(|metrics| metrics.contains(series)))?;

    prompt.run(&format!("{PROMOTE} --topic returns"))?;
    prompt.prints(&format!("{PROMOTE} --force"), "Problem: orders is skipped")?;

    target.kill()?;
    target.start_again()?;
    prompt.prints("dst mirror status m", "Problem: orders is skipped").map(drop)
}

#[test]
fn partitions_that_cannot_be_created_are_a_problem() -> Result<()> {
    let (_source, target, prompt) = pair()?;
    prompt.run(
        "for name in a b c; do dst namespace create $name. --owner User:team --limit partitions=3; done
        src topic create a.orders b.orders c.orders --partitions 2
        mirror --topic '*'
        for name in a b c; do src topic alter $name.orders --partitions 4; done
        for partition in 0 1 2 3; do seq 10 | src produce a.orders -p $partition; done",
    )?;

    let problem = |name: &str| format!("{name}.orders has only 2 of the source's 4 partitions");
    prompt.fails("dst mirror promote m --dry-run", &problem("a"))?;
    prompt.fails(PROMOTE, &problem("a"))?;

    let is_counted = |count: u32| {
        let series = format!(r#"lockgate_mirror_problems{{mirror="m",reason="missing-partitions"}} {count}"#);
        until(TIMEOUT, &series, || target.metrics().ok().filter(|metrics| metrics.contains(&series)))
    };
    is_counted(3)?;
    prompt.prints("dst mirror status m", &format!("Problem: {}", problem("a")))?;
    prompt.fails("dst mirror wait m --until caught-up --timeout 1", "partitions of the source cannot be created")?;

    // Each topic takes another way out: a failover, a higher limit, and a forced promotion.
    prompt.prints("dst mirror failover m --topic b.orders --yes", &format!("Problem: {}", problem("b")))?;
    prompt.run("dst namespace alter a. --limit partitions=4")?;
    is_counted(1)?;
    prompt.fails(PROMOTE, &problem("c"))?;
    let promoted = prompt.prints(&format!("{PROMOTE} --force"), &format!("Problem: {}", problem("c")))?;
    ensure!(promoted.contains(&problem("b")) && !promoted.contains(&problem("a")), "{promoted}");
    prompt.prints("echo $(dst consume a.orders -b -e | wc -l) records", "40 records").map(drop)
}

#[test]
fn partitions_that_the_disk_refuses_are_a_problem() -> Result<()> {
    let (_source, target, prompt) = pair()?;
    prompt.run("src topic create orders --partitions 1; mirror --topic orders")?;

    let id = prompt.run("dst --json topic describe orders | jq -j '.[0].topic_id'")?;
    let id = Uuid::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(id)?)?;
    let obstacle = target.data().join(format!("partitions/{id}-1"));
    std::fs::write(&obstacle, "a file has the name of the folder")?;
    prompt.run("src topic alter orders --partitions 2; echo late | src produce orders -p 1")?;

    let problem = "orders has only 1 of the source's 2 partitions";
    prompt.until("dst mirror status m", &format!("Problem: {problem}"))?;
    prompt.fails("dst mirror promote m --dry-run", problem)?;

    std::fs::remove_file(obstacle)?;
    prompt.prints("caught_up; dst consume orders -b -e", "late").map(drop)
}

#[test]
fn group_that_went_on_at_the_source_after_a_commit_here_is_refused() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    let offsets = "dst --json group describe billing | jq -c '[.[].offsets[].committed]'";
    prompt.run(
        "src topic create orders --partitions 2
        for partition in 0 1; do seq 90 | src produce orders -p $partition; done
        src group reset-offsets billing -t orders --to-offset 10
        mirror --topic orders --group '*'",
    )?;
    prompt.until(offsets, "[10,10]")?;
    prompt.run(
        "dst group reset-offsets billing -t orders -p 0 --to-offset 11
        src group reset-offsets billing -t orders --to-latest",
    )?;
    prompt.fails(PROMOTE, "group 'billing' are not copied: it has committed here, and is further at the source")?;
    prompt.run("dst group delete billing --yes")?;
    prompt.prints(&format!("{PROMOTE}; {offsets}"), "[90,90]").map(drop)
}

#[test]
fn groups_that_the_user_may_not_describe_are_named() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    prompt.run(
        "echo correct-horse-battery >password
        src topic create orders
        src group reset-offsets billing -t orders --to-latest
        src user create mirror --password-file password
        src acl create -p User:mirror -o Read,DescribeConfigs -t '*'",
    )?;
    let create = "mirror --topic orders --group '*' --source-sasl-username mirror --source-sasl-password-file password";
    prompt.prints(create, "Warning: '*' matches no group")?;
    prompt.run("dst mirror alter m --group billing")?;
    prompt.fails(PROMOTE, "group 'billing' are not copied")?;

    prompt.run("dst mirror alter m --group '*'; src acl create -p User:mirror -o Describe --group other")?;
    prompt.fails(PROMOTE, "may not describe all groups that match '*'")?;
    prompt.run("src acl create -p User:mirror -o Describe --group '*'")?;
    prompt.prints(&format!("{PROMOTE}; dst group list"), "billing").map(drop)
}

#[test]
fn lost_records_outlive_a_restart_and_a_failover() -> Result<()> {
    let (mut source, mut target, prompt) = pair()?;
    prompt.run(
        "src topic create orders
        seq 3 | src produce orders
        mirror --topic orders
        dst mirror pause m
        seq 4 | src produce orders
        src topic delete-records orders --all --yes
        seq 2 | src produce orders
        dst mirror resume m; caught_up",
    )?;
    target.kill()?;
    target.start_again()?;
    let problem = "orders has lost records: the source deleted them before they were copied, such as offsets 3 to 6";
    prompt.fails(PROMOTE, problem)?;
    source.kill()?;
    prompt.prints("dst mirror failover m --yes", problem)?;
    prompt.prints("dst mirror status m", problem).map(drop)
}

#[test]
fn late_way_back_of_a_compacted_topic_is_refused_until_it_has_its_name() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    let back = "src mirror create back --from $DST --topic '*'; src mirror wait back --until caught-up";
    prompt.run(&format!(
        "src topic create kv {COMPACTED}
        echo key:old | src produce kv -K :
        mirror --topic kv
        dst mirror failover m --yes
        echo key:new | dst produce kv -K :
        sleep 4"
    ))?;
    prompt.prints(back, "Problem: kv has diverged")?;
    prompt.fails("src mirror promote back --yes", "lockgate mirror recopy back --topic kv-back")?;
    prompt.run("src mirror recopy back --topic kv-back --yes; src mirror promote back --yes")?;
    let found = prompt.run("src consume kv --offset -1 -e; src --json topic list | jq -r '.[].name'")?;
    ensure!(found == "new\nkv\n", "{found}");
    Ok(())
}

#[test]
fn topic_that_the_source_mirrors_from_here_is_only_a_warning() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    prompt.run(
        "src topic create theirs; dst topic create ours
        src mirror create other --from $DST --topic ours; src mirror wait other --until caught-up
        mirror --topic '*'",
    )?;
    prompt.prints(PROMOTE, "Warning: ours is skipped").map(drop)
}
