//! UpdateFeatures: every feature has its highest level, so only a request for the level in force succeeds.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_protocol::features::FEATURES;
use lockgate_services::Services;

use crate::conversions::error_message;
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITHOUT_RESULTS: i16 = 2;

impl RequestHandler for UpdateFeaturesRequest {
    async fn handle(
        _: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> UpdateFeaturesResponse {
        let updates = request.request.feature_updates;
        if let Some(message) = updates.iter().find_map(refusal) {
            return error_response(ResponseError::InvalidUpdateVersion).with_error_message(Some(message.into()));
        }

        let response = UpdateFeaturesResponse::default().with_error_message(None);
        if context.version >= FIRST_VERSION_WITHOUT_RESULTS {
            return response;
        }
        let results = updates.into_iter().map(|update| UpdatableFeatureResult::default().with_feature(update.feature));
        response.with_results(results.collect())
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> UpdateFeaturesResponse {
        error_response(refusal.0)
    }
}

/// Returns why the update is refused, or `None` if it asks for the feature's current level.
fn refusal(update: &FeatureUpdateKey) -> Option<String> {
    let name = update.feature.as_str();
    let wanted = update.max_version_level;
    let reason = match FEATURES.iter().find(|feature| feature.name == name) {
        Some(feature) if feature.max == wanted => return None,
        Some(feature) => format!("Its level is {} and cannot be changed", feature.max),
        None => "The cluster has no such feature".to_owned(),
    };
    Some(format!("Invalid update version {wanted} for feature {name}. {reason}."))
}

fn error_response(error: ResponseError) -> UpdateFeaturesResponse {
    UpdateFeaturesResponse::default().with_error_code(error.code()).with_error_message(Some(error_message(error)))
}
