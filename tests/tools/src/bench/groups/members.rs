//! Members of groups, each with its own connection. They are concurrent: all requests are sent before the first
//! response is read.

use std::time::Duration;

use anyhow::{Context, Result};
use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::{Request, StrBytes};

use lockgate_harness::broker::Broker;
use lockgate_harness::wire::Connection;

/// Time limit for a group: its first members wait for more members, and the machine may be slow.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn connect(broker: &Broker) -> Result<Connection> {
    let connection = Connection::plain(broker.plaintext_address())?;
    connection.set_timeout(TIMEOUT)?;
    Ok(connection)
}

/// One request for each connection, built by `request` from the connection's index. Returns the responses in the same
/// order.
pub(super) fn ask_all<R: Request>(
    connections: &mut [Connection],
    version: i16,
    mut request: impl FnMut(usize) -> R,
) -> Result<Vec<R::Response>> {
    let mut sent = Vec::with_capacity(connections.len());
    for (place, connection) in connections.iter_mut().enumerate() {
        sent.push(connection.send(&request(place), version)?);
    }
    let answers = connections.iter_mut().zip(sent).enumerate().map(|(place, (connection, correlation))| {
        connection.answer::<R>(version, correlation).with_context(|| format!("member {place}"))
    });
    answers.collect()
}

/// How members are distributed over groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    One,
    /// One group per member, as a comparison.
    Each,
}

impl Sharing {
    /// The group of the member with this index.
    pub(super) fn group(self, place: usize) -> GroupId {
        let name = match self {
            Self::One => "bench-one".to_owned(),
            Self::Each => format!("bench-each-{place}"),
        };
        GroupId(StrBytes::from_string(name))
    }
}
