//! Reading of damaged database files of an etcd. It never panics and always ends. Without damage,
//! what was written is read. A file with crafted records is also restored, and gets requests.

#![no_main]

mod restored;

use std::fs;
use std::path::Path;

use libfuzzer_sys::fuzz_target;
use tenure_etcd_file::{ChangePosition, Element, EtcdFile, FileError, PAGE_BYTES, Pages, Tree};

use crate::restored::{Choices, crafted_file, restore_and_use};

/// Some values take several pages.
const VALUE_BYTES_MAX: usize = 3 * PAGE_BYTES;

#[derive(Debug, arbitrary::Arbitrary)]
struct Input<'a> {
    /// Choose the records of the crafted file, and then the requests.
    choices: &'a [u8],
    /// Lengths of the changes, one a revision.
    lengths: Vec<u16>,
    /// Values of the other buckets.
    values: [&'a [u8]; 4],
    /// Damaged bytes, by their position after the first two pages. Those have hashes.
    damage: Vec<(u32, u8)>,
    /// A file of its own.
    other: &'a [u8],
}

fn key(main: usize) -> Vec<u8> {
    [&(main as u64).to_be_bytes()[..], b"_", &[0; 8]].concat()
}

fn image(input: &Input<'_>) -> Vec<u8> {
    let fill = |pages: &mut Pages| {
        let mut tree = Tree::default();
        for (main, bytes) in input.lengths.iter().enumerate() {
            tree.push(pages, Element::entry(&key(main), vec![0; usize::from(*bytes) % VALUE_BYTES_MAX]));
        }
        let changes = tree.finish(pages);
        let [user, role, lease, compacted] = input.values;
        pages.finish(&[
            Element::small_bucket("authRoles", &[Element::entry(b"role", role.to_vec())]),
            Element::small_bucket("authUsers", &[Element::entry(b"user", user.to_vec())]),
            Element::bucket("key", changes),
            Element::small_bucket("lease", &[Element::entry(&[0; 8], lease.to_vec())]),
            Element::small_bucket("meta", &[Element::entry(b"finishedCompactRev", compacted.to_vec())]),
        ])
    };
    let layout = fill(&mut Pages::counted());
    let mut pages = Pages::written(layout);
    fill(&mut pages);
    pages.take()
}

/// Reads everything. Returns the positions of the changes.
fn read(path: &Path) -> Result<Vec<ChangePosition>, FileError> {
    let file = EtcdFile::open(path)?;
    let _ = (file.leases().count(), file.users().count(), file.roles().count());
    let changes: Vec<ChangePosition> =
        file.changes(None).map(|change| Ok(change?.at)).collect::<Result<_, FileError>>()?;
    assert!(changes.is_sorted_by(|a, b| a <= b), "changes are in order");
    Ok(changes)
}

fn damaged(mut image: Vec<u8>, damage: &[(u32, u8)]) -> Vec<u8> {
    let pages = &mut image[2 * PAGE_BYTES..];
    for (at, byte) in damage {
        pages[*at as usize % pages.len()] = *byte;
    }
    image
}

fuzz_target!(|input: Input<'_>| {
    let path = std::env::temp_dir().join(format!("tenure-fuzz-{}.db", std::process::id()));
    let mut choices = Choices(input.choices);
    let crafted = damaged(crafted_file(&mut choices), &input.damage);
    fs::write(&path, crafted).expect("the directory of temporary files takes one");
    restore_and_use(&path, &mut choices);
    let image = damaged(image(&input), &input.damage);
    fs::write(&path, &image).expect("the directory of temporary files takes one");
    let changes = read(&path);
    if input.damage.is_empty() {
        assert_eq!(changes.expect("the file is whole").len(), input.lengths.len());
    }
    fs::write(&path, input.other).expect("the directory of temporary files takes one");
    let _ = read(&path);
});
