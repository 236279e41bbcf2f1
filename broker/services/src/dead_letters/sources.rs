//! Checks that a user who lets dead letters contain the original records may read the share group's topics.
//!
//! Only the group's coordinator knows those topics, so the check may run on another broker. Topics that the group subscribes to
//! later are checked when their records are copied, see [`DeadLetters::may_copy`].

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::share_config::DEAD_LETTER_COPIES;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::CoordinatorKind;

use super::DeadLetters;
use crate::cluster::{CoordinatorKey, LeaderLocation};
use crate::configs::ConfigsError;
use crate::peers::{PeerApi, PeerFailure, RelayedRequest};

/// The answer to [`PeerApi::CopiedTopics`] if the session may read the topics. Otherwise the answer is empty.
const MAY_READ: &[u8] = &[1];

impl DeadLetters<'_> {
    pub(crate) async fn check_copied_topics(
        &self,
        access: &Access,
        leases: &ConfirmedLeases,
        group: &str,
    ) -> Result<(), ConfigsError> {
        // Until the topic of the groups exists there is no group, and so there are no topics to check.
        if self.cluster.catalog.image().topic(CoordinatorKind::Group.topic().name).is_none() {
            return Ok(());
        }

        let may_read = match self.cluster.group_coordinator_location(group) {
            LeaderLocation::ThisBroker => {
                self.may_read_topics_of(access, leases, group).await.map_err(PeerFailure::Refused)
            }
            LeaderLocation::Peer(address) => {
                let body = Bytes::from(group.to_owned());
                let answer = self.cluster.send_to_peer(address, access.session(), PeerApi::CopiedTopics, body).await;
                answer.map(|answer| answer == MAY_READ)
            }
            LeaderLocation::Unavailable => Err(PeerFailure::NoResponse("it has no coordinator".into())),
        };

        match may_read {
            Ok(true) => Ok(()),
            Ok(false) => {
                // The topics are not named, because the user may lack the right to describe them.
                let message = format!(
                    "{DEAD_LETTER_COPIES} needs Read on all topics that the group reads, which {} lacks",
                    access.session().principal
                );
                Err((ResponseError::TopicAuthorizationFailed, message))
            }
            Err(reason) => {
                Err((ResponseError::RequestTimedOut, format!("cannot check the group's topics ({reason}); try again")))
            }
        }
    }

    pub(crate) async fn answer_copied_topics(&self, request: RelayedRequest) -> Result<Bytes, String> {
        let group = std::str::from_utf8(&request.body).map_err(|_| "the group id is not UTF-8")?;
        let access = self.access(request.session);
        // A client can also send this query, through a broker's relay, so its right on the group is checked here too.
        let is_allowed = access.allows(Operation::AlterConfigs, ResourceType::Group, group)
            && self.may_read_topics_of(&access, &ConfirmedLeases::NONE, group).await?;
        Ok(if is_allowed { Bytes::from_static(MAY_READ) } else { Bytes::new() })
    }

    /// Whether the user may read all topics in which the group has offsets. Fails unless this broker is the group's coordinator.
    async fn may_read_topics_of(&self, access: &Access, leases: &ConfirmedLeases, group: &str) -> Result<bool, String> {
        let offsets =
            self.cluster.as_coordinator(CoordinatorKey::Group(group), leases, self.groups.share_offsets(group)).await;
        let ids: BTreeSet<_> = offsets.map_err(|code| code.to_string())?.iter().map(|offset| offset.topic).collect();

        let image = self.cluster.catalog.image();
        let access = access.without_ownership_through_groups();
        let mut topics = ids.into_iter().filter_map(|id| image.topic_by_id(id));
        Ok(topics.all(|topic| access.allows(Operation::Read, ResourceType::Topic, topic.name.as_str())))
    }
}
