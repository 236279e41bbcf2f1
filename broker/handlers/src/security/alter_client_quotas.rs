//! AlterClientQuotas: sets and removes quotas in one catalog change. An entity with an error keeps its quotas; the others change.

use std::collections::BTreeSet;
use std::convert::Infallible;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::EntryData;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData as EntryResponse};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::Operation;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_common::limits;
use lockgate_services::Services;
use lockgate_services::access::quotas::{entity, records};

use crate::{RequestContext, RequestHandler};

/// The catalog records for one entry of the request, or why the entry is invalid.
type EntryChange = Result<Vec<CatalogRecord>, String>;

struct Plan {
    records: Vec<CatalogRecord>,
    /// For each entry of the request, whether it is valid.
    entry_results: Vec<Result<(), String>>,
}

impl Plan {
    fn new(changes: Vec<EntryChange>) -> Self {
        let mut records = Vec::new();
        let mut entry_results = Vec::with_capacity(changes.len());
        for change in changes {
            match change {
                Ok(entry_records) => {
                    records.extend(entry_records);
                    entry_results.push(Ok(()));
                }
                Err(message) => entry_results.push(Err(message)),
            }
        }
        Self { records, entry_results }
    }
}

impl RequestHandler for AlterClientQuotasRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> AlterClientQuotasResponse {
        let AuthorizedRequest { request, .. } = request;
        let catalog_change = services.cluster.catalog.change::<_, Infallible>(|image| {
            let plan = Plan::new(decide(image, &request.entries));
            let records_to_store = if request.validate_only { Vec::new() } else { plan.records.clone() };
            Ok((records_to_store, plan))
        });

        let entries = match catalog_change.await {
            Ok(Plan { records, entry_results }) => {
                if !request.validate_only {
                    services.clients.quotas.apply(&services.cluster.catalog.image());
                    audit_changes(context, &records);
                }

                let mut entries = Vec::with_capacity(entry_results.len());
                for (entry, result) in request.entries.iter().zip(entry_results) {
                    let error = result.err().map(|message| (ResponseError::InvalidRequest, message));
                    entries.push(entry_response(entry, error));
                }
                entries
            }
            Err(ChangeError::Catalog(error)) => request
                .entries
                .iter()
                .map(|entry| entry_response(entry, Some((error.code(), error.to_string()))))
                .collect(),
        };
        AlterClientQuotasResponse::default().with_entries(entries)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> AlterClientQuotasResponse {
        let message = context.session.missing_right_on_cluster(Operation::AlterConfigs);
        let entries = request.entries.iter().map(|entry| entry_response(entry, Some((refusal.0, message.clone()))));
        AlterClientQuotasResponse::default().with_entries(entries.collect())
    }
}

/// Quota changes are audited, because a low quota can stop an application.
fn audit_changes(context: &RequestContext, records: &[CatalogRecord]) {
    for record in records {
        let CatalogRecord::ClientQuota { entity, key, value } = record else { continue };
        tracing::info!(
            target: "lockgate::audit",
            principal = ?context.session.principal.as_str(),
            host = %context.session.host,
            entity = ?entity.to_string(),
            key = key.name(),
            value = value.map(|value| value.0),
            "quota changed"
        );
    }
}

fn entry_response(entry: &EntryData, failure: Option<(ResponseError, String)>) -> EntryResponse {
    let entity = entry.entity.iter().map(|part| {
        EntityData::default().with_entity_type(part.entity_type.clone()).with_entity_name(part.entity_name.clone())
    });
    let entry_response = EntryResponse::default().with_entity(entity.collect()).with_error_message(None);
    match failure {
        None => entry_response,
        Some((error, message)) => entry_response.with_error_code(error.code()).with_error_message(Some(message.into())),
    }
}

/// The catalog records of each entry, or its error.
fn decide(image: &CatalogImage, entries: &[EntryData]) -> Vec<EntryChange> {
    let mut seen = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for entry in entries {
        let parts: EntityParts = parts(entry);
        let is_first_mention = seen.insert(parts.clone());
        if !is_first_mention {
            duplicates.insert(parts);
        }
    }

    let mut entities_left = limits::QUOTA_ENTITIES.saturating_sub(image.quotas.len());
    entries.iter().map(|entry| decide_entry(image, entry, &duplicates, &mut entities_left)).collect()
}

/// `entities_left` is how many more entities may get quotas. An entry that adds one decrements it.
fn decide_entry(
    image: &CatalogImage,
    entry: &EntryData,
    duplicates: &BTreeSet<EntityParts>,
    entities_left: &mut usize,
) -> EntryChange {
    let entity = entity(entry)?;
    if duplicates.contains(&parts(entry)) {
        return Err(format!("Ignoring duplicate entity {entity}"));
    }

    let records = records(image, &entity, &entry.ops)?;
    let adds_entity = !image.quotas.contains_key(&entity) && !records.is_empty();
    if adds_entity {
        if *entities_left == 0 {
            return Err(format!("Quota limit reached: there can be at most {} quotas.", limits::QUOTA_ENTITIES));
        }
        *entities_left -= 1;
    }
    Ok(records)
}

/// The types and names that identify an entity, in any order. A name of `None` means the default of that type.
type EntityParts = BTreeSet<(StrBytes, Option<StrBytes>)>;

fn parts(entry: &EntryData) -> EntityParts {
    entry.entity.iter().map(|part| (part.entity_type.clone(), part.entity_name.clone())).collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::alter_client_quotas_request::{EntityData, OpData};
    use lockgate_catalog::quota::QuotaKey;

    use super::*;

    fn text(text: &str) -> StrBytes {
        StrBytes::from_string(text.to_owned())
    }

    fn entry(entity: &[(&str, Option<&str>)], ops: &[(&str, Option<f64>)]) -> EntryData {
        let part = |(kind, name): &(&str, Option<&str>)| {
            EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
        };
        let op = |(key, value): &(&str, Option<f64>)| {
            OpData::default().with_key(text(key)).with_value(value.unwrap_or_default()).with_remove(value.is_none())
        };
        let entry = EntryData::default().with_entity(entity.iter().map(part).collect());
        entry.with_ops(ops.iter().map(op).collect())
    }

    fn apply(image: &mut CatalogImage, entries: &[EntryData]) {
        for change in decide(image, entries) {
            for record in &change.expect("valid") {
                image.apply(record);
            }
        }
    }

    #[test]
    fn quota_changes_survive_snapshot() {
        let mut image = CatalogImage::default();
        let alice = [("user", Some("alice")), ("client-id", None)];
        apply(&mut image, &[entry(&alice, &[("producer_byte_rate", Some(1e6)), ("request_percentage", Some(12.34))])]);
        apply(&mut image, &[entry(&alice, &[("producer_byte_rate", Some(2e6)), ("consumer_byte_rate", None)])]);
        let again = decide(&image, &[entry(&alice, &[("producer_byte_rate", Some(2e6)), ("nonsense", None)])]);
        assert_eq!(again, [Ok(Vec::new())], "unchanged quotas need no record");
        let values = image.quotas.values().next().expect("one entity");
        let expected = [(QuotaKey::ProducerByteRate, 2e6), (QuotaKey::RequestPercentage, 12.34)];
        assert_eq!(values.iter().map(|(key, value)| (*key, value.0)).collect::<Vec<_>>(), expected);
        let mut copy = CatalogImage::default();
        for record in image.snapshot() {
            let json = serde_json::to_vec(&record).expect("the record serializes");
            copy.apply(&serde_json::from_slice(&json).expect("the record deserializes"));
        }
        assert_eq!(copy.quotas, image.quotas);
        apply(&mut image, &[entry(&alice, &[("producer_byte_rate", None), ("request_percentage", None)])]);
        assert!(image.quotas.is_empty());
    }

    #[test]
    fn invalid_quotas_are_refused_with_kafkas_messages() {
        let rate = [("producer_byte_rate", Some(1.0))];
        let user = [("user", Some("u"))];
        let cases = [
            (entry(&[], &rate), "Invalid empty client quota entity"),
            (entry(&[("group", Some("g"))], &rate), "Unhandled client quota entity type: group"),
            (entry(&[("user", Some(""))], &rate), "Empty user not supported"),
            (entry(&[("user", Some("a")), ("user", None)], &rate), "duplicate entity entry user"),
            (entry(&[("ip", None), ("user", None)], &rate), "IP entity should not be combined"),
            (entry(&[("ip", Some("nowhere"))], &rate), "nowhere is not a valid IP"),
            (entry(&[("ip", None)], &rate), "Invalid configuration key producer_byte_rate"),
            (entry(&user, &[("connection_creation_rate", Some(1.0))]), "Invalid configuration key"),
            (entry(&user, &[("nonsense", Some(1.0))]), "Invalid configuration key nonsense"),
            (entry(&user, &[("producer_byte_rate", Some(0.0))]), "must be greater than 0"),
            (entry(&user, &[("producer_byte_rate", Some(1.5))]), "cannot be a fractional value"),
            (entry(&user, &[("producer_byte_rate", Some(1e19))]), "too large for a LONG"),
            (entry(&user, &[("request_percentage", Some(f64::NAN))]), "too large for a DOUBLE"),
            (entry(&[("ip", None)], &[("connection_creation_rate", Some(3e9))]), "too large for a INT"),
            (entry(&user, &[rate[0], rate[0]]), "Duplicate quota key producer_byte_rate"),
        ];
        for (entry, message) in cases {
            let change = decide(&CatalogImage::default(), std::slice::from_ref(&entry)).remove(0);
            let error = change.expect_err(message);
            assert!(error.contains(message), "{error:?} instead of {message:?}");
        }
    }

    #[test]
    fn invalid_entity_does_not_affect_others() {
        let rate = [("consumer_byte_rate", Some(1000.0))];
        let entries = [
            entry(&[("user", Some("a"))], &rate),
            entry(&[("user", Some("b"))], &[("consumer_byte_rate", Some(-1.0))]),
            entry(&[("user", Some("c"))], &rate),
            entry(&[("user", Some("c"))], &rate),
        ];
        let changes = decide(&CatalogImage::default(), &entries);
        assert_eq!(changes.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, false, false]);
    }
}
