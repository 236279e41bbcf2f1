//! Client quotas: rates of users, client ids and addresses.

use std::collections::BTreeMap;
use std::fmt;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use kafka_protocol::protocol::StrBytes;
use serde::Serialize;

use super::client::{Admin, AlterMode, Api};
use super::names::str_bytes;
use crate::error::{Result, check_code};

/// Names a user, a client id or an address. `Default` stands for all that have no quota of their own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaName {
    Default,
    Named(String),
}

/// The clients that a quota applies to: an IP address, or a user, a client id or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct QuotaEntity {
    pub user: Option<QuotaName>,
    pub client_id: Option<QuotaName>,
    pub ip: Option<QuotaName>,
}

/// One part of a [`QuotaEntity`] in the form of the protocol.
struct EntityPart<'a> {
    /// `user`, `client-id` or `ip`.
    kind: &'static str,
    /// `None` for [`QuotaName::Default`].
    name: Option<&'a str>,
}

impl QuotaEntity {
    const USER: &str = "user";
    const CLIENT_ID: &str = "client-id";
    const IP: &str = "ip";

    fn parts(&self) -> impl Iterator<Item = EntityPart<'_>> {
        let user = self.user.as_ref().map(|user| EntityPart { kind: Self::USER, name: user.named() });
        let client_id = self.client_id.as_ref().map(|id| EntityPart { kind: Self::CLIENT_ID, name: id.named() });
        let ip = self.ip.as_ref().map(|ip| EntityPart { kind: Self::IP, name: ip.named() });
        [user, client_id, ip].into_iter().flatten()
    }

    /// Builds an entity from the kind and the name of each part in a response. Logs a warning and returns `None` if this
    /// client does not know one of the kinds.
    fn from_parts(parts: impl Iterator<Item = (StrBytes, Option<StrBytes>)>) -> Option<Self> {
        let mut entity = Self::default();
        for (kind, name) in parts {
            let field = match kind.as_str() {
                Self::USER => &mut entity.user,
                Self::CLIENT_ID => &mut entity.client_id,
                Self::IP => &mut entity.ip,
                _ => {
                    tracing::warn!(kind = kind.as_str(), "quota of an unknown kind left out");
                    return None;
                }
            };
            *field = Some(name.map_or(QuotaName::Default, |name| QuotaName::Named(name.to_string())));
        }
        Some(entity)
    }
}

impl QuotaName {
    fn named(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, EntityPart { kind, name }) in self.parts().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{kind}={}", name.unwrap_or("<default>"))?;
        }
        Ok(())
    }
}

/// An entity and its rates, by Kafka's keys (`producer_byte_rate`, …).
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Quota {
    pub entity: QuotaEntity,
    pub values: BTreeMap<String, f64>,
}

/// Changes to one entity; `None` removes a key, and keys that are not named stay as they are.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaAlteration {
    pub entity: QuotaEntity,
    pub changes: BTreeMap<String, Option<f64>>,
}

const DESCRIBE: Api = Api::repeatable("DescribeClientQuotas", 0..=1);
const ALTER: Api = Api::not_repeatable("AlterClientQuotas", 0..=1);

const MATCH_EXACT_NAME: i8 = 0;
const MATCH_DEFAULT_NAME: i8 = 1;

/// Whether a filter matches entities that have further parts (user, client id, IP address).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaMatch {
    /// An entity has no other parts than the filter.
    Exact,
    /// An entity may have other parts, so an empty filter matches all entities.
    Partial,
}

impl Admin {
    /// The sorted quotas of the entities that have all parts of the filter.
    pub async fn list_quotas(&self, filter: &QuotaEntity, matching: QuotaMatch) -> Result<Vec<Quota>> {
        let components = filter.parts().map(|EntityPart { kind, name }| {
            ComponentData::default()
                .with_entity_type(StrBytes::from_static_str(kind))
                .with_match_type(if name.is_some() { MATCH_EXACT_NAME } else { MATCH_DEFAULT_NAME })
                .with_match(name.map(str_bytes))
        });
        let request = DescribeClientQuotasRequest::default()
            .with_components(components.collect())
            .with_strict(matching == QuotaMatch::Exact);

        let response = self.call(DESCRIBE, &request).await?;
        check_code(response.error_code, response.error_message)?;

        let mut quotas = Vec::new();
        for entry in response.entries.unwrap_or_default() {
            let parts = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
            let Some(entity) = QuotaEntity::from_parts(parts) else { continue };
            let values = entry.values.into_iter().map(|value| (value.key.to_string(), value.value)).collect();
            quotas.push(Quota { entity, values });
        }
        quotas.sort_by(|a, b| a.entity.cmp(&b.entity));
        Ok(quotas)
    }

    /// Sets and removes rates.
    pub async fn alter_quotas(
        &self,
        alterations: &[QuotaAlteration],
        mode: AlterMode,
    ) -> Result<Vec<(QuotaEntity, Result<()>)>> {
        let entries = alterations.iter().map(QuotaAlteration::to_entry).collect();
        let request = AlterClientQuotasRequest::default()
            .with_entries(entries)
            .with_validate_only(mode == AlterMode::ValidateOnly);
        let response = self.call(ALTER, &request).await?;

        let mut results = Vec::new();
        for entry in response.entries {
            let parts = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
            let Some(entity) = QuotaEntity::from_parts(parts) else { continue };
            results.push((entity, check_code(entry.error_code, entry.error_message)));
        }
        Ok(results)
    }
}

impl QuotaAlteration {
    fn to_entry(&self) -> EntryData {
        let entity = self.entity.parts().map(|EntityPart { kind, name }| {
            EntityData::default()
                .with_entity_type(StrBytes::from_static_str(kind))
                .with_entity_name(name.map(str_bytes))
        });
        let changes = self.changes.iter().map(|(key, value)| {
            OpData::default()
                .with_key(str_bytes(key))
                .with_value(value.unwrap_or_default())
                .with_remove(value.is_none())
        });
        EntryData::default().with_entity(entity.collect()).with_ops(changes.collect())
    }
}
