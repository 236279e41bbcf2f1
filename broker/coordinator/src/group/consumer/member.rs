//! Subscriptions and settings of the members of consumer groups.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::group::causes::MemberClient;
use crate::group::member::{GroupProtocol, duration_from_ms, protocol_bytes};
use crate::group::modern::{Member, Metadata};

pub(in crate::group) type ConsumerMember = Member<Uuid, MemberMetadata>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct MemberMetadata {
    pub(in crate::group) instance: Option<Arc<str>>,
    pub(in crate::group) rack: Option<Arc<str>>,
    pub(in crate::group) client_id: Arc<str>,
    pub(in crate::group) client_host: Arc<str>,
    pub(in crate::group) topic_names: BTreeSet<Arc<str>>,
    /// The subscribed regular expression, which is never empty.
    pub(in crate::group) regex: Option<Arc<str>>,
    /// The timeout is -1 if the member has not sent one.
    pub(in crate::group) rebalance_timeout_ms: i32,
    pub(in crate::group) assignor: Option<Arc<str>>,
    /// Only members that use the classic protocol have it.
    pub(in crate::group) classic: Option<ClassicMemberMetadata>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct ClassicMemberMetadata {
    pub(in crate::group) session_timeout_ms: i32,
    pub(in crate::group) protocols: Vec<GroupProtocol>,
}

impl Metadata for MemberMetadata {
    fn instance(&self) -> Option<&Arc<str>> {
        self.instance.as_ref()
    }

    fn classic_session_timeout(&self) -> Option<Duration> {
        self.classic.as_ref().map(|classic| duration_from_ms(classic.session_timeout_ms))
    }

    fn client(&self) -> MemberClient<'_> {
        MemberClient { id: &self.client_id, host: &self.client_host }
    }

    fn rebalance_timeout(&self) -> Duration {
        duration_from_ms(self.rebalance_timeout_ms)
    }

    fn bytes(&self) -> usize {
        let optional_fields = [&self.instance, &self.rack, &self.regex, &self.assignor];
        let optional_bytes: usize = optional_fields.into_iter().flatten().map(|text| text.len()).sum();
        let classic_bytes = self.classic.as_ref().map_or(0, |classic| protocol_bytes(&classic.protocols));
        let name_bytes: usize = self.topic_names.iter().map(|name| name.len()).sum();
        self.client_id.len() + self.client_host.len() + optional_bytes + name_bytes + classic_bytes
    }
}
