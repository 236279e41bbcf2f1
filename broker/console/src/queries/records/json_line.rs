//! A record as `lockgate consume --json` prints it, and `lockgate produce --json-lines` reads it.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use super::reader::StoredRecord;

/// The line with its line break.
/// `None` if it has more than `max_bytes`, which many small headers reach long before the record does.
pub(super) fn json_line(topic: &str, partition: i32, stored: &StoredRecord, max_bytes: usize) -> Option<String> {
    let StoredRecord { offset, timestamp, record, .. } = stored;
    if record.as_bytes().len() > max_bytes {
        return None;
    }

    let record = record.view();
    let topic = json!(topic);
    let key = member("key", record.key);
    let value = member("value", record.value);
    let mut line = format!(
        r#"{{"topic":{topic},"partition":{partition},"offset":{offset},"timestamp":{timestamp},{key},{value},"headers":["#
    );

    for (index, (name, value)) in record.each_header().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        let name = json!(String::from_utf8_lossy(name));
        line += &format!(r#"{comma}{{"key":{name},{}}}"#, member("value", value));
        if line.len() > max_bytes {
            return None;
        }
    }

    line += "]}\n";
    if line.len() > max_bytes { None } else { Some(line) }
}

fn member(name: &str, bytes: Option<&[u8]>) -> String {
    match bytes.map(str::from_utf8).transpose() {
        Ok(text) => format!(r#""{name}":{}"#, json!(text)),
        Err(_) => format!(r#""{name}_base64":"{}""#, BASE64_STANDARD.encode(bytes.unwrap_or_default())),
    }
}
