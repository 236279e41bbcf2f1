//! SSH connections to hosts, as OpenSSH makes them: host keys are checked, `~/.ssh/config` applies, and jump hosts and proxy
//! commands are used.

mod address;
mod certificate;
mod command;
mod config;
mod config_file;
mod connect;
mod error;
mod host_key;
mod jump_host;
pub mod known_hosts;
mod limits;
mod login;
mod private_key;
mod proxy_command;
mod quick_ack_socket;
mod session;
mod settings;
mod stream;
mod tcp;
mod text_file;
pub mod tokens;
mod transport;

pub use address::SshAddress;
pub use command::CommandOutput;
pub use error::SshError;
pub use lockgate_common::Secret;
pub use private_key::SshKeyPair;
pub use session::SshSession;
pub use settings::{HostKeyPolicy, SshSettings};
pub use stream::SshStream;
