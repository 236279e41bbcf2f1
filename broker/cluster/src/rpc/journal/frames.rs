//! Sends writes to another broker as length-prefixed Protobuf messages (*frames*), on a TLS connection of their own.
//!
//! The connection carries one numbered *stream* for each [`JournalMembership`]. A single task at each end serves all
//! streams, whereas with gRPC each write would pass through six tasks.
//!
//! | frame of the owner | answer of the member |
//! | --- | --- |
//! | the first request of a stream, with the membership | none |
//! | a later request, with writes | `held`, after the flush; one answer may cover several requests |
//! | no request: the end of the stream | `ended` |
//! | no request and the id 0: a ping | `ended` with the id 0, which belongs to no stream |
//!
//! The member also sends `ended`, with the reason, when it refuses a request or cannot write to its disk.
//!
//! A *packed* write is a write in the shorter encoding of [`pack_write`]. The owner packs the writes of each request
//! where it can.

use std::collections::BTreeMap;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use futures_util::stream::{self, BoxStream, SelectAll};
use futures_util::{FutureExt, StreamExt};
use lockgate_cluster_state::journal::Sequence;
use lockgate_common::limits::{PEER_FRAME_BYTES, PEER_REQUEST_BYTES};
use lockgate_common::previous_release;
use lockgate_common::ticks::sleep_about;
use lockgate_store_bucket::{pack_write, unpack_write};
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::codec::{Decoder, LengthDelimitedCodec};

use super::{JournalKeeper, JournalPart, OwnerStream, REGULAR_END_REASON, StreamEnd};
use crate::rpc::wire::proto::{KeepWritesRequest, MemberFrame, OwnerFrame};
use crate::rpc::wire::{self, JournalMembership, WireFormat};
use crate::rpc::{PING_INTERVAL, PING_TIMEOUT};

/// The free space that the buffer has at least before a read. It is enough for the content of a full TLS record.
const MIN_READ_BYTES: usize = 16 << 10;
/// The id in a ping. The ids of streams start above it.
const PING_ID: u64 = 0;

/// A membership that the owner adds to its connection.
pub(in crate::rpc) struct NewStream {
    pub(super) requests: BoxStream<'static, KeepWritesRequest>,
    pub(super) listener: Listener,
}

/// Gets the answers of a member.
pub(super) struct Listener {
    /// Called with the sequence number up to which the member has flushed all writes.
    pub(super) on_held: Box<dyn Fn(Sequence) + Send>,
    /// Gets the reason why the stream has ended.
    pub(super) ended: oneshot::Sender<StreamEnd>,
}

/// The listener of each open stream, by the stream's id.
type Listeners = Mutex<BTreeMap<u64, Listener>>;

/// Runs the owner's end, until the connection breaks or `new_streams` is closed.
pub(super) async fn run_owner(socket: impl AsyncRead + AsyncWrite, new_streams: mpsc::UnboundedReceiver<NewStream>) {
    let (reader, writer) = tokio::io::split(socket);
    let listeners = Listeners::default();

    let result = tokio::select! {
        biased;
        result = send_requests(writer, new_streams, &listeners) => result,
        result = receive_answers(reader, &listeners) => result,
    };

    if let Err(error) = result {
        for listener in listeners.into_inner().into_values() {
            _ = listener.ended.send(StreamEnd::Other(format!("the connection broke: {error}")));
        }
    }
}

/// Merges the pings and the requests of all streams, and writes them to the socket.
async fn send_requests(
    mut socket: impl AsyncWrite + Unpin,
    mut new_streams: mpsc::UnboundedReceiver<NewStream>,
    listeners: &Listeners,
) -> io::Result<()> {
    let mut frames = SelectAll::from_iter([pings()]);
    let mut last_stream_id = PING_ID;
    let mut output = Vec::new();

    loop {
        tokio::select! {
            biased;
            new_stream = new_streams.recv() => {
                let Some(NewStream { requests, listener }) = new_stream else { return Ok(()) };
                last_stream_id += 1;
                listeners.lock().insert(last_stream_id, listener);
                frames.push(frames_of_stream(last_stream_id, requests));
            }
            Some(first) = frames.next() => {
                put_frame(&mut output, &first);
                put_ready_frames(&mut output, &mut frames);
                send(&mut socket, &mut output).await?;
            }
        }
    }
}

/// Returns a ping after each interval, without end.
fn pings() -> BoxStream<'static, OwnerFrame> {
    let ticks = stream::repeat(()).then(|()| sleep_about(PING_INTERVAL));
    ticks.map(|()| OwnerFrame { id: PING_ID, request: None, is_packed: false }).boxed()
}

/// Adds the frames that are available without waiting, so that they share one write to the socket.
fn put_ready_frames(output: &mut Vec<u8>, frames: &mut SelectAll<BoxStream<'_, OwnerFrame>>) {
    while output.len() < PEER_FRAME_BYTES as usize {
        let Some(next) = frames.next().now_or_never().flatten() else { break };
        put_frame(output, &next);
    }
}

/// Returns one frame for each request, followed by a frame without a request, which ends the stream.
fn frames_of_stream(id: u64, requests: BoxStream<'static, KeepWritesRequest>) -> BoxStream<'static, OwnerFrame> {
    let request_frames = requests.map(move |request| owner_frame(id, request));
    let end_frame = OwnerFrame { id, request: None, is_packed: false };
    request_frames.chain(stream::iter([end_frame])).boxed()
}

/// Puts a request into a frame, with packed writes if they can be packed.
fn owner_frame(id: u64, mut request: KeepWritesRequest) -> OwnerFrame {
    let is_packed = pack(&mut request);
    OwnerFrame { id, request: Some(request), is_packed }
}

/// Packs all writes of the request or none, and returns whether it did.
fn pack(request: &mut KeepWritesRequest) -> bool {
    let packed_writes: Option<Vec<_>> = request.writes.iter().map(|entry| pack_write(&entry.write)).collect();
    let Some(packed_writes) = packed_writes else { return false };

    for (entry, packed_write) in request.writes.iter_mut().zip(packed_writes) {
        entry.write = packed_write;
    }
    true
}

fn unpack(request: &mut KeepWritesRequest) -> io::Result<()> {
    for entry in &mut request.writes {
        entry.write = unpack_write(&entry.write).ok_or(io::ErrorKind::InvalidData)?;
    }
    Ok(())
}

/// Reads the member's frames, and passes each to the listener of its stream.
async fn receive_answers(mut socket: impl AsyncRead + Unpin, listeners: &Listeners) -> io::Result<()> {
    let mut input = FrameReader::new();
    let mut timer = pin!(reusable_timer());
    loop {
        in_time(timer.as_mut(), input.read(&mut socket)).await?;

        let mut listeners = listeners.lock();
        while let Some(frame) = input.next::<MemberFrame>()? {
            notify_listener(&mut listeners, frame);
        }
    }
}

/// Passes an answer to the listener of its stream. There is none for the answer to a ping, or after the stream has ended.
fn notify_listener(listeners: &mut BTreeMap<u64, Listener>, frame: MemberFrame) {
    let MemberFrame { id, held, ended, has_no_folder, .. } = frame;
    match ended {
        Some(reason) => {
            if let Some(listener) = listeners.remove(&id) {
                _ = listener.ended.send(if has_no_folder { StreamEnd::NoFolder } else { StreamEnd::Other(reason) });
            }
        }
        None => {
            if let Some(listener) = listeners.get(&id) {
                (listener.on_held)(held);
            }
        }
    }
}

/// Runs the member's end, until the connection breaks.
pub(in crate::rpc) async fn run_member(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    keeper: Arc<JournalKeeper>,
) -> io::Result<()> {
    let (flush_sender, mut flushes) = mpsc::unbounded_channel();
    let mut member = Member { keeper, streams: BTreeMap::new(), unsent_frames: Vec::new(), flush_sender };
    put_frame(
        &mut member.unsent_frames,
        &MemberFrame { unpacks: previous_release::ANNOUNCES_UNPACKING, ..MemberFrame::default() },
    );

    let mut input = FrameReader::new();
    let mut timer = pin!(reusable_timer());
    loop {
        // Send the answers so far, and then wait for more frames or for a flush.
        let exchange = async {
            if !member.unsent_frames.is_empty() {
                send(&mut socket, &mut member.unsent_frames).await?;
            }
            tokio::select! {
                biased;
                Some(flush) = flushes.recv() => {
                    member.handle_flush(flush);
                    Ok(())
                }
                result = input.read(&mut socket) => result,
            }
        };
        in_time(timer.as_mut(), exchange).await?;

        while let Some(frame) = input.next::<OwnerFrame>()? {
            member.handle_frame(frame)?;
        }
        while let Ok(flush) = flushes.try_recv() {
            member.handle_flush(flush);
        }
    }
}

/// The member's end of a connection.
struct Member {
    keeper: Arc<JournalKeeper>,
    /// The open streams, by their ids.
    streams: BTreeMap<u64, OwnerStream>,
    unsent_frames: Vec<u8>,
    flush_sender: mpsc::UnboundedSender<Flush>,
}

struct Flush {
    stream_id: u64,
    last_flushed: Result<Sequence, String>,
}

impl Member {
    /// Handles one frame of the owner. A refused request ends only its stream, while an error ends the connection.
    fn handle_frame(&mut self, frame: OwnerFrame) -> io::Result<()> {
        let OwnerFrame { id, request, is_packed } = frame;
        let Some(mut request) = request else {
            // The frame is the end of a stream or a ping. Both are answered with `ended`, and a ping has no stream to remove.
            if let Some(stream) = self.streams.remove(&id) {
                stream.close();
            }
            self.end(id, &StreamEnd::because(REGULAR_END_REASON));
            return Ok(());
        };

        if is_packed {
            unpack(&mut request)?;
        }

        let result = match self.streams.get_mut(&id) {
            Some(stream) => {
                let writes = request.writes.into_iter().map(|entry| (entry.sequence, entry.write)).collect();
                stream.keep(JournalPart { durable: request.durable, writes, is_still_named: request.is_still_named })
            }
            None => self.open_stream(id, request).map(|()| None),
        };
        match result {
            Ok(Some(held)) => self.answer(id, held),
            Ok(None) => {}
            Err(end) => self.end(id, &end),
        }
        Ok(())
    }

    /// Starts the membership that a stream's first request names.
    fn open_stream(&mut self, id: u64, first_request: KeepWritesRequest) -> Result<(), StreamEnd> {
        let membership =
            first_request.membership.ok_or_else(|| StreamEnd::because("the first request has no membership"))?;
        wire::check_version(membership.version).map_err(|refusal| StreamEnd::because(refusal.message()))?;
        let membership = JournalMembership::decode(membership).map_err(StreamEnd::because)?;

        let flush_sender = self.flush_sender.clone();
        let stream = self.keeper.join(
            membership,
            Arc::new(move |result| _ = flush_sender.send(Flush { stream_id: id, last_flushed: result })),
        )?;
        self.streams.insert(id, stream);
        Ok(())
    }

    fn handle_flush(&mut self, Flush { stream_id, last_flushed }: Flush) {
        match last_flushed {
            Ok(held) => self.answer(stream_id, held),
            Err(reason) => self.end(stream_id, &StreamEnd::Other(reason)),
        }
    }

    /// Tells the owner that this member has all writes of a stream up to `held`.
    fn answer(&mut self, id: u64, held: Sequence) {
        put_frame(&mut self.unsent_frames, &MemberFrame { id, held, ..MemberFrame::default() });
    }

    /// Removes a stream, and tells the owner why.
    fn end(&mut self, id: u64, end: &StreamEnd) {
        self.streams.remove(&id);
        let has_no_folder = *end == StreamEnd::NoFolder;
        put_frame(
            &mut self.unsent_frames,
            &MemberFrame { id, ended: Some(end.to_string()), has_no_folder, ..MemberFrame::default() },
        );
    }
}

/// Collects the bytes from a socket, and splits them into frames.
struct FrameReader {
    buffer: BytesMut,
    codec: LengthDelimitedCodec,
}

impl FrameReader {
    fn new() -> Self {
        let codec = LengthDelimitedCodec::builder().max_frame_length(PEER_REQUEST_BYTES).new_codec();
        Self { buffer: BytesMut::new(), codec }
    }

    /// Fails if the other end has closed the connection.
    async fn read(&mut self, socket: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        self.buffer.reserve(MIN_READ_BYTES);
        match socket.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Decodes the next frame, or returns `None` if the buffer has no complete one.
    ///
    /// The frame's writes are copied. As slices of the buffer, they would keep the writes of other shards in memory.
    fn next<M: Message + Default>(&mut self) -> io::Result<Option<M>> {
        let Some(frame) = self.codec.decode(&mut self.buffer)? else { return Ok(None) };
        Ok(Some(M::decode(&frame[..])?))
    }
}

fn put_frame(output: &mut Vec<u8>, frame: &impl Message) {
    output.put_u32(frame.encoded_len() as u32);
    frame.encode(output).expect("a vector grows");
}

async fn send(socket: &mut (impl AsyncWrite + Unpin), output: &mut Vec<u8>) -> io::Result<()> {
    socket.write_all(output).await?;
    output.clear();
    socket.flush().await
}

/// Creates a timer for [`in_time`], which replaces its deadline at each use. That costs less than a new timer.
fn reusable_timer() -> Sleep {
    sleep(PING_TIMEOUT)
}

/// Runs `step`, and fails if it takes so long that a ping or its answer is overdue.
async fn in_time(mut timer: Pin<&mut Sleep>, step: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    timer.as_mut().reset(Instant::now() + PING_INTERVAL + PING_TIMEOUT);
    tokio::select! {
        biased;
        result = step => result,
        () = timer => Err(io::ErrorKind::TimedOut.into()),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_cluster_state::Incarnation;
    use rand::RngExt;
    use tokio::io::duplex;
    use tokio::time::timeout;

    use super::*;
    use crate::rpc::wire::proto::JournalWrite;
    use crate::rpc::{FoundCopies, JournalFolderError};

    fn keeper() -> Arc<JournalKeeper> {
        JournalKeeper::new(
            Incarnation(uuid::Uuid::nil()),
            Err(JournalFolderError::NotSet),
            FoundCopies::default(),
            "",
            0,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_lasts_until_one_end_is_silent() {
        for is_member_silent in [true, false] {
            let (near, far) = duplex(1 << 10);
            let (_link, new_streams) = mpsc::unbounded_channel();
            let mut owner = run_owner(near, new_streams).boxed();
            let mut member = run_member(far, keeper()).map(drop).boxed();
            let either = futures_util::future::select(&mut owner, &mut member);
            assert!(timeout(100 * PING_TIMEOUT, either).await.is_err());
            let running = if is_member_silent { &mut owner } else { &mut member };
            assert!(timeout(2 * PING_TIMEOUT, running).await.is_ok());
        }
    }

    #[tokio::test]
    async fn oversized_or_invalid_frame_ends_the_connection() {
        for bytes in [&(PEER_REQUEST_BYTES as u32 + 1).to_be_bytes()[..], &[0, 0, 0, 1, 0xff]] {
            let (mut near, far) = duplex(1 << 10);
            near.write_all(bytes).await.unwrap();
            assert_eq!(run_member(far, keeper()).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }

    #[test]
    fn frames_are_read_in_pieces_of_any_size() {
        let mut random = lockgate_seed::next_rng();
        let mut sent = vec![OwnerFrame::default()];
        for id in 1..100 {
            let write =
                JournalWrite { sequence: random.random(), write: vec![id as u8; random.random_range(0..500)].into() };
            let request = KeepWritesRequest { writes: vec![write; random.random_range(0..3)], ..Default::default() };
            sent.push(OwnerFrame {
                id,
                request: random.random_bool(0.9).then_some(request),
                is_packed: random.random(),
            });
        }
        let mut bytes = Vec::new();
        for frame in &sent {
            put_frame(&mut bytes, frame);
        }
        for size in [1, 3, random.random_range(4..1_000), bytes.len()] {
            let mut input = FrameReader::new();
            let mut received = Vec::new();
            for piece in bytes.chunks(size) {
                input.buffer.extend_from_slice(piece);
                received.extend(std::iter::from_fn(|| input.next::<OwnerFrame>().unwrap()));
            }
            assert_eq!(received, sent);
        }
    }
}
