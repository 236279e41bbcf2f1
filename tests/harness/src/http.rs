//! A minimal HTTP server for stand-ins: one request for each connection.

use std::io::{BufRead, BufReader, Read, Write};

use anyhow::{Context, Result, ensure};

const MAX_BODY_BYTES: usize = 256 << 20;

pub struct Request {
    pub method: String,
    /// The path with its query.
    pub path: String,
    /// The headers, with their names in lower case.
    headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Request {
    pub fn read(stream: impl Read) -> Result<Self> {
        let mut reader = BufReader::new(stream);
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let mut words = line.split(' ').map(str::to_owned);
        let method = words.next().context("no method")?;
        let path = words.next().context("no path")?;

        let mut headers = Vec::new();
        loop {
            line.clear();
            reader.read_line(&mut line)?;
            let Some((name, value)) = line.split_once(':') else { break };
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }

        let mut request = Self { method, path, headers, body: Vec::new() };
        let length = request.header("content-length").map_or(Ok(0), str::parse)?;
        ensure!(length <= MAX_BODY_BYTES, "a body of {length} bytes");
        request.body.resize(length, 0);
        reader.read_exact(&mut request.body)?;
        Ok(request)
    }

    /// The value of a header. `name` has to be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }
}

/// Sends a response. `status` has the number and the phrase.
pub fn reply(stream: impl Write, status: &str, body: &[u8]) -> Result<()> {
    reply_with(stream, status, "Content-Type: application/json", body)
}

/// Sends a response with one more header. `header` has its name and value, as one line.
pub fn reply_with(mut stream: impl Write, status: &str, header: &str, body: &[u8]) -> Result<()> {
    let length = body.len();
    write!(stream, "HTTP/1.1 {status}\r\n{header}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n")?;
    stream.write_all(body)?;
    Ok(stream.flush()?)
}
