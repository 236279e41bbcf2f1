//! A program with the least work that a broker on a bucket must do: it receives requests, uploads them with the broker's
//! S3 client, and responds. It checks nothing, and writes no index.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ProduceResponse, ResponseHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_harness::broker::usage_of;
use lockgate_harness::requests::PRODUCE;
use object_store::ObjectStoreExt;
use tokio::runtime::Runtime;

use super::load::joined;
use super::store::MeteredStore;

/// Size at which an object is uploaded, as for a broker's flush (bytes).
const OBJECT_BYTES: usize = 8 << 20;
/// A smaller object is uploaded when no request arrives for this time.
const IDLE: Duration = Duration::from_millis(100);

/// The program as a separate process, so that its processor time can be measured.
pub(super) struct UploadFloor {
    child: Child,
    pub(super) address: SocketAddr,
}

impl UploadFloor {
    pub(super) fn start(store: &MeteredStore) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["upload-floor", &store.url()]).envs(MeteredStore::environment()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let mut address = String::new();
        BufReader::new(child.stdout.take().context("piped")?).read_line(&mut address)?;
        Ok(Self { child, address: address.trim().parse().context("the minimal program did not start")? })
    }

    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        Ok(usage_of(self.child.id())?.cpu_seconds)
    }
}

impl Drop for UploadFloor {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Serves until killed; prints its address first.
pub(super) fn serve(url: &str) -> Result<()> {
    let runtime = Runtime::new()?;
    let bucket = runtime.block_on(url.parse::<ClusterUrl>()?.open())?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    println!("{}", listener.local_addr()?);
    thread::scope(|scope| {
        for (number, stream) in listener.incoming().enumerate() {
            let stream = stream?;
            let runtime = &runtime;
            let bucket = &bucket;
            scope.spawn(move || {
                if let Err(error) = serve_connection(&stream, number, runtime, bucket) {
                    eprintln!("the minimal program failed: {error:#}");
                }
            });
        }
        Ok(())
    })
}

fn serve_connection(mut stream: &TcpStream, number: usize, runtime: &Runtime, bucket: &Bucket) -> Result<()> {
    stream.set_nodelay(true)?;
    let response = empty_response()?;
    let (started, uploads) = mpsc::channel::<(tokio::task::JoinHandle<object_store::Result<Bytes>>, usize)>();
    let (release, free) = mpsc::channel();
    thread::scope(|scope| {
        let responder = scope.spawn(move || {
            for (upload, requests) in uploads {
                let _ = release.send(runtime.block_on(upload)??.try_into_mut().unwrap_or_default());
                stream.write_all(&response.repeat(requests))?;
            }
            Ok(())
        });

        for counter in 0..=u64::MAX {
            let mut buffer = free.try_recv().unwrap_or_default();
            let (len, requests) = receive_object(stream, &mut buffer)?;
            if requests == 0 {
                break;
            }
            let store = bucket.store.clone();
            let path = bucket.path(&format!("records/{number}-{counter}"));
            let buffer = buffer.freeze();
            let upload = async move { store.put(&path, buffer.slice(..len).into()).await.map(|_| buffer) };
            if started.send((runtime.spawn(upload), requests)).is_err() {
                break;
            }
        }

        drop(started);
        joined(responder)
    })
}

/// Returns the bytes and the number of the requests in `buffer`; none when the client has ended.
fn receive_object(mut stream: &TcpStream, buffer: &mut BytesMut) -> Result<(usize, usize)> {
    let mut len = 0;
    let mut requests = 0;
    let mut size = [0; 4];
    while len < OBJECT_BYTES {
        stream.set_read_timeout((requests > 0).then_some(IDLE))?;
        match stream.peek(&mut size) {
            Ok(0) => break,
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            other => other?,
        };
        stream.set_read_timeout(None)?;
        stream.read_exact(&mut size)?;
        let end = len + u32::from_be_bytes(size) as usize;
        buffer.resize(end.max(buffer.len()), 0);
        stream.read_exact(&mut buffer[len..end])?;
        len = end;
        requests += 1;
    }
    Ok((len, requests))
}

/// The load has the correlation id 1 in all its requests.
fn empty_response() -> Result<Vec<u8>> {
    let mut body = Vec::new();
    ResponseHeader::default().with_correlation_id(1).encode(&mut body, ProduceResponse::header_version(PRODUCE))?;
    ProduceResponse::default().encode(&mut body, PRODUCE)?;
    Ok([(body.len() as u32).to_be_bytes().to_vec(), body].concat())
}
