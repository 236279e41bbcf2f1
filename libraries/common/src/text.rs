//! Reads text in the encodings that editors save: UTF-8 with or without a byte order mark, or UTF-16 with one, as
//! Windows Notepad and PowerShell write it. All text inputs of users are read here, and all files that settings name, within
//! a size limit.
//!
//! Invalid bytes are an error, and are never replaced. Errors never quote the text, which may be secret.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// The size limit of a file, which is far above any password, key, CA bundle or config file (bytes).
const MAX_FILE_BYTES: u64 = 16 << 20;
const MAX_BYTE_ORDER_MARK_LEN: u64 = 3;

/// The text that the bytes of a file stand for.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);

    // UTF-16 without a mark and UTF-32 can pass as valid, but are full of zeros.
    if text.contains('\0') {
        let line = line_of(&text, '\0');
        return Err(invalid(format!("it is binary, or text in another encoding than UTF-8 (line {line})")));
    }
    if is_malformed {
        let line = line_of(&text, char::REPLACEMENT_CHARACTER);
        return Err(invalid(format!("line {line} is not {}; save the file as UTF-8", encoding.name())));
    }
    Ok(text.into_owned())
}

/// The whole text of a small file.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_bytes(path)?)
}

/// Reads a properties file. Java reads those as ISO 8859-1, so that is assumed if the file is not UTF-8.
pub fn read_java(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path)?;
    // Zero bytes indicate a binary file, which `decode` refuses.
    let is_latin1 = Encoding::for_bom(&bytes).is_none() && str::from_utf8(&bytes).is_err() && !bytes.contains(&0);
    if is_latin1 { Ok(encoding_rs::mem::decode_latin1(&bytes).into_owned()) } else { decode(&bytes) }
}

/// The password or token in a file, without trailing line breaks. The secret may have several lines, like the output
/// of `openssl rand -base64 64`.
pub fn read_secret(path: &Path) -> io::Result<String> {
    Ok(read(path)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// The first line of `input`, without its line break.
pub fn first_line(input: impl Read) -> io::Result<String> {
    let mut line = Vec::new();
    utf8_stream(BufReader::new(input))?.take(MAX_FILE_BYTES + 1).read_until(b'\n', &mut line)?;
    if line.len() as u64 > MAX_FILE_BYTES {
        return Err(too_large(MAX_FILE_BYTES));
    }
    Ok(decode(&line)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// The bytes of a small file.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    read_up_to(path, MAX_FILE_BYTES)
}

/// The bytes of a file. A longer one, or a device without an end, fails with [`io::ErrorKind::FileTooLarge`].
pub fn read_up_to(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if file.metadata()?.len() > max_bytes {
        return Err(too_large(max_bytes));
    }

    // Devices and pipes have no length.
    let mut bytes = Vec::new();
    file.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(too_large(max_bytes));
    }
    Ok(bytes)
}

/// Fails if a file is not small, before a library reads it without a limit. Other errors are left to that library.
pub fn check_size(path: &Path) -> io::Result<()> {
    // A pipe can be read only once.
    if path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo()) {
        return Ok(());
    }

    match read_bytes(path) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Removes the byte order mark from text that another program has read, such as Terraform's `file()`.
pub fn without_mark(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

/// Removes the byte order mark from a stream, and converts UTF-16 to UTF-8. Other input passes unchanged, and so may be
/// binary. Waits for the first bytes.
pub fn utf8_stream<'a>(mut input: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    // A terminal's first line may be shorter than a mark, and a read beyond it, or beyond the end, would block.
    let mut start = Vec::new();
    if input.by_ref().take(MAX_BYTE_ORDER_MARK_LEN).read_until(b'\n', &mut start)? == 0 {
        return Ok(Box::new(io::empty()));
    }

    let (encoding, mark_bytes) = Encoding::for_bom(&start).unwrap_or((UTF_8, 0));
    let input = Cursor::new(start.split_off(mark_bytes)).chain(input);
    if encoding == UTF_8 {
        return Ok(Box::new(input));
    }

    let decoder = encoding.new_decoder_without_bom_handling();
    Ok(Box::new(BufReader::new(Utf16Reader { input, decoder, unread_utf8: VecDeque::new(), has_ended: false })))
}

/// Reads UTF-16 as UTF-8.
struct Utf16Reader<R> {
    input: R,
    decoder: Decoder,
    unread_utf8: VecDeque<u8>,
    has_ended: bool,
}

impl<R: BufRead> Read for Utf16Reader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        // One round converts nothing if only a part of a character has arrived.
        while self.unread_utf8.is_empty() && !self.has_ended {
            let bytes = self.input.fill_buf()?;
            self.has_ended = bytes.is_empty();

            let capacity = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
            let mut text = String::with_capacity(capacity.ok_or(io::ErrorKind::OutOfMemory)?);
            let (result, used_bytes) =
                self.decoder.decode_to_string_without_replacement(bytes, &mut text, self.has_ended);
            if matches!(result, DecoderResult::Malformed(..)) {
                return Err(invalid("it has a UTF-16 byte order mark but is not valid UTF-16; save it as UTF-8"));
            }

            self.input.consume(used_bytes);
            self.unread_utf8 = text.into_bytes().into();
        }
        self.unread_utf8.read(into)
    }
}

fn too_large(max_bytes: u64) -> io::Error {
    io::Error::new(io::ErrorKind::FileTooLarge, format!("it is longer than {} MiB", max_bytes >> 20))
}

/// The number of the first line that contains `wanted`, counted from 1.
fn line_of(text: &str, wanted: char) -> usize {
    text.lines().take_while(|line| !line.contains(wanted)).count() + 1
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::rngs::StdRng;

    use super::*;

    /// The text in each encoding.
    fn encodings(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{text}");
        [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ]
    }

    fn streamed(input: impl Read) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        utf8_stream(BufReader::new(input))?.read_to_end(&mut bytes)?;
        Ok(bytes)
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
    fn utf8_stream_converts_any_text_in_any_pieces() {
        let mut random = lockgate_seed::rng(8);
        for round in 0..300 {
            let length = random.random_range(0..20);
            // The byte order mark itself is a character too, but no text begins with it.
            let text: String =
                (0..length).map(|_| random.random::<char>()).filter(|letter| *letter != '\u{feff}').collect();
            for bytes in encodings(&text) {
                let pieces = Pieces(&bytes, lockgate_seed::rng(round));
                assert_eq!(streamed(pieces).expect("readable"), text.as_bytes(), "{bytes:?}");
            }
        }
    }

    #[test]
    fn large_and_endless_files_are_refused() {
        let large = file(b"");
        large.as_file().set_len(MAX_FILE_BYTES).expect("a sparse file");
        assert_eq!(read_bytes(large.path()).expect("it fits").len() as u64, MAX_FILE_BYTES);

        large.as_file().set_len(1 << 40).expect("a sparse file");
        for path in [large.path(), Path::new("/dev/zero")] {
            let first_line = first_line(File::open(path).expect("opened"));
            for result in [read(path).map(drop), check_size(path), first_line.map(drop)] {
                assert_eq!(result.expect_err("too large").to_string(), "it is longer than 16 MiB");
            }
        }
        check_size(Path::new("/missing")).expect("its reader reports that");
    }

    #[test]
    fn read_java_accepts_latin_1() {
        assert_eq!(read_java(file(b"# \xE4\n").path()).expect("text"), "# ä\n");
        assert_eq!(read_java(file("# ä\n".as_bytes()).path()).expect("text"), "# ä\n");
        read_java(file(b"PK\0\xE4").path()).expect_err("binary");
    }

    #[test]
    fn utf8_stream_passes_binary_data_without_mark() {
        for bytes in [&b"\xEF\xBB"[..], b"\xFF", b"\x00\xFF\xFE", b"\xEF\xBBx\xBF", b""] {
            assert_eq!(streamed(bytes).expect("readable"), bytes);
        }
    }

    #[test]
    fn utf8_stream_refuses_invalid_utf16() {
        for bytes in [&b"\xFF\xFEh\0u"[..], b"\xFF\xFE\x00\xDCx\0", b"\xFE\xFF\xD8\x00"] {
            let error = streamed(bytes).expect_err("invalid").to_string();
            assert!(error.contains("not valid UTF-16"), "{error}");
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
            (b"\xFF\xFEh\0u", "line 1 is not UTF-16LE"),
            (b"\xEF\xBB\xBFhunter2\xE4", "line 1 is not UTF-8"),
            (b"h\0u\0", "another encoding"),
            (b"\xFF\xFE\0\0h\0\0\0", "another encoding"),
            (b"\xFF\xFE\x00\xDCx\0", "save the file as UTF-8"),
        ] {
            let error = read_secret(file(bytes).path()).expect_err(reason).to_string();
            assert!(error.contains(reason) && !error.contains("hunter"), "{error}");
        }
        assert_eq!(read_secret(file(b"two\nlines\n").path()).expect("text"), "two\nlines");
    }
}
