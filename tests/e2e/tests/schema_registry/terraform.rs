//! `lockgate_schema`, and the export of a registry.

use anyhow::Result;
use lockgate_harness::arguments::{BrokerIndex, Brokers, ErrorCount};
use lockgate_harness::command::stdout_of;
use lockgate_harness::operator::admin_login;
use lockgate_harness::step;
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
    step("create the schemas");
    let fixture = Fixture::start(Brokers(1), "")?;
    let admin = fixture.admin(BrokerIndex(0))?;
    let mut terraform = Terraform::new(CONFIG)?;
    terraform.set("LOCKGATE_CLUSTER", &fixture.cluster_url());
    terraform.apply()?.includes("2 added")?;

    step("plan equivalent, invalid and incompatible schemas");
    terraform.write("main.tf", &CONFIG.replace("{ Money", "{ /* net */ .Money"))?;
    terraform.plans_nothing()?;
    terraform.write("main.tf", &CONFIG.replace("int64 cents", "int65 cents"))?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "int65")?;
    let incompatible = CONFIG.replace("Money price", "string price");
    terraform.write("main.tf", &incompatible)?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "Order.price: field 1")?;
    terraform.write("main.tf", &incompatible.replace("FULL", "NONE"))?;
    terraform.plans("0 to add, 1 to change, 0 to destroy")?;

    step("add versions");
    let extended = CONFIG.replace("cents = 1;", "cents = 1; string currency = 2;");
    terraform.write("main.tf", &extended)?;
    terraform.apply()?.includes("2 changed")?;
    assert_eq!(admin.get("/subjects/orders-value/versions/latest")?["references"][0]["version"], 2);
    fixture.lockgate("schema delete orders-value 2 --yes")?;
    terraform.apply()?.includes("1 changed")?;
    assert_eq!(admin.get("/subjects/orders-value/versions")?, json!([1, 3]));

    step("export");
    export(&fixture)?;

    step("destroy");
    terraform.run(&["destroy", "-auto-approve"])?.includes("is protected")?;
    terraform.write("main.tf", &extended.replace("= true", "= false"))?;
    terraform.apply()?;
    terraform.run(&["destroy", "-auto-approve"])?.succeeded()?;
    assert_eq!(admin.get("/subjects")?, json!([]));

    existing_subject(&fixture, &terraform)
}

/// Takes over a subject that has a level, goes back to an older version, and replaces and destroys it with incompatible schemas.
fn existing_subject(fixture: &Fixture, terraform: &Terraform) -> Result<()> {
    step("take over an existing subject");
    let admin = fixture.admin(BrokerIndex(0))?;
    let configure = |kind: &str, more: &str| {
        let attributes =
            format!("subject = \"count\"\nschema = jsonencode(\"{kind}\")\ndeletion_protection = false\n{more}");
        terraform.write("main.tf", &format!("resource \"lockgate_schema\" \"count\" {{\n{attributes}\n}}"))
    };

    admin.send("POST /subjects/count/versions", &json!({"schema": "\"int\""}))?;
    admin.send("PUT /config/count", &json!({"compatibility": "FULL", "normalize": true}))?;
    configure("long", "")?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "compatibility level: FULL")?;
    configure("long", "compatibility = \"BACKWARD\"")?;
    terraform
        .plans("1 to add, 0 to change, 0 to destroy")?
        .includes("level FULL, which the apply changes to BACKWARD")?;
    configure("int", "")?;
    terraform.apply()?;
    terraform.plans_nothing()?;
    assert_eq!(admin.get("/config/count")?["compatibilityLevel"], "FULL");

    step("go back to an older version");
    configure("long", "compatibility = \"BACKWARD\"")?;
    assert!(!terraform.apply()?.flat().contains("older version"));
    configure("int", "")?;
    let warning = "it is version 1, and the latest version stays 2";
    terraform.apply()?.includes(warning)?;
    terraform.run(&["plan", "-detailed-exitcode"])?.succeeded()?.includes(warning)?;
    assert_eq!(admin.get("/config/count")?, json!({"normalize": true}));

    terraform.write("count.avsc", "\"int\"")?;
    for command in ["check", "register"] {
        let file = terraform.path().join("count.avsc");
        let output = fixture.command()?.args(["schema", command, "count", "--json"]).arg(file).output()?;
        let printed: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        assert!(printed["warnings"][0].as_str().is_some_and(|text| text.contains(warning)), "{printed}");
        assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(warning), "{output:?}");
    }

    step("replace and destroy with incompatible schemas");
    configure("string", "")?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "-replace=ADDRESS")?;
    terraform.run(&["apply", "-auto-approve", "-replace=lockgate_schema.count"])?.succeeded()?;
    assert_eq!(admin.get("/subjects/count/versions")?, json!([3]));
    configure("boolean", "")?;
    terraform.run(&["destroy", "-auto-approve"])?.succeeded()?;
    assert_eq!(admin.get("/subjects")?, json!([]));
    Ok(())
}

/// Reads the registry by its URL, as that of another cluster would be.
fn export(fixture: &Fixture) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let broker = &fixture.cluster.brokers[0];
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
    assert!(!std::fs::read_to_string(terraform.path().join("imports.tf"))?.contains("_schemas"));
    terraform.run(&["fmt", "-check"])?.succeeded()?;
    terraform.apply()?.includes("2 imported, 0 added, 0 changed, 0 destroyed")
}
