//! The format of `private/ca.pem`. It holds the authority that signs, and during a rotation also the next authority:
//!
//! ```text
//! Changed-Ms: <time of the last change>
//! <PEM blocks of the signing authority>
//! Next:
//! <PEM blocks of the next authority>
//! ```
//!
//! The PEM blocks of an authority are its key, its certificate, and its issuers if another PKI has signed it.

use super::TrustError;
use super::authority::ClusterAuthority;

const CHANGED_MS_PREFIX: &str = "Changed-Ms: ";
const NEXT_AUTHORITY_SEPARATOR: &str = "Next:\n";

pub(super) struct AuthorityFile {
    pub(super) signing_pem: String,
    pub(super) next_pem: Option<String>,
    /// When a rotation last began or switched (milliseconds since 1970). 0 if there has been no rotation.
    pub(super) changed_ms: i64,
}

impl AuthorityFile {
    pub(super) fn read(text: &str) -> Self {
        let (signing, next) = match text.split_once(NEXT_AUTHORITY_SEPARATOR) {
            Some((signing, next)) => (signing, Some(next)),
            None => (text, None),
        };

        let changed = signing.lines().find_map(|line| line.strip_prefix(CHANGED_MS_PREFIX)?.trim().parse().ok());
        let pem = signing.find("-----BEGIN").map_or(signing, |begin| &signing[begin..]);
        Self { signing_pem: pem.to_owned(), next_pem: next.map(str::to_owned), changed_ms: changed.unwrap_or(0) }
    }

    pub(super) fn text(&self) -> String {
        let next = self.next_pem.as_ref().map(|next| format!("{NEXT_AUTHORITY_SEPARATOR}{next}")).unwrap_or_default();
        format!("{CHANGED_MS_PREFIX}{}\n{}{next}", self.changed_ms, self.signing_pem)
    }

    /// The authority that signs. `place` is the file's path or URL, for errors.
    pub(super) fn signing(&self, place: &str) -> Result<ClusterAuthority, TrustError> {
        parse(&self.signing_pem, place)
    }

    pub(super) fn next(&self, place: &str) -> Result<Option<ClusterAuthority>, TrustError> {
        self.next_pem.as_ref().map(|text| parse(text, place)).transpose()
    }
}

fn parse(text: &str, place: &str) -> Result<ClusterAuthority, TrustError> {
    ClusterAuthority::read(text).map_err(|reason| TrustError::Damaged { path: place.to_owned(), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_error_does_not_contain_private_key() {
        let text = ClusterAuthority::generate("x", 0).expect("made");
        let key = text.lines().nth(1).expect("a line");
        let numbers = key.as_bytes()[..8].iter().map(u8::to_string).collect::<Vec<_>>().join(", ");
        parse(&text.replace('\n', "\\n"), "").map_err(|error| error.to_string()).map(drop).expect("all is there");
        for damaged in
            [text.replacen('\n', "", 1).replacen("-----END", "-", 1), text.replace('M', "!"), text[..150].to_owned()]
        {
            let Err(error) = parse(&damaged, "") else { panic!("{damaged}") };
            let error = format!("{error} {error:?}");
            assert!(!error.contains(&key[..8]) && !error.contains(&numbers), "{error}");
        }
    }
}
