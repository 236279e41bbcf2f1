//! Copies the payload to a host.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf, empty};

use super::{LONG_TIMEOUT, SHORT_TIMEOUT, SshHost};
use crate::host::{HostResult, ProgressCallback, UploadProgress};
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
    pub(super) async fn upload_unless_present(
        &self,
        payload: &Payload,
        on_progress: ProgressCallback<'_>,
    ) -> HostResult {
        let target = upload_target(payload);
        let mode = if payload.is_package() { "644" } else { "755" };
        let checksum_script =
            Script::new(include_str!("../scripts/uploaded.sh")).set("target", &target).set("mode", mode);
        let checksum_on_host = self.run(checksum_script, empty(), SHORT_TIMEOUT).await?;
        if checksum_on_host.starts_with(&payload.sha256) {
            // An earlier run has uploaded the same file.
            return Ok(());
        }

        let is_gzipped = if payload.is_package() { "no" } else { "yes" };
        let script = Script::new(include_str!("../scripts/upload.sh")).set("target", &target).set("packed", is_gzipped);
        let input = ReaderWithProgress { content: payload.bytes_to_upload().await, position: 0, on_progress };
        self.execute(script.set("mode", mode).set("sha256", &payload.sha256), input, LONG_TIMEOUT).await
    }
}

struct ReaderWithProgress<'a> {
    content: Arc<[u8]>,
    position: usize,
    on_progress: ProgressCallback<'a>,
}

impl AsyncRead for ReaderWithProgress<'_> {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        let end = self.content.len().min(self.position + buffer.remaining());
        buffer.put_slice(&self.content[self.position..end]);

        // Progress is reported only when it reaches the next percent.
        let total = self.content.len();
        let percent = |position: usize| position * 100 / total.max(1);
        if percent(end) > percent(self.position) {
            (self.on_progress)(UploadProgress { sent_bytes: end as u64, total_bytes: total as u64 });
        }
        self.position = end;
        Poll::Ready(Ok(()))
    }
}
