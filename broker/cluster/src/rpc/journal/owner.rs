//! The requests of a shard's owner to journal members.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, stream};
use lockgate_cluster_state::Address;
use lockgate_cluster_state::journal::{JournalMember, Sequence, TailCopy, TailSource};
use lockgate_common::tasks::essential;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::frames::{Listener, NewStream, run_owner};
use super::{JournalPart, StreamEnd, TailError, TailRequest};
use crate::rpc::PeerError;
use crate::rpc::connection::{PeerConnection, PeerLink, PeerSocket};
use crate::rpc::mesh::{PeerMesh, RemoteBroker, failed, timeout_text};
use crate::rpc::tls::JOURNAL_FRAMES;
use crate::rpc::wire::{JOURNAL_PROTOCOL, JournalMembership, WireFormat, proto};

/// Adds streams to the task that runs a connection for journal frames. The connection closes when the last clone of
/// this sender is dropped.
pub(in crate::rpc) type JournalLink = mpsc::UnboundedSender<NewStream>;

impl RemoteBroker {
    /// Returns the connection for journals to this broker, and opens it if needed.
    async fn journal_link(&self) -> Result<JournalLink, PeerError> {
        let mut current = self.journal_frames.lock().await;
        if let Some(link) = current.as_ref()
            && !link.is_closed()
        {
            return Ok(link.clone());
        }

        // Frames share the address and the connector of gRPC, but not its connection.
        let PeerLink { address, connector, .. } = &self.requests;
        let PeerSocket { stream, trust_ended } = connector.open_with_protocol(address, JOURNAL_FRAMES).await?;
        let (_, tls_session) = stream.get_ref();
        if tls_session.alpn_protocol() != Some(JOURNAL_FRAMES) {
            return Err(PeerError::Refused { address: address.clone(), reason: "it keeps no journals".to_owned() });
        }

        let (link, new_streams) = mpsc::unbounded_channel();
        // The connection ends when a certificate authority is removed, or the broker stops.
        let while_trusted = trust_ended.run_until_cancelled_owned(run_owner(stream, new_streams));
        let until_stop = connector.stop.clone().run_until_cancelled_owned(while_trusted);
        connector.tasks.spawn(essential("journal connection", until_stop));

        *current = Some(link.clone());
        Ok(link)
    }
}

impl PeerMesh {
    /// Streams writes to a member, and returns the reason why the stream has ended. `on_held` is called with the
    /// sequence number up to which the member has flushed all writes.
    pub async fn keep_writes(
        &self,
        to: &JournalMember,
        membership: JournalMembership,
        parts: impl Stream<Item = JournalPart> + Send + 'static,
        on_held: impl Fn(Sequence) + Send + 'static,
    ) -> StreamEnd {
        let Some(peer) = self.peer(&to.address) else { return StreamEnd::because("broker limit reached") };

        // The first request has only the membership, which names the shard, the owner's epoch and the member.
        let first = proto::KeepWritesRequest { membership: Some(membership.encode()), ..Default::default() };
        let rest = parts.map(|JournalPart { durable, writes, is_still_named }| {
            let writes = writes.into_iter().map(|(sequence, write)| proto::JournalWrite { sequence, write });
            proto::KeepWritesRequest { membership: None, durable, writes: writes.collect(), is_still_named }
        });
        let requests = stream::iter([first]).chain(rest);

        match peer.journal_link().await {
            Ok(link) => keep_with_frames(&link, requests.boxed(), Box::new(on_held)).await,
            Err(error) => StreamEnd::because(error),
        }
    }

    /// Returns the writes that a member keeps for a shard. From then on, the member refuses the shard's earlier owners.
    pub async fn read_writes(&self, from: &JournalMember, request: TailRequest) -> Result<TailCopy<Bytes>, TailError> {
        let TailRequest { shard, epoch, owner, after } = request;
        // The incarnation names the process that kept the writes, which may have been restarted since.
        let incarnation = Bytes::copy_from_slice(from.incarnation.0.as_bytes());
        let request = proto::ReadWritesRequest { version: JOURNAL_PROTOCOL, incarnation, shard, epoch, owner, after };

        let connection = self.connect(&from.address).await.map_err(|error| connect_failure(from, error))?;

        let request_timeout = self.timeouts().ask;
        let Ok(read_result) = timeout(request_timeout, collect_writes(&connection, request)).await else {
            return Err(TailError::Interrupted(timed_out(&from.address)));
        };
        read_result.map_err(|status| match status.code() {
            Code::Aborted => TailError::NewerOwner,
            Code::NotFound => TailError::Lost,
            _ => TailError::Interrupted(failed(&from.address, &status)),
        })
    }
}

/// Decides what a failure to connect to a member means for the writes that it keeps.
fn connect_failure(member: &JournalMember, error: PeerError) -> TailError {
    match error {
        // Either another process has taken the member's address, or this broker runs on a copy of the member's
        // bucket. In both cases, this broker will never get the writes.
        PeerError::OtherBucket { .. } => TailError::Lost,
        // The member runs, and only its bucket check has failed, as when its credentials have expired.
        PeerError::Unreachable { running: Some(process), .. } if process == member.incarnation => {
            TailError::Interrupted(error)
        }
        error => TailError::Unreachable(error),
    }
}

fn timed_out(address: &Address) -> PeerError {
    PeerError::broken(address, timeout_text(address))
}

/// Sends the requests as a new stream on a connection for frames, and returns the reason why the stream has ended.
async fn keep_with_frames(
    link: &JournalLink,
    requests: BoxStream<'static, proto::KeepWritesRequest>,
    on_held: Box<dyn Fn(Sequence) + Send>,
) -> StreamEnd {
    let (reason_sender, reason_receiver) = oneshot::channel();
    let listener = Listener { on_held, ended: reason_sender };

    // If the connection has ended, sending fails and drops `reason_sender`, so `reason_receiver` fails too.
    _ = link.send(NewStream { requests, listener });
    reason_receiver.await.unwrap_or_else(|_| StreamEnd::because("the connection was closed"))
}

/// Sends the request, and collects the writes that the member streams back.
async fn collect_writes(
    connection: &PeerConnection,
    request: proto::ReadWritesRequest,
) -> Result<TailCopy<Bytes>, Status> {
    let mut responses = connection.client().read_writes(request).await?.into_inner();
    let mut copy = TailCopy { source: TailSource::Process, writes: Vec::new() };
    while let Some(response) = responses.message().await? {
        if let Some(proto::JournalWrite { sequence, write }) = response.write {
            copy.writes.push((sequence, write));
            continue;
        }
        copy.source = match proto::TailSource::try_from(response.source) {
            Ok(proto::TailSource::Process) => TailSource::Process,
            Ok(proto::TailSource::Disk) => TailSource::Disk,
            // An unknown source is trusted least.
            Ok(proto::TailSource::DamagedDisk) | Err(_) => TailSource::DamagedDisk,
        };
    }
    Ok(copy)
}
