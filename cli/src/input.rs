//! Confirmation on the terminal, and lines from a file or standard input.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::path::Path;

use bytes::Bytes;
use lockgate_common::text;
use tokio::sync::mpsc;

use super::failure::{CliError, CliResult};

/// The longest line that is read. It is well above the 1 MiB that brokers accept for a record by default.
const MAX_LINE_BYTES: u64 = 64 << 20;
const READ_AHEAD_LINES: usize = 1024;
const READ_BUFFER_BYTES: usize = 256 << 10;

/// Asks a question, and fails unless the user agrees. Nothing is asked with `yes` (`--yes`) or without a terminal.
pub(super) fn confirm(question: &str, yes: bool) -> CliResult {
    if yes || !io::stdin().is_terminal() {
        return Ok(());
    }

    eprint!("{question} [y/N] ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;

    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(CliError::Text("Nothing was done.".to_owned())),
    }
}

/// Input lines without their line ends.
pub(super) type Lines = mpsc::Receiver<io::Result<Bytes>>;

#[derive(Debug)]
pub(super) struct Input {
    pub(super) lines: Lines,
    /// Known only for a regular file.
    pub(super) total_bytes: Option<u64>,
}

/// Reads the lines of a file, or else of standard input.
pub(super) fn read_lines(path: Option<&Path>) -> CliResult<Input> {
    let Some(path) = path else {
        let lines = spawn_reader(Box::new(io::stdin()))?;
        return Ok(Input { lines, total_bytes: None });
    };

    let read_error = |error| CliError::File(format!("The file {} cannot be read", path.display()), error);
    let file = File::open(path).map_err(read_error)?;
    let metadata = file.metadata().map_err(read_error)?;
    if metadata.is_dir() {
        return Err(read_error(io::ErrorKind::IsADirectory.into()));
    }

    let total_bytes = if metadata.is_file() { Some(metadata.len()) } else { None };
    let lines = spawn_reader(Box::new(file))?;
    Ok(Input { lines, total_bytes })
}

/// Reads lines on a separate thread, since reading a terminal cannot be cancelled.
fn spawn_reader(input: Box<dyn Read + Send>) -> io::Result<Lines> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_LINES);
    std::thread::Builder::new().name("lines".to_owned()).spawn(move || send_lines(input, &sender))?;
    Ok(receiver)
}

fn send_lines(input: Box<dyn Read + Send>, sender: &mpsc::Sender<io::Result<Bytes>>) {
    let mut input = match text::utf8_stream(BufReader::with_capacity(READ_BUFFER_BYTES, input)) {
        Ok(input) => input,
        Err(error) => {
            let _ = sender.blocking_send(Err(error));
            return;
        }
    };

    while let Some(line) = next_line(&mut input) {
        let has_read_failed = line.is_err();
        let send_result = sender.blocking_send(line);
        if has_read_failed || send_result.is_err() {
            return;
        }
    }
}

/// Reads a line without its `\n` or `\r\n`. Returns `None` at the end of the input.
fn next_line(input: &mut impl BufRead) -> Option<io::Result<Bytes>> {
    let mut line = Vec::new();
    match input.take(MAX_LINE_BYTES).read_until(b'\n', &mut line) {
        Ok(0) => return None,
        Ok(_) => {}
        Err(error) => return Some(Err(error)),
    }

    if line.last() == Some(&b'\n') {
        line.pop();
        if line.last() == Some(&b'\r') {
            line.pop();
        }
    } else if line.len() as u64 == MAX_LINE_BYTES {
        return Some(Err(io::Error::other(format!("a line is longer than {} MiB", MAX_LINE_BYTES >> 20))));
    }
    Some(Ok(line.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn read_lines_removes_line_ends_only() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("lines");
        std::fs::write(&path, "a\r\n\n b \nlast").expect("written");
        let Input { mut lines, total_bytes } = read_lines(Some(&path)).expect("readable");
        assert_eq!(total_bytes, Some(12));
        let mut read = Vec::new();
        while let Some(line) = lines.recv().await {
            read.push(line.expect("a line"));
        }
        assert_eq!(read, ["a", "", " b ", "last"]);
    }

    #[tokio::test]
    async fn read_lines_accepts_utf16() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("lines");
        let utf16 = "\u{feff}größe\r\n1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        for bytes in ["\u{feff}größe\r\n1\r\n".as_bytes(), &utf16] {
            std::fs::write(&path, bytes).expect("written");
            let Input { mut lines, .. } = read_lines(Some(&path)).expect("readable");
            assert_eq!(lines.recv().await.expect("a line").expect("text"), "größe");
            assert_eq!(lines.recv().await.expect("a line").expect("text"), "1");
        }
    }

    #[test]
    fn read_lines_error_names_path() {
        for path in ["/nowhere/at/all", "/"] {
            let error = read_lines(Some(Path::new(path))).expect_err("no file").to_string();
            assert!(error.contains(&format!("The file {path} cannot be read")), "{error}");
        }
    }
}
