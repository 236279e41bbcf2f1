//! HTTP/1.1 with persistent connections, and the delays of responses.

use std::collections::HashMap;
use std::fmt::{Display, Write as _};
use std::io::{self, BufRead, ErrorKind, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use parking_lot::FairMutex;
use percent_encoding::percent_decode_str;

use super::objects::Object;
use super::{BANDWIDTH, Delays};

/// A response is sent in pieces of this size, each when the bandwidth allows it (bytes).
const PIECE_BYTES: u64 = 1 << 20;

/// The requests on a limited link take turns with pieces of this size (bytes).
const LINK_PIECE_BYTES: u64 = 64 << 10;

/// The bandwidth that all requests share. By default it is not limited.
#[derive(Default)]
pub(super) struct Link {
    pub(super) bytes_per_second: OnceLock<u64>,
    busy: FairMutex<()>,
}

impl Link {
    pub(super) fn carry(&self, bytes: u64) {
        let Some(rate) = self.bytes_per_second.get() else { return };
        for start in (0..bytes).step_by(LINK_PIECE_BYTES as usize) {
            let _busy = self.busy.lock();
            thread::sleep(Duration::from_secs_f64(LINK_PIECE_BYTES.min(bytes - start) as f64 / *rate as f64));
        }
    }
}

/// A request without its body.
pub(super) struct Request {
    pub(super) method: String,
    /// The path without the bucket.
    pub(super) key: String,
    query: HashMap<String, String>,
    /// The headers, with their names in lower case.
    pub(super) headers: HashMap<String, String>,
    pub(super) body_len: u64,
    received: Instant,
    latency: Duration,
}

impl Request {
    /// `None` when the client has closed the connection.
    pub(super) fn read(reader: &mut impl BufRead, delays: Delays) -> Result<Option<Self>> {
        let mut lines = reader.lines();
        let Some(first) = lines.next().transpose()? else { return Ok(None) };
        let received = Instant::now();
        let mut words = first.split(' ');
        let (method, target) = words.next().zip(words.next()).with_context(|| format!("invalid request {first:?}"))?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = percent_decode_str(path.splitn(3, '/').nth(2).unwrap_or_default()).decode_utf8()?.into_owned();

        let mut headers = HashMap::new();
        for line in lines {
            let line = line?;
            let Some((name, value)) = line.split_once(':') else { break };
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }

        ensure!(!headers.contains_key("transfer-encoding"), "{first}: bodies need a Content-Length");
        let body_len = headers.get("content-length").map_or(Ok(0), |len| len.parse())?;
        let query = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let latency = if matches!(method, "GET" | "HEAD") { delays.read } else { delays.write };
        Ok(Some(Self { method: method.to_owned(), key, query, headers, body_len, received, latency }))
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    /// Waits for the request's latency, and for the time that its body and `sent_bytes` of the response take.
    pub(super) fn wait(&self, sent_bytes: u64) {
        let transfer = Duration::from_secs_f64((self.body_len + sent_bytes) as f64 / BANDWIDTH as f64);
        thread::sleep((self.latency + transfer).saturating_sub(self.received.elapsed()));
    }
}

pub(super) struct Response {
    status: u16,
    headers: String,
    content: Content,
}

enum Content {
    Text(String),
    Object(Arc<Object>, Range<u64>),
}

impl Response {
    pub(super) fn empty(status: u16) -> Self {
        Self::text(status, String::new())
    }

    pub(super) fn text(status: u16, text: String) -> Self {
        Self { status, headers: String::new(), content: Content::Text(text) }
    }

    pub(super) fn error(status: u16, code: &str) -> Self {
        Self::text(status, format!("<Error><Code>{code}</Code></Error>"))
    }

    pub(super) fn object(status: u16, object: Arc<Object>, range: Range<u64>) -> Self {
        Self { status, headers: String::new(), content: Content::Object(object, range) }
    }

    pub(super) fn with_header(mut self, name: &str, value: impl Display) -> Self {
        let _ = write!(self.headers, "{name}: {value}\r\n");
        self
    }

    pub(super) fn send(self, request: &Request, link: &Link, mut stream: &TcpStream) -> Result<()> {
        let len = match &self.content {
            Content::Text(text) => text.len() as u64,
            Content::Object(_, range) => range.end - range.start,
        };
        let head = format!("HTTP/1.1 {} \r\nContent-Length: {len}\r\n{}\r\n", self.status, self.headers);
        match self.content {
            _ if request.method == "HEAD" => stream.write_all(head.as_bytes())?,
            Content::Text(text) => stream.write_all((head + &text).as_bytes())?,
            Content::Object(object, range) => {
                stream.write_all(head.as_bytes())?;
                let piece = if link.bytes_per_second.get().is_some() { LINK_PIECE_BYTES } else { PIECE_BYTES };
                for start in range.clone().step_by(piece as usize) {
                    let end = range.end.min(start + piece);
                    link.carry(end - start);
                    request.wait(end - range.start);
                    object.write_range(start..end, &mut stream)?;
                }
            }
        }
        Ok(())
    }
}

/// Whether the client has cancelled its request, or has ended.
pub(super) fn is_disconnect(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    matches!(kind, Some(ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof))
}
