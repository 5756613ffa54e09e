//! Reads all frames of gzip or zstd, and the zeros after them.
//!
//! The tar of macOS and FreeBSD fills its last block with zeros when it writes to a pipe. The
//! libraries take those for a damaged frame.

use std::io::{self, BufRead, Read};

use flate2::bufread::GzDecoder;

/// More zeros than any block of tar has are an error, so that a device of zeros ends.
const PADDING_BYTES_MAX: u64 = 16 << 20;

enum Frame<R: BufRead> {
    Gzip(GzDecoder<R>),
    Zstd(zstd::Decoder<'static, R>),
}

impl<R: BufRead> Frame<R> {
    fn zstd(input: R) -> io::Result<Self> {
        Ok(Frame::Zstd(zstd::Decoder::with_buffer(input)?.single_frame()))
    }

    /// Returns the frame after this one, which was read to its end.
    fn next(self) -> io::Result<Option<Self>> {
        match self {
            Frame::Gzip(decoder) => Ok(rest_of(decoder.into_inner())?.map(|rest| Frame::Gzip(GzDecoder::new(rest)))),
            Frame::Zstd(decoder) => rest_of(decoder.finish())?.map(Frame::zstd).transpose(),
        }
    }
}

/// Returns the input after any zeros, or `None` at its end. No frame begins with a zero.
fn rest_of<R: BufRead>(mut input: R) -> io::Result<Option<R>> {
    let mut padding = 0;
    while padding <= PADDING_BYTES_MAX {
        let buffered = input.fill_buf()?;
        if buffered.is_empty() {
            return Ok(None);
        }

        let zeros = buffered.iter().take_while(|byte| **byte == 0).count();
        if zeros == 0 {
            return Ok(Some(input));
        }
        input.consume(zeros);
        padding += zeros as u64;
    }
    Err(io::ErrorKind::FileTooLarge.into())
}

/// The content of all frames. `None`: they have ended.
pub(super) struct Frames<R: BufRead>(Option<Frame<R>>);

impl<R: BufRead> Frames<R> {
    pub(super) fn of_gzip(input: R) -> Self {
        Frames(Some(Frame::Gzip(GzDecoder::new(input))))
    }

    pub(super) fn of_zstd(input: R) -> io::Result<Self> {
        Ok(Frames(Some(Frame::zstd(input)?)))
    }
}

impl<R: BufRead> Read for Frames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let bytes = match &mut self.0 {
                Some(Frame::Gzip(decoder)) => decoder.read(buffer)?,
                Some(Frame::Zstd(decoder)) => decoder.read(buffer)?,
                None => return Ok(0),
            };
            if bytes > 0 || buffer.is_empty() {
                return Ok(bytes);
            }
            if let Some(ended) = self.0.take() {
                self.0 = ended.next()?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_joined_and_padding_is_passed_over() {
        let mut gzip = Vec::new();
        flate2::read::GzEncoder::new(&b"ab"[..], flate2::Compression::fast()).read_to_end(&mut gzip).unwrap();
        let zstd = zstd::encode_all(&b"ab"[..], 1).unwrap();

        for (frame, is_gzip) in [(gzip, true), (zstd, false)] {
            let read = |end: &[u8]| {
                let packed = [&frame, &frame, end].concat();
                let frames = if is_gzip { Frames::of_gzip(&packed[..]) } else { Frames::of_zstd(&packed[..]).unwrap() };
                io::read_to_string(frames).ok()
            };
            assert_eq!(read(&[]).as_deref(), Some("abab"));
            assert_eq!(read(&[0; 10_240]).as_deref(), Some("abab"));
            assert_eq!(read(&frame[..frame.len() - 2]), None, "a frame that is cut short");
            assert_eq!(read(b"\0\0 something else"), None);
        }
    }
}
