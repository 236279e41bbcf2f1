//! A small issuer of tokens: signs them, publishes its keys over HTTP or HTTPS, issues tokens to clients, and changes
//! its keys when a test requests it.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair, RSA_PKCS1_SHA256,
    RsaKeyPair,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::arguments::LifetimeSeconds;
use crate::http::{Request, reply};

/// Issuer and audience of the tokens.
pub const ISSUER: &str = "https://issuer.example";
pub const AUDIENCE: &str = "lockgate";
pub const SCOPE: &str = "kafka";

/// The RSA key comes from a file, because ring cannot create one.
const RSA_KEY: &[u8] = include_bytes!("../../../broker/auth/src/token/test_rsa.pk8");

#[derive(Clone, Copy, Debug)]
pub enum Algorithm {
    Es256,
    Es384,
    Rs256,
}

enum Pair {
    /// An ECDSA key with the name of its curve.
    Ecdsa(&'static str, Box<EcdsaKeyPair>),
    Rsa(Box<RsaKeyPair>),
}

struct Key {
    id: String,
    algorithm: Algorithm,
    pair: Pair,
}

impl Key {
    fn new(id: String, algorithm: Algorithm) -> Result<Self> {
        let ecdsa = |curve, algorithm| {
            let random = SystemRandom::new();
            let octets = EcdsaKeyPair::generate_pkcs8(algorithm, &random).ok()?;
            Some(Pair::Ecdsa(curve, EcdsaKeyPair::from_pkcs8(algorithm, octets.as_ref(), &random).ok()?.into()))
        };
        let pair = match algorithm {
            Algorithm::Es256 => ecdsa("P-256", &ECDSA_P256_SHA256_FIXED_SIGNING),
            Algorithm::Es384 => ecdsa("P-384", &ECDSA_P384_SHA384_FIXED_SIGNING),
            Algorithm::Rs256 => RsaKeyPair::from_pkcs8(RSA_KEY).ok().map(|pair| Pair::Rsa(pair.into())),
        };
        Ok(Self { id, algorithm, pair: pair.context("key generation failed")? })
    }

    fn jwk(&self) -> Value {
        match &self.pair {
            Pair::Ecdsa(curve, pair) => {
                let point = &pair.public_key().as_ref()[1..];
                let (x, y) = point.split_at(point.len() / 2);
                json!({"kty": "EC", "crv": curve, "kid": self.id, "use": "sig", "x": base64(x), "y": base64(y)})
            }
            Pair::Rsa(pair) => {
                let public: PublicKeyComponents<Vec<u8>> = pair.public().into();
                json!({"kty": "RSA", "kid": self.id, "use": "sig", "n": base64(public.n), "e": base64(public.e)})
            }
        }
    }

    fn sign(&self, claims: &Value) -> Result<String> {
        let header = json!({"alg": format!("{:?}", self.algorithm).to_uppercase(), "typ": "JWT", "kid": self.id});
        let signed = format!("{}.{}", base64(header.to_string()), base64(claims.to_string()));
        let random = SystemRandom::new();
        let signature = match &self.pair {
            Pair::Ecdsa(_, pair) => pair.sign(&random, signed.as_bytes()).map(base64),
            Pair::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &random, signed.as_bytes(), &mut signature).map(|()| base64(signature))
            }
        };
        Ok(format!("{signed}.{}", signature.ok().context("not signed")?))
    }
}

fn base64(octets: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(octets)
}

/// Seconds since 1970.
#[allow(clippy::disallowed_methods, reason = "tokens are judged by the real time")]
pub fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}

struct State {
    key: Key,
    /// Lifetime of the tokens that clients fetch (seconds).
    lifetime: i64,
    down: bool,
    tokens_issued: usize,
    made: usize,
    requests: usize,
    /// Path and header of the requests with `Authorization`.
    authorizations: Vec<(String, String)>,
    /// The only `Authorization` for which it issues tokens, if set.
    client: Option<String>,
    /// Discovery documents by their paths.
    documents: HashMap<String, Value>,
}

/// A running issuer on its own port.
pub struct Issuer {
    address: SocketAddr,
    scheme: &'static str,
    state: Arc<Mutex<State>>,
}

impl Issuer {
    pub fn start() -> Result<Self> {
        Self::listen(None)
    }

    pub fn signing_with(algorithm: Algorithm) -> Result<Self> {
        let issuer = Self::start()?;
        issuer.state().key = Key::new("key-0".to_owned(), algorithm)?;
        Ok(issuer)
    }

    /// An issuer with HTTPS, and its certificate authority (PEM).
    pub fn start_with_tls() -> Result<(Self, String)> {
        let mut authority = rcgen::CertificateParams::new(Vec::new())?;
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate()?;
        let pem = authority.self_signed(&key)?.pem();
        let signer = rcgen::Issuer::from_params(&authority, &key);
        let server_key = rcgen::KeyPair::generate()?;
        let server = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()])?.signed_by(&server_key, &signer)?;
        let private = PrivateKeyDer::try_from(server_key.serialize_der()).map_err(anyhow::Error::msg)?;
        let config = ServerConfig::builder_with_provider(lockgate_common::crypto::ring_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![server.der().clone()], private)?;
        Ok((Self::listen(Some(Arc::new(config)))?, pem))
    }

    fn listen(tls: Option<Arc<ServerConfig>>) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let key = Key::new("key-0".to_owned(), Algorithm::Es256)?;
        let state = Arc::new(Mutex::new(State {
            key,
            lifetime: 300,
            down: false,
            tokens_issued: 0,
            made: 1,
            requests: 0,
            authorizations: Vec::new(),
            client: None,
            documents: HashMap::new(),
        }));
        let shared = state.clone();
        let scheme = if tls.is_some() { "https" } else { "http" };
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Clients may disconnect or refuse the certificate.
                let _ = serve(stream, tls.clone(), &shared);
            }
        });
        Ok(Self { address, scheme, state })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn keys_url(&self) -> String {
        format!("{}://{}/keys", self.scheme, self.address)
    }

    /// Turns each `https://` URL in the text into one of this issuer, with the host as the start of the path.
    pub fn localize(&self, text: &str) -> String {
        text.replace("https://", &format!("{}://{}/", self.scheme, self.address))
    }

    /// Serves the discovery document of a real service's issuer, [localized](Self::localize).
    pub fn publish_discovery(&self, issuer: &str) {
        let path =
            format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/').replace("https://", "/"));
        self.state().documents.insert(path, json!({"issuer": self.localize(issuer), "jwks_uri": self.keys_url()}));
    }

    /// Path and header of the requests with `Authorization`.
    pub fn authorizations(&self) -> Vec<(String, String)> {
        self.state().authorizations.clone()
    }

    pub fn require_client(&self, authorization: String) {
        self.state().client = Some(authorization);
    }

    /// The number of requests of any kind.
    pub fn requests(&self) -> usize {
        self.state().requests
    }

    /// The URL where clients get a token for `app`, by POST.
    pub fn token_url(&self) -> String {
        format!("{}://{}/token", self.scheme, self.address)
    }

    /// The claims of a valid token.
    pub fn claims(&self, lifetime: impl Into<LifetimeSeconds>) -> Value {
        let LifetimeSeconds(lifetime) = lifetime.into();
        json!({
            "iss": ISSUER, "aud": AUDIENCE, "sub": "app", "scope": format!("openid {SCOPE}"),
            "iat": now(), "exp": now() + lifetime,
        })
    }

    pub fn sign(&self, claims: &Value) -> Result<String> {
        self.state().key.sign(claims)
    }

    /// A token with one claim changed.
    pub fn with(&self, name: &str, value: Value) -> Result<String> {
        let mut claims = self.claims(LifetimeSeconds(300));
        claims[name] = value;
        self.sign(&claims)
    }

    /// Replaces the key at once.
    pub fn rotate(&self) -> Result<()> {
        let mut state = self.state();
        state.key = Key::new(format!("key-{}", state.made), state.key.algorithm)?;
        state.made += 1;
        Ok(())
    }

    /// Switches between errors and normal responses for every request.
    pub fn set_down(&self, down: bool) {
        self.state().down = down;
    }

    /// Sets the lifetime of tokens that clients fetch (seconds).
    pub fn set_lifetime(&self, seconds: i64) {
        self.state().lifetime = seconds;
    }

    /// The number of tokens that clients fetched.
    pub fn tokens_issued(&self) -> usize {
        self.state().tokens_issued
    }

    /// A token that another issuer signed, with the same key id.
    pub fn forged(&self) -> Result<String> {
        Key::new(self.state().key.id.clone(), Algorithm::Es256)?.sign(&self.claims(LifetimeSeconds(300)))
    }

    /// The config tables that make a broker accept these tokens.
    pub fn settings(&self) -> Vec<String> {
        vec![
            "[oauthbearer]".to_owned(),
            format!("jwks = {:?}", self.keys_url()),
            format!("issuer = {ISSUER:?}\naudiences = [{AUDIENCE:?}]\nscopes = [{SCOPE:?}]"),
            "clock_skew_seconds = 0".to_owned(),
        ]
    }
}

fn serve(stream: TcpStream, tls: Option<Arc<ServerConfig>>, state: &Mutex<State>) -> Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    match tls {
        Some(config) => answer(StreamOwned::new(ServerConnection::new(config)?, stream), state),
        None => answer(stream, state),
    }
}

fn answer(mut stream: impl Read + Write, state: &Mutex<State>) -> Result<()> {
    let request = Request::read(&mut stream)?;
    let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
    state.requests += 1;
    let authorization = request.header("authorization").map(str::to_owned);
    state.authorizations.extend(authorization.clone().map(|header| (request.path.clone(), header)));
    let (status, body) = match request.path.as_str() {
        _ if state.down => ("503 Service Unavailable", json!({"error": "down"})),
        "/keys" => ("200 OK", json!({"keys": [state.key.jwk()]})),
        "/token" if state.client.is_some() && state.client != authorization => {
            ("401 Unauthorized", json!({"error": "invalid_client"}))
        }
        "/token" => {
            state.tokens_issued += 1;
            let lifetime = state.lifetime;
            let claims = json!({
                "iss": ISSUER, "aud": AUDIENCE, "sub": "app", "scope": SCOPE, "iat": now(), "exp": now() + lifetime,
            });
            let token = state.key.sign(&claims)?;
            ("200 OK", json!({"access_token": token, "token_type": "Bearer", "expires_in": lifetime}))
        }
        path => state.documents.get(path).map_or(("404 Not Found", json!({})), |document| ("200 OK", document.clone())),
    };
    reply(stream, status, body.to_string().as_bytes())
}
