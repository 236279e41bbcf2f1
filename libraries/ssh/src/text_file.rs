//! SSH's files in the encodings that editors and PowerShell save.

use std::io::{self, Read};
use std::path::Path;

use lockgate_common::text;

/// The text of a file. Bytes that are not UTF-8 are replaced, because OpenSSH accepts any in comments.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let content = text::read_bytes(path)?;
    let mut bytes = Vec::new();
    text::utf8_stream(content.as_slice())?.read_to_end(&mut bytes)?;
    // Files that were joined have byte order marks in the middle.
    Ok(String::from_utf8_lossy(&bytes).replace('\u{feff}', ""))
}

/// The bytes that add a line to a file with this content, in its encoding.
pub(crate) fn next_line(content: &[u8], line: &str) -> Vec<u8> {
    let ends_with_line = content.is_empty() || content.ends_with(&encode_like(content, "\n"));
    let separator = if ends_with_line { "" } else { "\n" };
    encode_like(content, &format!("{separator}{line}\n"))
}

/// Encodes a text as UTF-16 if `content` begins with such a byte order mark, and otherwise as UTF-8.
fn encode_like(content: &[u8], text: &str) -> Vec<u8> {
    match content {
        [0xFF, 0xFE, ..] => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        [0xFE, 0xFF, ..] => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ => text.into(),
    }
}
