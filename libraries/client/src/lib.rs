//! How the command line and the Terraform provider reach a cluster: a [`Profile`] has the addresses and credentials, an [`Admin`]
//! reads and changes the cluster, and every [`Error`] says what was tried and what to do.
//!
//! Admin calls go to the bootstrap addresses alone, so that they work through a tunnel or where only the load balancer is
//! reachable. Lists of groups and transactions are the exception: each broker of a cluster has a part of them.
//! With [`Settings::ssh`], all connections to brokers go through an SSH host.

pub mod admin;
pub mod connect;
pub mod connection;
pub mod discovery;
mod error;
pub mod export;
mod login;
#[cfg(test)]
mod mock_broker;
mod partitioner;
mod profile;
pub mod properties;
mod records;
pub mod registry;
pub mod rollout;
mod scram;
mod servers;
mod settings;
pub mod time_argument;
pub mod transfer;
mod tunnel;
pub mod typed;

pub use admin::Admin;
pub use error::{BrokerError, Error, LoginRefusal, Result, UnreachableCause, UnreachableServer, code_name};
pub use lockgate_bucket::{self as bucket, ClusterUrl};
pub use lockgate_common::Secret;
pub use lockgate_common::names::FIRST_USERS;
pub use lockgate_common::{crypto, pem, text};
pub use lockgate_ssh::{HostKeyPolicy, SshAddress, SshKeyPair, SshSettings};
pub use login::{Cloud, LoginMechanism, SaslSettings, parse_extension};
pub use partitioner::Partitioner;
pub use profile::{Profile, SaslMechanism};
pub use servers::{names_sasl_plaintext, parse_servers, split_servers, with_sasl_plaintext};
pub use settings::{AdminUser, IsolationLevel, Settings, TlsSettings};
pub use tunnel::SshTunnel;

pub use kafka_protocol::ResponseError as ErrorCode;
