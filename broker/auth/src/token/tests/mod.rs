mod issuers;

use std::io::Write;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use lockgate_common::clock::ManualClock;
use lockgate_common::limits;
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm,
    Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384,
    RSA_PSS_SHA512, RsaEncoding, RsaKeyPair,
};
use serde_json::{Map, json};
use tempfile::NamedTempFile;

use super::*;

/// An RSA key for these tests, since ring cannot create one.
const RSA: &[u8] = include_bytes!("../test_rsa.pk8");
const NOW_MS: i64 = 1_700_000_000_000;
const NOW: i64 = NOW_MS / 1000;

fn base64(octets: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(octets)
}

pub(crate) enum Signer {
    Rsa(Box<RsaKeyPair>),
    Ec(&'static EcdsaSigningAlgorithm, EcdsaKeyPair),
    Ed(Ed25519KeyPair),
}

impl Signer {
    fn rsa() -> Self {
        Self::Rsa(Box::new(RsaKeyPair::from_pkcs8(RSA).expect("the key is good")))
    }

    fn ec(algorithm: &'static EcdsaSigningAlgorithm) -> Self {
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
        Self::Ec(algorithm, EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).expect("the same key"))
    }

    fn ed() -> Self {
        let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("a key");
        Self::Ed(Ed25519KeyPair::from_pkcs8(key.as_ref()).expect("the same key"))
    }

    fn jwk(&self, kid: &str) -> Value {
        match self {
            Self::Rsa(key) => {
                let public: PublicKeyComponents<Vec<u8>> = key.public().into();
                json!({"kty": "RSA", "kid": kid, "n": base64(public.n), "e": base64(public.e)})
            }
            Self::Ec(algorithm, key) => {
                let curve = if *algorithm == &ECDSA_P256_SHA256_FIXED_SIGNING { "P-256" } else { "P-384" };
                let point = &key.public_key().as_ref()[1..];
                let (x, y) = point.split_at(point.len() / 2);
                json!({"kty": "EC", "crv": curve, "kid": kid, "x": base64(x), "y": base64(y)})
            }
            Self::Ed(key) => {
                json!({"kty": "OKP", "crv": "Ed25519", "kid": kid, "x": base64(key.public_key().as_ref())})
            }
        }
    }

    fn sign(&self, algorithm: &str, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(key) => {
                let encoding: &dyn RsaEncoding = match algorithm {
                    "RS384" => &RSA_PKCS1_SHA384,
                    "RS512" => &RSA_PKCS1_SHA512,
                    "PS256" => &RSA_PSS_SHA256,
                    "PS384" => &RSA_PSS_SHA384,
                    "PS512" => &RSA_PSS_SHA512,
                    _ => &RSA_PKCS1_SHA256,
                };
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(encoding, &random, message, &mut signature).expect("a signature");
                signature
            }
            Self::Ec(_, key) => key.sign(&random, message).expect("a signature").as_ref().to_vec(),
            Self::Ed(key) => key.sign(message).as_ref().to_vec(),
        }
    }

    fn token(&self, header: &Value, claims: &Value) -> String {
        let signed = format!("{}.{}", base64(header.to_string()), base64(claims.to_string()));
        let signature = self.sign(header["alg"].as_str().unwrap_or_default(), signed.as_bytes());
        format!("{signed}.{}", base64(signature))
    }

    /// A token signed with key `k` and changed claims.
    pub(crate) fn with(&self, changes: Value) -> String {
        let mut claims = claims();
        for (name, value) in changes.as_object().expect("an object") {
            match value {
                Value::Null => drop(claims.remove(name)),
                value => drop(claims.insert(name.clone(), value.clone())),
            }
        }
        self.token(&json!({"alg": "ES256", "kid": "k"}), &Value::Object(claims))
    }
}

fn claims() -> Map<String, Value> {
    let claims = json!({
        "iss": "https://issuer", "aud": ["other", "lockgate"], "sub": "app", "scope": "openid kafka",
        "exp": NOW + 60, "nbf": NOW - 60, "iat": NOW - 60,
    });
    claims.as_object().expect("an object").clone()
}

pub(crate) struct TokenFixture {
    file: NamedTempFile,
    clock: Arc<ManualClock>,
    pub(crate) verifier: Arc<TokenVerifier>,
}

impl TokenFixture {
    async fn with(jwks: Value) -> Self {
        let mut file = NamedTempFile::new().expect("a temporary file");
        file.write_all(jwks.to_string().as_bytes()).expect("written");
        let clock = Arc::new(ManualClock::at(NOW_MS));
        let settings = OauthBearerSettings {
            jwks: Some(file.path().display().to_string()),
            issuer: Some("https://issuer".to_owned()),
            audiences: vec!["lockgate".to_owned()],
            scopes: vec!["kafka".to_owned()],
            clock_skew_seconds: 10,
            keep_seconds: 3600,
            ..OauthBearerSettings::default()
        };
        let verifier = TokenVerifier::open(&settings, &[], &[], clock.clone()).await.expect("the file can be used");
        let verifier = verifier.expect("an issuer");
        Self { file, clock, verifier }
    }

    fn publish(&self, jwks: &Value) {
        std::fs::write(self.file.path(), jwks.to_string()).expect("written");
    }

    async fn reason(&self, token: &str) -> Cow<'static, str> {
        without_values(&self.verifier.verify(token).await.expect_err("the token was accepted").reason).into()
    }
}

fn without_values(reason: &str) -> String {
    reason.split(": ").next().unwrap_or_default().to_owned()
}

fn set(keys: &[Value]) -> Value {
    json!({ "keys": keys })
}

pub(crate) async fn es256() -> (Signer, TokenFixture) {
    let signer = Signer::ec(&ECDSA_P256_SHA256_FIXED_SIGNING);
    let fixture = TokenFixture::with(set(&[signer.jwk("k")])).await;
    (signer, fixture)
}

#[tokio::test]
async fn verify_accepts_each_algorithm_and_refuses_changed_tokens() {
    let signers = [
        (Signer::rsa(), &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"][..]),
        (Signer::ec(&ECDSA_P256_SHA256_FIXED_SIGNING), &["ES256"]),
        (Signer::ec(&ECDSA_P384_SHA384_FIXED_SIGNING), &["ES384"]),
        (Signer::ed(), &["EdDSA"]),
    ];
    let keys: Vec<Value> = signers.iter().enumerate().map(|(at, (signer, _))| signer.jwk(&at.to_string())).collect();
    let fixture = TokenFixture::with(set(&keys)).await;
    for (at, (signer, algorithms)) in signers.iter().enumerate() {
        for algorithm in *algorithms {
            for header in [json!({"alg": algorithm, "kid": at.to_string()}), json!({"alg": algorithm})] {
                let token = signer.token(&header, &Value::Object(claims()));
                let verified =
                    fixture.verifier.verify(&token).await.unwrap_or_else(|error| panic!("{header}: {error:?}"));
                assert_eq!(verified, TokenIdentity { principal: Principal::user("app"), ends_ms: (NOW + 60) * 1000 });
                let (signed, signature) = token.rsplit_once('.').expect("a signature");
                let (head, _) = signed.split_once('.').expect("claims");
                let mut other = claims();
                other.insert("sub".to_owned(), json!("admin"));
                let forged = format!("{head}.{}.{signature}", base64(Value::Object(other).to_string()));
                assert_eq!(fixture.reason(&forged).await, "the token's signature is not its issuer's", "{header}");
            }
        }
    }
}

#[tokio::test]
async fn verify_ignores_algorithm_that_does_not_fit_key() {
    let signer = Signer::rsa();
    let fixture = TokenFixture::with(set(&[signer.jwk("k")])).await;
    let good = signer.token(&json!({"alg": "RS256", "kid": "k"}), &Value::Object(claims()));
    assert!(fixture.verifier.verify(&good).await.is_ok());
    // Known attacks: an HMAC with the public key as the secret, and a token without a signature.
    let modulus = BASE64_URL_SAFE_NO_PAD.decode(signer.jwk("k")["n"].as_str().expect("n")).expect("base64");
    for algorithm in ["HS256", "HS384", "HS512", "none", "None", "NONE", "rs256", "ES256K", "RSA-OAEP", ""] {
        let header = base64(json!({"alg": algorithm, "kid": "k"}).to_string());
        let signed = format!("{header}.{}", base64(Value::Object(claims()).to_string()));
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &modulus);
        let mac = base64(ring::hmac::sign(&key, signed.as_bytes()));
        for signature in [mac.as_str(), ""] {
            let reason = fixture.reason(&format!("{signed}.{signature}")).await;
            assert_eq!(reason, "the token's algorithm is not one that is accepted", "{algorithm}");
        }
    }
    // There is no key for an algorithm of another key type.
    let confused = signer.token(&json!({"alg": "ES256", "kid": "k"}), &Value::Object(claims()));
    assert_eq!(fixture.reason(&confused).await, "no known key of the issuer fits the token");
    // A key for a single algorithm does not verify others.
    let mut only = signer.jwk("k");
    only["alg"] = json!("PS256");
    let fixture = TokenFixture::with(set(&[only])).await;
    assert_eq!(fixture.reason(&good).await, "no known key of the issuer fits the token");
    let right = signer.token(&json!({"alg": "PS256", "kid": "k"}), &Value::Object(claims()));
    assert!(fixture.verifier.verify(&right).await.is_ok());
}

#[tokio::test]
async fn verify_ignores_key_in_header() {
    let (_, fixture) = es256().await;
    let mallory = Signer::ec(&ECDSA_P256_SHA256_FIXED_SIGNING);
    let header = json!({"alg": "ES256", "kid": "k", "jwk": mallory.jwk("k"), "jku": "https://mallory/keys"});
    let token = mallory.token(&header, &Value::Object(claims()));
    assert_eq!(fixture.reason(&token).await, "the token's signature is not its issuer's");
    let critical = mallory.token(&json!({"alg": "ES256", "crit": ["b64"], "b64": false}), &Value::Object(claims()));
    assert_eq!(fixture.reason(&critical).await, "the token has critical extensions, and none are known");
}

#[tokio::test]
async fn verify_checks_claims() {
    let (signer, fixture) = es256().await;
    let too_long = "x".repeat(1025);
    for (changes, reason) in [
        (json!({"exp": null}), "the token has no expiry"),
        (json!({"exp": "soon"}), "the token has a time that is no number"),
        (json!({"exp": NOW - 10}), "the token has expired"),
        (json!({"nbf": NOW + 11}), "the token is not valid yet"),
        (json!({"iat": NOW + 11}), "the token was issued in the future"),
        (json!({"iss": null}), "the token is from another issuer"),
        (json!({"iss": "https://issuer/"}), "the token is from another issuer"),
        (json!({"iss": ["https://issuer"]}), "the token is from another issuer"),
        (json!({"aud": null}), "the token is for another audience"),
        (json!({"aud": "lockgate2"}), "the token is for another audience"),
        (json!({"aud": []}), "the token is for another audience"),
        (json!({"sub": null}), "the token does not have the claim that names the principal"),
        (json!({"sub": 7}), "the token does not have the claim that names the principal"),
        (json!({"sub": ""}), "the principal's name is empty or too long"),
        (json!({"sub": too_long}), "the principal's name is empty or too long"),
        (json!({"sub": "a\nb"}), "the principal's name has control characters"),
        (json!({"sub": "*"}), "the principal's name is one that has a meaning of its own"),
        (json!({"sub": "ANONYMOUS"}), "the principal's name is one that has a meaning of its own"),
        (json!({"scope": null}), "the token does not have the scopes that are needed"),
        (json!({"scope": "kafkaesque"}), "the token does not have the scopes that are needed"),
        (json!({"scope": ["openid"]}), "the token does not have the scopes that are needed"),
    ] {
        let refused = fixture.verifier.verify(&signer.with(changes.clone())).await.expect_err("accepted");
        assert_eq!(without_values(&refused.reason), reason, "{changes}");
        assert_eq!(refused.needed_scopes.is_some(), reason.contains("scopes"), "{changes}");
        if changes.get("sub").is_none() {
            assert_eq!(refused.claimed.as_deref(), Some("app"), "a verified name belongs into the audit log");
        }
    }
    for changes in [
        json!({"aud": "lockgate"}),
        json!({"scope": ["kafka"]}),
        json!({"nbf": null, "iat": null}),
        json!({"exp": NOW as f64 + 60.5}),
        json!({"exp": 1e300}),
        json!({"sub": "a:b, c=é"}),
    ] {
        assert!(fixture.verifier.verify(&signer.with(changes.clone())).await.is_ok(), "{changes}");
    }
}

#[tokio::test]
async fn verify_allows_configured_clock_skew() {
    let (signer, fixture) = es256().await;
    let late = fixture.verifier.verify(&signer.with(json!({"exp": NOW - 9}))).await.expect("within the skew");
    assert_eq!(late.ends_ms, NOW_MS + 1000, "the token is valid within the clock skew");
    for changes in [json!({"nbf": NOW + 10}), json!({"iat": NOW + 10})] {
        assert!(fixture.verifier.verify(&signer.with(changes.clone())).await.is_ok(), "{changes}");
    }
    let token = signer.with(json!({}));
    fixture.clock.advance(69_999);
    assert!(fixture.verifier.verify(&token).await.is_ok());
    fixture.clock.advance(1);
    assert_eq!(fixture.reason(&token).await, "the token has expired");
}

#[tokio::test]
async fn unknown_key_triggers_read_at_most_once_per_pause() {
    let (old, fixture) = es256().await;
    let new = Signer::ec(&ECDSA_P256_SHA256_FIXED_SIGNING);
    let token = new.token(&json!({"alg": "ES256", "kid": "new"}), &Value::Object(claims()));
    let fits_none = "no known key of the issuer fits the token";
    fixture.publish(&set(&[old.jwk("k"), new.jwk("new")]));
    assert_eq!(fixture.reason(&token).await, fits_none, "the keys were read a moment ago");
    fixture.clock.advance(limits::JWKS_PAUSE_MS as i64);
    assert!(fixture.verifier.verify(&token).await.is_ok(), "an unknown key triggers a refresh");

    fixture.publish(&set(&[new.jwk("new")]));
    assert!(fixture.verifier.verify(&old.with(json!({}))).await.is_ok(), "a known key triggers no refresh");
    fixture.clock.advance(limits::JWKS_PAUSE_MS as i64);
    let unknown = new.token(&json!({"alg": "ES256", "kid": "made up"}), &Value::Object(claims()));
    assert_eq!(fixture.reason(&unknown).await, fits_none);
    assert_eq!(fixture.reason(&old.with(json!({}))).await, fits_none, "a revoked key is refused");
    // The issuer may publish another key with the same id.
    fixture.publish(&set(&[old.jwk("new")]));
    fixture.clock.advance(limits::JWKS_PAUSE_MS as i64);
    assert_eq!(fixture.reason(&unknown).await, fits_none);
    assert_eq!(fixture.reason(&token).await, "the token's signature is not its issuer's");
}

#[tokio::test]
async fn cached_keys_expire_if_key_set_cannot_be_read() {
    let (signer, fixture) = es256().await;
    let token = signer.with(json!({"exp": NOW + 10_000}));
    std::fs::write(fixture.file.path(), "an error page").expect("written");
    fixture.clock.advance(3_600_000);
    assert!(fixture.verifier.verify(&token).await.is_ok());
    assert_eq!(fixture.verifier.keys_read_ms(), Some(NOW_MS));
    fixture.clock.advance(1);
    assert_eq!(fixture.reason(&token).await, "no known key of the issuer fits the token");
    fixture.publish(&set(&[signer.jwk("k")]));
    fixture.clock.advance(limits::JWKS_PAUSE_MS as i64);
    assert!(fixture.verifier.verify(&token).await.is_ok(), "keys are valid again after a successful refresh");
}

#[test]
fn key_set_ignores_unusable_keys() {
    let rsa = Signer::rsa();
    let ec = Signer::ec(&ECDSA_P256_SHA256_FIXED_SIGNING);
    let changed = |jwk: Value, name: &str, value: Value| {
        let mut jwk = jwk;
        jwk[name] = value;
        jwk
    };
    let useless = [
        json!({"kty": "oct", "k": "c2VjcmV0", "kid": "k"}),
        json!({"kty": "RSA", "kid": "k", "n": base64([0xff; 128]), "e": "AQAB"}),
        json!("no object"),
        changed(rsa.jwk("k"), "use", json!("enc")),
        changed(rsa.jwk("k"), "alg", json!("RSA-OAEP")),
        changed(rsa.jwk("k"), "key_ops", json!(["encrypt"])),
        changed(ec.jwk("k"), "crv", json!("secp256k1")),
        changed(ec.jwk("k"), "x", json!("AAAA")),
        changed(ec.jwk("k"), "y", Value::Null),
        changed(Signer::ed().jwk("k"), "crv", json!("X25519")),
    ];
    let parse = |keys: &[Value]| KeySet::parse(set(keys).to_string().as_bytes());
    for key in &useless {
        assert_eq!(parse(std::slice::from_ref(key)), Err(jwk::JwksError::NoUsableKey), "{key}");
    }
    let mixed: Vec<Value> = useless.into_iter().chain([ec.jwk("k")]).collect();
    assert_eq!(parse(&mixed).map(|keys| keys.len()), Ok(1));
    assert_eq!(parse(&vec![ec.jwk("k"); limits::JWKS_KEYS + 1]), Err(jwk::JwksError::TooMany));
    assert_eq!(KeySet::parse(&vec![b' '; limits::JWKS_BYTES + 1]), Err(jwk::JwksError::TooLong));
    for json in ["", "[]", "{}", "{\"keys\": 1}", "{\"keys\": []}"] {
        assert!(KeySet::parse(json.as_bytes()).is_err(), "{json}");
    }
}

#[tokio::test]
async fn open_error_names_location() {
    let open = async |jwks: &str| {
        let settings = OauthBearerSettings { jwks: Some(jwks.to_owned()), ..OauthBearerSettings::default() };
        let opened = TokenVerifier::open(&settings, &[], &[], Arc::new(ManualClock::at(NOW_MS))).await;
        opened.err().map(|error| error.source.to_string()).unwrap_or_default()
    };
    assert!(open("/no/such/keys.json").await.starts_with("cannot read /no/such/keys.json"));
    let file = NamedTempFile::new().expect("a temporary file");
    let path = file.path().display().to_string();
    assert!(open(&path).await.starts_with(&format!("invalid key set in {path}: it is not a JSON Web Key Set")));
    assert_eq!(open("https://127.0.0.1:1/keys").await, "", "an endpoint that is down may come later");

    assert_eq!(url_problem("https://issuer/keys"), None);
    for loopback in ["http://localhost:1/", "http://127.0.0.1/", "http://[::1]:2/"] {
        assert_eq!(url_problem(loopback), None, "{loopback}");
    }
    for bad in ["http://issuer/keys", "https://", "https://user:secret@issuer/", "http://127.0.0.1.example/"] {
        assert!(url_problem(bad).is_some(), "{bad}");
    }
}

#[tokio::test]
async fn malformed_tokens_are_refused_without_panic() {
    use rand::RngExt;
    let (signer, fixture) = es256().await;
    let good = signer.with(json!({}));
    for token in ["", ".", "..", "...", "a.b.c", "a.b.c.d", "e30.e30.", &good.replace('.', ""), &format!("{good}.x")] {
        fixture.reason(token).await;
    }
    let mut random = lockgate_seed::rng(11);
    for _ in 0..500 {
        let mut octets = good.clone().into_bytes();
        let at = random.random_range(0..octets.len());
        let old = octets[at];
        octets[at] = b"aZ0_-.="[random.random_range(0..7)];
        if octets[at] == old {
            continue;
        }
        let token = String::from_utf8(octets).expect("ASCII");
        // The last character of base64 has unused bits, and decoding refuses them if they are set.
        assert!(fixture.verifier.verify(&token).await.is_err(), "{token}");
    }
}

#[tokio::test]
async fn display_of_source_omits_query() {
    let source = fetch::KeySetSource::open("http://127.0.0.1:1/keys?code=hunter2", None).expect("an endpoint");
    let Err(error) = source.read(None).await.map_err(|error| error.to_string()) else { panic!("there is an answer") };
    assert!(error.starts_with("http://127.0.0.1:1/keys?… cannot be fetched"), "{error}");
}
