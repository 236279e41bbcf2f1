//! Exports mirrors to `mirrors.tf`. Their secrets cannot be read, so Terraform variables provide them for new mirrors.

use lockgate_common::hcl::{HclExpression, quoted};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::page::ExportFile;
use crate::admin::{MirrorState, MirrorStatus};
use crate::{Admin, Result};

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

    let mut resources = Vec::new();
    for mirror in export.value_or_note("the mirrors", admin.list_mirrors().await)?.unwrap_or_default() {
        if matches!(mirror.state, MirrorState::Mirroring | MirrorState::Paused) {
            resources.push((mirror.name.clone(), attributes(&mirror)));
        } else {
            let state = mirror.state.name();
            export.left_out.push(format!("mirror {}: it is {state}, and a new one would copy again.", mirror.name));
        }
    }

    export.preamble = Some(PREAMBLE);
    let kept_when_empty = ["topics", "tls", "deletion_protection"];
    export.add_resources("lockgate_mirror", resources, &kept_when_empty);
    for mirror in &mut export.blocks {
        add_secrets(&mut mirror.block.attributes, &mirror.id);
    }
    Ok(export)
}

/// The mirror's settings under the provider's names. Attributes that are null are not written.
fn attributes(MirrorStatus { name, spec, .. }: &MirrorStatus) -> Value {
    let mut attributes = json!(spec);
    attributes["name"] = json!(name);
    attributes["stop_at"] = json!(spec.stop_at_ms.and_then(rfc3339));
    attributes["stop_at_ms"] = Value::Null;

    let source = &spec.source;
    if let Some(tls) = &source.tls {
        attributes["source"]["tls"] = json!({"ca_pem": tls.ca_certificate, "client_cert_pem": tls.client_certificate});
    }

    if let Some(sasl) = &source.sasl {
        let login = &mut attributes["source"]["sasl"];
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
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time_ms) * 1_000_000).ok()?;
    time.format(&Rfc3339).ok()
}

/// Adds the password to `source.sasl` and the client key to `source.tls`, as lookups in the variables of [`PREAMBLE`].
fn add_secrets(attributes: &mut [(String, HclExpression)], mirror: &str) {
    for (name, value) in attributes {
        let HclExpression::Object(inner) = value else { continue };
        let lookup = |variable| HclExpression::Bare(format!("lookup(var.{variable}, {}, null)", quoted(mirror)));
        match name.as_str() {
            "source" => add_secrets(inner, mirror),
            "sasl" => inner.push(("password_wo".to_owned(), lookup("mirror_passwords"))),
            "tls" if inner.iter().any(|(name, _)| name == "client_cert_pem") => {
                inner.push(("client_key_wo".to_owned(), lookup("mirror_client_keys")));
            }
            _ => {}
        }
    }
}
