//! Reads small text files in the encodings that editors save: UTF-8 with or without a byte order mark, or UTF-16 with
//! one, as Windows Notepad and PowerShell write it. All text inputs of users are read here.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::path::Path;

/// The size limit of a file, which is far above any password, key, CA bundle or config file (bytes).
const MAX_BYTES: u64 = 16 << 20;
/// The number of bytes that are read at once when UTF-16 is converted.
const CHUNK: usize = 64 << 10;
const UTF8_MARK: [u8; 3] = [0xEF, 0xBB, 0xBF];
const UTF16_LE_MARK: [u8; 2] = [0xFF, 0xFE];
const UTF16_BE_MARK: [u8; 2] = [0xFE, 0xFF];
/// The size of a UTF-16 code unit.
const UNIT_BYTES: usize = 2;
/// The code units that are the first half of a character with two units.
const HIGH_SURROGATES: Range<u16> = 0xD800..0xDC00;
/// Each byte order mark with the encoding that it announces.
const MARKS: [(&[u8], Encoding); 3] = [
    (&UTF8_MARK, Encoding::Bytes),
    (&UTF16_LE_MARK, Encoding::Utf16 { big_endian: false }),
    (&UTF16_BE_MARK, Encoding::Utf16 { big_endian: true }),
];

/// The whole text of a small file. Errors never quote the text, which may be secret.
pub fn read(path: &Path) -> io::Result<String> {
    decode_text(read_bytes(path)?)
}

/// Reads a properties file. Java reads those as ISO 8859-1, so that is assumed if the file is not UTF-8.
pub fn read_java(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path)?;
    // Zero bytes indicate a binary file, which `decode_text` refuses.
    let is_latin1 = std::str::from_utf8(&bytes).is_err() && !bytes.contains(&0);
    if is_latin1 { Ok(bytes.into_iter().map(char::from).collect()) } else { decode_text(bytes) }
}

/// The password or token in a file, without trailing line breaks. The secret may have several lines, like the output
/// of `openssl rand -base64 64`.
pub fn read_secret(path: &Path) -> io::Result<String> {
    Ok(read(path)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// The first line of `input`, without its line break.
pub fn first_line(input: impl Read) -> io::Result<String> {
    let mut line = Vec::new();
    BufReader::new(Utf8Reader::new(input).take(MAX_BYTES)).read_until(b'\n', &mut line)?;
    let line = decode_text(line)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Utf8Reader::new(File::open(path)?).take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(invalid(format!("it is longer than {} MiB", MAX_BYTES >> 20)));
    }
    Ok(bytes)
}

fn decode_text(bytes: Vec<u8>) -> io::Result<String> {
    if let Some(position) = bytes.iter().position(|byte| *byte == 0) {
        let line = line_number(&bytes, position);
        return Err(invalid(format!("it is binary, or text in another encoding than UTF-8 (line {line})")));
    }

    String::from_utf8(bytes).map_err(|error| {
        let line = line_number(error.as_bytes(), error.utf8_error().valid_up_to());
        invalid(format!("line {line} is not UTF-8; save the file as UTF-8"))
    })
}

/// The number of the line that contains `position`, counted from 1.
fn line_number(bytes: &[u8], position: usize) -> usize {
    bytes[..position].iter().filter(|byte| **byte == b'\n').count() + 1
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

/// Removes the byte order mark from the text of another reader, and converts UTF-16 to UTF-8.
/// Input without a mark passes unchanged, and so may be binary.
///
/// UTF-16 goes through two buffers: `fill` reads from `inner` into `raw`, `convert` moves whole characters from `raw` to
/// `ready`, and `read` hands out `ready`. Other input uses them only for the bytes that were read to look for a mark.
pub struct Utf8Reader<R> {
    inner: R,
    /// `None` until the first read has examined the start of the input.
    encoding: Option<Encoding>,
    /// Bytes that were read from `inner`, and are not converted yet.
    raw: Vec<u8>,
    /// Converted bytes, ready for the caller.
    ready: Vec<u8>,
    /// The position in `ready` of the first byte that the caller has not read yet.
    at: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    /// No conversion.
    Bytes,
    Utf16 {
        big_endian: bool,
    },
}

impl<R: Read> Utf8Reader<R> {
    pub fn new(inner: R) -> Self {
        Self { inner, encoding: None, raw: Vec::new(), ready: Vec::new(), at: 0 }
    }

    /// The converted bytes that the caller has not read yet.
    fn unread(&self) -> &[u8] {
        &self.ready[self.at..]
    }

    /// Returns the input's encoding. The first call reads the start of the input to find it.
    fn detect(&mut self) -> io::Result<Encoding> {
        if let Some(encoding) = self.encoding {
            return Ok(encoding);
        }

        let encoding = self.read_byte_order_mark()?;
        if encoding == Encoding::Bytes {
            // The bytes that were read ahead need no conversion.
            self.ready = std::mem::take(&mut self.raw);
        }
        self.encoding = Some(encoding);
        Ok(encoding)
    }

    /// Consumes the byte order mark, if there is one, and returns the encoding. Reading stops as soon as no mark can
    /// match: a terminal's first line may be shorter than a mark, and a further read would block.
    fn read_byte_order_mark(&mut self) -> io::Result<Encoding> {
        loop {
            if let Some((mark, encoding)) = MARKS.into_iter().find(|(mark, _)| self.raw.starts_with(mark)) {
                self.raw.drain(..mark.len());
                return Ok(encoding);
            }

            let may_become_mark = MARKS.iter().any(|(mark, _)| mark.starts_with(&self.raw));
            if !may_become_mark {
                return Ok(Encoding::Bytes);
            }

            let bytes_read = self.fill()?;
            if bytes_read == 0 {
                return Ok(Encoding::Bytes);
            }
        }
    }

    /// Appends input to `raw`. Returns the number of new bytes, which is 0 at the end of the input.
    fn fill(&mut self) -> io::Result<usize> {
        let old_length = self.raw.len();
        self.raw.resize(old_length + CHUNK, 0);
        let result = read_uninterrupted(&mut self.inner, &mut self.raw[old_length..]);

        // The unused space is removed after an error, too.
        let bytes_read = result.as_ref().copied().unwrap_or(0);
        self.raw.truncate(old_length + bytes_read);
        result
    }

    /// Reads and converts UTF-16 until there are unread bytes, or until the input ends.
    fn read_utf16(&mut self, big_endian: bool) -> io::Result<()> {
        // One round may convert nothing, if only a part of a character has arrived.
        while self.unread().is_empty() {
            let input_ended = self.fill()? == 0;
            if input_ended && self.raw.is_empty() {
                break;
            }
            self.convert(big_endian, input_ended)?;
        }
        Ok(())
    }

    /// Converts the complete characters of `raw` into `ready`. An incomplete character at the end stays in `raw`.
    fn convert(&mut self, big_endian: bool, input_ended: bool) -> io::Result<()> {
        let complete_bytes = if input_ended { self.raw.len() } else { whole_characters_length(&self.raw, big_endian) };
        let odd_bytes = complete_bytes % UNIT_BYTES;
        if odd_bytes != 0 {
            return Err(invalid("it begins like UTF-16, and its last character is incomplete"));
        }

        let text = char::decode_utf16(code_units(&self.raw[..complete_bytes], big_endian))
            .collect::<Result<String, _>>()
            .map_err(|_| invalid("it has a UTF-16 byte order mark but is not valid UTF-16; save it as UTF-8"))?;

        self.raw.drain(..complete_bytes);
        self.ready = text.into_bytes();
        self.at = 0;
        Ok(())
    }
}

/// Reads once, and repeats the read if a signal interrupts it.
fn read_uninterrupted(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match input.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            result => return result,
        }
    }
}

/// The length of UTF-16 text in bytes, without an incomplete character at its end.
fn whole_characters_length(bytes: &[u8], big_endian: bool) -> usize {
    let whole_units_length = bytes.len() - bytes.len() % UNIT_BYTES;
    let last_unit = code_units(bytes, big_endian).next_back();
    let ends_with_half_character = last_unit.is_some_and(|unit| HIGH_SURROGATES.contains(&unit));
    if ends_with_half_character { whole_units_length - UNIT_BYTES } else { whole_units_length }
}

/// The UTF-16 code units in `bytes`. An odd byte at the end is ignored.
fn code_units(bytes: &[u8], big_endian: bool) -> impl DoubleEndedIterator<Item = u16> {
    bytes.chunks_exact(UNIT_BYTES).map(move |pair| {
        if big_endian { u16::from_be_bytes([pair[0], pair[1]]) } else { u16::from_le_bytes([pair[0], pair[1]]) }
    })
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if into.is_empty() {
            return Ok(0);
        }

        let encoding = self.detect()?;
        if self.unread().is_empty() {
            match encoding {
                // Input that needs no conversion bypasses the buffers.
                Encoding::Bytes => return self.inner.read(into),
                Encoding::Utf16 { big_endian } => self.read_utf16(big_endian)?,
            }
        }

        let unread = self.unread();
        let length = into.len().min(unread.len());
        into[..length].copy_from_slice(&unread[..length]);
        self.at += length;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use rand::Rng;
    use rand::rngs::StdRng;

    use super::*;

    /// The text in each encoding.
    fn encodings(text: &str) -> [Vec<u8>; 4] {
        let utf16 = |mark: [u8; 2], bytes: fn(u16) -> [u8; 2]| {
            mark.into_iter().chain(text.encode_utf16().flat_map(bytes)).collect::<Vec<u8>>()
        };
        [
            text.as_bytes().to_vec(),
            [&UTF8_MARK, text.as_bytes()].concat(),
            utf16(UTF16_LE_MARK, u16::to_le_bytes),
            utf16(UTF16_BE_MARK, u16::to_be_bytes),
        ]
    }

    fn file(bytes: &[u8]) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), bytes).expect("written");
        file
    }

    #[test]
    fn read_secret_accepts_every_encoding() {
        for end in ["", "\n", "\r\n", "\n\n"] {
            for bytes in encodings(&format!("pä😀ss {end}")) {
                assert_eq!(read_secret(file(&bytes).path()).expect("text"), "pä😀ss ", "{bytes:?}");
                assert_eq!(first_line(&*bytes).expect("text"), "pä😀ss ", "{bytes:?}");
            }
        }
    }

    /// Gives its bytes in pieces of random length, as pipes do.
    struct Pieces<'a>(&'a [u8], StdRng);

    impl Read for Pieces<'_> {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            let most = self.1.random_range(1..5).min(into.len());
            self.0.read(&mut into[..most])
        }
    }

    #[test]
    fn utf8_reader_converts_any_text_in_any_pieces() {
        let mut random = lockgate_seed::rng(8);
        for round in 0..300 {
            let length = random.random_range(0..20);
            // The byte order mark itself is a character too, but no text begins with it.
            let text: String =
                (0..length).map(|_| random.random::<char>()).filter(|letter| *letter != '\u{feff}').collect();
            for bytes in encodings(&text) {
                let mut read = Vec::new();
                let pieces = Pieces(&bytes, lockgate_seed::rng(round));
                Utf8Reader::new(pieces).read_to_end(&mut read).expect("readable");
                assert_eq!(read, text.as_bytes(), "{bytes:?}");
            }
        }
    }

    #[test]
    fn read_java_accepts_latin_1() {
        assert_eq!(read_java(file(b"# \xE4\n").path()).expect("text"), "# ä\n");
        assert_eq!(read_java(file("# ä\n".as_bytes()).path()).expect("text"), "# ä\n");
        read_java(file(b"PK\0\xE4").path()).expect_err("binary");
    }

    #[test]
    fn utf8_reader_passes_binary_data_without_mark() {
        for bytes in [&b"\xEF\xBB"[..], b"\xFF", b"\x00\xFF\xFE", b"\xEF\xBBx\xBF", b""] {
            let mut read = Vec::new();
            Utf8Reader::new(bytes).read_to_end(&mut read).expect("readable");
            assert_eq!(read, bytes);
        }
    }

    #[test]
    fn first_line_does_not_wait_for_a_second() {
        struct Terminal(bool);
        impl Read for Terminal {
            fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
                assert!(!std::mem::replace(&mut self.0, true), "a second line was waited for");
                into[..2].copy_from_slice(b"x\n");
                Ok(2)
            }
        }
        assert_eq!(first_line(Terminal(false)).expect("a line"), "x");
    }

    #[test]
    fn read_secret_of_binary_file_fails_without_its_content() {
        for (bytes, reason) in [
            (&b"one\nhunter2\xE4\n"[..], "line 2 is not UTF-8"),
            (b"hunter2\0", "binary"),
            (b"\xFF\xFEh\0u", "incomplete"),
            (b"\xFF\xFE\x00\xDCx\0", "save it as UTF-8"),
        ] {
            let error = read_secret(file(bytes).path()).expect_err(reason).to_string();
            assert!(error.contains(reason) && !error.contains("hunter"), "{error}");
        }
        assert_eq!(read_secret(file(b"two\nlines\n").path()).expect("text"), "two\nlines");
    }
}
