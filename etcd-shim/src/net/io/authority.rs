//! Replaces an `:authority` that is no host and port, before the HTTP/2 library resets its stream.
//!
//! gRPC clients send what they were told to connect to: a list of addresses, or the path of a
//! socket file. etcd does not look at it, and nothing here depends on it.
//!
//! A client sends the same authority in all requests of a connection. So the first request decides.
//! If its authority is right, as nearly always, all further bytes pass unread. If not, each block
//! of headers is decoded, and encoded again without compression.
//!
//! What must hold: at most one block of [`BLOCK_BYTES_MAX`] waits here. Malformed first bytes pass
//! unchanged, so that the library refuses them in its own way.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, BytesMut};
use http::uri::Authority;
use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use loona_hpack::huffman::HuffmanDecoder;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::net::io::ping_guard::{FRAME_HEADER_BYTES, HEADERS, PREFACE};

/// A name that no host has (RFC 6761), so that `--host-whitelist` is not evaded.
const REPLACEMENT: &[u8] = b"invalid";

const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// HTTP/2's defaults. The server allows no more.
const FRAME_BYTES_MAX: usize = 16 << 10;
const TABLE_BYTES_MAX: usize = 4 << 10;

/// Largest block of headers, encoded and decoded: twice what the server takes. A larger one counts
/// as malformed.
const BLOCK_BYTES_MAX: usize = 32 << 10;

/// Frames of one block, and bytes that are read at a time. Both bound the work between two polls.
const BLOCK_FRAMES_MAX: usize = 16;
const READ_BYTES: usize = 16 << 10;

/// A client's stream, whose requests have an authority that the library accepts.
pub struct AnyAuthority<S> {
    stream: S,
    /// `None` once bytes pass unread.
    rewriter: Option<Box<Rewriter>>,
}

impl<S> AnyAuthority<S> {
    pub fn new(stream: S) -> Self {
        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(TABLE_BYTES_MAX);

        let rewriter = Rewriter {
            input: BytesMut::new(),
            output: BytesMut::new(),
            decoder,
            stage: Stage::Preface,
            passing_bytes: 0,
        };
        AnyAuthority { stream, rewriter: Some(Box::new(rewriter)) }
    }
}

impl<S: AsyncRead + Unpin> AnyAuthority<S> {
    /// Returns whether the stream begins with HTTP/2's preface. Must precede the first read, which
    /// gets those bytes too.
    pub(crate) async fn is_http2(&mut self) -> io::Result<bool> {
        let Some(rewriter) = &mut self.rewriter else { return Ok(false) };
        while rewriter.input.len() < PREFACE.len() && PREFACE.starts_with(&rewriter.input) {
            if poll_fn(|task| rewriter.poll_input(&mut self.stream, task)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(rewriter.input.starts_with(PREFACE))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Preface,
    BeforeFirstRequest,
    Rewriting,
    Passing,
}

struct Rewriter {
    input: BytesMut,
    output: BytesMut,
    decoder: Decoder<'static>,
    stage: Stage,
    /// Bytes left of the preface, or of a frame that has no headers.
    passing_bytes: usize,
}

/// Why there is no output.
enum Stuck {
    Incomplete,
    Malformed,
}

/// The header of a frame.
struct Head {
    payload_bytes: usize,
    kind: u8,
    flags: u8,
    stream: [u8; 4],
}

impl Head {
    fn of(bytes: &[u8]) -> Result<Head, Stuck> {
        let [a, b, c, kind, flags, stream @ ..] =
            *bytes.first_chunk::<FRAME_HEADER_BYTES>().ok_or(Stuck::Incomplete)?;
        Ok(Head { payload_bytes: u32::from_be_bytes([0, a, b, c]) as usize, kind, flags, stream })
    }
}

impl Rewriter {
    /// Reads more input. Returns the number of bytes.
    fn poll_input(&mut self, stream: &mut (impl AsyncRead + Unpin), task: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut space = [std::mem::MaybeUninit::uninit(); READ_BYTES];
        let mut read = ReadBuf::uninit(&mut space);
        ready!(Pin::new(stream).poll_read(task, &mut read))?;
        self.input.extend_from_slice(read.filled());
        Poll::Ready(Ok(read.filled().len()))
    }

    /// Takes one step with the input.
    fn advance(&mut self) -> Result<(), Stuck> {
        match self.stage {
            _ if self.input.is_empty() => return Err(Stuck::Incomplete),
            Stage::Passing => self.output = self.input.split(),
            Stage::Preface if self.input.starts_with(PREFACE) => {
                self.stage = Stage::BeforeFirstRequest;
                self.passing_bytes = PREFACE.len();
            }
            Stage::Preface if PREFACE.starts_with(&self.input) => return Err(Stuck::Incomplete),
            Stage::Preface => self.stage = Stage::Passing,
            Stage::BeforeFirstRequest | Stage::Rewriting if self.passing_bytes > 0 => {
                self.output = self.input.split_to(self.passing_bytes.min(self.input.len()));
                self.passing_bytes -= self.output.len();
            }
            Stage::BeforeFirstRequest | Stage::Rewriting => match Head::of(&self.input)? {
                head @ Head { kind: HEADERS, .. } => self.rewrite(&head)?,
                head => self.passing_bytes = FRAME_HEADER_BYTES + head.payload_bytes,
            },
        }
        Ok(())
    }

    /// Rewrites the block of headers at the start of the input.
    fn rewrite(&mut self, head: &Head) -> Result<(), Stuck> {
        let (block, frames_bytes) = block_of(&self.input, head)?;
        if self.stage == Stage::BeforeFirstRequest && has_usual_authority(&block) == Some(true) {
            self.stage = Stage::Passing;
            return Ok(());
        }

        let mut plain = Vec::new();
        let mut is_replaced = false;
        let decoded = self.decoder.decode_with_cb(&block, |name, value| {
            if plain.len() > BLOCK_BYTES_MAX {
                return;
            }
            let is_wrong = *name == *b":authority" && Authority::try_from(&*value).is_err();
            is_replaced |= is_wrong;

            // A literal with a new name, which the receiver's table does not keep.
            plain.push(0);
            for text in [&*name, if is_wrong { REPLACEMENT } else { &value }] {
                plain.extend(encode_integer(text.len(), 7));
                plain.extend_from_slice(text);
            }
        });
        if decoded.is_err() || plain.len() > BLOCK_BYTES_MAX {
            return Err(Stuck::Malformed);
        }

        if self.stage == Stage::BeforeFirstRequest && !is_replaced {
            self.stage = Stage::Passing;
            return Ok(());
        }

        self.stage = Stage::Rewriting;
        self.input.advance(frames_bytes);

        let mut kind = HEADERS;
        let mut flags = head.flags & END_STREAM;
        let mut rest = &plain[..];
        while kind == HEADERS || !rest.is_empty() {
            let (fragment, behind) = rest.split_at(rest.len().min(FRAME_BYTES_MAX));
            self.output.put_uint(fragment.len() as u64, 3);
            self.output.put_slice(&[kind, if behind.is_empty() { flags | END_HEADERS } else { flags }]);
            self.output.put_slice(&head.stream);
            self.output.put_slice(fragment);

            kind = CONTINUATION;
            flags = 0;
            rest = behind;
        }
        Ok(())
    }
}

/// Reads only the authority of a connection's first block, if that is encoded as Go and most others
/// do it. The decoder would build a table of codes for each text in the block.
fn has_usual_authority(mut block: &[u8]) -> Option<bool> {
    thread_local!(static HUFFMAN: RefCell<HuffmanDecoder> = RefCell::new(HuffmanDecoder::new()));
    loop {
        // RFC 7541: a new size of the table, a field of the static table, or a literal with a name
        // of it. 1 is `:authority`.
        let (name, length, rest) = match block {
            [0x20..=0x3e | 0x82..=0x87, rest @ ..] | [0x3f, 0x80..=0xff, 0..=0x7f, rest @ ..] => {
                block = rest;
                continue;
            }
            [name @ (0x01..=0x07 | 0x41..=0x47), length, rest @ ..] if length & 0x7f < 0x7f => (name & 7, length, rest),
            _ => return None,
        };

        let (value, rest) = rest.split_at_checked(usize::from(length & 0x7f))?;
        if name == 1 {
            let is_coded = length & 0x80 != 0;
            let value = if is_coded { HUFFMAN.with_borrow_mut(|of| of.decode(value)).ok()? } else { value.to_vec() };
            return Some(Authority::try_from(value).is_ok());
        }
        block = rest;
    }
}

/// Returns the block of headers that begins with the frame `first`, and the bytes of its frames.
fn block_of(input: &[u8], first: &Head) -> Result<(Vec<u8>, usize), Stuck> {
    let mut fragments = Vec::new();
    let mut end = 0;
    while fragments.len() < BLOCK_FRAMES_MAX {
        let head = Head::of(input.get(end..).unwrap_or_default())?;
        let start = end + FRAME_HEADER_BYTES;
        end = start + head.payload_bytes;
        let belongs = fragments.is_empty() || (head.kind == CONTINUATION && head.stream == first.stream);
        if !belongs || head.payload_bytes > FRAME_BYTES_MAX || end > BLOCK_BYTES_MAX {
            break;
        }

        let payload = input.get(start..end).ok_or(Stuck::Incomplete)?;
        let fragment =
            if head.kind == HEADERS { fragment_of(payload, head.flags).ok_or(Stuck::Malformed)? } else { payload };
        fragments.push(fragment);
        if head.flags & END_HEADERS != 0 {
            return Ok((fragments.concat(), end));
        }
    }
    Err(Stuck::Malformed)
}

/// Returns the payload of a HEADERS frame without its padding and its priority.
fn fragment_of(payload: &[u8], flags: u8) -> Option<&[u8]> {
    let (padding, payload) = if flags & PADDED != 0 { payload.split_first()? } else { (&0, payload) };
    let start = if flags & PRIORITY != 0 { PRIORITY_BYTES } else { 0 };
    payload.get(start..payload.len().checked_sub(usize::from(*padding))?)
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(rewriter) = &mut this.rewriter {
            if !rewriter.output.is_empty() {
                buffer.put_slice(&rewriter.output.split_to(rewriter.output.len().min(buffer.remaining())));
                return Poll::Ready(Ok(()));
            }

            match (rewriter.advance(), rewriter.stage) {
                (Ok(()), _) => {}
                (Err(Stuck::Malformed), Stage::Rewriting) => {
                    return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
                }
                (Err(Stuck::Malformed), _) => rewriter.stage = Stage::Passing,
                (Err(Stuck::Incomplete), Stage::Passing) => this.rewriter = None,
                (Err(Stuck::Incomplete), _) => {
                    if ready!(rewriter.poll_input(&mut this.stream, task))? == 0 {
                        return Poll::Ready(Ok(()));
                    }
                }
            }
        }
        Pin::new(&mut this.stream).poll_read(task, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AnyAuthority<S> {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(task)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[test]
    fn a_usual_authority_is_read_without_the_decoder() {
        // RFC 7541, C.4.1.
        let coded = b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        let blocks = [&coded[..], b"\x83\x44\x02/a\x01\x03a:1", b"\x41\x03a,/", &coded[..9], b"\x00\x01a\x01b"];
        assert_eq!(blocks.map(has_usual_authority), [Some(true), Some(true), Some(false), None, None]);
        // Go's client first says that it takes the server's table of 2,048 bytes.
        assert_eq!(has_usual_authority(&[b"\x3f\xe1\x0f", &coded[..]].concat()), Some(true));
    }

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// A request whose authority goes into the table, with padding, priority and a continuation.
    fn request(authority: &[u8]) -> Vec<u8> {
        let first = [2, 0, 0, 0, 0, 9, 0x41, u8::try_from(authority.len()).unwrap(), 0, 0];
        [PREFACE, &frame(HEADERS, PADDED | PRIORITY, &first), &frame(CONTINUATION, END_HEADERS, authority)].concat()
    }

    fn read(sent: &[u8], cut: usize) -> io::Result<Vec<u8>> {
        let ((first, second), mut read) = (sent.split_at(cut), Vec::new());
        let both = tokio::io::AsyncReadExt::chain(first, second);
        AnyAuthority::new(both).read_to_end(&mut read).now_or_never().unwrap().map(|_| read)
    }

    #[test]
    fn only_a_wrong_authority_changes_wherever_the_bytes_are_cut() {
        let (data, from_table) = (frame(0, 0, b"data"), frame(HEADERS, END_HEADERS | END_STREAM, &[0xbe]));
        let sent = |authority| [request(authority), data.clone(), from_table.clone()].concat();
        let plain = |flags| frame(HEADERS, END_HEADERS | flags, b"\0\x0a:authority\x07invalid");
        let (right, wrong) = (sent(b"host:23"), sent(b"a:1,b:2"));
        for cut in 0..right.len() {
            assert_eq!(read(&right, cut).unwrap(), right);
            assert_eq!(read(&wrong, cut).unwrap(), [PREFACE, &plain(0), &data, &plain(END_STREAM)].concat());
        }
    }

    #[test]
    fn a_block_without_end_or_one_that_expands_ends_the_connection() {
        let endless = [frame(HEADERS, 0, b""), frame(CONTINUATION, 0, b"").repeat(100)].concat();
        for block in [endless, frame(HEADERS, END_HEADERS, &[0xbe; 10_000])] {
            assert!(read(&[request(b"/a.sock"), block].concat(), 0).is_err());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_frames_are_read_alike_in_any_parts(flags: u8, block in vec(any::<u8>(), 0..40), cut in 0..60_usize) {
            let sent = [request(b"/a.sock"), frame(HEADERS, flags, &block)].concat();
            prop_assert_eq!(read(&sent, cut).ok(), read(&sent, 0).ok());
        }
    }
}
