//! Serves the commands that create, list and delete restore points. Clients send them in a tagged field of DescribeCluster.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_auth::Session;
use lockgate_common::limits::RESTORE_POINT_RETENTION_MS;
use lockgate_extensions::{BackupRequest, RestorePointStatus};

use super::{ControlError, invalid};
use crate::Services;

pub async fn respond(
    services: &Services,
    session: &Arc<Session>,
    request: BackupRequest,
) -> Result<Vec<RestorePointStatus>, ControlError> {
    if let BackupRequest::Create { retention_ms: Some(ms) } = request
        && !RESTORE_POINT_RETENTION_MS.contains(&ms)
    {
        return Err(invalid("the retention must be from 1 s to 366 days; copy a point to keep it longer".to_owned()));
    }

    let control = services.admin.control.clone();
    let audit = services.clients.authorizer.audit().clone();
    let session = session.clone();
    // A change is finished and audited even if its client disconnects.
    let task = services.admin.running_changes.spawn(async move {
        let points = control.restore_points(request.clone()).await?;
        match (request, points.first()) {
            (BackupRequest::Create { .. }, Some(point)) => {
                audit.log_change(&session, "CreateRestorePoint", &format!("RestorePoint:{}", point.id));
            }
            (BackupRequest::Delete { id }, _) => {
                audit.log_change(&session, "DeleteRestorePoint", &format!("RestorePoint:{id}"));
            }
            _ => {}
        }
        Ok(points)
    });

    let reason = "outcome unknown; check before retrying".to_owned();
    task.await.map_err(|_| ControlError { code: ResponseError::UnknownServerError, reason })?
}
