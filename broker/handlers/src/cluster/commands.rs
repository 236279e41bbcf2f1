//! Runs Lockgate's own [`Command`]s, which arrive as JSON in tagged fields of DescribeCluster.

use std::future::ready;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::limits::RESPONSE_BYTES;
use lockgate_extensions::{
    ACCEPT_GAPS_TAG, BACKLOG_TAG, BACKUP_TAG, CLIENTS_TAG, CREDENTIALS_TAG, Command, DAMAGE_TAG, DEAD_LETTER_CHECK_TAG,
    DELETED_TOPICS_TAG, DISMISS_LOSS_TAG, DismissLossRequest, FINALIZE_TAG, FREE_TAG, FinalizeRequest, Guard,
    IDENTITY_TAG, IdentityQuery, JournalLoss, LOGS_TAG, MIRROR_TAG, NAMESPACE_TAG, PASSWORD_CHECK_TAG,
    REMOVE_PREVIOUS_PASSWORDS_TAG, USAGE_TAG, UsageQuery, WAITING_LETTERS_TAG,
};
use lockgate_services::access::passwords;
use lockgate_services::control::{ControlError, damage, invalid, restore_points, stored_logs, to_json};
use lockgate_services::{Services, mirrors, namespaces};

use crate::limits::COMMAND_BYTES;

/// Runs the command in a tagged field. Returns `None` if this release has no command with that tag.
pub(crate) async fn respond(
    services: &Services,
    access: &Access,
    leases: &ConfirmedLeases,
    tag: i32,
    field: &[u8],
) -> Option<Result<Bytes, ControlError>> {
    let session = &access.session().clone().into();
    let logs = services.admin.stored_logs.as_ref();

    Some(match tag {
        LOGS_TAG => run(access, field, |query| stored_logs::read_page(logs, query)).await,
        MIRROR_TAG => run(access, field, |request| services.mirrors.respond(access, request)).await,
        DELETED_TOPICS_TAG => run(access, field, |request| services.deleted_topics().respond(access, request)).await,
        DAMAGE_TAG => run(access, field, |request| damage::respond(services, session, request)).await,
        BACKUP_TAG => run(access, field, |request| restore_points::respond(services, session, request)).await,
        CREDENTIALS_TAG => {
            run(access, field, |query| ready(mirrors::access::credentials(services, access, &query))).await
        }
        DEAD_LETTER_CHECK_TAG => {
            run(access, field, |check| ready(Ok(services.dead_letters().warnings(access, check)))).await
        }
        WAITING_LETTERS_TAG => run(access, field, |query| services.dead_letters().waiting(access, leases, query)).await,
        BACKLOG_TAG => run(access, field, |query| services.backlogs().respond(access, query)).await,
        NAMESPACE_TAG => run(access, field, |request| services.namespace_commands().respond(access, request)).await,
        IDENTITY_TAG => run(access, field, |_: IdentityQuery| ready(Ok(namespaces::identity(access)))).await,
        USAGE_TAG => run(access, field, |_: UsageQuery| services.usage_reports().of_cluster(access)).await,
        CLIENTS_TAG => {
            run(access, field, |request| async { Ok(services.cluster_clients().respond(access, request).await) }).await
        }
        FREE_TAG => run(access, field, |request| services.unused_entries().free(access, leases, request)).await,
        FINALIZE_TAG => run(access, field, |_: FinalizeRequest| finalize(services, access)).await,
        DISMISS_LOSS_TAG => run(access, field, |_: DismissLossRequest| dismiss_loss(services, access)).await,
        ACCEPT_GAPS_TAG => run(access, field, |request| services.local_storage().accept_gaps(access, request)).await,
        PASSWORD_CHECK_TAG => run(access, field, |check| passwords::compare(access, check)).await,
        REMOVE_PREVIOUS_PASSWORDS_TAG => {
            run(access, field, |request| passwords::remove_previous(services, access, request)).await
        }
        _ => return None,
    })
}

/// An estimate of the memory for a command's answer, if that grows with the catalog. The other answers have limits of their own.
pub(super) fn answer_bytes(image: &CatalogImage, tag: i32, field: &[u8]) -> usize {
    const BYTES_PER_LISTED_ITEM: usize = 512;
    /// An answer is in memory as values, and as JSON.
    const COPIES: usize = 2;

    let bytes = match tag {
        MIRROR_TAG => {
            let items: usize = image.topics_with_origin().map(|(topic, _)| 1 + topic.partitions as usize).sum();
            items * BYTES_PER_LISTED_ITEM
        }
        DELETED_TOPICS_TAG => image.retained.len() * BYTES_PER_LISTED_ITEM,
        CREDENTIALS_TAG => image.users.len() * BYTES_PER_LISTED_ITEM,
        DEAD_LETTER_CHECK_TAG => image.group_configs.len() * BYTES_PER_LISTED_ITEM,
        NAMESPACE_TAG => parse(field).map_or(0, |request| namespaces::status_bytes(image, &request)),
        _ => 0,
    };
    // These are upper bounds, so they may make a request wait, but must not get it refused.
    (COPIES * bytes).min(RESPONSE_BYTES / 2)
}

async fn finalize(services: &Services, access: &Access) -> Result<Vec<String>, ControlError> {
    let entry = services.audit().begin(access.session(), "FinalizeUpgrade", format!("Cluster:{CLUSTER_NAME}"));
    let result = services.cluster.finalize().await;
    entry.end(result.as_ref().err().map(|error| error.code));
    result
}

async fn dismiss_loss(services: &Services, access: &Access) -> Result<Vec<JournalLoss>, ControlError> {
    let entry = services.audit().begin(access.session(), "DismissJournalLoss", format!("Cluster:{CLUSTER_NAME}"));
    let result = services.cluster.dismiss_journal_losses().await;
    entry.end(result.as_ref().err().map(|error| error.code));
    result
}

/// Authorizes and parses a command, passes it to `handle`, and encodes the response as JSON.
async fn run<C: Command, F>(access: &Access, field: &[u8], handle: impl FnOnce(C) -> F) -> Result<Bytes, ControlError>
where
    F: Future<Output = Result<C::Response, ControlError>>,
{
    // The guard of the command's type is checked before parsing. Its refusal has no message, as with Kafka's own requests.
    check(access, C::GUARD, C::SUBJECT).map_err(|error| ControlError { reason: String::new(), ..error })?;

    let command: C = parse(field)?;
    check(access, command.further_guard(), C::SUBJECT)?;

    Ok(to_json(&handle(command).await?))
}

/// `subject` is what the command is about, for the error message.
fn check(access: &Access, guard: Guard, subject: &str) -> Result<(), ControlError> {
    let denied = |reason| Err(ControlError { code: ResponseError::ClusterAuthorizationFailed, reason });
    let operation = match guard {
        Guard::Authenticated => return Ok(()),
        Guard::DescribeCluster => Operation::Describe,
        Guard::AlterCluster => Operation::Alter,
        Guard::SuperUser if access.is_super_user() => return Ok(()),
        Guard::SuperUser => {
            access.log_denied(Operation::All, ResourceType::Cluster, CLUSTER_NAME);
            return denied("not a super user".to_owned());
        }
    };

    if !access.allows(operation, ResourceType::Cluster, CLUSTER_NAME) {
        return denied(format!(
            "for this request about {subject}, {}",
            access.session().missing_right_on_cluster(operation)
        ));
    }
    Ok(())
}

fn parse<C: Command>(field: &[u8]) -> Result<C, ControlError> {
    if field.len() > COMMAND_BYTES {
        return Err(invalid(format!(
            "tagged field {} has {} bytes, and the limit is {COMMAND_BYTES}; divide the request",
            C::TAG,
            field.len()
        )));
    }

    serde_json::from_slice(field).map_err(|error| {
        // Only serde's messages about field names are passed on. Its other messages quote the value, which may be a secret.
        let text = error.to_string();
        let detail = if ["unknown field", "missing field"].iter().any(|start| text.starts_with(start)) {
            text
        } else {
            format!("unexpected value at line {} column {}", error.line(), error.column())
        };
        invalid(format!("tagged field {} is not a valid request for this release: {detail}", C::TAG))
    })
}

#[cfg(test)]
mod tests {
    use lockgate_extensions::MirrorRequest;

    use super::*;

    #[test]
    fn invalid_request_is_not_quoted() {
        let error = parse::<MirrorRequest>(br#"{"update": {"name": "m", "spec": {}, "secrets": "hunter2"}}"#)
            .expect_err("no object");
        assert!(error.reason.contains("line 1 column") && !error.reason.contains("hunter2"), "{}", error.reason);
        let error = parse::<MirrorRequest>(br#"{"update": {"spec": {"source": {"command": "x"}}}}"#)
            .expect_err("no such field");
        assert!(error.reason.contains("unknown field `command`"), "{}", error.reason);
    }
}
