//! Answers ApiVersions, which a client may send before and after its authentication.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiVersionsResponse;
use lockgate_handlers::{api_versions, check_expected_broker};
use lockgate_protocol::{EncodedRequest, EncodedResponse, ProtocolError, encode};
use lockgate_services::cluster::ClusterServices;

/// An unknown version is answered in version 0, with the list of known ones.
pub(super) fn api_versions_response(
    request: &EncodedRequest,
    cluster: &ClusterServices,
) -> Result<EncodedResponse, ProtocolError> {
    if !request.has_supported_version() {
        let version = 0;
        let response = api_versions(version).with_error_code(ResponseError::UnsupportedVersion.code());
        return encode(&response, version, request.correlation_id);
    }

    let response = match check_expected_broker(&request.decode()?, &cluster.id, cluster.membership.id()) {
        Ok(()) => api_versions(request.version),
        Err(error) => ApiVersionsResponse::default().with_error_code(error.code()),
    };
    encode(&response, request.version, request.correlation_id)
}
