//! AlterConfigs: replaces all configs of a resource. Configs that are not in the request return to their defaults.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_services::Services;
use lockgate_services::configs::{ConfigAlteration, ConfigEdit, ConfigsError, UnnamedConfigs, alter};

use crate::{RequestContext, RequestHandler};

impl RequestHandler for AlterConfigsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> AlterConfigsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut responses: Vec<_> = denied
            .into_iter()
            .map(|denied| response(denied.resource_type, denied.resource_name, Err((denied.error, denied.message))))
            .collect();

        let alterations = request.resources.iter().map(alteration).collect();
        let results = alter(services, &access, &context.leases, alterations, request.validate_only).await;

        for (resource, result) in request.resources.into_iter().zip(results) {
            responses.push(response(resource.resource_type, resource.resource_name, result));
        }
        AlterConfigsResponse::default().with_responses(responses)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> AlterConfigsResponse {
        let responses = request
            .resources
            .iter()
            .map(|resource| response(resource.resource_type, resource.resource_name.clone(), refused(refusal.0)));
        AlterConfigsResponse::default().with_responses(responses.collect())
    }
}

fn alteration(resource: &AlterConfigsResource) -> ConfigAlteration {
    ConfigAlteration {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        edits: resource.configs.iter().map(edit).collect(),
        unnamed_configs: UnnamedConfigs::Reset,
    }
}

fn edit(config: &AlterableConfig) -> Result<(String, ConfigEdit), ConfigsError> {
    let value = required_value(&config.name, &config.value)?;
    Ok((config.name.to_string(), ConfigEdit::Set(value)))
}

fn response(
    resource_type: i8,
    resource_name: StrBytes,
    result: Result<(), ConfigsError>,
) -> AlterConfigsResourceResponse {
    let (code, message) = error_fields(result);
    AlterConfigsResourceResponse::default()
        .with_resource_type(resource_type)
        .with_resource_name(resource_name)
        .with_error_code(code)
        .with_error_message(message)
}

pub(super) fn required_value(name: &str, value: &Option<StrBytes>) -> Result<String, ConfigsError> {
    match value {
        Some(value) => Ok(value.to_string()),
        None => Err((ResponseError::InvalidRequest, format!("Null value not supported for : {name}"))),
    }
}

/// The result for a resource that the client may not alter.
pub(super) fn refused(error: ResponseError) -> Result<(), ConfigsError> {
    Err((error, error.to_string()))
}

pub(super) fn error_fields(result: Result<(), ConfigsError>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(()) => (0, None),
        Err((error, message)) => (error.code(), Some(message.into())),
    }
}
