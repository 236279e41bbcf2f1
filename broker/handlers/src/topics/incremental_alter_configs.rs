//! IncrementalAlterConfigs: changes single configs of a resource.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest, PlanRequest};
use lockgate_services::Services;
use lockgate_services::configs::{ConfigAlteration, ConfigEdit, ConfigsError, UnnamedConfigs, alter};

use super::alter_configs::{error_fields, refused, required_value};
use crate::{RequestContext, RequestHandler};

const SET_OPERATION: i8 = 0;
const DELETE_OPERATION: i8 = 1;
const APPEND_OPERATION: i8 = 2;
const SUBTRACT_OPERATION: i8 = 3;

impl RequestHandler for IncrementalAlterConfigsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> IncrementalAlterConfigsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut responses: Vec<_> = denied
            .into_iter()
            .map(|denied| response(denied.resource_type, denied.resource_name, Err((denied.error, denied.message))))
            .collect();

        let access = if request.is_plan() { access.in_plan() } else { access };
        let alterations = request.resources.iter().map(alteration).collect();
        let results = alter(services, &access, &context.leases, alterations, request.validate_only).await;

        for (resource, result) in request.resources.into_iter().zip(results) {
            responses.push(response(resource.resource_type, resource.resource_name, result));
        }
        IncrementalAlterConfigsResponse::default().with_responses(responses)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> IncrementalAlterConfigsResponse {
        let responses = request
            .resources
            .iter()
            .map(|resource| response(resource.resource_type, resource.resource_name.clone(), refused(refusal.0)));
        IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
    }
}

fn alteration(resource: &AlterConfigsResource) -> ConfigAlteration {
    ConfigAlteration {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        edits: resource.configs.iter().map(edit).collect(),
        unnamed_configs: UnnamedConfigs::Keep,
    }
}

fn edit(config: &AlterableConfig) -> Result<(String, ConfigEdit), ConfigsError> {
    let edit = match config.config_operation {
        SET_OPERATION => ConfigEdit::Set(required_value(&config.name, &config.value)?),
        DELETE_OPERATION => ConfigEdit::Delete,
        APPEND_OPERATION => ConfigEdit::Append(required_value(&config.name, &config.value)?),
        SUBTRACT_OPERATION => ConfigEdit::Subtract(required_value(&config.name, &config.value)?),
        operation => {
            let message = format!("Unknown operation {operation} for config {}", &*config.name);
            return Err((ResponseError::InvalidRequest, message));
        }
    };
    Ok((config.name.to_string(), edit))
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
