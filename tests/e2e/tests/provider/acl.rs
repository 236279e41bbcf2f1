//! `lockgate_acl`.

use anyhow::{Result, ensure};
use lockgate_client::admin::{Acl, AclFilter, AclOperation, AclPatternType, AclPermission, AclResourceType};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;

use super::fixture::ProviderFixture;

const PRINCIPAL: &str = "User:CN=a|b";

fn config(operations: &str) -> String {
    format!(
        r#"
resource "lockgate_acl" "it" {{
  principal     = "{PRINCIPAL}"
  host          = "10.0.0.1"
  resource_type = "Topic"
  resource_name = "orders"
  pattern_type  = "Prefixed"
  operations    = [{operations}]
  permission    = "Allow"
}}
"#
    )
}

fn acl(operation: AclOperation) -> Acl {
    Acl {
        resource_type: AclResourceType::Topic,
        resource_name: "orders".to_owned(),
        pattern_type: AclPatternType::Prefixed,
        principal: PRINCIPAL.to_owned(),
        host: "10.0.0.1".to_owned(),
        operation,
        permission: AclPermission::Allow,
    }
}

fn create(operator: &Operator, operation: AclOperation) -> Result<()> {
    Ok(operator.wait(operator.admin().create_acls(&[acl(operation)]))?.remove(0)?)
}

fn delete(operator: &Operator, operation: AclOperation) -> Result<()> {
    operator.wait(operator.admin().delete_acls(&[AclFilter::exactly(&acl(operation))]))?.remove(0)?;
    Ok(())
}

#[test]
fn acl_resource_supports_create_import_update_drift_and_delete() -> Result<()> {
    step("create, update and import");
    let fixture = ProviderFixture::new()?;
    fixture.applies(&config(r#""Write""#), "1 added, 0 changed, 0 destroyed")?;
    // The id format of the other provider's documentation, without encoding, and this provider's with several
    // operations.
    fixture.imports("lockgate_acl.it", "User:CN=a|b|10.0.0.1|Write|Allow|Topic|orders|Prefixed")?;
    fixture.plans_nothing()?;
    let second = config(r#""Read", "Describe""#);
    fixture.applies(&second, "0 added, 1 changed, 0 destroyed")?;
    fixture.imports("lockgate_acl.it", "User:CN=a%7Cb|10.0.0.1|Read,Describe|Allow|Topic|orders|Prefixed")?;
    fixture.plans_nothing()?;
    fixture.run(&["state", "rm", "lockgate_acl.it"])?.succeeded()?;
    let ambiguous = "User:x|*|Read|Allow|Topic|*|Read|Allow|Topic|t|Literal";
    fixture.run(&["import", "lockgate_acl.it", ambiguous])?.refused(ErrorCount(1), "can be read in 2 ways")?;
    fixture
        .run(&["import", "lockgate_acl.it", "User:CN=a|b|10.0.0.1|Describe,Read|Allow|Topic|orders|Prefixed"])?
        .succeeded()?;

    step("correct drift");
    create(&fixture.operator, AclOperation::Alter)?;
    fixture.plans_nothing()?;
    fixture.drifts("0 to add, 1 to change, 0 to destroy", "an operation gone", |o| delete(o, AclOperation::Read))?;
    fixture.drifts("1 to add, 0 to change, 0 to destroy", "all operations gone", |o| {
        delete(o, AclOperation::Read)?;
        delete(o, AclOperation::Describe)
    })?;

    step("replace");
    fixture.replaces(
        &second,
        &[
            ("CN=a|b", "CN=b"),
            ("10.0.0.1", "*"),
            ("\"Topic\"", "\"TransactionalId\""),
            ("orders", "payments"),
            ("Prefixed", "Literal"),
            ("Allow", "Deny"),
        ],
    )?;

    step("destroy");
    fixture.destroys(1)?;
    let filter = AclFilter { principal: Some(PRINCIPAL.to_owned()), ..AclFilter::default() };
    let left = fixture.operator.wait(fixture.operator.admin().list_acls(&filter))?;
    ensure!(left == [acl(AclOperation::Alter)], "{left:?}");
    Ok(())
}

#[test]
fn acl_of_a_group_can_only_allow() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let allowed = config(r#""Read""#).replace(PRINCIPAL, "Group:people:ops");
    fixture.applies(&allowed, "1 added, 0 changed, 0 destroyed")?;
    fixture.configure(&allowed.replace("Allow", "Deny"))?;
    fixture.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), "can only allow")?;
    Ok(())
}

#[test]
fn deny_without_effect_fails_the_plan_and_an_existing_one_can_be_destroyed() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let deny = config(r#""Read""#).replace("Allow", "Deny");
    let for_super_user = deny.replace(PRINCIPAL, "User:admin");
    for (config, reason) in
        [(&deny.replace("orders", "orders-*"), "denies nothing. The *"), (&for_super_user, "super_users")]
    {
        fixture.configure(config)?;
        let plan = fixture.run(&["plan"])?;
        plan.refused(ErrorCount(1), "Deny without effect")?;
        plan.includes(reason)?;
    }

    let existing =
        Acl { principal: "User:admin".to_owned(), permission: AclPermission::Deny, ..acl(AclOperation::Read) };
    fixture.operator.wait(fixture.operator.admin().create_acls(&[existing]))?.remove(0)?;
    fixture.run(&["import", "lockgate_acl.it", "User:admin|10.0.0.1|Read|Deny|Topic|orders|Prefixed"])?.succeeded()?;
    fixture.destroys(1)
}
