//! Lets a store copy objects from another bucket of its cloud. object_store copies only within one bucket.
//!
//! In all three clouds, a copy is an upload without a body, with a header that names the source.
//!
//! - For Azure and Google, the upload carries a [`CopySource`], from which the HTTP client makes that header.
//! - S3 requires the header to be signed, so it cannot be added that late. `s3::open_copier` instead builds a store
//!   whose ordinary copies read from the other bucket.

use std::sync::Arc;

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutOptions, PutPayload};
use url::form_urlencoded::byte_serialize;

const S3_HEADER: &str = "x-amz-copy-source";
pub(super) const AZURE_HEADER: &str = "x-ms-copy-source";
pub(super) const GOOGLE_HEADER: &str = "x-goog-copy-source";

pub struct StoreCopier {
    pub(super) store: Arc<dyn ObjectStore>,
    /// The source's bucket. `None` for S3, where `store` already knows it.
    pub(super) source: Option<CopySource>,
}

/// A request extension that turns an empty upload into a copy.
#[derive(Clone)]
pub(super) struct CopySource {
    pub(super) header: &'static str,
    /// It starts as the source's bucket, to which each copy appends the path of its object.
    pub(super) location: String,
}

impl StoreCopier {
    /// Asks the store for a copy. The caller has to verify the result.
    pub async fn copy(&self, from: &Path, to: &Path) -> object_store::Result<()> {
        let Some(mut source) = self.source.clone() else {
            return self.store.copy(from, to).await;
        };

        for part in from.parts() {
            // `byte_serialize` encodes for forms, where a space is `+`. A path needs `%20`.
            let encoded = String::from_iter(byte_serialize(part.as_ref().as_bytes())).replace('+', "%20");
            source.location += &format!("/{encoded}");
        }

        let mut options = PutOptions::default();
        options.extensions.insert(source);
        self.store.put_opts(to, PutPayload::new(), options).await?;
        Ok(())
    }
}

/// Adds the headers for a request's [`CopySource`], if it has one.
pub(super) fn add_source(request: &mut HttpRequest) -> Result<(), HttpError> {
    let Some(CopySource { header, location }) = request.extensions_mut().remove() else { return Ok(()) };

    let headers = request.headers_mut();
    if header == AZURE_HEADER {
        // Azure authorizes the read of the source separately. Only a bearer token can be reused for that: an account
        // key or a shared access signature is valid for the target only.
        let token = headers.get(AUTHORIZATION).filter(|value| value.as_bytes().starts_with(b"Bearer ")).cloned();
        let token = token.ok_or_else(|| copy_error("a copy needs a token"))?;
        headers.insert("x-ms-copy-source-authorization", token);
    }

    let value = HeaderValue::try_from(location).map_err(|_| copy_error("the source's name is not valid"))?;
    headers.insert(header, value);
    Ok(())
}

fn copy_error(reason: &'static str) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, std::io::Error::other(reason))
}

pub(super) fn is_copy(headers: &HeaderMap) -> bool {
    [S3_HEADER, AZURE_HEADER, GOOGLE_HEADER].iter().any(|name| headers.contains_key(*name))
}

#[cfg(test)]
mod tests {
    use object_store::client::HttpRequestBody;

    use super::*;

    #[test]
    fn azure_gets_the_token_for_the_source_and_no_empty_upload_without_one() {
        let request = |authorization| {
            let source = CopySource { header: AZURE_HEADER, location: "https://account/container/a".to_owned() };
            let builder = hyper::Request::put("/b").header(AUTHORIZATION, authorization).extension(source);
            builder.body(HttpRequestBody::empty()).expect("valid")
        };
        let mut with_token = request("Bearer token");
        add_source(&mut with_token).expect("added");
        assert_eq!(with_token.headers()[AZURE_HEADER], "https://account/container/a");
        assert_eq!(with_token.headers()["x-ms-copy-source-authorization"], "Bearer token");
        assert!(add_source(&mut request("SharedKey account:signature")).is_err());
    }
}
