//! While a mirror fills `_schemas`, only the source's registry gives out ids.

use lockgate_catalog::CatalogImage;
use lockgate_catalog::mirrors::TopicMirrorState;
use lockgate_services::schemas::SCHEMAS_TOPIC;

use crate::Position;
use crate::model::ApiError;

/// Refuses changes while the topic is mirrored. Returns true if its mirror has ended and nothing was written since. Lockgate may
/// then write to the topic without an explicit take-over.
pub(crate) fn check_writable(image: &CatalogImage, position: Position) -> Result<bool, ApiError> {
    let topic = position.topic.and_then(|id| image.topic_by_id(id));
    let Some(origin) = topic.and_then(|topic| topic.mirror.as_deref()) else { return Ok(false) };
    match &origin.state {
        TopicMirrorState::Ended { ends: end_offsets, .. } => {
            // A replica that has not read a later write also gets true. That is safe: its append fails, and the request is
            // decided again.
            Ok(end_offsets.first().is_some_and(|mirror_end| position.next_offset <= *mirror_end))
        }
        _ => Err(ApiError::not_permitted(format!(
            "The topic {SCHEMAS_TOPIC} is mirrored by '{}'. Change schemas at the source, or promote the mirror first.",
            origin.mirror_name
        ))),
    }
}
