//! The accepting side of Kerberos 5 (RFC 4120) in GSS-API tokens (RFC 4121), without I/O and without a system library.
//!
//! A client gets a *ticket* from its KDC: its name and a session key, encrypted with a key that the broker has in its
//! [`Keytab`]. It sends the ticket with an *authenticator*: its name and the time, encrypted with the session key.
//! [`Acceptor::accept`] decrypts both, and returns the client's name and a [`SecurityContext`], which signs and checks
//! further messages. The broker never talks to the KDC.

mod acceptor;
mod context;
mod crypto;
mod der;
mod error;
mod fields;
mod keytab;
pub mod limits;
mod messages;
mod name;
mod replay;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use acceptor::{Accepted, Acceptor};
pub use context::SecurityContext;
pub use crypto::EncryptionType;
pub use error::{Cause, Malformed, Refusal};
pub use keytab::{InvalidKeytab, Keytab};
pub use messages::is_initial_token;
pub use name::Name;

#[cfg(test)]
mod tests;
