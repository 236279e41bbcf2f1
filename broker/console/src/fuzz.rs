//! Gives the fuzz targets access to the console's parsers.

use hyper::HeaderMap;
use hyper::header::{HOST, HeaderValue};

use super::destination::Destination;
pub use super::queries::records::fuzz_record_text as record_text;
use super::site::{Site, client_address};
use super::{ROOT, pages, render, session_path};

/// Parses the text as each part of a request: as destination, path, cursor, time and header. No parser may panic.
pub fn request_text(text: &str) {
    let destination = Destination::parse(text);
    assert!(destination.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"?&=%+*-._".contains(&byte)));
    assert!(pages::exists(destination.as_str().split('?').next().unwrap_or_default()));
    assert!(text.contains(session_path::page_of("/kafka", text)));
    pages::fuzz_cursor(text);
    _ = render::parse_time(text);

    let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) else { return };
    let mut headers = HeaderMap::new();
    headers.insert(HOST, value.clone());
    headers.insert("x-forwarded-for", value);

    let proxy = [10, 0, 0, 1].into();
    let client = [192, 0, 2, 1].into();
    let trusted = ["10.0.0.0/8".parse().expect("a subnet")];
    _ = client_address(proxy, &headers, &trusted);
    assert_eq!(client_address(client, &headers, &trusted).ok(), Some(client));

    if let Ok(address) = (Site::Own { tls: false, hosts: Vec::new() }).address(&headers) {
        assert_eq!(address.root, ROOT);
    }
    if let Ok(address) = Site::Public("https://ops.example".parse().expect("a URL")).address(&headers) {
        assert_eq!(address.origin, "https://ops.example");
    }
}
