//! DescribeClientQuotas: the quotas of all entities that match a filter.
//!
//! A filter has one component for each [`EntityType`] that a [`QuotaEntity`] must have.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::quota::{EntityType, QuotaEntity, QuotaValues};
use lockgate_services::Services;

use crate::{RequestContext, RequestHandler};

const MATCH_TYPE_EXACT: i8 = 0;
const MATCH_TYPE_DEFAULT: i8 = 1;
const MATCH_TYPE_SPECIFIED: i8 = 2;

impl RequestHandler for DescribeClientQuotasRequest {
    async fn handle(
        _: &Services,
        _: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeClientQuotasResponse {
        let AuthorizedRequest { request, access, .. } = request;
        match QuotaFilter::new(&request.components, request.strict) {
            Ok(filter) => {
                let entries = access
                    .image()
                    .quotas
                    .iter()
                    .filter(|(entity, _)| filter.matches(entity))
                    .map(|(entity, values)| entry(entity, values));
                DescribeClientQuotasResponse::default().with_error_message(None).with_entries(Some(entries.collect()))
            }
            Err((error, message)) => error_response(error, Some(message)),
        }
    }

    fn answer_bytes(_: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let AuthorizedRequest { request, access, .. } = request;
        let Ok(filter) = QuotaFilter::new(&request.components, request.strict) else { return 0 };

        let mut bytes = 0;
        for (entity, values) in access.image().quotas.iter().filter(|(entity, _)| filter.matches(entity)) {
            let names_bytes: usize = entity.0.values().flatten().map(String::len).sum();
            bytes += size_of::<EntryData>() + entity.0.len() * size_of::<EntityData>() + names_bytes;
            bytes += values.len() * size_of::<ValueData>();
        }
        bytes
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> DescribeClientQuotasResponse {
        error_response(refusal.0, Some(refusal.0.to_string()))
    }
}

fn error_response(error: ResponseError, message: Option<String>) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse::default()
        .with_error_code(error.code())
        .with_error_message(message.map(StrBytes::from_string))
        .with_entries(None)
}

fn entry(entity: &QuotaEntity, values: &QuotaValues) -> EntryData {
    let entity = entity.0.iter().map(|(kind, name)| {
        let name = name.clone().map(StrBytes::from_string);
        EntityData::default().with_entity_type(StrBytes::from_static_str(kind.name())).with_entity_name(name)
    });
    let values = values
        .iter()
        .map(|(key, value)| ValueData::default().with_key(StrBytes::from_static_str(key.name())).with_value(value.0));
    EntryData::default().with_entity(entity.collect()).with_values(values.collect())
}

/// The name that an entity must have for one of its types.
enum NameFilter {
    Name(String),
    /// Only the type's default, which has no name.
    Default,
    Any,
}

impl NameFilter {
    fn parse(component: &ComponentData) -> Result<Self, String> {
        match (component.match_type, component._match.as_deref()) {
            (MATCH_TYPE_EXACT, Some(name)) => Ok(Self::Name(name.to_owned())),
            (MATCH_TYPE_EXACT, None) => {
                Err("Request specified MATCH_TYPE_EXACT, but set match string to null.".to_owned())
            }
            (MATCH_TYPE_DEFAULT, None) => Ok(Self::Default),
            (MATCH_TYPE_SPECIFIED, None) => Ok(Self::Any),
            (code @ (MATCH_TYPE_DEFAULT | MATCH_TYPE_SPECIFIED), Some(_)) => {
                let name = if code == MATCH_TYPE_DEFAULT { "DEFAULT" } else { "SPECIFIED" };
                Err(format!("Request specified MATCH_TYPE_{name}, but also specified a match string."))
            }
            (code, _) => Err(format!("Unknown match type {code}")),
        }
    }

    fn matches(&self, name: Option<&str>) -> bool {
        match self {
            Self::Name(wanted_name) => name == Some(wanted_name.as_str()),
            Self::Default => name.is_none(),
            Self::Any => true,
        }
    }
}

struct QuotaFilter {
    wanted: BTreeMap<EntityType, NameFilter>,
    /// If set, an entity must have no types besides those in `wanted`.
    strict: bool,
}

impl QuotaFilter {
    /// Checks the filter in the same order and with the same messages as Kafka.
    fn new(components: &[ComponentData], strict: bool) -> Result<Self, (ResponseError, String)> {
        let invalid = |message: String| (ResponseError::InvalidRequest, message);
        let mut wanted = BTreeMap::new();
        for component in components {
            let name = &*component.entity_type;
            if name.is_empty() {
                return Err(invalid("Invalid empty entity type.".to_owned()));
            }
            let Some(kind) = EntityType::parse(name) else {
                return Err((ResponseError::UnsupportedVersion, format!("Unsupported entity type {name}")));
            };
            if wanted.contains_key(&kind) {
                return Err(invalid(format!("Entity type {name} cannot appear more than once in the filter.")));
            }
            wanted.insert(kind, NameFilter::parse(component).map_err(invalid)?);
        }

        if wanted.contains_key(&EntityType::Ip) && wanted.len() > 1 {
            let message = "Invalid entity filter component combination. IP filter component should not be used with \
                           user or clientId filter component.";
            return Err(invalid(message.to_owned()));
        }
        Ok(Self { wanted, strict })
    }

    fn matches(&self, entity: &QuotaEntity) -> bool {
        let QuotaEntity(name_by_type) = entity;
        if self.strict && name_by_type.len() != self.wanted.len() {
            return false;
        }
        self.wanted
            .iter()
            .all(|(kind, filter)| name_by_type.get(kind).is_some_and(|name| filter.matches(name.as_deref())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(kind: &str, match_type: i8, name: Option<&str>) -> ComponentData {
        let name = name.map(|name| StrBytes::from_string(name.to_owned()));
        let component = ComponentData::default().with_entity_type(StrBytes::from_string(kind.to_owned()));
        component.with_match_type(match_type).with_match(name)
    }

    fn entity(parts: &[(EntityType, Option<&str>)]) -> QuotaEntity {
        QuotaEntity(parts.iter().map(|(kind, name)| (*kind, name.map(str::to_owned))).collect())
    }

    const STRICT: bool = true;
    const LENIENT: bool = false;

    #[test]
    fn quota_filters_match_like_kafka() {
        use EntityType::*;
        let alice = entity(&[(User, Some("alice"))]);
        let pair = entity(&[(User, Some("alice")), (ClientId, None)]);
        let cases = [
            (vec![], LENIENT, true, true),
            (vec![], STRICT, false, false),
            (vec![component("user", MATCH_TYPE_EXACT, Some("alice"))], LENIENT, true, true),
            (vec![component("user", MATCH_TYPE_EXACT, Some("alice"))], STRICT, true, false),
            (vec![component("user", MATCH_TYPE_EXACT, Some("bob"))], LENIENT, false, false),
            (vec![component("user", MATCH_TYPE_DEFAULT, None)], LENIENT, false, false),
            (vec![component("client-id", MATCH_TYPE_DEFAULT, None)], LENIENT, false, true),
            (
                vec![component("user", MATCH_TYPE_SPECIFIED, None), component("client-id", MATCH_TYPE_SPECIFIED, None)],
                STRICT,
                false,
                true,
            ),
        ];
        for (components, strict, matches_alice, matches_pair) in cases {
            let filter = QuotaFilter::new(&components, strict).unwrap_or_else(|_| panic!("{components:?} is valid"));
            assert_eq!(
                (filter.matches(&alice), filter.matches(&pair)),
                (matches_alice, matches_pair),
                "{components:?} {strict}"
            );
        }
    }

    #[test]
    fn invalid_quota_filters_are_refused() {
        let invalid = [
            vec![component("", MATCH_TYPE_EXACT, Some("a"))],
            vec![component("user", MATCH_TYPE_EXACT, None)],
            vec![component("user", MATCH_TYPE_DEFAULT, Some("a"))],
            vec![component("user", MATCH_TYPE_SPECIFIED, Some("a"))],
            vec![component("user", 3, None)],
            vec![component("user", MATCH_TYPE_DEFAULT, None), component("user", MATCH_TYPE_SPECIFIED, None)],
            vec![component("ip", MATCH_TYPE_DEFAULT, None), component("user", MATCH_TYPE_SPECIFIED, None)],
        ];
        for components in invalid {
            let error = QuotaFilter::new(&components, LENIENT).err().map(|error| error.0);
            assert_eq!(error, Some(ResponseError::InvalidRequest), "{components:?}");
        }
        let unknown =
            QuotaFilter::new(&[component("group", MATCH_TYPE_DEFAULT, None)], LENIENT).err().map(|error| error.0);
        assert_eq!(unknown, Some(ResponseError::UnsupportedVersion));
    }
}
