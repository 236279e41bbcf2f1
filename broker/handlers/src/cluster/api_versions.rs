//! ApiVersions: the APIs and features of the broker, from their tables.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_protocol::api::APIS;
use lockgate_protocol::features::FEATURES;

const FIRST_VERSION_WITH_FEATURES: i16 = 3;
const FIRST_VERSION_WITH_LEVEL_ZERO: i16 = 4;
/// Constant, because features do not change while the broker runs.
const FEATURES_EPOCH: i64 = 0;
/// The node id of a client that expects no particular broker.
const NO_NODE_ID: i32 = -1;

pub fn api_versions(version: i16) -> ApiVersionsResponse {
    let apis = APIS.iter().map(|api| {
        ApiVersion::default().with_api_key(api.key as i16).with_min_version(api.min).with_max_version(api.max)
    });
    let response = ApiVersionsResponse::default().with_api_keys(apis.collect());
    if version < FIRST_VERSION_WITH_FEATURES {
        return response;
    }

    let min_level = if version < FIRST_VERSION_WITH_LEVEL_ZERO { 1 } else { 0 };
    let supported = FEATURES.iter().map(|feature| {
        let key = SupportedFeatureKey::default().with_name(StrBytes::from_static_str(feature.name));
        key.with_min_version(feature.min.max(min_level)).with_max_version(feature.max)
    });
    let finalized = FEATURES.iter().map(|feature| {
        let key = FinalizedFeatureKey::default().with_name(StrBytes::from_static_str(feature.name));
        key.with_min_version_level(feature.max).with_max_version_level(feature.max)
    });

    response
        .with_supported_features(supported.collect())
        .with_finalized_features_epoch(FEATURES_EPOCH)
        .with_finalized_features(finalized.collect())
}

/// Tells a client to bootstrap again if it has reached another broker than it expects (KIP-1242): ids and addresses of
/// brokers are reused. A client names no broker on its first connection, and before version 5.
pub fn check_expected_broker(
    request: &ApiVersionsRequest,
    cluster_id: &str,
    node_id: i32,
) -> Result<(), ResponseError> {
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, NO_NODE_ID) => Ok(()),
        (Some(_), NO_NODE_ID) | (None, _) => Err(ResponseError::InvalidRequest),
        (Some(cluster), node) if cluster == cluster_id && node == node_id => Ok(()),
        (Some(_), _) => Err(ResponseError::RebootstrapRequired),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::ApiKey;
    use kafka_protocol::protocol::{Encodable, Message};

    use super::*;

    #[test]
    fn metadata_version_is_that_of_kafka_4() {
        for version in [3, 4, 5] {
            let response = api_versions(version);
            let finalized = response.finalized_features.iter().find(|feature| &*feature.name == "metadata.version");
            assert_eq!(finalized.map(|feature| feature.max_version_level), Some(25));
            let supported = response.supported_features.iter().find(|feature| &*feature.name == "metadata.version");
            assert_eq!(supported.map(|feature| (feature.min_version, feature.max_version)), Some((25, 25)));
            assert!(!response.api_keys.iter().any(|api| api.api_key == ApiKey::DescribeQuorum as i16));
        }
    }

    #[test]
    fn api_versions_response_fits_every_version() {
        let versions = ApiVersionsRequest::VERSIONS;
        for version in versions.min..=versions.max {
            let response = api_versions(version);
            response.encode(&mut BytesMut::new(), version).expect("an answer");
            assert_eq!(response.finalized_features.is_empty(), version < FIRST_VERSION_WITH_FEATURES);
            assert!(
                response
                    .supported_features
                    .iter()
                    .all(|feature| version >= FIRST_VERSION_WITH_LEVEL_ZERO || feature.min_version > 0)
            );
        }
    }
}
