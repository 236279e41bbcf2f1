//! Communication between the brokers of a cluster: gRPC over mutual TLS, with certificates that the cluster's
//! authority issues only to brokers.
//!
//! [`serve`] passes requests of other brokers to a [`PeerRequestHandler`], and a [`PeerMesh`] sends requests to them.
//! Messages may be lost, delayed, duplicated or reordered. The result of a request for a change says whether its
//! outcome is known.

mod admin;
mod balancer;
mod bucket_check;
mod catalog;
mod connection;
mod handler;
mod journal;
mod mesh;
mod moves;
mod outage;
mod queue;
mod refusals;
mod request;
mod server;
mod service;
mod share;
mod tls;
mod transactions;
mod verifier;
mod wire;

#[cfg(test)]
mod tests;

use std::time::Duration;

pub use balancer::{BalancerHandler, TrafficReport};
pub use bucket_check::BucketCheck;
pub use handler::PeerRequestHandler;
pub use journal::{
    FoundCopies, JournalFolder, JournalFolderError, JournalInBucket, JournalKeeper, JournalPart, StreamEnd, TailError,
    TailRequest, check_journal_folder, has_journal_marker,
};
use lockgate_cluster_state::{Address, Incarnation};
pub use mesh::PeerMesh;
pub use moves::{MoveBatch, MoveHandler, MoveId, MoveStep, StepResults};
pub use server::serve;
use thiserror::Error;
pub use tls::{PeerTls, PeerTlsError};
pub use wire::JournalMembership;

/// A broker that does not answer a ping within [`PING_TIMEOUT`] counts as disconnected. That time is well below the
/// failover time of 6 s, and above the usual pauses of a busy machine.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The default time limit for a request to another broker. It is shorter than the time for which clients wait.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a transaction marker to become durable. It is as long as a producer waits. A shorter limit would not
/// help, because the marker would be written again, and would have to wait for the bucket again.
const MARKER_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a request to another broker failed.
#[derive(Clone, Debug, Error)]
pub enum PeerError {
    #[error("broker {address} is unreachable: {reason}")]
    Unreachable {
        address: Address,
        reason: String,
        /// The process that has completed TLS at the address, if the connection failed only afterwards.
        running: Option<Incarnation>,
    },
    #[error("broker {address} uses another bucket")]
    OtherBucket { address: Address },
    #[error("broker {address} refuses the request: {reason}")]
    Refused { address: Address, reason: String },
    #[error("the connection to broker {address} broke: {reason}")]
    Broken { address: Address, reason: String },
}

impl PeerError {
    fn broken(address: &Address, reason: impl ToString) -> Self {
        Self::Broken { address: address.clone(), reason: reason.to_string() }
    }
}
