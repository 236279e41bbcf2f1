//! `lockgate_schema`, and the export of a registry.

use anyhow::Result;
use lockgate_harness::command::stdout_of;
use lockgate_harness::operator::admin_login;
use lockgate_harness::terraform::Terraform;
use serde_json::json;

use super::fixture::Fixture;

const CONFIG: &str = r#"
resource "lockgate_schema" "money" {
  subject             = "shared/money.proto"
  type                = "PROTOBUF"
  schema              = "syntax = 'proto3'; message Money { int64 cents = 1; }"
  deletion_protection = true
}

resource "lockgate_schema" "order" {
  subject             = "orders-value"
  type                = "PROTOBUF"
  schema              = "syntax = 'proto3'; import 'money.proto'; message Order { Money price = 1; }"
  references          = [{ name = "money.proto", subject = lockgate_schema.money.subject, version = lockgate_schema.money.version }]
  compatibility       = "FULL"
  deletion_protection = true
}
"#;

#[test]
fn schemas_are_planned_changed_exported_and_deleted() -> Result<()> {
    let fixture = Fixture::start(1, "")?;
    let admin = fixture.admin(0)?;
    let mut terraform = Terraform::new(CONFIG)?;
    terraform.set("LOCKGATE_CLUSTER", &fixture.cluster_url());
    terraform.apply()?.includes("2 added")?;

    terraform.write("main.tf", &CONFIG.replace("{ Money", "{ /* net */ .Money"))?;
    terraform.plans_nothing()?;
    terraform.write("main.tf", &CONFIG.replace("int64 cents", "int65 cents"))?;
    terraform.run(&["plan"])?.refused(1, "int65")?;
    let incompatible = CONFIG.replace("Money price", "string price");
    terraform.write("main.tf", &incompatible)?;
    terraform.run(&["plan"])?.refused(1, "Order.price: field 1")?;
    terraform.write("main.tf", &incompatible.replace("FULL", "NONE"))?;
    terraform.plans("0 to add, 1 to change, 0 to destroy")?;

    let extended = CONFIG.replace("cents = 1;", "cents = 1; string currency = 2;");
    terraform.write("main.tf", &extended)?;
    terraform.apply()?.includes("2 changed")?;
    assert_eq!(admin.get("/subjects/orders-value/versions/latest")?["references"][0]["version"], 2);
    fixture.lockgate("schema delete orders-value 2 --yes")?;
    terraform.apply()?.includes("1 changed")?;
    assert_eq!(admin.get("/subjects/orders-value/versions")?, json!([1, 3]));

    export(&fixture)?;

    terraform.run(&["destroy", "-auto-approve"])?.includes("is protected")?;
    terraform.write("main.tf", &extended.replace("= true", "= false"))?;
    terraform.apply()?;
    terraform.run(&["destroy", "-auto-approve"])?.succeeded()?;
    assert_eq!(admin.get("/subjects")?, json!([]));
    Ok(())
}

/// Reads the registry by its URL, as that of another cluster would be.
fn export(fixture: &Fixture) -> Result<()> {
    let (folder, broker) = (tempfile::tempdir()?, &fixture.cluster.brokers[0]);
    let mut export = fixture.command()?;
    export.args(["export", "terraform", "--force", "--schema-registry-url", &fixture.urls[0], "--output"]);
    export
        .env("LOCKGATE_SCHEMA_REGISTRY_USER_INFO", format!("admin:{}", admin_login(broker)?.password))
        .env("SSL_CERT_FILE", broker.ca_path());
    fixture.lockgate(&format!("export terraform --output {}", folder.path().display()))?;
    let terraform = Terraform::complete(&std::fs::read_to_string(folder.path().join("provider.tf"))?)?;
    terraform.remove("main.tf")?;
    stdout_of(export.arg(terraform.path()))?;
    assert_eq!(std::fs::read(folder.path().join("schemas.tf"))?, std::fs::read(terraform.path().join("schemas.tf"))?);
    terraform.run(&["fmt", "-check"])?.succeeded()?;
    terraform.apply()?.includes("3 imported, 0 added, 0 changed, 0 destroyed")
}
