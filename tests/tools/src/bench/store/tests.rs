use std::io::Write;
use std::time::Instant;

use lockgate_harness::http::Request as Message;

use super::*;

/// Returns status and body. The response is parsed like a request, whose second word is its status.
fn call(store: &MeteredStore, request: &str, header: &str, body: &[u8]) -> (u16, String) {
    let (method, target) = request.split_once(' ').expect("a method");
    let mut stream = TcpStream::connect(store.address).expect("a connection");
    let head = format!("{method} /bench{target} HTTP/1.1\r\nContent-Length: {}\r\n{header}\r\n", body.len());
    let end = if header.is_empty() { "" } else { "\r\n" };
    stream.write_all(&[head.as_bytes(), end.as_bytes(), body].concat()).expect("the request is sent");
    let response = Message::read(&stream).expect("a response");
    (response.path.parse().expect("a status"), String::from_utf8(response.body).expect("text"))
}

fn start() -> MeteredStore {
    MeteredStore::start(Delays { write: Duration::ZERO, read: Duration::ZERO }, DataObjects::Keep).expect("a store")
}

fn elements(text: &str, name: &str) -> Vec<String> {
    let tag = format!("<{name}>");
    text.split(&tag).skip(1).filter_map(|rest| rest.split_once('<')).map(|(value, _)| value.to_owned()).collect()
}

#[test]
fn store_joins_parts_and_counts_ranges_by_kind() {
    let store = start();
    let large = "a".repeat(100_000);
    let id = &elements(&call(&store, "POST /c/compacted/1?uploads", "", b"").1, "UploadId")[0];
    for (number, part) in [(2, "bcd"), (1, &*large)] {
        call(&store, &format!("PUT /c/compacted/1?partNumber={number}&uploadId={id}"), "", part.as_bytes());
    }
    assert_eq!(call(&store, "GET /c/compacted/1", "", b"").0, 404);
    call(&store, &format!("POST /c/compacted/1?uploadId={id}"), "", b"");

    for (range, expected) in [("99998-100001", "aabc"), ("-2", "cd"), ("100001-", "cd"), ("100002-200000", "d")] {
        assert_eq!(
            call(&store, "GET /c/compacted/1", &format!("Range: bytes={range}"), b""),
            (206, expected.to_owned())
        );
    }
    assert_eq!(call(&store, "GET /c/compacted/1", "Range: bytes=100003-", b"").0, 416);

    assert_eq!(std::fs::read_dir(&store.state.bodies.0).expect("a folder").count(), 1);
    call(&store, "POST ?delete", "", b"<Delete><Object><Key>c/compacted/1</Key></Object></Delete>");
    // The thread of an earlier response may still hold the object.
    lockgate_harness::until(std::time::Duration::from_secs(60), "the file is deleted", || {
        std::fs::read_dir(&store.state.bodies.0).expect("a folder").next().is_none().then_some(())
    })
    .expect("deleted");

    let expected = Traffic { puts: 4, written_bytes: 100_003, gets: 6, read_bytes: 9, lists: 0, deleted_objects: 1 };
    assert_eq!([store.counts()[ObjectKind::Compacted], store.counts().total()], [expected; 2]);
}

#[test]
fn store_lists_pages_folders_and_from_an_offset() {
    let store = start();
    for key in (0..1_001).map(|number| format!("c/wal/{number:04}")).chain(["c/x".to_owned(), "d".to_owned()]) {
        store.state.objects.lock().insert(&key, Vec::new(), Vec::new());
    }
    let list = |query: &str| call(&store, &format!("GET ?list-type=2&{query}"), "", b"").1;
    let page = list("prefix=c%2Fwal%2F");
    assert_eq!(elements(&page, "Key").len(), 1_000);
    let next = list(&format!("prefix=c/wal/&continuation-token={}", elements(&page, "NextContinuationToken")[0]));
    assert_eq!(elements(&next, "Key"), ["c/wal/1000"]);
    assert_eq!(elements(&list("prefix=c/&start-after=c/wal/0999"), "Key"), ["c/wal/1000", "c/x"]);
    let folders = list("prefix=c/&delimiter=/");
    assert_eq!([elements(&folders, "Prefix"), elements(&folders, "Key")], [["c/wal/"], ["c/x"]]);
}

#[test]
fn store_delays_requests_and_honours_conditions() {
    let store = MeteredStore::start(Delays::S3, DataObjects::Keep).expect("a store");
    let body = vec![b'a'; BANDWIDTH as usize / 50];
    let began = Instant::now();
    assert_eq!(call(&store, "PUT /c/wal/1", "If-None-Match: *", &body).0, 200);
    assert_eq!(call(&store, "GET /c/wal/1", "", b"").1.len(), body.len());
    assert!(began.elapsed() >= Delays::S3.write + Delays::S3.read + 2 * Duration::from_millis(19));
    assert_eq!(call(&store, "PUT /c/wal/1", "If-None-Match: *", b"").0, 412);
    assert_eq!(call(&store, "PUT /c/wal/1", "If-Match: \"other\"", b"").0, 412);
}
