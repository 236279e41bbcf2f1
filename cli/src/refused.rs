//! Tells the user what to do about a record or a request that a broker has refused.

use lockgate_client::admin::ConfigResource;
use lockgate_client::{Admin, BrokerError, Error, ErrorCode};
use lockgate_common::display::shell_quoted;

use super::failure::CliError;

/// Maximum size of the batch header and the record's length fields.
const OVERHEAD_BYTES: u64 = 128;

/// Adds advice to a producer's error. `record_label` is a text such as `line 3`.
pub(super) async fn explain_refusal(
    admin: &Admin,
    topic: &str,
    record_label: &str,
    record_bytes: u64,
    refusal: &Error,
) -> CliError {
    match refusal.code() {
        Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
            let max_message_bytes =
                topic_config(admin, topic, "max.message.bytes").await.and_then(|value| value.parse().ok());
            CliError::Text(too_large(topic, record_label, record_bytes, max_message_bytes))
        }
        Some(ErrorCode::InvalidRecord) => match topic_config(admin, topic, "cleanup.policy").await {
            Some(policy) if policy.contains("compact") => CliError::Text(format!(
                "{refusal} The topic is compacted (cleanup.policy={policy}), so every record needs a key."
            )),
            _ => refusal.clone().into(),
        },
        Some(ErrorCode::InvalidTimestamp) => CliError::Text(format!(
            "{refusal} The topic's configs message.timestamp.before.max.ms and message.timestamp.after.max.ms say how far a \
             record's time may be from the broker's clock."
        )),
        _ => name_missing_acl(admin, refusal.clone(), "Write", topic).into(),
    }
}

/// Adds the command that allows `operation` on the topic or group `name`, if the error is for lack of an ACL. Most
/// responses about records and groups have no field in which the broker could say that.
pub(super) fn name_missing_acl(admin: &Admin, error: Error, operation: &str, name: &str) -> Error {
    let (code, resource) = match error.code() {
        Some(code @ ErrorCode::TopicAuthorizationFailed) => (code, "topic"),
        Some(code @ ErrorCode::GroupAuthorizationFailed) => (code, "group"),
        _ => return error,
    };
    let Some(user) = admin.profile().username() else { return error };

    // A separate word that begins with a dash would be read as another option.
    let separator = if name.starts_with('-') { '=' } else { ' ' };
    let message = format!(
        "The user is known but no ACL allows this. Owners find their prefixes with lockgate whoami. An administrator can \
         allow it: lockgate acl create --principal {} --operation {operation} --{resource}{separator}{}",
        shell_quoted(&format!("User:{user}")),
        shell_quoted(name)
    );
    BrokerError { code, message: Some(message) }.into()
}

/// `max_message_bytes` is `None` if the topic's config could not be read.
fn too_large(topic: &str, record_label: &str, record_bytes: u64, max_message_bytes: Option<u64>) -> String {
    let needed = record_bytes + OVERHEAD_BYTES;
    let raise = format!("`lockgate config set --topic {topic} max.message.bytes={needed}`");
    match max_message_bytes {
        Some(max_message_bytes) if max_message_bytes >= needed => format!(
            "MESSAGE_TOO_LARGE: {record_label} has {record_bytes} bytes. The topic {topic} allows that, but it exceeds the \
             broker's request size limit: raise its setting limits.request_bytes (Apache Kafka: socket.request.max.bytes)."
        ),
        Some(max_message_bytes) => format!(
            "MESSAGE_TOO_LARGE: {record_label} has {record_bytes} bytes, and the topic {topic} allows at most {max_message_bytes} (max.message.bytes). \
             Raise that with {raise}, or try --compression zstd."
        ),
        None => format!(
            "MESSAGE_TOO_LARGE: {record_label} has {record_bytes} bytes, more than max.message.bytes of the topic {topic} allows. An \
             administrator can raise that with {raise}; or try --compression zstd."
        ),
    }
}

/// A config of the topic. `None` if it cannot be read, as when the user lacks the right.
async fn topic_config(admin: &Admin, topic: &str, key: &str) -> Option<String> {
    let results = admin.describe_configs(&[ConfigResource::Topic(topic.to_owned())]).await.ok()?;
    let (_resource, entries) = results.into_iter().next()?;
    let entry = entries.ok()?.into_iter().find(|entry| entry.name == key)?;
    entry.value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_large_names_exceeded_limit() {
        for (max_message_bytes, wanted) in [
            (Some(1_048_588), "allows at most 1048588 (max.message.bytes). Raise that with `lockgate config set"),
            (Some(60_000_000), "limits.request_bytes"),
            (None, "more than max.message.bytes"),
        ] {
            let sentence = too_large("orders", "line 3", 50_000_000, max_message_bytes);
            assert!(sentence.contains(wanted) && sentence.contains("line 3 has 50000000 bytes"), "{sentence}");
        }
    }
}
