//! Notices the damage that SlateDB misreads: changed manifests and lists of compactions, and truncated files.
//!
//! The first two have no checksum, so that one flipped bit could hide a file or a part of the write-ahead log. They get a
//! trailer with one here. SlateDB ignores bytes behind these objects.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetRange, GetResult, GetResultPayload, ObjectStore, ObjectStoreExt, PutPayload, Result,
};

/// It follows the CRC-32C.
const TRAILER_SUFFIX: &[u8] = b"\xffcrc32c\xff";

fn has_trailer(location: &Path) -> bool {
    matches!(location.extension(), Some("manifest" | "compactions"))
}

pub(super) fn with_checksum(location: &Path, payload: PutPayload) -> PutPayload {
    if !has_trailer(location) {
        return payload;
    }
    let crc = payload.iter().fold(0, |crc, bytes| crc32c::crc32c_append(crc, bytes));
    payload.into_iter().chain([Bytes::from([&crc.to_be_bytes(), TRAILER_SUFFIX].concat())]).collect()
}

/// Returns the object, or empty bytes if it has a checksum that does not match. SlateDB reports an empty object as damage,
/// whereas it would retry after an error.
pub(super) fn verified(object: Bytes) -> Bytes {
    match object.strip_suffix(TRAILER_SUFFIX).and_then(<[u8]>::split_last_chunk) {
        Some((content, crc)) if crc32c::crc32c(content) != u32::from_be_bytes(*crc) => Bytes::new(),
        _ => object,
    }
}

/// Whether the object has a checksum, and matches it.
pub(super) fn has_valid_checksum(object: &Bytes) -> bool {
    object.ends_with(TRAILER_SUFFIX) && !verified(object.clone()).is_empty()
}

/// Reads an object. Verifies the checksum of a manifest or a list of compactions, and that a file has the whole requested range.
pub(super) async fn get_validated(store: &dyn ObjectStore, location: &Path, options: GetOptions) -> Result<GetResult> {
    let range = options.range.clone();
    let is_head = options.head;
    let response = store.get_opts(location, options).await;

    match range {
        None if has_trailer(location) && !is_head => verified_response(response?).await,
        Some(GetRange::Bounded(range)) if location.extension() == Some("sst") => {
            let size = match &response {
                Ok(found) => found.meta.size,
                // Stores have no kind of error for a range that starts behind the object.
                Err(error) if error.to_string().to_lowercase().contains("range") => store.head(location).await?.size,
                Err(_) => return response,
            };
            if range.is_empty() || range.end > size {
                let source =
                    format!("it is truncated or corrupt: it has {size} bytes, and {range:?} are needed").into();
                return Err(Error::NotFound { path: location.to_string(), source });
            }
            response
        }
        _ => response,
    }
}

/// Reads the body of a response, and replaces it by an empty one if its checksum does not match.
async fn verified_response(found: GetResult) -> Result<GetResult> {
    let meta = found.meta.clone();
    let attributes = found.attributes.clone();
    let extensions = found.extensions.clone();

    let bytes = verified(found.bytes().await?);
    let range = 0..bytes.len() as u64;
    let payload = GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed());
    Ok(GetResult { payload, meta, range, attributes, extensions })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailer_format_never_changes_and_no_flipped_bit_changes_the_content() {
        let stored = Bytes::from(with_checksum(&Path::from("manifest/1.manifest"), "123456789".into()));
        assert_eq!(stored, b"123456789\xe3\x06\x92\x83\xffcrc32c\xff"[..]);
        assert_eq!(verified(stored.clone()), stored);
        assert_eq!(verified("without a trailer".into()), "without a trailer");
        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let read = verified(damaged.into());
            assert!(read.is_empty() || read.starts_with(b"123456789"), "{bit}");
        }
    }
}
