//! A broker for tests, on a port of this machine. It knows one user and the versions of requests; the rest is the test's.

use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes, decode_request_header_from_buffer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::scram::{ScramMechanism, ServerVerifier};
use crate::{LoginMechanism, Profile, SaslMechanism, SaslSettings, Settings};
use lockgate_common::Secret;

pub(crate) const USER: &str = "alice";
pub(crate) const PASSWORD: &str = "correct";

pub(crate) enum Reply {
    /// The body of a response.
    Body(Vec<u8>),
    /// Bytes as they are, and the end of the connection.
    Raw(Vec<u8>),
    Close,
    Silence,
}

impl Reply {
    pub(crate) fn response(version: i16, response: &impl Encodable) -> Self {
        let mut body = Vec::new();
        response.encode(&mut body, version).expect("encoded");
        Self::Body(body)
    }
}

/// What a test answers itself; `None` leaves the request to the mock.
type Respond = dyn Fn(&RequestHeader, Bytes) -> Option<Reply> + Send + Sync;

pub(crate) struct MockBroker {
    pub(crate) server: String,
    received: Arc<Mutex<Vec<ApiKey>>>,
}

impl MockBroker {
    /// Serves until the test's runtime ends.
    pub(crate) async fn start(
        respond: impl Fn(&RequestHeader, Bytes) -> Option<Reply> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let server = listener.local_addr().expect("an address").to_string();
        let received = Arc::new(Mutex::new(Vec::new()));
        let respond: Arc<Respond> = Arc::new(respond);
        let log = received.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(socket, respond.clone(), log.clone()));
            }
        });
        Self { server, received }
    }

    /// How often a request of this kind came.
    pub(crate) fn count(&self, key: ApiKey) -> usize {
        self.received.lock().expect("no panic").iter().filter(|received| **received == key).count()
    }

    /// Settings of a client with short timeouts.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            allows_plaintext_login: true,
            bootstrap_servers: Some(vec![self.server.clone()]),
            connect_timeout: Some(std::time::Duration::from_secs(2)),
            request_timeout: Some(std::time::Duration::from_secs(2)),
            ..Settings::default()
        }
    }

    pub(crate) async fn profile(&self) -> Profile {
        Profile::from_settings(self.settings()).await.expect("complete")
    }

    /// A profile that logs in.
    pub(crate) async fn profile_of(&self, mechanism: SaslMechanism, password: &str) -> Profile {
        let sasl = SaslSettings {
            mechanism: Some(LoginMechanism::Password(mechanism)),
            username: Some(USER.to_owned()),
            password: Some(password.into()),
            ..SaslSettings::default()
        };
        Profile::from_settings(Settings { sasl: Some(sasl), ..self.settings() }).await.expect("complete")
    }
}

async fn serve(mut socket: TcpStream, respond: Arc<Respond>, log: Arc<Mutex<Vec<ApiKey>>>) {
    let mut scram = ScramServer::default();
    while let Ok(length) = socket.read_u32().await {
        let mut frame = vec![0; length as usize];
        socket.read_exact(&mut frame).await.expect("a whole request");
        let mut body = Bytes::from(frame);
        let header = decode_request_header_from_buffer(&mut body).expect("a header");
        let key = ApiKey::try_from(header.request_api_key).expect("a known request");
        log.lock().expect("no panic").push(key);
        let version = header.request_api_version;
        let reply = respond(&header, body.clone()).unwrap_or_else(|| match key {
            ApiKey::ApiVersions => Reply::response(version, &api_versions()),
            ApiKey::SaslHandshake => respond_to_handshake(version, body),
            ApiKey::SaslAuthenticate => scram.respond(version, body),
            _ => Reply::Close,
        });
        let mut response = BytesMut::new();
        match reply {
            Reply::Body(body) => {
                let response_header = ResponseHeader::default().with_correlation_id(header.correlation_id);
                response.put_u32(0);
                response_header.encode(&mut response, key.response_header_version(version)).expect("encoded");
                response.put_slice(&body);
                let length = response.len() as u32 - 4;
                response[..4].copy_from_slice(&length.to_be_bytes());
                socket.write_all(&response).await.expect("sent");
            }
            Reply::Raw(bytes) => {
                socket.write_all(&bytes).await.expect("sent");
                return;
            }
            Reply::Close => return,
            Reply::Silence => {}
        }
    }
}

/// All versions of all requests, and a feature.
pub(crate) fn api_versions() -> ApiVersionsResponse {
    let range = |key: ApiKey| {
        let range = key.valid_versions();
        ApiVersion::default().with_api_key(key as i16).with_min_version(range.min).with_max_version(range.max)
    };
    let feature = FinalizedFeatureKey::default()
        .with_name(StrBytes::from_static_str("metadata.version"))
        .with_max_version_level(7);
    ApiVersionsResponse::default()
        .with_api_keys(ApiKey::iter().map(range).collect())
        .with_finalized_features(vec![feature])
}

fn respond_to_handshake(version: i16, mut body: Bytes) -> Reply {
    let request = SaslHandshakeRequest::decode(&mut body, version).expect("valid");
    let code = match request.mechanism.as_str() {
        "SCRAM-SHA-256" => 0,
        _ => ResponseError::UnsupportedSaslMechanism.code(),
    };
    let offered = vec![StrBytes::from_static_str("SCRAM-SHA-256")];
    Reply::response(version, &SaslHandshakeResponse::default().with_error_code(code).with_mechanisms(offered))
}

/// The server's side of a login. It believes every proof, and proves itself with the password.
#[derive(Default)]
struct ScramServer {
    /// The messages so far, with a comma behind each.
    messages: String,
}

impl ScramServer {
    fn respond(&mut self, version: i16, mut body: Bytes) -> Reply {
        const SALT: &[u8] = b"salt";
        let request = SaslAuthenticateRequest::decode(&mut body, version).expect("valid");
        let message = String::from_utf8(request.auth_bytes.to_vec()).expect("text");
        let reply = if self.messages.is_empty() {
            let first = message.strip_prefix("n,,").expect("no channel binding");
            let (_, nonce) = first.split_once(",r=").expect("a nonce");
            let reply = format!("r={nonce}server,s={},i=4096", BASE64_STANDARD.encode(SALT));
            self.messages = format!("{first},{reply},");
            reply
        } else {
            let (without_proof, _) = message.split_once(",p=").expect("a proof");
            let auth_message = std::mem::take(&mut self.messages) + without_proof;
            let salted = ScramMechanism::Sha256.salt_password(&Secret::from(PASSWORD), SALT, 4096);
            ServerVerifier::new(ScramMechanism::Sha256, &salted, auth_message).expected_message()
        };
        Reply::response(version, &SaslAuthenticateResponse::default().with_auth_bytes(reply.into()))
    }
}
