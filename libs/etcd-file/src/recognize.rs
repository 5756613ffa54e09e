//! Recognizes files that users take for a database of etcd.

use crate::error::FileError;

/// What the user needs instead.
const WANTED: &str = "name a file that etcdctl snapshot save wrote, or member/snap/db of a stopped etcd";

/// Kinds of files by the bytes at a position, with a name and the next step.
const KINDS: [(usize, &[u8], &str, &str); 9] = [
    (0, b"\x1f\x8b", "a file compressed with gzip", "unpack it with gunzip first"),
    (0, b"\x28\xb5\x2f\xfd", "a file compressed with zstd", "unpack it with unzstd first"),
    (0, b"\xfd7zXZ\0", "a file compressed with xz", "unpack it with unxz first"),
    (0, b"BZh", "a file compressed with bzip2", "unpack it with bunzip2 first"),
    (0, b"\x04\x22\x4d\x18", "a file compressed with lz4", "unpack it with unlz4 first"),
    (0, b"PK\x03\x04", "a zip archive", "unpack it first"),
    (257, b"ustar", "a tar archive", "unpack it first"),
    (
        0,
        b"SQLite format 3\0",
        "a database of SQLite, as k3s has without etcd",
        "import it from its kine, with tenurectl tenant import",
    ),
    // Behind its length, the first record has the type of a checksum.
    (8, b"\x08\x04\x10", "a write-ahead log of etcd", "name member/snap/db of the same etcd, and stop it before"),
];

/// Found in raft's snapshots of an etcd (`*.snap`): the store of the v2 API, as JSON.
const STORE_OF_V2: &[u8] = br#"{"Root":{"Path":"/""#;

/// Returns the error for a file that has no page of bbolt at its beginning. `head` is the first
/// 512 bytes, or the whole file.
pub fn other(head: &[u8]) -> FileError {
    if head.windows(STORE_OF_V2.len()).any(|window| window == STORE_OF_V2) {
        let what = "a store of etcd's v2 API";
        return FileError::Other { what, next: "name the file db beside it, which has the keys of v3" };
    }

    let kind = KINDS.iter().find(|(at, magic, ..)| head.get(*at..).is_some_and(|rest| rest.starts_with(magic)));
    let is_text = head.iter().all(|byte| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..=b'~'));
    let (what, next) = match kind {
        Some((.., what, next)) => (*what, *next),
        None if is_text && head.trim_ascii_start().starts_with(b"{") => ("JSON", WANTED),
        None if is_text => ("text", WANTED),
        None => ("something else", WANTED),
    };
    FileError::Other { what, next }
}
