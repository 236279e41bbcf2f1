//! Exports mirrors to `mirrors.tf`. Their secrets cannot be read, so Terraform variables provide them for new mirrors.

use lockgate_common::hcl::{HclExpression, quoted};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::page::ExportFile;
use crate::admin::{MirrorState, MirrorStatus};
use crate::{Admin, Result, with_sasl_plaintext};

const PREAMBLE: &str = r#"# An import needs no secrets. A cluster where these mirrors are created does: TF_VAR_mirror_passwords='{"NAME": "..."}'.
variable "mirror_passwords" {
  description = "Passwords at the sources, by the names of the mirrors"
  type        = map(string)
  default     = {}
  sensitive   = true
  ephemeral   = true
}

variable "mirror_client_keys" {
  description = "Keys of the client certificates, by the names of the mirrors"
  type        = map(string)
  default     = {}
  sensitive   = true
  ephemeral   = true
}
"#;

pub async fn export_mirrors(admin: &Admin) -> Result<ExportFile> {
    let mut export = ExportFile::new("mirrors.tf", "the mirrors that still read their sources");
    if !admin.is_lockgate().await? {
        return Ok(export);
    }

    let response = admin.list_mirrors().await;
    let mirrors = export.value_or_note("the mirrors", response)?.unwrap_or_default();

    let mut resources = Vec::new();
    for mirror in mirrors {
        if matches!(mirror.state, MirrorState::Mirroring | MirrorState::Paused) {
            resources.push((mirror.name.clone(), attributes(&mirror)));
        } else {
            let state = mirror.state.name();
            export.left_out.push(format!("mirror {}: it is {state}, and a new one would copy again.", mirror.name));
        }
    }

    export.preamble = Some(PREAMBLE);
    let kept_when_empty = ["topics", "groups", "tls", "deletion_protection"];
    export.add_resources("lockgate_mirror", resources, &kept_when_empty);
    for mirror in &mut export.blocks {
        add_secrets(&mut mirror.block.attributes, &mirror.id);
    }
    Ok(export)
}

/// The mirror's settings under the provider's names. Attributes that are null are not written.
fn attributes(MirrorStatus { name, spec, no_groups, .. }: &MirrorStatus) -> Value {
    // Most attributes have the names of the spec's fields. Start with those, and then rename or convert the others.
    let mut attributes = json!(spec);
    attributes["name"] = json!(name);
    attributes["stop_at"] = json!(spec.stop_at_ms.and_then(rfc3339));
    attributes["stop_at_ms"] = Value::Null;
    if spec.groups.is_empty() && !no_groups {
        attributes["groups"] = Value::Null;
    }

    let source = &spec.source;
    if let Some(tls) = &source.tls {
        attributes["source"]["tls"] = json!({"ca_pem": tls.ca_certificate, "client_cert_pem": tls.client_certificate});
    }

    if source.sasl.is_some() && source.tls.is_none() {
        attributes["source"]["bootstrap_servers"] = json!(with_sasl_plaintext(&source.bootstrap_servers));
    }

    if let Some(sasl) = &source.sasl {
        let login = &mut attributes["source"]["sasl"];
        // Rename the field: `take` leaves null under the old name.
        login["token_endpoint_ca_pem"] = login["token_endpoint_ca_certificate"].take();

        // Omit the provider's default, to match the imported state, which has no value for it.
        let default_mechanism = if sasl.token_endpoint.is_some() { "OAUTHBEARER" } else { "SCRAM-SHA-512" };
        if sasl.mechanism == default_mechanism {
            login["mechanism"] = Value::Null;
        }
    }
    attributes
}

fn rfc3339(time_ms: i64) -> Option<String> {
    const NANOS_PER_MILLI: i128 = 1_000_000;
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time_ms) * NANOS_PER_MILLI).ok()?;
    time.format(&Rfc3339).ok()
}

/// Adds the password to `source.sasl` and the client key to `source.tls`, as lookups in the variables of [`PREAMBLE`].
fn add_secrets(attributes: &mut [(String, HclExpression)], mirror: &str) {
    for (name, value) in attributes {
        let HclExpression::Object(fields) = value else { continue };
        match name.as_str() {
            "source" => add_secrets(fields, mirror),
            "sasl" => fields.push(("password_wo".to_owned(), secret_lookup("mirror_passwords", mirror))),
            "tls" if fields.iter().any(|(field, _)| field == "client_cert_pem") => {
                fields.push(("client_key_wo".to_owned(), secret_lookup("mirror_client_keys", mirror)));
            }
            _ => {}
        }
    }
}

fn secret_lookup(variable: &str, mirror: &str) -> HclExpression {
    HclExpression::Bare(format!("lookup(var.{variable}, {}, null)", quoted(mirror)))
}
