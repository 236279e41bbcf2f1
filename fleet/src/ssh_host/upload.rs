//! Copies the payload to a host.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf, empty};

use super::{LONG_TIMEOUT, SHORT_TIMEOUT, SshHost};
use crate::host::{HostResult, SentBytes};
use crate::payload::{Payload, PayloadKind};
use crate::shell::Script;

/// Where a program is uploaded before it is installed. It is next to the old program, so that it replaces that atomically.
const STAGED_PROGRAM: &str = "/usr/bin/.lockgate-new";

pub(super) fn upload_target(payload: &Payload) -> String {
    match &payload.kind {
        PayloadKind::Program { .. } => STAGED_PROGRAM.to_owned(),
        PayloadKind::Package { name, .. } => format!("/var/cache/{name}"),
    }
}

impl SshHost {
    pub(super) async fn upload_unless_present(&self, payload: &Payload, sent: SentBytes<'_>) -> HostResult {
        let target = upload_target(payload);
        let mode = if payload.is_package() { "644" } else { "755" };
        let checksum_script =
            Script::new(include_str!("../scripts/uploaded.sh")).set("target", &target).set("mode", mode);
        let checksum_on_host = self.run(checksum_script, empty(), SHORT_TIMEOUT).await?;
        if checksum_on_host.starts_with(&payload.sha256) {
            // An earlier run has uploaded the same file.
            return Ok(());
        }

        let packed = if payload.is_package() { "no" } else { "yes" };
        let script = Script::new(include_str!("../scripts/upload.sh")).set("target", &target).set("packed", packed);
        let input = CountedBytes { content: payload.upload().await, position: 0, sent };
        self.execute(script.set("mode", mode).set("sha256", &payload.sha256), input, LONG_TIMEOUT).await
    }
}

/// A reader of an upload's content that reports its progress to the callback `sent`.
struct CountedBytes<'a> {
    content: Arc<[u8]>,
    position: usize,
    sent: SentBytes<'a>,
}

impl AsyncRead for CountedBytes<'_> {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        let end = self.content.len().min(self.position + buffer.remaining());
        buffer.put_slice(&self.content[self.position..end]);

        // Progress is reported only when it reaches the next percent.
        let total = self.content.len();
        let percent = |position: usize| position * 100 / total.max(1);
        if percent(end) > percent(self.position) {
            (self.sent)(end as u64, total as u64);
        }
        self.position = end;
        Poll::Ready(Ok(()))
    }
}
