//! Import blocks with `-generate-config-out`: existing objects become a configuration without changes.

use anyhow::Result;
use lockgate_client::admin::{AclOperation, AclResourceType, AlterMode, QuotaAlteration, QuotaEntity, QuotaName};
use lockgate_harness::arguments::Partitions;

use super::PASSWORD;
use super::fixture::{ProviderFixture, map, only};

const IMPORTS: &str = r#"
import {
  to = lockgate_topic.legacy
  id = "legacy"
}

import {
  to = lockgate_user.bob
  id = "bob"
}

import {
  to = lockgate_acl.bob
  id = local.acl_id
}

# OpenTofu 1.11 cannot call a provider's function in an import block.
locals {
  acl_id = provider::lockgate::acl_id("User:bob", "*", ["Read", "Describe"], "Allow", "Topic", "leg", "Prefixed")
}

import {
  to = lockgate_quota.bob
  id = "user=bob,client-id=<default>"
}
"#;

#[test]
fn generated_configuration_imports_existing_objects_without_changes() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let operator = &fixture.operator;
    operator.create_topic("legacy", Partitions(2), &[("cleanup.policy", "compact")])?;
    operator.create_user("bob", PASSWORD)?;
    operator.allow("bob", AclResourceType::Topic, "leg", &[AclOperation::Read, AclOperation::Describe])?;
    let user = Some(QuotaName::Named("bob".to_owned()));
    let entity = QuotaEntity { user, client_id: Some(QuotaName::Default), ip: None };
    let changes = map(&[("request_percentage", Some(12.1)), ("consumer_byte_rate", Some(1e6))]);
    only(operator.wait(operator.admin().alter_quotas(&[QuotaAlteration { entity, changes }], AlterMode::Apply))?)?;

    fixture.write("import.tf", IMPORTS)?;
    let output = fixture.run(&["plan", "-generate-config-out=generated.tf"])?.succeeded()?;
    output.includes("Plan: 4 to import, 0 to add, 0 to change, 0 to destroy.")?;
    fixture.apply()?.includes("4 imported, 0 added, 0 changed, 0 destroyed")?;
    fixture.plans_nothing()
}
