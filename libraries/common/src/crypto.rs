//! The TLS crypto provider: ring, extended to verify signatures by P-521 keys, which Java and OpenSSL make and accept.

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, VerifyingKey};
use rustls::SignatureScheme;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest, Sha256, Sha384, Sha512};

/// Returns the provider. It verifies a peer's signatures by P-521 keys, but cannot sign with such keys.
pub fn provider() -> CryptoProvider {
    CryptoProvider { signature_verification_algorithms: *ALGORITHMS, ..ring_provider() }
}

/// Returns ring's provider without the extension for P-521.
#[expect(deprecated, reason = "ring has no post-quantum algorithms, but it is our only crypto library")]
pub fn ring_provider() -> CryptoProvider {
    ring::default_provider()
}

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

static SHA256: P521 = P521 { signature: alg_id::ECDSA_SHA256, hash: |message| Sha256::digest(message).to_vec() };
static SHA384: P521 = P521 { signature: alg_id::ECDSA_SHA384, hash: |message| Sha384::digest(message).to_vec() };
static SHA512: P521 = P521 { signature: alg_id::ECDSA_SHA512, hash: |message| Sha512::digest(message).to_vec() };

/// The algorithms of ring and those for P-521. The lists are built once and leaked, because rustls needs `'static`.
static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring_algorithms = ring_provider().signature_verification_algorithms;

    // In TLS 1.2 a scheme names only the hash, so a P-521 key may also sign under the schemes of the smaller curves.
    // Appending P-521 to these schemes does not affect TLS 1.3, for which rustls uses only a scheme's first algorithm.
    let mut mapping: Vec<(SignatureScheme, &'static [Algorithm])> = ring_algorithms.mapping.to_vec();
    for (scheme, algorithms) in &mut mapping {
        match *scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => *algorithms = leak_with_appended(algorithms, &SHA256),
            SignatureScheme::ECDSA_NISTP384_SHA384 => *algorithms = leak_with_appended(algorithms, &SHA384),
            _ => {}
        }
    }
    mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, leak_with_appended(&[], &SHA512)));

    let p521: [Algorithm; 3] = [&SHA256, &SHA384, &SHA512];
    WebPkiSupportedAlgorithms { all: [ring_algorithms.all, &p521].concat().leak(), mapping: mapping.leak() }
});

fn leak_with_appended(algorithms: &[Algorithm], last: Algorithm) -> &'static [Algorithm] {
    [algorithms, &[last]].concat().leak()
}

/// ECDSA on the curve P-521 with one hash function.
#[derive(Debug)]
struct P521 {
    signature: AlgorithmIdentifier,
    hash: fn(&[u8]) -> Vec<u8>,
}

impl SignatureVerificationAlgorithm for P521 {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(public_key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        key.verify_prehash(&(self.hash)(message), &signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;

    use super::*;

    /// A key and its signatures of `message`, made by OpenSSL 3.
    const KEY: &str = "BAGOnEB01fyy2w/jOxDHUsEXeFZu6QDkEcqr7Od9rmVdCHHe5kRw9v+lmo7UtPprrVg0Iz1Z7/4kj8+wCdrjyDFX4ACC\
                WjNluRitYzXLjxG3B1NfYp40LivsHA6jmc9P+h6ZlEegI5d5VbuJswTfXMEHJXiY5tHAOanIOHZospLIF4o2cg==";
    const SIGNATURES: [(&P521, &str); 3] = [
        (
            &SHA256,
            "MIGHAkFXUJck+jv1uIvGgwbxKF0t0yeCAOWxGyul4Ne6NwsfZGb+k8BAjNdWlMApw/Xq/jfh1CBEwhYZVAJgROnjwpfG\
                mgJCAPHH/4ycTWn+m7aNvOQkZMyGlMhstD82IrNDfY1vDULf/Dr7maDJqVFKC5aEHFdjWeGlT45qTeaS3tHJq3YaAOWf",
        ),
        (
            &SHA384,
            "MIGIAkIA22bVhSYCB+gnd1Bg4KEo5zuLsQCtFNDdKLjqIjvah7maHIGcYBHk1NM7bMM0w0eLdCHGEqdSdUJyjg+oPweQ\
                DD0CQgFf7a1jVOZa80T0G5sKEbdrRYJyFSf/YV/xuQtjsTOkFKD8c3bqIoWMXNQr7775/lXZFxx6jfag8FCDlrNM3tqFkg==",
        ),
        (
            &SHA512,
            "MIGIAkIAliWnQJh64sEGfiC35jOPxer9IQr8OHSuAjvUESbBQ2FMJtwDAWM02zwZrrcTT/tZPiuftoPT05kf72CKfrDW\
                a8oCQgDZx3AvxkrcqRA6E1C4u7qO3ZH3AsX9bKxOozsVIbNUUAw40rDAdqCxSNrOrVzb6vRBooPa313LQKQPqAUvJkEEnQ==",
        ),
    ];

    #[test]
    fn p521_verifies_signatures_of_openssl() {
        let key = BASE64_STANDARD.decode(KEY).expect("base64");
        for (algorithm, signature) in SIGNATURES {
            let signature = BASE64_STANDARD.decode(signature).expect("base64");
            assert!(algorithm.verify_signature(&key, b"message", &signature).is_ok());
            assert!(algorithm.verify_signature(&key, b"massage", &signature).is_err());
            assert!(algorithm.verify_signature(&key[1..], b"message", &signature).is_err());
            let schemes = provider().signature_verification_algorithms.mapping;
            let is_offered = |algorithms: &[Algorithm]| {
                algorithms.iter().any(|offered| {
                    offered.public_key_alg_id() == algorithm.public_key_alg_id()
                        && offered.signature_alg_id() == algorithm.signature_alg_id()
                })
            };
            assert!(schemes.iter().any(|(_, algorithms)| is_offered(algorithms)));
        }
    }
}
