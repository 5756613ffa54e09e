//! Tests that read what the writer wrote, and damaged files. That etcd's own tools accept a backup
//! is tested beside a real etcd (`tests/etcd/client`).

use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixListener;

use bytes::Bytes;
use proptest::prelude::*;
use rustix::fs::{FlockOperation, flock};
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;

use super::*;
use crate::format::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, fnv1a};

/// The keys and values of a bucket, in order.
type Rows = Vec<(Vec<u8>, Bytes)>;

/// Returns a file with these buckets. Ones of a few short rows have no page of their own.
fn image(buckets: &[(&str, Rows)]) -> Vec<u8> {
    let fill = |pages: &mut Pages| {
        let bucket = |(name, rows): &(&str, Rows)| {
            let is_written = pages.are_written();
            let value = |value: &Bytes| if is_written { value.clone() } else { Bytes::new() };
            let elements = rows.iter().map(|(key, stored)| Element::value(key.clone(), stored.len(), value(stored)));
            if rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() < 500 {
                let rows: Vec<Element> = rows.iter().map(|(key, value)| Element::entry(key, value.clone())).collect();
                return Element::small_bucket(name, &rows);
            }
            let mut tree = Tree::default();
            elements.for_each(|element| tree.push(pages, element));
            Element::bucket(name, tree.finish(pages))
        };
        let buckets: Vec<Element> = buckets.iter().map(bucket).collect();
        pages.finish(&buckets)
    };
    let layout = fill(&mut Pages::counted());
    let mut pages = Pages::written(layout);
    assert_eq!(fill(&mut pages), layout, "what was counted is written");
    let image = pages.take();
    assert_eq!(image.len() as u64, layout.pages * PAGE_BYTES as u64);
    image
}

fn with_hash(mut image: Vec<u8>) -> Vec<u8> {
    image.extend(Sha256::digest(&image));
    image
}

fn saved(content: &[u8]) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(content).unwrap();
    file
}

fn open(content: &[u8]) -> Result<EtcdFile, FileError> {
    EtcdFile::open(saved(content).path())
}

fn rows(changes: &[Change]) -> Rows {
    let key = |change: &Change| {
        let mark: &[u8] = if change.kind == ChangeKind::Tombstone { b"t" } else { b"" };
        [&change.at.key(), mark].concat()
    };
    changes.iter().map(|change| (key(change), change.record.clone())).collect()
}

/// Returns one change a revision, with a tombstone in each tenth, and values of these lengths.
fn changes_of(lengths: &[usize]) -> Vec<Change> {
    let change = |(main, bytes): (i64, &usize)| {
        let kind = match main % 10 {
            _ if *bytes == 0 => ChangeKind::Nothing,
            9 => ChangeKind::Tombstone,
            _ => ChangeKind::Put,
        };
        let record = main.to_le_bytes().into_iter().cycle().take(*bytes).collect();
        Change { at: ChangePosition { main: main / 3 + 2, sub: main % 3 }, kind, record }
    };
    (0..).zip(lengths).map(change).collect()
}

/// Reads everything that a file has.
fn read(file: &EtcdFile) -> Result<Vec<Change>, FileError> {
    file.leases().collect::<Result<Vec<_>, _>>()?;
    file.users().collect::<Result<Vec<_>, _>>()?;
    file.roles().collect::<Result<Vec<_>, _>>()?;
    file.changes(None).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Values of all lengths: several to a page, one to a page, and over several pages.
    #[test]
    fn what_was_written_is_read(
        lengths in prop::collection::vec(prop_oneof![18 => 0usize..200, 1 => 0usize..20_000], 0..3_000),
        after in 0usize..3_000,
        is_snapshot: bool,
    ) {
        let changes = changes_of(&lengths);
        let image = image(&[("key", rows(&changes)), ("meta", Rows::new())]);
        let file = open(&if is_snapshot { with_hash(image) } else { image }).unwrap();
        prop_assert_eq!(file.info().has_hash, is_snapshot);
        prop_assert_eq!(file.last_change().unwrap(), changes.last().map(|change| change.at));
        prop_assert_eq!(read(&file).unwrap(), &changes[..]);
        if let Some(change) = changes.get(after) {
            let rest: Result<Vec<Change>, _> = file.changes(Some(change.at)).collect();
            prop_assert_eq!(rest.unwrap(), &changes[after + 1..]);
        }
    }
}

/// Returns a file with three levels of pages, and one value that takes several.
fn example() -> Vec<u8> {
    let mut lengths = vec![30; 12_000];
    lengths[70] = 10_000;
    image(&[("key", rows(&changes_of(&lengths))), ("lease", Rows::new()), ("meta", Rows::new())])
}

#[test]
fn buckets_may_be_missing() {
    let file = open(&image(&[("key", Rows::new())])).unwrap();
    let expected = FileInfo {
        bytes: 3 * PAGE_BYTES as u64,
        has_hash: false,
        sha256: file.info().sha256,
        revision: 1,
        compact_revision: -1,
        are_users_enabled: false,
        auth_revision: 0,
        storage_version: None,
    };
    assert_eq!(*file.info(), expected);
    assert_eq!(read(&file).unwrap(), []);
}

#[test]
fn progress_reaches_the_end() {
    let file = saved(&with_hash(image(&[("key", rows(&changes_of(&[9_000; 300])))])));
    let mut calls = Vec::new();
    let bytes = EtcdFile::open_with(file.path(), &mut |done, total| calls.push((done, total))).unwrap().info().bytes;
    assert!(calls.len() > 2 && calls.is_sorted());
    assert_eq!(calls.last(), Some(&(bytes - 32, bytes - 32)));
}

/// Whatever byte of a plain database is damaged, reading ends, with an error or in order.
#[test]
fn damaged_bytes() {
    let content = image(&[("key", rows(&changes_of(&[40; 300]))), ("lease", Rows::new())]);
    let file = saved(&content);
    let mut errors = 0;
    for at in (0..content.len()).step_by(3) {
        file.as_file().write_all_at(&[!content[at]], at as u64).unwrap();
        match EtcdFile::open(file.path()).and_then(|file| read(&file)) {
            Ok(changes) => assert!(changes.is_sorted_by(|a, b| a.at < b.at) && changes.len() <= 300),
            Err(_) => errors += 1,
        }
        file.as_file().write_all_at(&[content[at]], at as u64).unwrap();
    }
    assert!(errors > 1_000, "{errors} errors");
}

#[test]
fn damaged_snapshots() {
    let content = with_hash(image(&[("key", rows(&changes_of(&[40; 300])))]));
    for at in (2 * PAGE_BYTES..content.len()).step_by(301) {
        let mut damaged = content.clone();
        damaged[at] ^= 1;
        assert!(matches!(open(&damaged), Err(FileError::WrongHash)), "at {at}");
    }
    let image_bytes = content.len() - 32;
    for bytes in (1..image_bytes).step_by(97).chain([image_bytes + 1, image_bytes + 31]) {
        let error = open(&content[..bytes]).unwrap_err();
        let is_short = bytes < HEADER_BYTES + 64;
        assert!(is_short || matches!(error, FileError::Truncated { .. }), "{bytes} bytes: {error}");
    }
}

/// Returns the numbers of the pages with branches.
fn branches(image: &[u8]) -> Vec<usize> {
    let is_branch = |page: &usize| image[page * PAGE_BYTES + 8..][..2] == BRANCH.to_le_bytes();
    (2..image.len() / PAGE_BYTES).filter(is_branch).collect()
}

#[test]
fn circles_of_pages_end() {
    let content = example();
    let branches = branches(&content);
    assert!(branches.len() > 2);
    let set_child = |image: &mut [u8], branch: usize, element: usize, child: usize| {
        let at = branch * PAGE_BYTES + HEADER_BYTES + element * ELEMENT_BYTES + 8;
        image[at..at + 8].copy_from_slice(&(child as u64).to_le_bytes());
    };
    for (from, element) in branches.iter().flat_map(|from| [(*from, 0), (*from, 1)]) {
        for to in &branches {
            let mut circle = content.clone();
            set_child(&mut circle, from, element, *to);
            if circle != content {
                assert!(matches!(open(&circle).and_then(|file| read(&file)), Err(FileError::Damaged { .. })));
            }
        }
    }
    // A branch with itself as its only child.
    let mut chain = content;
    let page = *branches.last().unwrap();
    chain[page * PAGE_BYTES + 10] = 1;
    chain[page * PAGE_BYTES + 11] = 0;
    set_child(&mut chain, page, 0, page);
    let error = open(&chain).unwrap_err().to_string();
    assert!(error.contains("below more pages than any file has levels"), "{error}");
}

/// Returns the file as a system with larger pages writes it.
fn with_pages_of(page_bytes: usize, image: &[u8]) -> Vec<u8> {
    let mut pages: Vec<u8> = Vec::new();
    for page in image.chunks(PAGE_BYTES) {
        pages.extend(page);
        pages.resize(pages.len() + page_bytes - PAGE_BYTES, 0);
    }
    for meta in [0, page_bytes].map(|page| page + HEADER_BYTES) {
        pages[meta + 8..meta + 12].copy_from_slice(&u32::try_from(page_bytes).unwrap().to_le_bytes());
        let hash = fnv1a(&pages[meta..meta + 56]);
        pages[meta + 56..meta + 64].copy_from_slice(&hash.to_le_bytes());
    }
    pages
}

#[test]
fn pages_of_other_sizes_and_a_torn_first_page() {
    let changes = changes_of(&[40; 300]);
    let image = image(&[("key", rows(&changes))]);
    for page_bytes in [PAGE_BYTES, 16 << 10, 64 << 10, 512 << 10] {
        let mut content = with_pages_of(page_bytes, &image);
        assert_eq!(read(&open(&content).unwrap()).unwrap(), changes);
        content[HEADER_BYTES + 20] ^= 1;
        assert_eq!(read(&open(&content).unwrap()).unwrap(), changes, "the second page counts");
        content[page_bytes + HEADER_BYTES + 20] ^= 1;
        assert!(matches!(open(&content), Err(FileError::Damaged { page: 0, .. })));
    }
}

#[test]
fn a_newer_format_is_named() {
    let mut content = image(&[("key", Rows::new())]);
    for meta in [0, PAGE_BYTES].map(|page| page + HEADER_BYTES) {
        content[meta + 4] = 3;
        let hash = fnv1a(&content[meta..meta + 56]);
        content[meta + 56..meta + 64].copy_from_slice(&hash.to_le_bytes());
    }
    assert!(matches!(open(&content), Err(FileError::NewerFormat(3))));
}

#[test]
fn other_files_are_recognized() {
    let tar = [&[b'a'; 257][..], b"ustar\0"].concat();
    for (content, expected) in [
        (&b""[..], "the file is empty"),
        (b"\x1f\x8b\x08\0", "gunzip"),
        (b"SQLite format 3\0\x10", "SQLite"),
        (b"{\"kvs\":[]}", "JSON"),
        (b"hello\n", "this is text"),
        (b"\x08\x9c\x01\x12\x99\x04{\"Root\":{\"Path\":\"/\",\"CreatedIndex\":0", "v2"),
        (&tar, "tar"),
        (b"\0\xff\0", "something else, not a database of etcd"),
    ] {
        let error = open(content).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let error = open(&image(&[("meta", Rows::new())])).unwrap_err().to_string();
    assert!(error.contains("another program that uses bbolt"), "{error}");
}

#[test]
fn paths_that_are_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let error = |path: &str| EtcdFile::open(&directory.path().join(path)).unwrap_err().to_string();
    assert_eq!(error("none"), "there is no such file");
    assert!(error("").contains("name a file that etcdctl"));
    std::fs::create_dir_all(directory.path().join("member/snap")).unwrap();
    std::fs::write(directory.path().join("member/snap/db"), "").unwrap();
    for path in ["", "member", "member/snap"] {
        assert!(error(path).ends_with("member/snap/db"), "{}", error(path));
    }
    let _socket = UnixListener::bind(directory.path().join("socket")).unwrap();
    assert!(error("socket").contains("no regular file"));
}

#[test]
fn a_database_in_use_is_refused() {
    let file = saved(&image(&[("key", Rows::new())]));
    flock(file.as_file(), FlockOperation::LockExclusive).unwrap();
    assert!(matches!(EtcdFile::open(file.path()), Err(FileError::InUse)));
    flock(file.as_file(), FlockOperation::Unlock).unwrap();
    assert!(EtcdFile::open(file.path()).is_ok());
}
