//! Responses to S3's DeleteObjects, in which an object that is gone has to count as deleted.
//!
//! Amazon lists every object as deleted. Other stores list only failures, leave out the objects that did not exist, or report
//! those as errors. object_store counts an unlisted object as deleted, but cannot parse a result without entries.

use hyper::header::CONTENT_LENGTH;
use object_store::client::{HttpError, HttpRequest, HttpResponse};
use reqwest::Method;

/// object_store does not look at the keys of deleted objects.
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

/// Removes the errors of missing objects from the body of a successful response, and gives an empty result an entry.
pub fn normalize_result(body: &str) -> String {
    if body.trim().is_empty() {
        return ALL_DELETED.to_owned();
    }
    if !body.contains("<DeleteResult") {
        return body.to_owned();
    }

    // A key cannot look like an element, because its `<` is escaped.
    let mut result = String::new();
    for part in body.split_inclusive("</Error>") {
        match part.split_once("<Error>") {
            Some((before, error)) if error.contains("<Code>NoSuchKey</Code>") => result.push_str(before),
            _ => result.push_str(part),
        }
    }

    let is_complete = result.trim_end().ends_with("</DeleteResult>") || result.trim_end().ends_with("/>");
    if is_complete && !result.contains("<Error") { ALL_DELETED.to_owned() } else { result }
}
