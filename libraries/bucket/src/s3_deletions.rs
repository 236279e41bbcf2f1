//! Rewrites responses to S3's DeleteObjects, so that object_store counts an object that did not exist as deleted.
//!
//! Amazon lists every object as deleted. Other stores list only failures, leave out the objects that did not exist, or report
//! those as errors. object_store counts an unlisted object as deleted, but cannot parse a result without entries.

use hyper::header::CONTENT_LENGTH;
use object_store::client::{HttpError, HttpRequest, HttpResponse};
use reqwest::Method;

/// A result without errors. Its one entry only makes it parsable: object_store ignores the keys of deleted objects.
const ALL_DELETED: &str = "<DeleteResult><Deleted><Key>all</Key></Deleted></DeleteResult>";

pub(crate) fn is_delete_objects(request: &HttpRequest) -> bool {
    request.method() == Method::POST && request.uri().query() == Some("delete")
}

pub(crate) async fn normalize_response(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (mut parts, body) = response.into_parts();
    let body = body.bytes().await?;

    parts.headers.remove(CONTENT_LENGTH);
    Ok(HttpResponse::from_parts(parts, normalize_result(&String::from_utf8_lossy(&body)).into()))
}

/// Removes the errors of missing objects from the body of a successful response. If no error remains, returns a fixed
/// result that object_store can parse.
pub fn normalize_result(body: &str) -> String {
    if body.trim().is_empty() {
        return ALL_DELETED.to_owned();
    }
    if !body.contains("<DeleteResult") {
        return body.to_owned();
    }

    let result = without_missing_key_errors(body);

    // A truncated result must not count as a success, because its lost part may have had errors.
    let is_complete = result.trim_end().ends_with("</DeleteResult>") || result.trim_end().ends_with("/>");
    if is_complete && !result.contains("<Error") { ALL_DELETED.to_owned() } else { result }
}

fn without_missing_key_errors(body: &str) -> String {
    // Searching the text is safe: an object's key cannot look like an element, because its `<` is escaped.
    let mut result = String::new();
    for part in body.split_inclusive("</Error>") {
        match part.split_once("<Error>") {
            Some((text_before_error, error)) if error.contains("<Code>NoSuchKey</Code>") => {
                result.push_str(text_before_error)
            }
            _ => result.push_str(part),
        }
    }
    result
}
