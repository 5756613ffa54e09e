//! Files in the log's directory that hold old entries, and that the log does not need.
//!
//! | name | what it is |
//! |---|---|
//! | `*.raftlog` before the first in use | emptied, and waits for reuse |
//! | `*.raftlog`, `*.rewrite` before a gap | raft-engine ignores it since a crash |
//! | `*.raftlog.reserved` | emptied in an earlier run, and missed at the start |
//! | `*.uncut` | the copy of a start that did not finish |
//!
//! A `*.rotten` file is evidence of damage, and stays.
//!
//! Any of them may be gone after a crash, in any order, because raft-engine reads only the files
//! after the last gap in their numbers. They are removed and not overwritten, because raft-engine
//! would take a file of zeros before its first one for damage.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::guarded_file::Syncs;

/// Numbers of the first files that raft-engine uses.
#[derive(Clone, Copy)]
pub(super) struct FirstInUse {
    pub(super) appended: u64,
    pub(super) moved: u64,
}

/// Removes the leftovers in `dir`, durably. The log may be written meanwhile.
pub(super) fn remove_all(dir: &Path, first: FirstInUse, syncs: &Syncs) -> io::Result<()> {
    for file in fs::read_dir(dir)? {
        let file = file?;
        if !file.file_name().to_str().is_some_and(|name| is_leftover(name, first)) {
            continue;
        }

        syncs.check()?;
        match remove(&file.path()) {
            // raft-engine has taken it for its next file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    Ok(())
}

fn is_leftover(name: &str, first: FirstInUse) -> bool {
    let Some((number, kind)) = name.split_once('.') else { return false };
    let Ok(number) = number.parse::<u64>() else { return false };

    match kind {
        "raftlog" => number < first.appended,
        "rewrite" => number < first.moved,
        "raftlog.reserved" | "uncut" => true,
        _ => false,
    }
}

fn remove(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    fs::remove_file(path)?;

    // The name goes first, because an empty file in the log is damage. A sync for each file also
    // keeps a sync of the log from waiting while the file system frees them all.
    tenure_durable::sync_name(path)?;

    // raft-engine keeps an emptied file open, so its blocks would stay.
    file.set_len(0)
}
