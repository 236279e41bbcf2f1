//! Lockgate's commands to drain or forget a broker, to rotate a secret, and to rebalance. They travel in tagged fields of
//! ElectLeaders. Other commands travel in DescribeCluster, and use only [`with_result`] from here.

use bytes::Bytes;
use kafka_protocol::messages::{DescribeClusterResponse, ElectLeadersRequest, ElectLeadersResponse};
use lockgate_cluster_state::BrokerId;
use lockgate_extensions::{FORGET_TAG, LOCKGATE_TAG, REBALANCE_TAG, ROTATION_TAG, RebalanceRequest, Rotation};
use lockgate_services::control::{ClusterControl, ControlError, invalid};

/// The field of a drain command has a broker id of four bytes, followed by one of these actions.
const DRAIN: u8 = 1;
const RESUME: u8 = 0;

enum CommandField<'a> {
    Drain(&'a Bytes),
    Rotate(&'a Bytes),
    Forget(&'a Bytes),
    Rebalance(&'a Bytes),
}

/// Finds the command of a request. If it has several, only the first in this order counts.
fn command_field(request: &ElectLeadersRequest) -> Option<CommandField<'_>> {
    let fields = &request.unknown_tagged_fields;
    if let Some(field) = fields.get(&LOCKGATE_TAG) {
        Some(CommandField::Drain(field))
    } else if let Some(field) = fields.get(&ROTATION_TAG) {
        Some(CommandField::Rotate(field))
    } else if let Some(field) = fields.get(&FORGET_TAG) {
        Some(CommandField::Forget(field))
    } else {
        fields.get(&REBALANCE_TAG).map(CommandField::Rebalance)
    }
}

pub(super) fn with_result(
    response: DescribeClusterResponse,
    result: Result<Bytes, ControlError>,
) -> DescribeClusterResponse {
    match result {
        Ok(field) => response.with_unknown_tagged_field(LOCKGATE_TAG, field),
        Err(ControlError { code, reason }) => {
            response.with_error_code(code.code()).with_error_message(Some(reason.into()))
        }
    }
}

/// Executes the command in the request's tagged fields. Returns `None` if there is none: the request is then about partitions.
/// A tagged field of the response has the command's result, or the reason for its error.
pub(super) async fn execute_cluster_command(
    control: &dyn ClusterControl,
    request: &ElectLeadersRequest,
) -> Option<ElectLeadersResponse> {
    let result = match command_field(request)? {
        CommandField::Drain(field) => drain(control, field).await.map(|()| Bytes::new()),
        CommandField::Forget(field) => forget(control, field).await.map(|()| Bytes::new()),
        CommandField::Rotate(field) => rotate(control, field).await,
        CommandField::Rebalance(field) => rebalance(control, field).await,
    };

    let (code, field) = match result {
        Ok(field) => (0, field),
        Err(error) => (error.code.code(), error.reason.into()),
    };
    Some(ElectLeadersResponse::default().with_error_code(code).with_unknown_tagged_field(LOCKGATE_TAG, field))
}

/// Returns the operation and the resource for the audit log.
/// Returns `None` if the request has no command, if its field cannot be parsed, or if it is a dry run.
pub(super) fn audited_command(request: &ElectLeadersRequest) -> Option<(&'static str, String)> {
    let cluster = format!("Cluster:{}", lockgate_catalog::acl::CLUSTER_NAME);
    Some(match command_field(request)? {
        CommandField::Drain(field) => {
            let (id, action) = field.split_first_chunk()?;
            let operation = if action == [DRAIN] { "DrainBroker" } else { "ResumeBroker" };
            (operation, format!("Broker:{}", BrokerId::from_be_bytes(*id)))
        }
        CommandField::Forget(address) => ("ForgetBroker", format!("Broker:{}", String::from_utf8_lossy(address))),
        CommandField::Rotate(field) => match serde_json::from_slice(field).ok()? {
            Rotation::Password(user) => ("RotatePassword", format!("User:{user}")),
            Rotation::Authority(step) => ("RotateAuthority", format!("{cluster} step={step:?}")),
            Rotation::AuthorityRequest => ("RotateAuthority", format!("{cluster} step=Request")),
            Rotation::AuthorityCertificate(_) => ("RotateAuthority", format!("{cluster} step=Certificate")),
        },
        CommandField::Rebalance(field) => {
            let RebalanceRequest { dry_run } = serde_json::from_slice(field).ok()?;
            if dry_run {
                return None;
            }
            ("Rebalance", cluster)
        }
    })
}

async fn forget(control: &dyn ClusterControl, field: &[u8]) -> Result<(), ControlError> {
    match std::str::from_utf8(field) {
        Ok(address) => control.forget_broker(address).await,
        Err(_) => Err(invalid(format!("tagged field {FORGET_TAG} must be a broker address"))),
    }
}

async fn rotate(control: &dyn ClusterControl, field: &[u8]) -> Result<Bytes, ControlError> {
    match serde_json::from_slice(field) {
        Ok(rotation) => control.rotate(rotation).await,
        Err(error) => Err(invalid(format!("tagged field {ROTATION_TAG} is not a valid rotation request: {error}"))),
    }
}

async fn rebalance(control: &dyn ClusterControl, field: &[u8]) -> Result<Bytes, ControlError> {
    match serde_json::from_slice(field) {
        Ok(RebalanceRequest { dry_run }) => control.rebalance(dry_run).await,
        Err(error) => Err(invalid(format!("tagged field {REBALANCE_TAG} is not a valid rebalance request: {error}"))),
    }
}

async fn drain(control: &dyn ClusterControl, field: &[u8]) -> Result<(), ControlError> {
    match field.split_first_chunk() {
        Some((id_bytes, &[action @ (DRAIN | RESUME)])) => {
            let broker = BrokerId::from_be_bytes(*id_bytes);
            let should_drain = action == DRAIN;
            control.drain(broker, should_drain).await
        }
        _ => Err(invalid(format!(
            "tagged field {LOCKGATE_TAG} must be a broker id (4 bytes), followed by 1 to drain it or 0 to resume it"
        ))),
    }
}
