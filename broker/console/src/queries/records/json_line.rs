//! A record as `lockgate consume --json` prints it, and `lockgate produce --json-lines` reads it.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use super::reader::StoredRecord;

/// Formats a record as one line of JSON, with its line break. Returns `None` if the line has more than `max_bytes`.
/// That is checked after each header, because small headers are many times larger as JSON.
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

/// Formats a JSON member. If the bytes are not UTF-8, the member is `<name>_base64`.
fn member(name: &str, bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return format!(r#""{name}":null"#) };
    match str::from_utf8(bytes) {
        Ok(text) => format!(r#""{name}":{}"#, json!(text)),
        Err(_) => format!(r#""{name}_base64":"{}""#, BASE64_STANDARD.encode(bytes)),
    }
}
