//! Pasted spaces, `User:` and units, in the console and on the command line.

use anyhow::{Result, ensure};
use lockgate_client::admin::{
    AclFilter, AclOperation, AclResourceType, AlterMode, QuotaAlteration, QuotaEntity, QuotaMatch, QuotaName,
};
use lockgate_client::registry::SchemaDefinition;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use serde_json::json;

use super::Site;

/// The users, ACLs and quotas that a test has made, with their names in quotes.
fn stored_names(operator: &Operator) -> Result<Vec<String>> {
    let admin = operator.admin();
    let mut names = Vec::new();
    for user in operator.wait(admin.describe_users(None))?.into_keys().filter(|user| user.contains("app")) {
        names.push(format!("user {user:?}"));
    }
    for acl in operator.wait(admin.list_acls(&AclFilter::default()))? {
        names.push(format!("acl {:?} {:?} {:?}", acl.principal, acl.resource_name, acl.host));
    }
    for quota in operator.wait(admin.list_quotas(&QuotaEntity::default(), QuotaMatch::Partial))? {
        names.push(format!("quota {:?} {:?}", quota.entity.to_string(), Vec::from_iter(quota.values.into_values())));
    }
    Ok(names)
}

const EXPECTED_OBJECTS: [&str; 3] =
    [r#"user "app""#, r#"acl "User:app" "orders" "10.0.0.1""#, r#"quota "user=app" [1048576.0]"#];

/// Stores names as a tool of Kafka's would, beside those that were meant.
fn store_mistakes(operator: &Operator) -> Result<()> {
    operator.create_user("app ", "a-password")?;
    operator.allow("app ", AclResourceType::Topic, " orders", &[AclOperation::Read])?;
    let entity = QuotaEntity { user: Some(QuotaName::Named("User:app".to_owned())), ..QuotaEntity::default() };
    let alteration = QuotaAlteration { entity, changes: [("producer_byte_rate".to_owned(), Some(5.0))].into() };
    ensure!(
        operator
            .wait(operator.admin().alter_quotas(&[alteration], AlterMode::Apply))?
            .into_iter()
            .all(|(_, result)| result.is_ok())
    );
    ensure!(stored_names(operator)?.len() == 2 * EXPECTED_OBJECTS.len());
    Ok(())
}

#[test]
fn console_takes_names_as_meant_and_deletes_stored_ones_exactly() -> Result<()> {
    let mut site = Site::start()?;
    let operator = Operator::of(&site.broker)?;
    for fields in [
        json!({"kind": "set-password", "user": " app\u{a0}", "password": "a-password"}),
        json!({
            "kind": "create-acl", "principal": " User: app ", "permission": "Allow", "operation": "Read", "type": "Topic",
            "name": "orders ", "pattern": "Literal", "host": " 10.0.0.1",
        }),
        json!({"kind": "set-quota", "user": "User:app ", "key": "producer_byte_rate", "value": "1 MiB/s"}),
    ] {
        site.console.change("change", &fields)?;
    }
    assert_eq!(stored_names(&operator)?, EXPECTED_OBJECTS);

    store_mistakes(&operator)?;
    site.previews(&json!({"kind": "set-password", "user": "app "}), "is stored with exactly this name")?;
    for (fields, summary) in [
        (json!({"kind": "delete-user", "user": "app ", "typed_name": "app"}), r#"Delete the user "app "."#),
        (
            json!({
                "kind": "delete-acl", "principal": "User:app ", "permission": "Allow", "operation": "Read", "type": "Topic",
                "name": " orders", "pattern": "Prefixed", "typed_name": "User:app",
            }),
            r#"on Topic " orders" (Prefixed) for "User:app ""#,
        ),
        (json!({"kind": "set-quota", "user": "User:app", "key": "producer_byte_rate"}), "of user=User:app"),
    ] {
        site.previews(&fields, summary)?;
        site.console.change("change", &fields)?;
    }
    assert_eq!(stored_names(&operator)?, EXPECTED_OBJECTS);
    Ok(())
}

#[test]
fn command_line_takes_names_as_meant_and_deletes_stored_ones_exactly() -> Result<()> {
    let site = Site::start()?;
    let operator = Operator::of(&site.broker)?;
    site.prompt.run(
        "echo a-password | lockgate user create ' app '
         lockgate acl create -p ' User: app ' -o Read --topic 'orders ' --host ' 10.0.0.1'
         lockgate quota set --user 'User:app ' producer_byte_rate=1MiB",
    )?;
    assert_eq!(stored_names(&operator)?, EXPECTED_OBJECTS);
    site.prompt.prints("lockgate acl list -p 'User:app '", "10.0.0.1")?;
    site.prompt.prints("lockgate quota list --user User:app", "user=app")?;

    store_mistakes(&operator)?;
    site.prompt
        .prints("echo another-password | lockgate user create 'app ' 2>&1", "is stored with exactly this name")?;
    site.prompt.run("lockgate quota remove --user User:app")?;
    for deletion in ["lockgate user delete 'app ' --yes", "lockgate acl delete -p 'User:app ' --yes"] {
        site.prompt.run(deletion)?;
        site.prompt.fails(deletion, "")?;
    }
    assert_eq!(stored_names(&operator)?, EXPECTED_OBJECTS);
    Ok(())
}

#[test]
fn subject_with_pasted_spaces_is_the_one_without() -> Result<()> {
    let mut site = Site::start()?;
    site.prompt.run(
        r#"echo '"string"' >old.avsc; echo '"int"' >new.avsc; lockgate schema register ' orders-value ' old.avsc"#,
    )?;
    site.prompt.prints("lockgate --json schema list", r#"[ "orders-value" ]"#)?;
    for command in ["check", "register"] {
        site.prompt.fails(&format!("lockgate schema {command} 'orders-value ' new.avsc"), "incompatible")?;
    }
    let page = site
        .console
        .post("schema-check", &json!({"subject": "orders-value ", "type": "AVRO", "schema": r#""int""#}))?;
    ensure!(page.contains("The schema is not compatible"), "{page}");

    step("a subject that is stored with a space");
    let operator = Operator::of(&site.broker)?;
    let registry = operator.admin().schema_registry();
    let old = operator.wait(registry.version("orders-value", None))?.definition;
    operator.wait(registry.register("orders-value ", &SchemaDefinition { schema: r#""long""#.to_owned(), ..old }))?;
    site.prompt.prints("lockgate schema get 'orders-value '", "long")?;
    site.prompt.prints(
        "lockgate schema delete 'orders-value ' --yes >&2; lockgate --json schema list",
        r#"[ "orders-value" ]"#,
    )?;
    site.prompt.fails("lockgate schema check 'orders-value ' new.avsc", "incompatible").map(drop)
}

#[test]
fn durations_and_sizes_take_units_and_previews_show_them() -> Result<()> {
    let mut site = Site::start()?;
    let create =
        json!({"kind": "create-topic", "topic": " a ", "retention": "3 d", "cleanup_policy": "compact,delete"});
    site.previews(&create, "cleanup.policy compact,delete, retention.ms 3d (259200000).")?;
    site.console.change("change", &create)?;

    let configure =
        |value: &str| json!({"kind": "configure-topic", "topic": "a", "config": "retention.bytes", "value": value});
    site.previews(&configure("10M"), "a size such as 512KiB")?;
    site.previews(&configure("1.5GiB"), "from unlimited (-1) to 1.5 GiB (1610612736).")?;
    site.console.change("change", &configure("1.5GiB"))?;

    site.prompt.prints("lockgate topic create b -c retention.ms=3d --dry-run 2>&1", "would be 3d (259200000)")?;
    site.prompt.run(
        "lockgate topic create b -c retention.ms=1h -c cleanup.policy=compact,delete
         lockgate topic alter b -c retention.ms=3d
         lockgate config set --topic b retention.bytes=1.5GiB",
    )?;
    for topic in ["a", "b"] {
        for stored in ["cleanup.policy compact,delete", "retention.bytes 1610612736", "retention.ms 259200000"] {
            site.prompt.prints(&format!("lockgate config describe --topic {topic}"), stored)?;
        }
    }
    site.prompt.prints(
        "lockgate namespace create team. --rule retention.ms=1h..7d; lockgate namespace list",
        "3600000..604800000",
    )?;
    Ok(())
}
