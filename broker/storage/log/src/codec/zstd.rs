//! zstd as Java reads it: several frames may follow each other, with skippable ones between them. A last frame that is
//! truncated before it has any output is ignored.

use std::io::{self, Read};

use ::zstd::stream::raw::{DParameter, Decoder, InBuffer, Operation, OutBuffer};
use ::zstd::zstd_safe::DCtx;

use super::invalid;

/// zstd's own default limit for a window (128 MiB), which every compression level stays within.
const WINDOW_LOG_MAX: u32 = 27;

/// First byte of the magic number. Formats before version 0.8 differ only in this byte.
const MAGIC_FIRST_BYTE: u8 = 0x28;
const MAGIC_REST: [u8; 3] = [0xb5, 0x2f, 0xfd];

/// Refuses formats that only older versions of Kafka's client read.
pub(super) fn check(bytes: &[u8]) -> io::Result<()> {
    match bytes {
        [first, rest @ ..] if *first != MAGIC_FIRST_BYTE && rest.starts_with(&MAGIC_REST) => {
            Err(invalid("the zstd frame has a format from before version 0.8"))
        }
        _ => Ok(()),
    }
}

pub(super) struct ZstdFrames<'a> {
    decoder: Decoder<'static>,
    /// The input that Java's reader would have in its buffer. Java ignores a truncated frame only if another frame has ended in the
    /// same buffer, so the input is split into the same pieces here.
    piece: &'a [u8],
    /// The input after `piece`.
    rest: &'a [u8],
    /// Whether a frame has ended in the current piece. It starts as true, so that an empty input is not an error.
    has_frame_ended: bool,
    /// Whether the decoder may have more output without further input, because it has filled the last output buffer.
    may_have_more_output: bool,
}

impl<'a> ZstdFrames<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> io::Result<Self> {
        let mut decoder = Decoder::new()?;
        decoder.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX))?;
        Ok(Self { decoder, piece: &[], rest: bytes, has_frame_ended: true, may_have_more_output: false })
    }

    /// Moves as much input from `rest` to `piece` as Java's reader takes at a time.
    fn start_next_piece(&mut self) {
        let piece_len = self.rest.len().min(DCtx::in_size());
        (self.piece, self.rest) = self.rest.split_at(piece_len);
        self.has_frame_ended = false;
    }
}

impl Read for ZstdFrames<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let needs_input = self.piece.is_empty() && !self.may_have_more_output;
            if needs_input {
                if self.rest.is_empty() {
                    return if self.has_frame_ended { Ok(0) } else { Err(invalid("the zstd frame is truncated")) };
                }
                self.start_next_piece();
            }

            let mut input = InBuffer::around(self.piece);
            let mut output = OutBuffer::around(buf);
            let expected_input_len = self.decoder.run(&mut input, &mut output)?;
            let is_frame_complete = expected_input_len == 0;
            let read = input.pos();
            let written = output.pos();

            self.piece = &self.piece[read..];
            self.may_have_more_output = !is_frame_complete && written == buf.len();
            if is_frame_complete {
                self.has_frame_ended = true;
                self.decoder.reinit()?;
            }
            if written > 0 {
                return Ok(written);
            }
        }
    }
}
