//! The attributes of `lockgate_quota`: its entity and its rates.

use std::collections::BTreeMap;

use lockgate_client::admin::{QuotaEntity, QuotaName};
use lockgate_tfplugin::{Field, Number, model};

use super::import_id;
use crate::ownership::ObjectNames;

/// A rate that can be limited. Its attribute has the name of Kafka's key.
pub(super) struct QuotaRate {
    pub(super) name: &'static str,
    description: &'static str,
    pub(super) allowed_values_in_messages: &'static str,
    /// `None` where fractions are allowed.
    pub(super) largest_whole_number: Option<i64>,
    /// Whether it limits IP addresses, and not users and client ids.
    pub(super) is_for_ip: bool,
}

pub(super) static RATES: [QuotaRate; 5] = [
    QuotaRate {
        name: "producer_byte_rate",
        description: "Bytes per second that may be produced to all brokers together.",
        allowed_values_in_messages: "a whole number of bytes per second from 1",
        largest_whole_number: Some(i64::MAX),
        is_for_ip: false,
    },
    QuotaRate {
        name: "consumer_byte_rate",
        description: "Bytes per second that may be fetched from all brokers together.",
        allowed_values_in_messages: "a whole number of bytes per second from 1",
        largest_whole_number: Some(i64::MAX),
        is_for_ip: false,
    },
    QuotaRate {
        name: "request_percentage",
        description: "Time that requests may take on all brokers together, in percent of one core.",
        allowed_values_in_messages: "a number above 0",
        largest_whole_number: None,
        is_for_ip: false,
    },
    QuotaRate {
        name: "controller_mutation_rate",
        description: "Partitions per second that may be created or deleted.",
        allowed_values_in_messages: "a number above 0",
        largest_whole_number: None,
        is_for_ip: false,
    },
    QuotaRate {
        name: "connection_creation_rate",
        description: "Connections per second that an IP address may open to all brokers together. Only with `ip`.",
        allowed_values_in_messages: "a whole number of connections per second from 1 to 2147483647",
        largest_whole_number: Some(i32::MAX as i64),
        is_for_ip: true,
    },
];

model! {
    /// Serves the resource, and each quota that the data source lists.
    pub(crate) struct QuotaModel {
        user: Field<String>,
        client_id: Field<String>,
        ip: Field<String>,
        producer_byte_rate: Field<Number>,
        consumer_byte_rate: Field<Number>,
        request_percentage: Field<Number>,
        controller_mutation_rate: Field<Number>,
        connection_creation_rate: Field<Number>,
    }
}

/// Names and descriptions of the rates, for the schemas of resource and data source.
pub(crate) fn rate_descriptions() -> impl Iterator<Item = (&'static str, &'static str)> {
    RATES.iter().map(|rate| (rate.name, rate.description))
}

impl QuotaModel {
    /// A quota without rates.
    pub(crate) fn for_entity(entity: &QuotaEntity) -> Self {
        let part = |name: &Option<QuotaName>| name.as_ref().map(import_id::text).into();
        Self { user: part(&entity.user), client_id: part(&entity.client_id), ip: part(&entity.ip), ..Self::default() }
    }

    pub(super) fn entity(&self) -> QuotaEntity {
        entity_of(&self.user, &self.client_id, &self.ip)
    }

    /// Pairs each entry of [`RATES`] with its attribute.
    pub(super) fn rates(&self) -> [(&'static QuotaRate, &Field<Number>); 5] {
        let [producer, consumer, request, mutation, connection] = &RATES;
        [
            (producer, &self.producer_byte_rate),
            (consumer, &self.consumer_byte_rate),
            (request, &self.request_percentage),
            (mutation, &self.controller_mutation_rate),
            (connection, &self.connection_creation_rate),
        ]
    }

    fn rates_mut(&mut self) -> [(&'static QuotaRate, &mut Field<Number>); 5] {
        let [producer, consumer, request, mutation, connection] = &RATES;
        [
            (producer, &mut self.producer_byte_rate),
            (consumer, &mut self.consumer_byte_rate),
            (request, &mut self.request_percentage),
            (mutation, &mut self.controller_mutation_rate),
            (connection, &mut self.connection_creation_rate),
        ]
    }

    pub(super) fn has_rates(&self) -> bool {
        self.rates().iter().any(|(_, field)| !field.is_null())
    }

    /// The names under which [`crate::ownership`] tracks the rates that are set. Empty while the entity is unknown.
    pub(super) fn object_names(&self) -> ObjectNames {
        if [&self.user, &self.client_id, &self.ip].iter().any(|part| part.is_unknown()) {
            return ObjectNames::new();
        }

        let configured_rates = self.rates().into_iter().filter(|(_, field)| !field.is_null());
        configured_rates.map(|(rate, _)| object_name(&self.entity(), rate.name)).collect()
    }

    pub(super) fn without_rates(mut self, object_names: &ObjectNames) -> Self {
        let entity = self.entity();
        for (rate, field) in self.rates_mut() {
            if object_names.contains(&object_name(&entity, rate.name)) {
                *field = Field::Null;
            }
        }
        self
    }

    pub(crate) fn set_rates(&mut self, values: &BTreeMap<String, f64>) {
        for (rate, field) in self.rates_mut() {
            *field = values.get(rate.name).copied().into();
        }
    }

    /// Updates the rates in `scope` with the cluster's values. Returns `None` if the cluster has none of those rates.
    pub(super) fn refreshed(mut self, cluster_rates: &BTreeMap<String, f64>, scope: RefreshScope) -> Option<Self> {
        for (rate, field) in self.rates_mut() {
            if scope == RefreshScope::OwnRates && field.is_null() {
                continue;
            }

            let cluster_value = cluster_rates.get(rate.name).copied();
            // An equal value keeps its spelling: a configured number may have more digits than the broker's float.
            if rate_value(field) != cluster_value {
                *field = cluster_value.into();
            }
        }
        if self.has_rates() { Some(self) } else { None }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RefreshScope {
    /// Only the rates that the state already has.
    OwnRates,
    /// Every rate, as an import needs.
    AllRates,
}

pub(super) struct RatePair<'a> {
    pub(super) name: &'static str,
    pub(super) before: &'a Field<Number>,
    pub(super) after: &'a Field<Number>,
}

/// Pairs the prior and the planned value of every rate, whether it changes or not.
pub(super) fn compare_rates<'a>(prior: &'a QuotaModel, planned: &'a QuotaModel) -> impl Iterator<Item = RatePair<'a>> {
    let pairs = prior.rates().into_iter().zip(planned.rates());
    pairs.map(|((rate, before), (_, after))| RatePair { name: rate.name, before, after })
}

pub(super) fn rate_value(field: &Field<Number>) -> Option<f64> {
    field.known().and_then(Number::as_f64)
}

pub(crate) fn entity_of(user: &Field<String>, client_id: &Field<String>, ip: &Field<String>) -> QuotaEntity {
    let part = |field: &Field<String>| field.as_str().map(import_id::name);
    QuotaEntity { user: part(user), client_id: part(client_id), ip: part(ip) }
}

pub(super) fn object_name(entity: &QuotaEntity, rate: &str) -> String {
    format!("quota {entity:?} {rate}")
}
