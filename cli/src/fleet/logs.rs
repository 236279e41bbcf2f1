//! `lockgate fleet logs`.

use std::io::{self, Write};
use std::pin::pin;

use lockgate_fleet::{Fleet, LogOptions};
use serde::Serialize;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, BufReader};

use super::super::failure::CliResult;
use super::super::output::Output;
use super::failure::into_cli_error;

/// How much log text is buffered for standard output. When the buffer is full, reading from the hosts pauses.
const PIPE_BYTES: usize = 64 << 10;

#[derive(Serialize)]
struct LogLine<'a> {
    host: &'a str,
    line: &'a str,
}

/// Runs two futures that an in-memory pipe connects: one reads the hosts' logs, and the other prints them.
pub(super) async fn print(fleet: &Fleet, options: &LogOptions, output: Output) -> CliResult {
    let (mut writer, reader) = tokio::io::duplex(PIPE_BYTES);
    // This future owns the writer, so the printer reaches the end of its input when the reading is done.
    let mut reading = pin!(async move { fleet.logs(options, &mut writer).await });
    let mut printing = pin!(print_lines(BufReader::new(reader), output));

    let read_result = tokio::select! {
        read_result = &mut reading => {
            printing.await?;
            read_result
        }
        // Printing fails if standard output is closed (`… | head`). That ends the command, also with --follow.
        print_result = &mut printing => {
            print_result?;
            reading.await
        }
    };
    read_result.map_err(|error| into_cli_error(error, output))
}

async fn print_lines(mut reader: impl AsyncBufRead + Unpin, output: Output) -> io::Result<()> {
    let mut line = Vec::new();
    while reader.read_until(b'\n', &mut line).await? > 0 {
        let decoded = String::from_utf8_lossy(&line);
        let message = decoded.trim_end_matches('\n');
        let text = if output.is_json() { json_line(message)? } else { text_line(message) };
        let mut out = io::stdout().lock();
        writeln!(out, "{text}")?;
        out.flush()?;
        line.clear();
    }
    Ok(())
}

/// Formats a line that begins with the host's name and a colon.
fn json_line(line: &str) -> io::Result<String> {
    let (host, line) = line.split_once(": ").unwrap_or(("", line));
    Ok(serde_json::to_string(&LogLine { host, line })?)
}

/// Escapes control characters, which could change the terminal's state.
fn text_line(line: &str) -> String {
    let mut text = String::new();
    for character in line.chars() {
        if character.is_control() && character != '\t' {
            text.extend(character.escape_debug());
        } else {
            text.push(character);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_json_line_separates_the_host() {
        let line = "kafka-1: INFO broker ready: id=3";
        assert_eq!(text_line(line), line);
        let json = json_line(line).expect("JSON");
        assert_eq!(json, r#"{"host":"kafka-1","line":"INFO broker ready: id=3"}"#);
    }

    #[test]
    fn text_line_escapes_control_characters() {
        assert_eq!(text_line("kafka-1: a\u{1b}[31m"), "kafka-1: a\\u{1b}[31m");
    }
}
