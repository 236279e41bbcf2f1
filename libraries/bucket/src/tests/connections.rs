//! Which requests share connections.

use object_store::GetOptions;

use super::*;
use crate::http::BackgroundRequest;

/// Keeps connections open, and responds with the number of the connection.
async fn numbering_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("bound"));
    tokio::spawn(async move {
        let mut accepted = 0;
        while let Ok((mut stream, _)) = listener.accept().await {
            accepted += 1;
            tokio::spawn(async move {
                let response = format!("HTTP/1.1 {OBJECT}Content-Length: 4\r\n\r\n{accepted:04}");
                while let Ok(1..) = stream.read(&mut [0; 4096]).await {
                    _ = stream.write_all(response.as_bytes()).await;
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn background_requests_have_their_own_connections() {
    let keys = Variables::from([("AWS_ACCESS_KEY_ID", "AKTEST"), ("AWS_SECRET_ACCESS_KEY", "hunter2")]);
    let bucket = open(&format!("s3://logs/one?endpoint={}", numbering_server().await), &keys).await.expect("opened");
    let mut used = [Vec::new(), Vec::new()];
    for is_background in [false, true].repeat(10) {
        let mut options = GetOptions::default();
        if is_background {
            options.extensions.insert(BackgroundRequest);
        }
        let result = bucket.store.get_opts(&bucket.path("a"), options).await.expect("found");
        used[usize::from(is_background)].push(result.bytes().await.expect("read"));
    }
    assert!(used[0].iter().all(|connection| !used[1].contains(connection)), "{used:?}");
    assert!(used.iter().all(|numbers| numbers.windows(2).any(|pair| pair[0] == pair[1])), "none was reused: {used:?}");
}
