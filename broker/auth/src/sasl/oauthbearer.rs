//! OAUTHBEARER (RFC 7628), as Kafka uses it: the first message has the token, and the client acknowledges a JSON error
//! with `\x01`. Extensions (KIP-342) are parsed but not used.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::json;

use super::SaslMechanism;
use super::scram::{check_binding_flag, unescape};
use super::{SaslFailure, SaslStep};
use crate::Proof;
use crate::token::{TokenError, TokenVerifier};

const SEPARATOR: char = '\u{1}';

/// The initial client response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BearerClientResponse<'a> {
    /// The authorization id: the user as whom the client wants to act. If given, it has to be the token's principal.
    pub authzid: Option<String>,
    pub token: &'a str,
    /// The key and the value of each extension.
    pub extensions: Vec<(&'a str, &'a str)>,
}

/// Reads the initial client response: `n,a=<authzid>,\x01auth=Bearer <token>\x01key=value\x01\x01`. Never panics.
pub fn parse(message: &[u8]) -> Result<BearerClientResponse<'_>, &'static str> {
    let text = std::str::from_utf8(message).map_err(|_| "it is not UTF-8")?;
    let (header, rest) = text.split_once(SEPARATOR).ok_or("there is no separator after the header")?;
    let (flag, authzid) =
        header.strip_suffix(',').and_then(|header| header.split_once(',')).ok_or("the header is not n,,")?;
    check_binding_flag(flag)?;
    let authzid = match authzid.strip_prefix("a=") {
        Some(name) => Some(unescape(name)?),
        None if authzid.is_empty() => None,
        None => return Err("the authorization id has no a= before it"),
    };

    let pairs = rest.strip_suffix("\u{1}\u{1}").ok_or("the end is missing")?;
    let mut token = None;
    let mut extensions = Vec::new();
    let mut keys = BTreeSet::new();
    for pair in pairs.split(SEPARATOR) {
        let (key, value) = split_pair(pair)?;
        let is_new_key = keys.insert(key);
        if !is_new_key {
            return Err("a key comes twice");
        }
        match key {
            "auth" => token = Some(bearer_token(value)?),
            _ => extensions.push((key, value)),
        }
    }

    Ok(BearerClientResponse { authzid, token: token.ok_or("the token is missing")?, extensions })
}

fn split_pair(pair: &str) -> Result<(&str, &str), &'static str> {
    let (key, value) = pair.split_once('=').ok_or("a pair has no equals sign")?;
    if key.is_empty() || !key.bytes().all(|octet| octet.is_ascii_alphabetic()) {
        return Err("a key does not consist of letters");
    }
    let is_printable =
        value.bytes().all(|octet| octet.is_ascii_graphic() || matches!(octet, b' ' | b'\t' | b'\r' | b'\n'));
    if value.is_empty() || !is_printable {
        return Err("a value is empty or has characters that are not allowed");
    }
    Ok((key, value))
}

fn bearer_token(value: &str) -> Result<&str, &'static str> {
    let (scheme, token) = value.split_once(' ').ok_or("the token has no scheme before it")?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err("the scheme is not Bearer");
    }

    let token = token.trim_start_matches(' ');
    let has_jwt_alphabet =
        token.bytes().all(|octet| octet.is_ascii_alphanumeric() || matches!(octet, b'-' | b'_' | b'.'));
    if token.is_empty() || !has_jwt_alphabet {
        return Err("the token is empty or has characters that no JWT has");
    }
    Ok(token)
}

pub(super) async fn authenticate(tokens: &TokenVerifier, message: &[u8]) -> SaslStep {
    let mechanism = SaslMechanism::OauthBearer;
    let response = match parse(message) {
        Ok(response) => response,
        Err(reason) => return SaslStep::Failed(SaslFailure::malformed(mechanism, reason)),
    };

    let identity = match tokens.verify(response.token).await {
        Ok(identity) => identity,
        Err(token_error) => return reject(token_error),
    };
    let name = identity.principal.name();
    if response.authzid.is_some_and(|authzid| authzid != name) {
        let reason = "the authorization id is not the token's principal";
        return SaslStep::Failed(SaslFailure::refused(mechanism, name, reason));
    }

    let principal = identity.principal.with_proof(Proof::Token { ends_ms: identity.ends_ms });
    SaslStep::Done { principal, bytes: Bytes::new(), ends_ms: Some(identity.ends_ms) }
}

/// The error goes to the client as a challenge, and the exchange fails when the client has acknowledged it (RFC 7628,
/// section 3.2.2).
fn reject(token_error: TokenError) -> SaslStep {
    let error = match &token_error.needed_scopes {
        Some(scopes) => json!({"status": "insufficient_scope", "scope": scopes}),
        None => json!({"status": "invalid_token"}),
    };
    let message = error.to_string();
    let challenge = Bytes::from(message.clone());

    let failure = SaslFailure {
        message,
        ..SaslFailure::invalid_credentials(SaslMechanism::OauthBearer, token_error.claimed, token_error.reason)
    };
    SaslStep::Rejected { challenge, failure }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_refuses_malformed_messages() {
        let parsed = parse(b"n,,\x01auth=Bearer a.b-c_d\x01\x01").expect("valid");
        assert_eq!(parsed, BearerClientResponse { authzid: None, token: "a.b-c_d", extensions: Vec::new() });
        let parsed = parse(b"y,a=x=2Cy=3D,\x01traceId=1 2=3\x01auth=BEARER  t\x01\x01").expect("valid");
        assert_eq!(parsed.authzid.as_deref(), Some("x,y="));
        assert_eq!((parsed.token, parsed.extensions), ("t", vec![("traceId", "1 2=3")]));
        let bad: [&[u8]; 24] = [
            b"",
            b"\x01",
            b"n,,",
            b"n,,\x01\x01",
            b"n,,\x01auth=Bearer t\x01",
            b"n,,auth=Bearer t\x01\x01",
            b"n\x01auth=Bearer t\x01\x01",
            b"n,\x01auth=Bearer t\x01\x01",
            b"n,,,\x01auth=Bearer t\x01\x01",
            b"x,,\x01auth=Bearer t\x01\x01",
            b"p=tls-unique,,\x01auth=Bearer t\x01\x01",
            b"n,a=,\x01auth=Bearer t\x01\x01",
            b"n,app,\x01auth=Bearer t\x01\x01",
            b"n,a=x=,\x01auth=Bearer t\x01\x01",
            b"n,,\x01auth=Basic t\x01\x01",
            b"n,,\x01auth=Bearer\x01\x01",
            b"n,,\x01auth=Bearer \x01\x01",
            b"n,,\x01auth=Bearer t t\x01\x01",
            b"n,,\x01auth=Bearer t,u\x01\x01",
            b"n,,\x01auth=Bearer t\x01auth=Bearer u\x01\x01",
            b"n,,\x01auth=Bearer t\x01k1=v\x01\x01",
            b"n,,\x01auth=Bearer t\x01k=\x01\x01",
            b"n,,\x01auth=Bearer t\x01k=\x7f\x01\x01",
            b"n,,\x01key=value\x01\x01",
        ];
        for message in bad {
            assert!(parse(message).is_err(), "{:?} was accepted", String::from_utf8_lossy(message));
        }
        assert!(parse(b"n,,\x01auth=Bearer \xff\x01\x01").is_err());
    }
}
