//! While a mirror fills `_schemas`, only the source's registry gives out ids.

use lockgate_catalog::CatalogImage;
use lockgate_catalog::mirrors::TopicMirrorState;
use lockgate_services::schemas::SCHEMAS_TOPIC;

use crate::Position;
use crate::model::ApiError;

#[derive(PartialEq)]
pub(crate) enum LastWriter {
    EndedMirror,
    Other,
}

/// Refuses changes while the topic is mirrored.
pub(crate) fn check_writable(image: &CatalogImage, position: Position) -> Result<LastWriter, ApiError> {
    let topic = position.topic.and_then(|id| image.topic_by_id(id));
    let Some(origin) = topic.and_then(|topic| topic.mirror.as_deref()) else { return Ok(LastWriter::Other) };
    match &origin.state {
        TopicMirrorState::Ended { ends: end_offsets, .. } => {
            // A replica that has not read a later write also gets `EndedMirror`. That is safe: its append fails, and the
            // request is decided again.
            let is_within_copy = end_offsets.first().is_some_and(|mirror_end| position.next_offset <= *mirror_end);
            Ok(if is_within_copy { LastWriter::EndedMirror } else { LastWriter::Other })
        }
        _ => Err(ApiError::not_permitted(format!(
            "The topic {SCHEMAS_TOPIC} is mirrored by '{}'. Change schemas at the source, or promote the mirror first.",
            origin.mirror_name
        ))),
    }
}
