//! The first message of OAUTHBEARER and its token, from untrusted clients, and invalid key sets and discovery documents.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_auth::sasl::oauthbearer;
use lockgate_auth::token::{KeySet, RequiredClaims, UnverifiedToken, key_set_url};

fuzz_target!(|message: &[u8]| {
    if let Ok(response) = oauthbearer::parse(message) {
        let _ = UnverifiedToken::parse(response.token);
    }
    if let Ok(text) = std::str::from_utf8(message)
        && let Ok(token) = UnverifiedToken::parse(text)
    {
        let _ = token.verified_claims(&[]);
    }
    let _ = KeySet::parse(message);
    assert!(key_set_url("https://issuer", message).ok().is_none_or(|url| url.scheme() == "https"));
    // The first line has the claims as JSON, and each further line an entry of `required_claims`.
    if let Some((claims, entries)) = std::str::from_utf8(message).ok().and_then(|text| text.split_once('\n'))
        && let Ok(required) = RequiredClaims::parse(&entries.lines().collect::<Vec<_>>())
    {
        let _ = required.unmet(&claims.parse().unwrap_or_default());
    }
});
