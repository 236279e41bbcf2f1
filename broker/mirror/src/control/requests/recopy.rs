//! The request to copy a topic again.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::mirrors::{Mirror, TopicMirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_extensions::MirrorState;
use lockgate_services::control::ControlError;
use lockgate_services::schemas::SCHEMAS_TOPIC;

use super::{Caller, find, in_time};
use crate::control::refusal;
use crate::control::transitions::{active_topics, topic_record};
use crate::control::validate::{self, invalid};
use crate::source::printable;

impl Caller<'_> {
    /// The first step of copying a topic again: stops it, so that the caller can delete it. It is refused unless the caller may
    /// delete the topic, and the source still has it.
    pub(super) async fn recopy(&self, name: &str, topic: &str) -> Result<(), ControlError> {
        let image = self.image();
        let mirror = find(&image, name)?;
        let Some((copy, origin)) = find_recopyable(&image, mirror, topic) else {
            return Err(invalid(format!(
                "mirror '{name}' is not copying a topic '{}' at present; see its status",
                printable(topic)
            )));
        };

        self.check_may_delete_copy(topic, origin)?;
        self.check_source_has_topic(mirror, topic, origin).await?;

        self.change("recopy mirror", name, &format!(" topics {topic}"), |image, _| {
            if let Some(current) = image.topic_by_id(copy.id)
                && let Some(origin) = current.active_mirror()
                && origin.state == TopicMirrorState::Mirroring
            {
                let reason = "it is to be copied again; delete it for that, or fail it over".to_owned();
                Ok(vec![topic_record(current, TopicMirrorState::Stopped { reason })])
            } else {
                Ok(Vec::new())
            }
        })
        .await
    }

    /// Checks that the caller may delete a copy, and also the diverged topic beside it, if any.
    fn check_may_delete_copy(&self, topic: &str, origin: &TopicMirror) -> Result<(), ControlError> {
        let mut names = vec![topic];
        if let Some(old) = &origin.diverged {
            names.push(old.name.as_str());
        }

        let has_records_only_here = origin.diverged.as_ref().is_some_and(|old| !old.only_here.is_empty());
        if names.contains(&SCHEMAS_TOPIC) || has_records_only_here {
            return Err(invalid(format!(
                "cannot copy '{topic}' again: that would delete schemas, or records that exist only here"
            )));
        }

        if let Some(name) = names.iter().find(|name| !self.access.allows(Operation::Delete, ResourceType::Topic, name))
        {
            return Err(refusal(
                ResponseError::TopicAuthorizationFailed,
                format!("this needs Delete on topic '{name}'"),
            ));
        }
        Ok(())
    }

    async fn check_source_has_topic(
        &self,
        mirror: &Mirror,
        topic: &str,
        origin: &TopicMirror,
    ) -> Result<(), ControlError> {
        let source = validate::source(&self.control.services.config, mirror)?;
        let source_names = std::slice::from_ref(&origin.source_name);
        let metadata = in_time(async { source.metadata(Some(source_names)).await.map_err(invalid) }).await?;
        if metadata.topics.get(&origin.source_name).is_none_or(|source_topic| source_topic.error.is_some()) {
            return Err(invalid(format!(
                "cannot copy '{topic}' again: the source does not have it, so this copy may be the only one"
            )));
        }
        Ok(())
    }
}

/// The copy named `topic` with its origin, if its state and that of its mirror allow copying it again.
fn find_recopyable<'a>(
    image: &'a CatalogImage,
    mirror: &Mirror,
    topic: &str,
) -> Option<(&'a Arc<Topic>, &'a TopicMirror)> {
    if mirror.state != MirrorState::Mirroring {
        return None;
    }
    active_topics(image, mirror).find(|(copy, origin)| {
        copy.name.as_str() == topic
            && matches!(origin.state, TopicMirrorState::Mirroring | TopicMirrorState::Stopped { .. })
    })
}
