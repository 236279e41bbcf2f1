//! The queries that a broker sends to its peers, with API keys that Kafka does not have. Each travels as a `RelayedRequest`: a
//! request together with the session in whose name it is made.
//!
//! A new query is a row of the table below and a type that implements [`PeerQuery`]. [`ClusterServices::ask_peer`] sends it.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_auth::Session;
use lockgate_cluster_state::Address;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{PeerFailure, RelayedRequest};
use crate::cluster::ClusterServices;
use crate::control::to_json;
use crate::{Services, usage};

/// Defines [`PeerApi`] from rows of the form `Name = key;` or `Name = key open_to_clients;`.
macro_rules! peer_apis {
    // These two helper rules turn the optional word at the end of a row into a bool.
    (@open) => { false };
    (@open open_to_clients) => { true };
    ($($(#[$doc:meta])* $name:ident = $key:literal $($open:ident)?;)*) => {
        /// An API of Lockgate's own, between brokers.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(i16)]
        pub enum PeerApi {
            $($(#[$doc])* $name = $key,)*
        }

        impl PeerApi {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            fn is_open_to_clients(self) -> bool {
                match self {
                    $(Self::$name => peer_apis!(@open $($open)?),)*
                }
            }
        }
    };
}

// Clients can ask a broker to relay a request to another broker. Of these queries, that is allowed only for the rows that say
// `open_to_clients`, so the code that answers those has to check the session's ACLs.
peer_apis! {
    /// Metrics, alerts or records of one broker, for a page of the console.
    Console = 10_006 open_to_clients;
    /// The progress of mirrors, and the offsets that they copy.
    Mirrors = 10_009;
    /// The dead letters of a share group that wait. The body is the group's id.
    WaitingLetters = 10_013 open_to_clients;
    /// The usage of limits and namespaces.
    Usage = 10_017;
    /// A broker's problems, and the backlogs in its partitions. The receiver checks that the sender is a broker.
    Health = 10_021;
    /// Whether the session may read all topics of a share group. The body is the group's id.
    CopiedTopics = 10_048 open_to_clients;
    /// Appends batches that a client has sent to another broker. The body is a Produce request. It charges no quota.
    ForwardedWrite = 10_049;
    /// The response to a forwarded write, once it is durable. The body is the ticket from that write's answer.
    ForwardedOutcome = 10_050;
}

impl PeerApi {
    /// Kafka's keys are all below this one.
    const FIRST_KEY: i16 = 10_000;

    pub fn from_key(key: i16) -> Option<Self> {
        Self::ALL.iter().copied().find(|api| *api as i16 == key)
    }

    /// Whether a client may have a request with this key relayed. Kafka's keys all pass here: the receiving broker checks those.
    pub fn may_be_relayed(key: i16) -> bool {
        key < Self::FIRST_KEY || Self::from_key(key).is_some_and(Self::is_open_to_clients)
    }
}

/// A query that is sent and answered as JSON.
pub trait PeerQuery: Serialize {
    const API: PeerApi;
}

impl ClusterServices {
    /// Sends a query to another broker in the name of `session`, and returns its answer.
    pub async fn ask_peer<Q: PeerQuery, T: DeserializeOwned>(
        &self,
        to: Address,
        session: &Session,
        query: &Q,
    ) -> Result<T, PeerFailure> {
        let answer = self.send_to_peer(to, session, Q::API, to_json(query)).await?;
        Ok(serde_json::from_slice(&answer)?)
    }

    /// Like [`Self::ask_peer`], for the queries whose body is not JSON.
    pub async fn send_to_peer(
        &self,
        to: Address,
        session: &Session,
        api: PeerApi,
        body: Bytes,
    ) -> Result<Bytes, PeerFailure> {
        let Some(peers) = &self.peers else {
            return Err(PeerFailure::NoResponse("this is a single broker".into()));
        };
        let request = RelayedRequest { session: session.clone(), api_key: api as i16, version: 0, body };
        peers.answer(to, request).await
    }
}

/// Passes the query of another broker to the feature that answers it. An error is sent to that broker as text.
pub fn answer_peer(services: &Services, api: PeerApi, request: RelayedRequest) -> BoxFuture<'_, Result<Bytes, String>> {
    Box::pin(async move {
        match api {
            PeerApi::Console => services.console.clone().answer_query(services, request).await,
            PeerApi::Mirrors => services.mirrors.answer_query(request.body).await,
            PeerApi::WaitingLetters => services.dead_letters().answer_waiting_letters(request).await,
            PeerApi::Usage => usage::peers::answer(services, request).await,
            PeerApi::Health => services.health_reports().answer(request).await,
            PeerApi::CopiedTopics => services.dead_letters().answer_copied_topics(request).await,
            // The handlers of Kafka's requests take these out before.
            PeerApi::ForwardedWrite | PeerApi::ForwardedOutcome => Err(format!("{api:?} is not a query")),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_documented() {
        let page = include_str!("../../../../docs/protocol-extensions.md");
        let (_, section) = page.split_once("## API keys between brokers").expect("the section exists");
        for api in PeerApi::ALL {
            let key = *api as i16;
            assert!(key >= PeerApi::FIRST_KEY, "{api:?} could collide with an API of Kafka");
            assert!(section.contains(&format!("\n| {key} |")), "docs/protocol-extensions.md has no row for {key}");
        }
    }

    #[test]
    fn clients_can_relay_only_the_queries_that_check_their_rights() {
        let relayed: Vec<_> = (PeerApi::FIRST_KEY..=i16::MAX).filter(|key| PeerApi::may_be_relayed(*key)).collect();
        assert_eq!(relayed, [10_006, 10_013, 10_048]);
    }
}
