//! Small servers and scripts stand in for the stores and the services that give credentials.

mod connections;
mod credentials;
mod deletions;
mod env_prefix;
mod identity;
mod listings;
mod new_objects;
mod payloads;
mod reading;
mod region;
mod reloading;
mod repetition;
mod terraform;

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::credentials::rights::StoreUser;
use super::credentials::{CredentialChain, Variables};
use super::{Bucket, ClusterUrl};

/// Status and headers of every response with an object.
const OBJECT: &str = "200 OK\r\nETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";

/// Answers one request per connection, and records all requests.
struct MockServer {
    address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

/// Status with headers, and body. Without a status there is no response; a body stalls at a `…`.
type MockResponse = (String, String);

impl MockServer {
    async fn start(respond: impl Fn(&str) -> MockResponse + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = format!("http://{}", listener.local_addr().expect("bound"));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let received = requests.clone();
        let respond = Arc::new(respond);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let received = received.clone();
                let respond = respond.clone();
                tokio::spawn(async move { serve(stream, &received, &*respond).await });
            }
        });
        Self { address, requests }
    }

    /// A store that has every object.
    async fn store() -> Self {
        Self::start(|_| (OBJECT.to_owned(), "text".to_owned())).await
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no panic under the lock").clone()
    }
}

async fn serve(
    mut stream: TcpStream,
    received: &Mutex<Vec<String>>,
    respond: &(impl Fn(&str) -> MockResponse + ?Sized),
) {
    let mut request = String::new();
    let mut buffer = [0; 4096];
    while !is_complete(&request) {
        match stream.read(&mut buffer).await {
            Ok(size @ 1..) => request += &String::from_utf8_lossy(&buffer[..size]),
            _ => return,
        }
    }
    let (status, body) = respond(&request);
    received.lock().expect("no panic under the lock").push(request.clone());
    if status.is_empty() {
        return std::future::pending().await;
    }
    let status = status.trim_end();
    let length = if request.starts_with("HEAD ") { 0 } else { body.len() };
    let head = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    let _ = stream.write_all(head.as_bytes()).await;
    let (sent, rest) = body[..length].split_once('…').unwrap_or((&body[..length], ""));
    let _ = stream.write_all(sent.as_bytes()).await;
    if !rest.is_empty() {
        std::future::pending::<()>().await;
    }
}

fn is_complete(request: &str) -> bool {
    let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
    let length =
        head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length:")?.trim().parse().ok());
    body.len() >= length.unwrap_or(0)
}

async fn open(url: &str, variables: &Variables) -> Result<Bucket, String> {
    open_as(StoreUser::Client, url, variables).await
}

async fn open_as(user: StoreUser, url: &str, variables: &Variables) -> Result<Bucket, String> {
    let url: ClusterUrl = url.parse().expect("a URL");
    url.open_with(variables, CredentialChain::Standard(user)).await.map_err(|error| error.to_string())
}
