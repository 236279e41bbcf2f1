//! Checks quotas before they are stored, whether a client sends them or they are copied from another cluster.
//! The messages are Kafka's.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kafka_protocol::messages::alter_client_quotas_request::{EntryData, OpData};
use lockgate_catalog::quota::{EntityType, QuotaEntity, QuotaKey, QuotaValue};
use lockgate_catalog::{CatalogImage, CatalogRecord};
use lockgate_common::limits;

/// A value with at most this fractional part counts as a whole number.
const ROUNDING_TOLERANCE: f64 = 1e-6;

/// Parses the entity (user, client id or IP address) whose quotas the entry changes.
pub fn entity(entry: &EntryData) -> Result<QuotaEntity, String> {
    if entry.entity.is_empty() {
        return Err("Invalid empty client quota entity".to_owned());
    }

    let mut entity = BTreeMap::new();
    for part in &entry.entity {
        let kind = &*part.entity_type;
        let name = part.entity_name.as_deref();
        let Some(entity_type) = EntityType::parse(kind) else {
            return Err(format!("Unhandled client quota entity type: {kind}"));
        };
        let previous_name = entity.insert(entity_type, name.map(str::to_owned));
        if previous_name.is_some() {
            return Err(format!("Invalid client quota entity, duplicate entity entry {kind}"));
        }
        match name {
            Some("") => return Err(format!("Empty {kind} not supported")),
            Some(name) if name.len() > limits::QUOTA_NAME => {
                return Err(format!("The name of a {kind} must be at most {} bytes long", limits::QUOTA_NAME));
            }
            _ => {}
        }
    }

    if let Some(ip_name) = entity.get(&EntityType::Ip) {
        if entity.len() > 1 {
            let message = "Invalid quota entity combination, IP entity should not be combined with User or ClientId";
            return Err(message.to_owned());
        }
        // An entity without a name is the default for all addresses.
        if let Some(address) = ip_name
            && address.parse::<IpAddr>().is_err()
        {
            return Err(format!("{address} is not a valid IP or resolvable host."));
        }
    }
    Ok(QuotaEntity(entity))
}

/// The catalog records for those operations that change a quota of the entity.
pub fn records(image: &CatalogImage, entity: &QuotaEntity, ops: &[OpData]) -> Result<Vec<CatalogRecord>, String> {
    let mut seen_keys = BTreeSet::new();
    let mut records = Vec::new();
    for op in ops {
        let is_new_key = seen_keys.insert(&*op.key);
        if !is_new_key {
            return Err(format!("Duplicate quota key {} not updating quota for this entity {entity}", &*op.key));
        }

        let key = match QuotaKey::parse(&op.key) {
            Some(key) if applies_to(key, entity) => key,
            // Removing an unknown quota is not an error in Kafka.
            _ if op.remove => continue,
            _ => return Err(format!("Invalid configuration key {}", &*op.key)),
        };
        let value = if op.remove { None } else { Some(QuotaValue(check_value(key, op.value)?)) };

        let current_value = image.quotas.get(entity).and_then(|values| values.get(&key)).copied();
        if current_value != value {
            records.push(CatalogRecord::ClientQuota { entity: entity.clone(), key, value });
        }
    }
    Ok(records)
}

/// Addresses have only the connection quota, and other entities have the rest.
fn applies_to(key: QuotaKey, entity: &QuotaEntity) -> bool {
    let QuotaEntity(parts) = entity;
    if parts.contains_key(&EntityType::Ip) {
        key == QuotaKey::ConnectionCreationRate
    } else {
        key != QuotaKey::ConnectionCreationRate
    }
}

/// Kafka's checks: byte rates are longs, connections ints, the others doubles.
fn check_value(key: QuotaKey, value: f64) -> Result<f64, String> {
    let name = key.name();
    if value <= 0.0 {
        return Err(format!("Quota {name} must be greater than 0"));
    }

    let (largest, kind) = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => (i64::MAX as f64, "LONG"),
        QuotaKey::ConnectionCreationRate => (f64::from(i32::MAX), "INT"),
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => (f64::MAX, "DOUBLE"),
    };
    if value.is_nan() || value > largest {
        return Err(format!("Proposed value for {name} is too large for a {kind}."));
    }
    if kind != "DOUBLE" && value % 1.0 > ROUNDING_TOLERANCE {
        return Err(format!("{name} cannot be a fractional value."));
    }
    Ok(value)
}
