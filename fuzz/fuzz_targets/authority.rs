//! Any frames of a client, through the stream that replaces a wrong `:authority`. It must not
//! panic, and what it passes on must not depend on the parts in which the bytes arrive.

#![no_main]

use futures::FutureExt as _;
use libfuzzer_sys::fuzz_target;
use tenure_etcd_shim::AnyAuthority;
use tokio::io::AsyncReadExt as _;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A request with the authority `/`, after which all headers are rewritten.
const WRONG: &[u8] = &[0, 0, 3, 1, 4, 0, 0, 0, 1, 0x41, 1, b'/'];

fn read(sent: &[u8], cut: usize) -> Option<Vec<u8>> {
    let ((first, second), mut read) = (sent.split_at(cut), Vec::new());
    AnyAuthority::new(first.chain(second)).read_to_end(&mut read).now_or_never()?.ok().map(|_| read)
}

fuzz_target!(|frames: &[u8]| {
    for sent in [[PREFACE, frames].concat(), [PREFACE, WRONG, frames].concat()] {
        assert_eq!(read(&sent, 0), read(&sent, sent.len() - frames.len() / 2));
    }
});
