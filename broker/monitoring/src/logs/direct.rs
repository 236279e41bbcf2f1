//! Audit entries of commands that change the bucket without a broker.

use lockgate_bucket::Bucket;
use lockgate_extensions::{LogEntry, LogLevel, LogStream, LogValue};
use object_store::ObjectStoreExt;

use crate::logs::AUDIT_TARGET;
use crate::logs::object::{LogSource, ObjectName, encode_line};

/// Writes the audit entry of a change, with the local user as its principal.
/// That name comes from `$USER` and is not verified. Only the cloud's own audit log proves who made the change.
pub async fn audit_direct_change(
    bucket: Bucket,
    time_ms: i64,
    operation: &str,
    resource: String,
) -> std::io::Result<()> {
    let principal = format!("Local:{}", std::env::var("USER").as_deref().unwrap_or("unknown"));
    let fields = [
        ("principal", principal),
        ("operation", operation.to_owned()),
        ("resource", resource),
        ("result", "ok".to_owned()),
    ];
    let entry = LogEntry {
        time_ms,
        host: String::new(),
        broker: None,
        level: LogLevel::Info,
        target: AUDIT_TARGET.to_owned(),
        message: "changed".to_owned(),
        fields: fields.into_iter().map(|(name, text)| (name.to_owned(), LogValue::Text(text))).collect(),
    };

    let source = LogSource { host: "command-line".to_owned(), broker: None };
    let content = [encode_line(&source), encode_line(&entry)].concat();

    let name = ObjectName { first_ms: time_ms, last_ms: time_ms, process: rand::random(), number: 0 };
    let path = bucket.path(&name.path(LogStream::Audit));
    bucket.store.put(&path, content.into()).await?;
    Ok(())
}
