//! The first message of OAUTHBEARER and the token in it, from strangers; and a key set, from an issuer gone wrong.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_auth::sasl::oauthbearer;
use lockgate_auth::token::{KeySet, UnverifiedToken};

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
});
