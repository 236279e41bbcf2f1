//! Tells a refusal that a new permission may explain from one that waiting cannot end, such as that of a wrong key.

use std::time::Duration;

use super::limits::{PERMISSION_DELAY, S3_PERMISSION_DELAY};

/// The codes with which stores refuse an identity that they have recognized: that of S3 and Google, and those of Azure's
/// roles and network rules. Wrong and expired keys have other codes.
const MISSING_PERMISSION_CODES: [&str; 3] = ["AccessDenied", "AuthorizationPermissionMismatch", "AuthorizationFailure"];

/// For how long an error may persist after the permission that it misses was granted. `url` is that of a cluster or of one of
/// its objects. Returns `None` for all other errors.
///
/// It takes the error's text, because object_store has a response's code nowhere else.
pub fn permission_delay(url: &str, error_text: &str) -> Option<Duration> {
    let mut words = error_text.split(|character: char| !character.is_ascii_alphanumeric());
    if !words.any(|word| MISSING_PERMISSION_CODES.contains(&word)) {
        return None;
    }

    let (scheme, _) = url.split_once("://")?;
    match scheme.to_ascii_lowercase().as_str() {
        "s3" => Some(S3_PERMISSION_DELAY),
        "az" | "gs" => Some(PERMISSION_DELAY),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_permissions_in_clouds_are_worth_a_wait() {
        let response = |code: &str| format!("403 Forbidden: <Error><Code>{code}</Code></Error>");
        assert_eq!(permission_delay("S3://b/p", &response("AccessDenied")), Some(S3_PERMISSION_DELAY));
        assert_eq!(permission_delay("gs://b/p", "AccessDenied: Access denied"), Some(PERMISSION_DELAY));
        let azure = response("AuthorizationPermissionMismatch");
        assert_eq!(permission_delay("az://a/c/p", &azure), Some(PERMISSION_DELAY));

        for wrong_key in ["InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "AuthenticationFailed"] {
            for url in ["s3://b/p", "gs://b/p", "az://a/c/p"] {
                assert_eq!(permission_delay(url, &response(wrong_key)), None, "{wrong_key}");
            }
        }
        assert_eq!(permission_delay("file:///AccessDenied", "/AccessDenied: Permission denied"), None);
    }
}
