//! Why a login is refused. Each text begins with the kind of cause, which operators search for.

use thiserror::Error;

use crate::Name;
use crate::crypto::type_name;

/// Bytes that do not have the expected form.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("malformed: {0}")]
pub struct Malformed(pub &'static str);

#[derive(Debug, Error, PartialEq, Eq)]
pub enum Cause {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error(
        "name: the ticket is for {service}, but the keytab has keys for {known}; add that key, or connect with one of these names"
    )]
    UnknownService { service: Name, known: String },
    #[error("name: the ticket is anonymous")]
    Anonymous,
    #[error("name: the authenticator is of another client than the ticket")]
    OtherClient,
    #[error("name: the ticket came through other realms, and the KDC has not checked that path")]
    UncheckedPath,
    #[error(
        "key version: the ticket for {service} needs key version {version}, but the keytab has {known:?}; deploy the current \
         keytab, or get a new ticket if this one is older"
    )]
    KeyVersion { service: Name, version: u32, known: Vec<u32> },
    #[error(
        "key version: the keytab's key for {service} does not decrypt the ticket, so the KDC has another key with the same \
         version; export the keytab again"
    )]
    WrongKey { service: Name },
    #[error(
        "encryption type: {what} has {}, but only AES is supported; enable AES for the service's account and the client",
        type_name(*.number)
    )]
    UnsupportedType { what: &'static str, number: i32 },
    #[error(
        "encryption type: the ticket has {}, but the keytab has no such key for {service}; export the keytab with all AES types",
        type_name(*.number)
    )]
    MissingType { service: Name, number: i32 },
    #[error(
        "clock: the client's clock is {} s {} the broker's, and kerberos.clock_skew_seconds is {allowed_seconds}; set up time \
         synchronization",
        .ahead_seconds.abs(),
        direction(*.ahead_seconds)
    )]
    ClockSkew { ahead_seconds: i64, allowed_seconds: i64 },
    #[error(
        "clock: the ticket expired {seconds} s ago; get a new one, or compare the clocks of the KDC and the broker"
    )]
    Expired { seconds: i64 },
    #[error("clock: the ticket is valid only in {seconds} s; compare the clocks of the KDC and the broker")]
    NotYetValid { seconds: i64 },
    #[error("clock: the ticket is postdated, and the KDC has not validated it")]
    NotValidated,
    #[error("replay: the authenticator was used before")]
    Replay,
    #[error(
        "replay: the authenticator is older than all that the replay cache still has of this client, which logs in too often"
    )]
    Forgotten,
    #[error("replay: the replay cache is full; reuse connections, or lower kerberos.clock_skew_seconds")]
    ReplayCacheFull,
}

fn direction(ahead_seconds: i64) -> &'static str {
    if ahead_seconds > 0 { "ahead of" } else { "behind" }
}

/// A refused login.
#[derive(Debug)]
pub struct Refusal {
    /// The client's name, which is known once the ticket is decrypted.
    pub client: Option<Name>,
    pub cause: Box<Cause>,
}
