//! Converts names and optional values to and from the form that the codec has.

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

pub(super) fn group_ids(names: &[String]) -> Vec<GroupId> {
    names.iter().map(|name| group_id(name)).collect()
}

pub(super) fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// `None` for an empty text, which is how a response says that it has none.
pub(super) fn non_empty(text: &str) -> Option<String> {
    if text.is_empty() { None } else { Some(text.to_owned()) }
}

/// `None` for a negative number, which is how a response says that it has none.
pub(super) fn non_negative<T: Copy + Into<i64>>(number: T) -> Option<T> {
    if number.into() < 0 { None } else { Some(number) }
}
