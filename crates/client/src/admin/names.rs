//! Names as the codec has them.

use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;

pub(super) fn str_bytes(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(str_bytes(name))
}

pub(super) fn group_id(name: &str) -> GroupId {
    GroupId(str_bytes(name))
}

/// `None` for an empty text, which is how a response says that it has none.
pub(super) fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
