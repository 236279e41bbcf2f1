//! The operations of S3 that brokers use. Their keys have no characters that XML escapes.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::ops::Range;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result};
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};

use super::http::{Request, Response};
use super::objects::{Body, Metadata, Object, Objects, Upload, copy_exactly};
use super::{DataObjects, ObjectKind, State};

/// Entries of one page of a listing.
const MAX_KEYS: usize = 1_000;

/// Reads the body. The operation takes effect after its latency.
pub(super) fn handle(state: &State, request: &Request, reader: &mut impl BufRead) -> Result<Response> {
    if has_revoked_key(state, request) {
        copy_exactly(reader, request.body_len, &mut std::io::sink())?;
        state.refusals.fetch_add(1, Ordering::Relaxed);
        return Ok(Response::error(403, "InvalidAccessKeyId"));
    }

    let kind = ObjectKind::of(&request.key);
    if request.method == "PUT" && request.header("x-amz-copy-source").is_none() {
        let is_kept = kind != ObjectKind::Records || state.data_objects == DataObjects::Keep;
        let body = state.bodies.receive(reader, request.body_len, is_kept)?;
        state.link.carry(request.body_len);
        request.wait(0);
        state.counts.lock()[kind].puts += 1;
        state.counts.lock()[kind].written_bytes += request.body_len;
        return put(&mut state.objects.lock(), request, body);
    }

    let mut body = Vec::new();
    copy_exactly(reader, request.body_len, &mut body)?;
    request.wait(0);
    match (&*request.method, request.parameter("uploadId")) {
        ("PUT", None) if state.refuses_copies.load(Ordering::Relaxed) => Ok(Response::error(403, "AccessDenied")),
        ("PUT", None) => {
            let (_, source) =
                request.header("x-amz-copy-source").and_then(|it| it.split_once('/')).context("no source")?;
            state.counts.lock()[kind].puts += 1;
            let found = state.objects.lock().by_key.get(source).cloned();
            let Some(object) = found else { return Ok(Response::error(404, "NoSuchKey")) };
            request.wait(object.len);
            state.objects.lock().by_key.insert(request.key.clone(), object);
            Ok(Response::text(200, "<CopyObjectResult/>".to_owned()))
        }
        ("GET", None) if request.key.is_empty() => list(state, request),
        ("GET" | "HEAD", None) => get(state, request),
        ("POST", None) if request.parameter("delete").is_some() => {
            let body = String::from_utf8(body)?;
            let keys = body.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0));
            let mut result = "<DeleteResult>".to_owned();
            for key in keys {
                delete(state, key);
                result += &format!("<Deleted><Key>{key}</Key></Deleted>");
            }
            Ok(Response::text(200, result + "</DeleteResult>"))
        }
        ("POST", upload) => {
            state.counts.lock()[kind].puts += 1;
            let objects = &mut state.objects.lock();
            Ok(match upload {
                None => begin_upload(objects, request),
                Some(id) => complete_upload(objects, request, id),
            })
        }
        ("DELETE", Some(id)) => {
            state.objects.lock().uploads.remove(id);
            Ok(Response::empty(204))
        }
        ("DELETE", None) => {
            delete(state, &request.key);
            Ok(Response::empty(204))
        }
        _ => Ok(Response::error(501, "NotImplemented")),
    }
}

fn has_revoked_key(state: &State, request: &Request) -> bool {
    let authorization = request.header("authorization").unwrap_or_default();
    state.revoked_key.lock().as_ref().is_some_and(|id| authorization.contains(&format!("Credential={id}/")))
}

fn put(objects: &mut Objects, request: &Request, body: Body) -> Result<Response> {
    let etag = match request.parameter("uploadId") {
        None => match failed_condition(objects, request) {
            Some(refusal) => return Ok(refusal),
            None => objects.insert(&request.key, vec![body], metadata(request)),
        },
        Some(id) => {
            let Some(upload) = objects.uploads.get_mut(id) else { return Ok(Response::error(404, "NoSuchUpload")) };
            upload.parts.insert(request.parameter("partNumber").context("a part without a number")?.parse()?, body);
            objects.new_id()
        }
    };
    Ok(Response::empty(200).with_header("ETag", etag))
}

fn failed_condition(objects: &Objects, request: &Request) -> Option<Response> {
    let holds = match (objects.by_key.get(&request.key), request.header("if-match")) {
        (None, Some(_)) => return Some(Response::error(404, "NoSuchKey")),
        (None, None) => true,
        (Some(object), Some(etag)) => etag == object.etag,
        (Some(_), None) => request.header("if-none-match").is_none(),
    };
    (!holds).then(|| Response::error(412, "PreconditionFailed"))
}

fn metadata(request: &Request) -> Metadata {
    let headers = request.headers.iter().filter(|(name, _)| name.starts_with("x-amz-meta-"));
    headers.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn begin_upload(objects: &mut Objects, request: &Request) -> Response {
    let id = objects.new_id();
    objects.uploads.insert(id.clone(), Upload { parts: BTreeMap::new(), metadata: metadata(request) });
    Response::text(
        200,
        format!("<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"),
    )
}

fn complete_upload(objects: &mut Objects, request: &Request, id: &str) -> Response {
    if let Some(refusal) = failed_condition(objects, request) {
        return refusal;
    }
    let Some(upload) = objects.uploads.remove(id) else { return Response::error(404, "NoSuchUpload") };
    let etag = objects.insert(&request.key, upload.parts.into_values().collect(), upload.metadata);
    Response::text(200, format!("<CompleteMultipartUploadResult><ETag>{etag}</ETag></CompleteMultipartUploadResult>"))
}

fn delete(state: &State, key: &str) {
    state.counts.lock()[ObjectKind::of(key)].deleted_objects += 1;
    // Its files are deleted after the lock is released.
    let _removed = state.objects.lock().by_key.remove(key);
}

fn get(state: &State, request: &Request) -> Result<Response> {
    let kind = ObjectKind::of(&request.key);
    state.counts.lock()[kind].gets += 1;
    let Some(object) = state.objects.lock().by_key.get(&request.key).cloned() else {
        return Ok(Response::error(404, "NoSuchKey"));
    };
    if request.header("if-match").is_some_and(|etag| etag != object.etag) {
        return Ok(Response::error(412, "PreconditionFailed"));
    }
    if request.header("if-none-match") == Some(&object.etag) {
        return Ok(Response::empty(304));
    }
    let (range, response) = match request.header("range").map(|range| parse_range(range, object.len)) {
        None => (0..object.len, Response::object(200, object.clone(), 0..object.len)),
        Some(None) => return Ok(Response::error(416, "InvalidRange")),
        Some(Some(range)) => {
            let described = format!("bytes {}-{}/{}", range.start, range.end - 1, object.len);
            (range.clone(), Response::object(206, object.clone(), range).with_header("Content-Range", described))
        }
    };
    if request.method == "GET" {
        state.counts.lock()[kind].read_bytes += range.end - range.start;
    }
    let response = object.metadata.iter().fold(response, |response, (name, value)| response.with_header(name, value));
    Ok(response.with_header("ETag", &object.etag).with_header("Last-Modified", modified(&object)?.format(&Rfc2822)?))
}

/// `None` unless the range has bytes of the object.
fn parse_range(header: &str, len: u64) -> Option<Range<u64>> {
    let range = match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", suffix) => len.saturating_sub(suffix.parse().ok()?)..len,
        (first, "") => first.parse().ok()?..len,
        (first, last) => first.parse().ok()?..len.min(last.parse::<u64>().ok()?.saturating_add(1)),
    };
    (!range.is_empty()).then_some(range)
}

/// The time of an object's last change, in whole seconds as S3 has it.
fn modified(object: &Object) -> Result<OffsetDateTime> {
    Ok(OffsetDateTime::from_unix_timestamp(object.modified_ms / 1_000)?)
}

fn list(state: &State, request: &Request) -> Result<Response> {
    let prefix = request.parameter("prefix").unwrap_or_default();
    state.counts.lock()[ObjectKind::of(prefix)].lists += 1;
    let after = request.parameter("continuation-token").or(request.parameter("start-after")).unwrap_or_default();

    let mut contents = String::new();
    let mut folders = String::new();
    let mut next = String::new();
    let mut entries = 0;
    let mut last_key = "";
    let mut last_folder = None;
    let objects = state.objects.lock();
    for (key, object) in objects.with_prefix(prefix, after) {
        let delimiter = request.parameter("delimiter").and_then(|delimiter| key[prefix.len()..].find(delimiter));
        let folder = delimiter.map(|at| &key[..=prefix.len() + at]);
        if folder.is_none() || folder != last_folder {
            if entries == MAX_KEYS {
                next = format!("<NextContinuationToken>{last_key}</NextContinuationToken>");
                break;
            }
            entries += 1;
            match folder {
                Some(folder) => folders += &format!("<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>"),
                None => contents += &describe(key, object)?,
            }
        }
        last_key = key;
        last_folder = folder;
    }
    Ok(Response::text(200, format!("<ListBucketResult>{contents}{folders}{next}</ListBucketResult>")))
}

fn describe(key: &str, object: &Object) -> Result<String> {
    let len = object.len;
    let etag = &object.etag;
    let modified = modified(object)?.format(&Rfc3339)?;
    Ok(format!(
        "<Contents><Key>{key}</Key><Size>{len}</Size><ETag>{etag}</ETag><LastModified>{modified}</LastModified></Contents>"
    ))
}
