//! Exports quotas to `quotas.tf`.

use std::net::IpAddr;

use crate::Admin;
use crate::admin::{Quota, QuotaEntity, QuotaMatch, QuotaName};
use lockgate_common::hcl::labels;
use lockgate_common::hcl::{HclBlock, HclExpression, is_nfc};

use super::page::{ExportFile, ExportedResource};
use crate::Result;

const FILE: &str = "quotas.tf";
const RESOURCE_TYPE: &str = "lockgate_quota";
const DEFAULT_ENTITY_NAME: &str = "<default>";

/// The values that the provider accepts for a rate.
#[derive(Clone, Copy)]
enum RateRange {
    /// Whole numbers from 1 up to this bound, which is excluded.
    WholeBelow(f64),
    Positive,
}

/// The rates that the provider supports. As a float, `i64::MAX` rounds up to the first number that is too large.
const RATES: [(&str, RateRange); 5] = [
    ("producer_byte_rate", RateRange::WholeBelow(i64::MAX as f64)),
    ("consumer_byte_rate", RateRange::WholeBelow(i64::MAX as f64)),
    ("request_percentage", RateRange::Positive),
    ("controller_mutation_rate", RateRange::Positive),
    ("connection_creation_rate", RateRange::WholeBelow(i32::MAX as f64 + 1.0)),
];

pub async fn export_quotas(admin: &Admin) -> Result<ExportFile> {
    let mut export = ExportFile::new(FILE, "the quotas");
    let response = admin.list_quotas(&QuotaEntity::default(), QuotaMatch::Partial).await;
    let Some(quotas) = export.value_or_note("the quotas", response)? else { return Ok(export) };
    add_quotas(&mut export, quotas);
    Ok(export)
}

/// Adds a resource for each quota that the provider supports, and notes about the rest.
fn add_quotas(export: &mut ExportFile, quotas: Vec<Quota>) {
    let mut supported_quotas = Vec::new();
    for quota in quotas {
        export.left_out.extend(omission_notes(&quota));
        if is_supported(&quota) {
            supported_quotas.push(quota);
        }
    }

    let label_texts: Vec<_> = supported_quotas.iter().map(|quota| label_text(&quota.entity)).collect();
    let unique_labels = labels(&label_texts);
    for (quota, label) in supported_quotas.into_iter().zip(unique_labels) {
        let id = import_id(&quota.entity);
        let block = HclBlock::resource(RESOURCE_TYPE, &label, attributes(&quota));
        export.blocks.push(ExportedResource { kind: RESOURCE_TYPE, label, id, block });
    }
}

/// The user, the client id or the address of an entity.
struct EntityPart<'a> {
    attribute: &'static str,
    import_id_key: &'static str,
    name: &'a QuotaName,
}

fn parts(entity: &QuotaEntity) -> Vec<EntityPart<'_>> {
    let mut parts = Vec::new();
    if let Some(name) = &entity.user {
        parts.push(EntityPart { attribute: "user", import_id_key: "user", name });
    }
    if let Some(name) = &entity.client_id {
        parts.push(EntityPart { attribute: "client_id", import_id_key: "client-id", name });
    }
    if let Some(name) = &entity.ip {
        parts.push(EntityPart { attribute: "ip", import_id_key: "ip", name });
    }
    parts
}

/// A name as the provider writes it.
fn text(name: &QuotaName) -> &str {
    match name {
        QuotaName::Default => DEFAULT_ENTITY_NAME,
        QuotaName::Named(name) => name,
    }
}

/// Why the provider does not support this entity. `None` if it does.
fn entity_problem(entity: &QuotaEntity) -> Option<&'static str> {
    for EntityPart { attribute, name, .. } in parts(entity) {
        let QuotaName::Named(name) = name else { continue };
        if name == DEFAULT_ENTITY_NAME {
            return Some("the provider reserves that name for the default");
        }
        if name.is_empty() {
            return Some("the name is empty");
        }
        if !is_nfc(name) {
            return Some("Terraform would change the name (NFC)");
        }
        if attribute == "ip" && name.parse::<IpAddr>().is_err() {
            return Some("the name is not an IP address");
        }
    }
    None
}

/// The values that the provider accepts for a rate. `None` if it does not know the rate.
fn range_of(key: &str) -> Option<RateRange> {
    RATES.iter().find(|(name, _)| *name == key).map(|(_, range)| *range)
}

/// Whether the provider supports a quota's entity and at least one of its rates.
fn is_supported(quota: &Quota) -> bool {
    let has_known_rate = quota.values.keys().any(|key| range_of(key).is_some());
    // An import reads every rate that the provider knows, so one invalid value rules out the whole quota.
    let has_invalid_rate =
        quota.values.iter().any(|(key, rate)| range_of(key).is_some_and(|range| !is_valid_rate(*rate, range)));
    entity_problem(&quota.entity).is_none() && has_known_rate && !has_invalid_rate
}

/// The notes about what is not exported of a quota. They end with the first one that rules out the whole quota.
fn omission_notes(quota: &Quota) -> Vec<String> {
    let entity = &quota.entity;
    if let Some(problem) = entity_problem(entity) {
        return vec![format!("the quota of {entity}: {problem}.")];
    }

    let mut notes = Vec::new();
    for (key, rate) in &quota.values {
        let Some(range) = range_of(key) else {
            let problem = "the provider does not support this quota";
            notes.push(format!("{key} = {rate} of the quota of {entity}: {problem}."));
            continue;
        };
        if !is_valid_rate(*rate, range) {
            notes.push(format!("the quota of {entity}: the provider does not accept {key} = {rate}."));
            break;
        }
    }
    notes
}

fn is_valid_rate(rate: f64, range: RateRange) -> bool {
    match range {
        RateRange::WholeBelow(bound) => rate.fract() == 0.0 && (1.0..bound).contains(&rate),
        RateRange::Positive => rate > 0.0 && rate.is_finite(),
    }
}

fn attributes(quota: &Quota) -> Vec<(&'static str, HclExpression)> {
    let mut attributes = Vec::new();
    for part in parts(&quota.entity) {
        attributes.push((part.attribute, HclExpression::Text(text(part.name).to_owned())));
    }

    for (name, _) in RATES {
        let Some(rate) = quota.values.get(name) else { continue };
        // `{:.0}` prints a whole number exactly. `to_string` would round the last digits of a large one.
        let number = if rate.fract() == 0.0 { format!("{rate:.0}") } else { rate.to_string() };
        attributes.push((name, HclExpression::Bare(number)));
    }
    attributes
}

/// Text for the resource's label: `user alice client_id default`.
fn label_text(entity: &QuotaEntity) -> String {
    let mut words = Vec::new();
    for part in parts(entity) {
        words.push(part.attribute);
        words.push(match part.name {
            QuotaName::Default => "default",
            QuotaName::Named(name) => name,
        });
    }
    words.join(" ")
}

pub fn import_id(entity: &QuotaEntity) -> String {
    let mut pairs = Vec::new();
    for part in parts(entity) {
        let escaped = text(part.name).replace('%', "%25").replace(',', "%2C");
        pairs.push(format!("{}={escaped}", part.import_id_key));
    }
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Option<QuotaName> {
        Some(QuotaName::Named(name.to_owned()))
    }

    fn quota(entity: QuotaEntity, rates: &[(&str, f64)]) -> Quota {
        Quota { entity, values: rates.iter().map(|(key, rate)| ((*key).to_owned(), *rate)).collect() }
    }

    fn filled(quotas: Vec<Quota>) -> ExportFile {
        let mut page = ExportFile::new(FILE, "quotas");
        add_quotas(&mut page, quotas);
        page
    }

    #[test]
    fn export_writes_entities_and_rates() {
        let pair = QuotaEntity { user: named("CN=a,O=50%"), client_id: Some(QuotaName::Default), ip: None };
        let page = filled(vec![quota(pair, &[("request_percentage", 12.5), ("producer_byte_rate", 1e18)])]);
        let wanted = r#"resource "lockgate_quota" "user_CN_a_O_50_client_id_default" {
  user               = "CN=a,O=50%"
  client_id          = "<default>"
  producer_byte_rate = 1000000000000000000
  request_percentage = 12.5
}
"#;
        assert_eq!(page.blocks[0].block.to_string(), wanted);
        assert_eq!(page.blocks[0].id, "user=CN=a%2CO=50%25,client-id=<default>");
    }

    #[test]
    fn export_reports_unsupported_quotas() {
        let user = |name| QuotaEntity { user: named(name), ..QuotaEntity::default() };
        let host = QuotaEntity { ip: named("host.example"), ..QuotaEntity::default() };
        let page = filled(vec![
            quota(user("a"), &[("future_rate", 5.0)]),
            quota(user("b"), &[("future_rate", 5.0), ("consumer_byte_rate", 7.0)]),
            quota(user("c"), &[("consumer_byte_rate", i64::MAX as f64), ("request_percentage", 1.0)]),
            quota(user(DEFAULT_ENTITY_NAME), &[("consumer_byte_rate", 7.0)]),
            quota(host, &[("connection_creation_rate", 7.0)]),
        ]);
        let ids: Vec<_> = page.blocks.iter().map(|exported| exported.id.as_str()).collect();
        assert_eq!(ids, ["user=b"]);
        let wanted = [
            "future_rate = 5 of the quota of user=a: the provider does not support this quota.",
            "future_rate = 5 of the quota of user=b: the provider does not support this quota.",
            "the quota of user=c: the provider does not accept consumer_byte_rate = 9223372036854775807.",
            "the quota of user=<default>: the provider reserves that name for the default.",
            "the quota of ip=host.example: the name is not an IP address.",
        ];
        assert_eq!(page.left_out.len(), wanted.len());
        for (note, wanted) in page.left_out.iter().zip(wanted) {
            assert_eq!(note.split("= 9223").next(), wanted.split("= 9223").next());
        }
    }
}
