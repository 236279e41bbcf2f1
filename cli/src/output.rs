//! Prints results as tables or JSON, and formats the values in them.

use std::io::{self, Write};

use lockgate_common::display::is_unprintable;
use rustix::fs::{FileType, Mode};
use serde::Serialize;
use time::OffsetDateTime;

use super::failure::{CliError, CliResult};
pub(super) use super::table::{Layout, Table};

#[derive(Clone, Copy)]
pub struct Output {
    json: bool,
    layout: Layout,
}

impl Output {
    pub fn new(json: bool) -> Self {
        Self { json, layout: Layout::Plain }
    }

    /// The format that the flags and the kind of standard output ask for.
    pub(super) fn detect(json: bool, wide: bool) -> Self {
        let layout = if json {
            Layout::Plain
        } else if wide {
            Layout::Wide
        } else {
            match rustix::termios::tcgetwinsize(io::stdout()) {
                Ok(size) if size.ws_col > 0 => Layout::Fit(size.ws_col.into()),
                // A program reads the output: it is a pipe, a file, or a terminal without a size, as with `ssh -tt`.
                Ok(_) | Err(_) => Layout::Plain,
            }
        };
        Self { json, layout }
    }

    pub(super) fn layout(self) -> Layout {
        self.layout
    }

    pub fn is_json(self) -> bool {
        self.json
    }

    /// Prints the value as JSON, or the result of `to_text`.
    pub(super) fn print<T: Serialize, D: Printable>(self, value: &T, to_text: impl FnOnce() -> D) -> CliResult {
        if self.json { self.print_json(value) } else { self.print_text(to_text()) }
    }

    pub(super) fn print_json(self, value: &impl Serialize) -> CliResult {
        let mut out = io::stdout().lock();
        serde_json::to_writer_pretty(&mut out, value).map_err(io::Error::from)?;
        out.write_all(b"\n")?;
        Ok(out.flush()?)
    }

    /// Prints a text or a table. The caller has checked that `--json` is not set.
    pub(super) fn print_text(self, text: impl Printable) -> CliResult {
        let mut out = io::stdout().lock();
        out.write_all(text.into_text(self.layout).as_bytes())?;
        Ok(out.flush()?)
    }

    /// Call this before a secret is printed. If standard output is a file that all users can read, as a shell creates it
    /// for `>`, only its owner keeps access. A file that is shared with just a group was set up that way on purpose.
    pub fn make_private(self) -> CliResult {
        let status = rustix::fs::fstat(io::stdout()).map_err(io::Error::from)?;
        let mode = Mode::from_raw_mode(status.st_mode);
        if FileType::from_raw_mode(status.st_mode) != FileType::RegularFile || !mode.contains(Mode::ROTH) {
            return Ok(());
        }

        rustix::fs::fchmod(io::stdout(), mode & Mode::RWXU).map_err(|error| {
            CliError::Text(format!(
                "the output has a secret, and goes to a file that all users can read and whose mode cannot be changed: \
                 {error}; run `chmod 600` on the file, and repeat the command"
            ))
        })
    }

    /// Prints the value as JSON, or one line.
    pub fn print_line<T: Serialize>(self, value: &T, line: &str) -> CliResult {
        self.print(value, || format!("{line}\n"))
    }
}

/// The JSON result of a command that deletes one object.
#[derive(Serialize)]
pub(super) struct Deleted<'a> {
    pub(super) deleted: &'a str,
}

pub(super) trait Printable {
    fn into_text(self, layout: Layout) -> String;
}

impl Printable for String {
    fn into_text(self, _: Layout) -> String {
        self
    }
}

impl Printable for Table {
    fn into_text(self, layout: Layout) -> String {
        self.text(layout)
    }
}

pub(super) fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(super) fn dash_if_empty(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}

/// The values, separated by commas.
pub(super) fn join_list<T: ToString>(values: &[T]) -> String {
    values.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

pub(super) fn escape(text: &str, escaped: impl Fn(char) -> String) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unprintable(character) { line.push_str(&escaped(character)) } else { line.push(character) }
    }
    line
}

/// Escapes the characters that could control the terminal or forge another line.
pub(super) fn printable(text: &str) -> String {
    escape(text, |character| character.escape_default().to_string())
}

/// In UTC, with milliseconds.
pub(super) fn format_time(time_ms: i64) -> String {
    let Ok(time) = OffsetDateTime::from_unix_timestamp(time_ms.div_euclid(1_000)) else { return time_ms.to_string() };
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{:03}Z", time.date(), time_ms.rem_euclid(1_000))
}

/// Prints warnings, without the control characters that names in them may have.
pub(super) fn warn(warnings: Vec<String>) {
    for warning in warnings {
        eprintln!("lockgate: warning: {}", warning.replace(char::is_control, " "));
    }
}

#[cfg(test)]
mod tests {
    use lockgate_client::time_argument::TimeArgument;
    use rand::RngExt;

    use super::*;

    #[test]
    fn printed_times_are_accepted() {
        let mut random = lockgate_seed::rng(10);
        for _ in 0..1_000 {
            let time_ms = random.random_range(0..200_000_000_000_000);
            assert_eq!(format_time(time_ms).parse(), Ok(TimeArgument::At(time_ms)));
        }
    }
}
