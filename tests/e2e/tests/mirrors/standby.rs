//! What a standby follows besides records, and what it does not keep.

use anyhow::{Result, ensure};
use lockgate_harness::step;

use super::pair::pair;

#[test]
fn standby_follows_users_acls_and_quotas_but_changes_none_of_its_own() -> Result<()> {
    let (source, target, mut prompt) = pair()?;
    prompt.setup += &format!(
        r#"
        as() {{ user=$1 password=$2; shift 2; lockgate --bootstrap-servers {} --tls-ca-file {} \
            --sasl-username $user --sasl-password-file $password "$@"; }}"#,
        target.bootstrap(),
        target.ca_path().display()
    );
    prompt.run(
        "for name in first second own; do echo $name-horse-battery >$name; done
        src topic create orders; echo one | src produce orders
        for user in alice bob carol ANONYMOUS; do src user create $user --password-file first; done
        dst user create bob --password-file own
        src acl create -p User:alice -o Read -t orders
        src acl create -p User:carol -o Read -t orders
        src acl create -p User:alice -o Alter --cluster-resource
        dst acl create -p User:bob -o Read -t orders
        src quota set -u alice producer_byte_rate=1000",
    )?;
    let create = "dst mirror create m --topic orders --users";
    prompt.fails(&format!("{create} --source-bootstrap-servers {}", source.plaintext_address()), "TLS")?;
    let as_alice = "--from $SRC --source-sasl-username alice --source-sasl-password-file first";
    prompt.fails(&format!("{create} {as_alice}"), "super user")?;

    prompt.prints("mirror --topic orders --users --acls --quotas", "different here, and not from this mirror")?;
    prompt.until("as alice first consume orders -b -e", "one")?;
    prompt.prints("as bob own consume orders -b -e", "one")?;
    prompt.prints("dst quota list", "1000")?;
    let users = prompt.run("dst user list")?;
    let acls = prompt.run("dst acl list")?;
    ensure!(!users.contains("ANONYMOUS") && !acls.contains("Alter"), "{users}{acls}");
    ensure!(!users.contains("lockgate-mirror") && !acls.contains("lockgate-mirror"), "{users}{acls}");
    ensure!(source.log_text().contains("ReadCredentials"), "{}", source.log_tail());

    prompt.run(
        "src user create alice --password-file second
        src user delete bob carol --yes
        src acl delete -p User:carol --yes
        src quota remove -u alice
        dst mirror alter m --cluster-acls",
    )?;
    prompt.until("as alice second consume orders -b -e", "one")?;
    prompt.run("dst mirror promote m --yes; as bob own consume orders -b -e")?;
    let left = prompt.run("dst user list; dst acl list; dst quota list")?;
    ensure!(left.contains("Alter") && !left.contains("carol") && !left.contains("1000"), "{left}");
    Ok(())
}

#[test]
fn standby_drops_what_the_source_has_finished_with_and_nothing_else() -> Result<()> {
    let (_source, _target, prompt) = pair()?;

    step("mirror topics and groups");
    prompt.run(
        "src topic create orders deleted
        src topic create app-x-repartition -c retention.ms=-1
        for topic in orders deleted app-x-repartition; do seq 5 | src produce $topic; done
        for group in kept removed; do src group reset-offsets $group -t orders --to-latest; done
        src group reset-offsets of-deleted -t deleted --to-latest
        mirror --topic '*' --group '*'",
    )?;
    let groups = "dst --json group list | jq -c '[.[].group] | sort'";
    prompt.until(groups, r#"["kept","of-deleted","removed"]"#)?;
    prompt.prints("dst mirror verify m --from $SRC", "orders 5 0 0 0 Compared the offsets of 3 groups")?;
    prompt.fails("dst mirror verify m --from self", "the mirror's source is")?;
    prompt.fails("dst topic delete-records orders --all --yes", "mirror")?;

    step("delete a group, a topic and records at the source");
    prompt.run(
        "src group delete removed --yes
        src topic delete deleted --yes
        for topic in orders app-x-repartition; do src topic delete-records $topic -p 0 --before-offset 3 --yes; done",
    )?;
    prompt.until(groups, r#"["kept","of-deleted"]"#)?;
    prompt.until("echo from $(dst consume app-x-repartition -b -e)", "from 4 5")?;

    step("delete records that the paused mirror has not copied");
    prompt.run("dst mirror pause m")?;
    prompt.run(
        "seq 6 8 | src produce app-x-repartition
        src topic delete-records app-x-repartition -p 0 --before-offset 7 --yes
        dst mirror resume m",
    )?;
    prompt.until("echo from $(dst consume app-x-repartition -b -e)", "from 8")?;
    prompt.prints("echo $(dst mirror status m | grep -c 'has lost records') losses", "0 losses")?;
    prompt.prints("dst consume orders -b -e", "1 2 3 4 5")?;
    prompt.fails("dst mirror promote m --yes", "'deleted' was deleted at the source").map(drop)
}
