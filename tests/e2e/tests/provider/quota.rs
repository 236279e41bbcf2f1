//! `lockgate_quota`.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AlterMode, QuotaAlteration, QuotaEntity, QuotaMatch, QuotaName};
use lockgate_harness::operator::Operator;
use lockgate_harness::step;

use super::fixture::{ProviderFixture, map, only};

fn named(name: &str) -> Option<QuotaName> {
    Some(QuotaName::Named(name.to_owned()))
}

fn pair() -> QuotaEntity {
    QuotaEntity { user: Some(QuotaName::Default), client_id: named("reports, daily"), ip: None }
}

fn alice() -> QuotaEntity {
    QuotaEntity { user: named("alice"), ..QuotaEntity::default() }
}

fn address() -> QuotaEntity {
    QuotaEntity { ip: named("10.0.0.7"), ..QuotaEntity::default() }
}

fn alter(operator: &Operator, entity: QuotaEntity, changes: &[(&str, Option<f64>)]) -> Result<()> {
    let alteration = QuotaAlteration { entity, changes: map(changes) };
    only(operator.wait(operator.admin().alter_quotas(&[alteration], AlterMode::Apply))?)
}

fn rates(operator: &Operator, entity: &QuotaEntity) -> Result<Vec<(String, f64)>> {
    let found = operator.wait(operator.admin().list_quotas(entity, QuotaMatch::Exact))?;
    Ok(found.into_iter().flat_map(|quota| quota.values).collect())
}

fn quotas(of_pair: &str) -> String {
    format!(
        r#"
resource "lockgate_quota" "pair" {{
  user      = "<default>"
  client_id = "reports, daily"
  {of_pair}
}}

resource "lockgate_quota" "alice" {{
  user               = "alice"
  request_percentage = 12.1
}}

resource "lockgate_quota" "address" {{
  ip                       = "10.0.0.7"
  connection_creation_rate = 5
}}
"#
    )
}

#[test]
fn quota_resource_supports_create_import_update_drift_and_delete() -> Result<()> {
    step("create and import");
    let fixture = ProviderFixture::new()?;
    let operator = &fixture.operator;
    fixture.applies(
        &quotas("producer_byte_rate = 1000\n  consumer_byte_rate = 2000"),
        "3 added, 0 changed, 0 destroyed",
    )?;
    fixture.imports("lockgate_quota.pair", "user=<default>,client-id=reports%2C daily")?;
    fixture.imports("lockgate_quota.alice", "user=alice")?;
    fixture.imports("lockgate_quota.address", "ip=10.0.0.7")?;
    fixture.plans_nothing()?;
    fixture.finds_no_drift()?;
    fixture.run(&["state", "rm", "lockgate_quota.alice"])?.succeeded()?;
    fixture.run(&["import", "lockgate_quota.alice", "alice"])?.includes("is not a valid quota id")?;
    fixture.run(&["import", "lockgate_quota.alice", "user=alice"])?.succeeded()?;

    step("update");
    // An update in place removes a rate that is not in the configuration any more, and keeps one that was set
    // elsewhere.
    alter(operator, pair(), &[("controller_mutation_rate", Some(7.0))])?;
    let second = quotas("producer_byte_rate = 1500\n  request_percentage = 0.5");
    fixture.applies(&second, "0 added, 1 changed, 0 destroyed")?;
    let unmanaged = ("controller_mutation_rate".to_owned(), 7.0);
    let own = [("producer_byte_rate".to_owned(), 1500.0), ("request_percentage".to_owned(), 0.5)];
    ensure!(rates(operator, &pair())? == [&[unmanaged.clone()][..], &own].concat());
    alter(operator, pair(), &[("consumer_byte_rate", Some(9.0))])?;
    fixture.plans_nothing()?;

    step("correct drift");
    alter(operator, alice(), &[("request_percentage", Some(3.25))])?;
    alter(operator, address(), &[("connection_creation_rate", Some(6.0))])?;
    let output = fixture.drifts("0 to add, 3 to change, 0 to destroy", "each rate", |operator| {
        alter(operator, pair(), &[("producer_byte_rate", None), ("request_percentage", Some(0.75))])
    })?;
    for change in ["= 3.25 -> 12.1", "= 6 -> 5", "+ producer_byte_rate = 1500", "= 0.75 -> 0.5"] {
        output.includes(change)?;
    }
    fixture.drifts("1 to add, 0 to change, 0 to destroy", "removed by somebody else", |operator| {
        alter(operator, alice(), &[("request_percentage", None)])
    })?;

    step("replace");
    fixture
        .replaces(&second, &[("\"alice\"\n", "\"bob\"\n"), ("reports, daily", "reports"), ("10.0.0.7", "<default>")])?;

    step("destroy");
    fixture.destroys(3)?;
    ensure!(rates(operator, &pair())? == [("consumer_byte_rate".to_owned(), 9.0), unmanaged]);
    ensure!(rates(operator, &alice())?.is_empty() && rates(operator, &address())?.is_empty());
    Ok(())
}
