//! Passwords, certificates and tokens. SCRAM is tested with the client, whose code it is.

use std::sync::Arc;

use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeResponse};
use lockgate_common::pem;
use lockgate_config::{MirrorCredential, MirrorMechanism};
use lockgate_extensions::{MirrorSasl, MirrorSecrets, MirrorSource, MirrorTls};
use parking_lot::Mutex;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::{PASSWORD, certificate, open, password, sasl};
use crate::source::mock::{MockSource, Reply};
use crate::source::{NamedCredentials, ResponseError, Source, SourceError};

/// A source that answers each SASL message with `respond`.
async fn start(respond: impl Fn(&str) -> SaslAuthenticateResponse + Send + Sync + 'static) -> MockSource {
    let mock = MockSource::start(1).await;
    mock.intercept(move |request| match request.key {
        ApiKey::SaslHandshake => Some(Reply::response(request.version, &SaslHandshakeResponse::default())),
        ApiKey::SaslAuthenticate => {
            let message = request.decode::<SaslAuthenticateRequest>().auth_bytes;
            Some(Reply::response(request.version, &respond(&String::from_utf8_lossy(&message))))
        }
        _ => None,
    });
    mock
}

fn messages(mock: &MockSource) -> Vec<String> {
    let requests = mock.requests(ApiKey::SaslAuthenticate).into_iter();
    requests
        .map(|request| String::from_utf8_lossy(&request.decode::<SaslAuthenticateRequest>().auth_bytes).into_owned())
        .collect()
}

fn refusal(message: String) -> SaslAuthenticateResponse {
    let code = ResponseError::SaslAuthenticationFailed.code();
    SaslAuthenticateResponse::default().with_error_code(code).with_error_message(Some(message.into()))
}

fn acceptor((certificate, key): &(String, String), client: Option<&str>) -> TlsAcceptor {
    let provider = Arc::new(lockgate_common::crypto::ring_provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let verifier = client.map_or_else(WebPkiClientVerifier::no_client_auth, |client| {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(pem::certificates(client).expect("PEM"));
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().expect("a verifier")
    });
    let chain = pem::certificates(certificate).expect("PEM");
    let key = pem::private_key(key).expect("PEM");
    let config = builder.expect("versions").with_client_cert_verifier(verifier).with_single_cert(chain, key);
    TlsAcceptor::from(Arc::new(config.expect("a config")))
}

/// A token endpoint with TLS. `respond` gets the number of the request, and returns the status line's end, headers and body.
struct MockIssuer {
    settings: MirrorSasl,
    requests: Arc<Mutex<Vec<String>>>,
}

impl MockIssuer {
    async fn start(respond: impl Fn(usize) -> String + Send + Sync + 'static) -> Self {
        let identity = certificate("issuer");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let settings = MirrorSasl {
            token_endpoint: Some(format!("https://{}/token", listener.local_addr().expect("an address"))),
            token_endpoint_ca_certificate: Some(identity.0.clone()),
            ..sasl("OAUTHBEARER")
        };
        let acceptor = acceptor(&identity, None);
        let requests = Arc::new(Mutex::new(Vec::new()));
        let received = requests.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                if let Ok(socket) = acceptor.accept(socket).await {
                    let _ = Self::serve(socket, &received, &respond).await;
                }
            }
        });
        Self { settings, requests }
    }

    async fn serve(
        mut socket: impl AsyncRead + AsyncWrite + Unpin,
        requests: &Mutex<Vec<String>>,
        respond: &impl Fn(usize) -> String,
    ) -> std::io::Result<()> {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            request.push(socket.read_u8().await?.into());
        }
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        (&mut socket).take(length.unwrap_or(0)).read_to_string(&mut request).await?;
        requests.lock().push(request);
        let number = requests.lock().len();
        socket.write_all(format!("HTTP/1.1 {}", respond(number)).as_bytes()).await?;
        socket.shutdown().await
    }

    async fn with_lifetime(seconds: u32) -> Self {
        Self::start(move |number| {
            format!("200 OK\r\n\r\n{{\"access_token\":\"token-{number}\",\"expires_in\":{seconds}}}")
        })
        .await
    }

    fn source(&self, mock: &MockSource) -> Source {
        open(&MirrorSource { sasl: Some(self.settings.clone()), ..mock.settings() }, &password()).expect("valid")
    }
}

#[tokio::test]
async fn refusal_is_shown_as_one_line_unless_it_quotes_the_password() {
    type Respond = fn(&str) -> SaslAuthenticateResponse;
    let respond: [(Respond, &str); 2] = [
        (|_| refusal("no such\nuser".to_owned()), "no such\\nuser"),
        (|message| refusal(format!("refused {message}")), "SASL_AUTHENTICATION_FAILED"),
    ];
    for (respond, expected) in respond {
        let mock = start(respond).await;
        let mut settings = MirrorSource { sasl: Some(sasl("PLAIN")), ..mock.settings() };
        settings.bootstrap_servers.extend(mock.settings().bootstrap_servers);
        let source = open(&settings, &password()).expect("valid");
        let Err(SourceError::Authentication(message)) = source.metadata(None).await else { panic!("not refused") };
        assert!(message.contains(expected) && !format!("{message} {source:?}").contains(PASSWORD), "{message}");
        assert_eq!(messages(&mock), ["\0mirror\0hunter2"], "no other server is tried");
    }
}

#[tokio::test]
async fn files_of_a_named_credential_are_read_for_each_connection() {
    let mock = start(|_| SaslAuthenticateResponse::default()).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "first\n").expect("written");
    let credential = MirrorCredential {
        bootstrap_servers: mock.settings().bootstrap_servers,
        tls: false,
        mechanism: Some(MirrorMechanism::Plain),
        username: Some("mirror".to_owned()),
        password_file: Some(file.path().to_owned()),
        ..MirrorCredential::default()
    };
    let settings = MirrorSource { credential: Some("old".to_owned()), ..MirrorSource::default() };
    let credentials = NamedCredentials::from([("old".to_owned(), credential)]);
    let source = Source::new(&settings, &MirrorSecrets::default(), &credentials, None).expect("valid");
    let server = &source.metadata(None).await.expect("metadata").brokers[&0];
    std::fs::write(file.path(), "second\n").expect("written");
    source.connection(server).supports_topic_ids().await.expect("connected");
    assert_eq!(messages(&mock), ["\0mirror\0first", "\0mirror\0second"]);
    drop(file);
    let error = source.connection(server).supports_topic_ids().await.expect_err("no file");
    assert!(error.to_string().starts_with("mirror_credentials.old.password_file cannot be used"), "{error}");
}

#[tokio::test]
async fn tls_verifies_the_source_and_shows_the_client_certificate() {
    let server = certificate("server");
    let client = certificate("client");
    let mock = MockSource::start(1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let bootstrap_servers = vec![listener.local_addr().expect("an address").to_string()];
    let acceptor = acceptor(&server, Some(&client.0));
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            if let Ok(socket) = acceptor.accept(socket).await {
                tokio::spawn(mock.clone().serve(0, socket));
            }
        }
    });
    for (ca, identity, is_accepted) in
        [(&server.0, Some(&client), true), (&server.0, None, false), (&client.0, Some(&client), false)]
    {
        let tls =
            MirrorTls { ca_certificate: Some(ca.clone()), client_certificate: identity.map(|(pem, _)| pem.clone()) };
        let settings =
            MirrorSource { bootstrap_servers: bootstrap_servers.clone(), tls: Some(tls), ..MirrorSource::default() };
        let secrets = MirrorSecrets { password: None, client_key: identity.map(|(_, key)| key.as_str().into()) };
        let result = open(&settings, &secrets).expect("valid").metadata(None).await;
        assert_eq!(result.is_ok(), is_accepted, "{result:?}");
    }
}

#[tokio::test]
async fn connections_share_a_token_until_it_is_refused() {
    let mock = start(|message| match message {
        "\x01" => refusal("invalid_token".to_owned()),
        _ if message.contains("token-1") => {
            SaslAuthenticateResponse::default().with_auth_bytes("{\"status\":\"invalid_token\"}".into())
        }
        _ => SaslAuthenticateResponse::default(),
    })
    .await;
    let mut issuer = MockIssuer::with_lifetime(3600).await;
    issuer.settings.scope = Some("kafka read".to_owned());
    issuer.settings.extensions.insert("logicalCluster".to_owned(), "lkc-1".to_owned());
    let source = issuer.source(&mock);
    assert!(
        matches!(source.metadata(None).await, Err(SourceError::Authentication(message)) if message.contains("invalid_token"))
    );
    let metadata = source.metadata(None).await.expect("metadata");
    source.list_groups(&metadata).await.expect("groups");
    let first = |token| format!("n,,\x01auth=Bearer {token}\x01logicalCluster=lkc-1\x01\x01");
    assert_eq!(messages(&mock), [first("token-1"), "\x01".to_owned(), first("token-2"), first("token-2")]);
    let request = &issuer.requests.lock()[0];
    assert!(request.starts_with("POST /token ") && request.contains("Basic bWlycm9yOmh1bnRlcjI=\r\n"), "{request}");
    assert!(request.ends_with("\r\ngrant_type=client_credentials&scope=kafka+read"), "{request}");
}

#[tokio::test]
async fn connection_is_replaced_with_a_new_token_before_its_login_expires() {
    let mock = start(|message| {
        SaslAuthenticateResponse::default().with_session_lifetime_ms(if message.contains("token-1") {
            1
        } else {
            i64::MAX
        })
    })
    .await;
    let source = MockIssuer::with_lifetime(0).await.source(&mock);
    for _ in 0..3 {
        source.metadata(None).await.expect("metadata");
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    assert_eq!(messages(&mock), [1, 2].map(|number| format!("n,,\x01auth=Bearer token-{number}\x01\x01")));
}

#[tokio::test]
async fn token_endpoint_is_verified_not_followed_and_not_quoted() {
    let mock = start(|_| SaslAuthenticateResponse::default()).await;
    for (response, expected) in [
        ("307 Temporary Redirect\r\nlocation: /other\r\n\r\n".to_owned(), "HTTP status 307"),
        ("500 Internal Server Error\r\n\r\nconfidential".to_owned(), "HTTP status 500"),
        ("200 OK\r\n\r\nconfidential".to_owned(), "not JSON with an access_token"),
        (format!("200 OK\r\n\r\n{}", "confidential".repeat(30_000)), "longer than"),
    ] {
        let issuer = MockIssuer::start(move |_| response.clone()).await;
        let Err(SourceError::Authentication(message)) = issuer.source(&mock).metadata(None).await else {
            panic!("{expected}")
        };
        assert!(message.contains(expected) && !message.contains("confidential"), "{message}");
        assert_eq!(issuer.requests.lock().len(), 1);
    }
    let mut issuer = MockIssuer::with_lifetime(3600).await;
    issuer.settings.token_endpoint_ca_certificate = Some(certificate("other").0);
    assert!(issuer.source(&mock).metadata(None).await.is_err());
    assert!(issuer.requests.lock().is_empty() && messages(&mock).is_empty());
}
