//! JSON Web Key Sets (RFC 7517), and the verification of signatures with their keys (RFC 7518, RFC 8037).
//!
//! A key verifies only algorithms for its type, so that a token cannot select a weaker check.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use lockgate_common::limits;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;
use thiserror::Error;

/// ring supports 2048 to 8192 bits.
const RSA_MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;
/// The first byte of an uncompressed point in SEC 1 format.
const UNCOMPRESSED_POINT: u8 = 4;
const P256_COORDINATE_BYTES: usize = 32;
const P384_COORDINATE_BYTES: usize = 48;
const ED25519_KEY_BYTES: usize = 32;

#[derive(Debug, Error, PartialEq, Eq)]
pub enum JwksError {
    #[error("it is longer than {} bytes", limits::JWKS_BYTES)]
    TooLong,
    #[error("it is not a JSON Web Key Set: {0}")]
    Json(String),
    #[error("it contains more than {} keys", limits::JWKS_KEYS)]
    TooMany,
    #[error("it contains no key that can verify a signature (RSA of 2048 bits or more, P-256, P-384 or Ed25519)")]
    NoUsableKey,
}

/// Signature algorithms with public keys. `none` and algorithms with a shared secret (HS256, …) are not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureAlgorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    EdDsa,
}

impl SignatureAlgorithm {
    /// Parses the name in a token's header, which is case-sensitive.
    pub fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rs256,
            "RS384" => Self::Rs384,
            "RS512" => Self::Rs512,
            "PS256" => Self::Ps256,
            "PS384" => Self::Ps384,
            "PS512" => Self::Ps512,
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            "EdDSA" => Self::EdDsa,
            _ => return None,
        })
    }

    /// ring's parameters for the algorithm, or `None` if it does not use RSA.
    fn rsa(self) -> Option<&'static RsaParameters> {
        Some(match self {
            Self::Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
            Self::Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
            Self::Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
            Self::Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
            Self::Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
            Self::Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
            Self::Es256 | Self::Es384 | Self::EdDsa => return None,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PublicKey {
    /// Modulus and exponent, big-endian without leading zeros.
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    /// An uncompressed point.
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerificationKey {
    id: Option<String>,
    /// `None` unless the issuer names one.
    only_algorithm: Option<SignatureAlgorithm>,
    public: PublicKey,
}

impl VerificationKey {
    fn supports(&self, algorithm: SignatureAlgorithm) -> bool {
        let fits_key_type = match &self.public {
            PublicKey::Rsa { .. } => algorithm.rsa().is_some(),
            PublicKey::P256(_) => algorithm == SignatureAlgorithm::Es256,
            PublicKey::P384(_) => algorithm == SignatureAlgorithm::Es384,
            PublicKey::Ed25519(_) => algorithm == SignatureAlgorithm::EdDsa,
        };
        fits_key_type && self.only_algorithm.is_none_or(|only_algorithm| only_algorithm == algorithm)
    }

    /// Whether this key made the signature of the message.
    pub fn verifies(&self, algorithm: SignatureAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        if !self.supports(algorithm) {
            return false;
        }

        let verification = match &self.public {
            PublicKey::Rsa { n, e } => {
                let Some(parameters) = algorithm.rsa() else { return false };
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
            }
            PublicKey::P256(point) => {
                UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
            }
            PublicKey::P384(point) => {
                UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point).verify(message, signature)
            }
            PublicKey::Ed25519(point) => UnparsedPublicKey::new(&signature::ED25519, point).verify(message, signature),
        };
        verification.is_ok()
    }
}

/// The usable keys of an issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<VerificationKey>);

impl KeySet {
    /// Reads a key set. Ignores keys of other types or for other uses, which issuers publish in the same set.
    pub fn parse(json: &[u8]) -> Result<Self, JwksError> {
        if json.len() > limits::JWKS_BYTES {
            return Err(JwksError::TooLong);
        }
        let set: Jwks = serde_json::from_slice(json).map_err(|error| JwksError::Json(error.to_string()))?;
        if set.keys.len() > limits::JWKS_KEYS {
            return Err(JwksError::TooMany);
        }

        let keys: Vec<VerificationKey> = set
            .keys
            .into_iter()
            .filter_map(|key| serde_json::from_value::<Jwk>(key).ok()?.into_verification_key())
            .collect();
        if keys.is_empty() { Err(JwksError::NoUsableKey) } else { Ok(Self(keys)) }
    }

    /// The keys that support the algorithm. If the token has a key `id`, only the keys with that id.
    pub fn candidates<'a>(
        &'a self,
        id: Option<&'a str>,
        algorithm: SignatureAlgorithm,
    ) -> impl Iterator<Item = &'a VerificationKey> {
        self.0.iter().filter(move |key| id.is_none_or(|id| key.id.as_deref() == Some(id)) && key.supports(algorithm))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Value>,
}

/// The fields of RFC 7517 and RFC 7518 that are used.
#[derive(Deserialize)]
struct Jwk {
    /// The key's type: `RSA`, `EC`, or `OKP` for Ed25519.
    kty: String,
    /// The key's id, by which tokens name it.
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    key_ops: Option<Vec<String>>,
    /// The curve of an `EC` or `OKP` key.
    crv: Option<String>,
    /// The modulus `n` and the exponent `e` of an RSA key.
    n: Option<String>,
    e: Option<String>,
    /// The coordinates `x` and `y` of the point on the curve. Ed25519 has its whole key in `x`.
    x: Option<String>,
    y: Option<String>,
}

impl Jwk {
    /// `None` if the key is malformed, of an unsupported kind, or not meant for signatures.
    fn into_verification_key(self) -> Option<VerificationKey> {
        let is_for_signatures = self.usage.as_deref().is_none_or(|usage| usage == "sig")
            && self.key_ops.as_ref().is_none_or(|operations| operations.iter().any(|operation| operation == "verify"));
        if !is_for_signatures {
            return None;
        }

        // A key for an unsupported algorithm must not be used with another one.
        let only_algorithm = match self.alg.as_deref() {
            Some(name) => Some(SignatureAlgorithm::parse(name)?),
            None => None,
        };

        let public = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => {
                let n = number(self.n.as_deref()?)?;
                let e = number(self.e.as_deref()?)?;
                if !RSA_MODULUS_BYTES.contains(&n.len()) {
                    return None;
                }
                PublicKey::Rsa { n, e }
            }
            ("EC", Some("P-256")) => {
                PublicKey::P256(point(self.x.as_deref()?, self.y.as_deref()?, P256_COORDINATE_BYTES)?)
            }
            ("EC", Some("P-384")) => {
                PublicKey::P384(point(self.x.as_deref()?, self.y.as_deref()?, P384_COORDINATE_BYTES)?)
            }
            ("OKP", Some("Ed25519")) => PublicKey::Ed25519(octets(self.x.as_deref()?, ED25519_KEY_BYTES)?),
            _ => return None,
        };
        Some(VerificationKey { id: self.kid, only_algorithm, public })
    }
}

/// Decodes a big-endian integer from base64url, and removes its leading zeros.
fn number(text: &str) -> Option<Vec<u8>> {
    let octets = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
    let zeros = octets.iter().take_while(|octet| **octet == 0).count();
    Some(octets[zeros..].to_vec())
}

/// Decodes exactly `length` bytes from base64url.
fn octets(text: &str, length: usize) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text).ok().filter(|octets| octets.len() == length)
}

/// An uncompressed point in SEC 1 format. Each verification checks that it is on the curve.
fn point(x: &str, y: &str, length: usize) -> Option<Vec<u8>> {
    Some([vec![UNCOMPRESSED_POINT], octets(x, length)?, octets(y, length)?].concat())
}
