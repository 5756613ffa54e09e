//! A walk over the entries of a tree, in the order of their keys. Memory holds one node of each
//! level.
//!
//! A walk over a damaged file ends. Keys must grow, and those below a branch must lie between the
//! branch's own. So no node is visited again beside or below another, except by a chain of branches
//! with one child each, and [`DEPTH_MAX`] ends that.

use bytes::Bytes;

use crate::error::FileError;
use crate::image::{Image, PageEntry, PageNode};

/// Each further level has room for twice as many pages at least. bbolt has 3 to 5 levels.
const DEPTH_MAX: usize = 40;

/// A position between two entries.
pub(crate) struct Walk<'a> {
    image: &'a Image,
    /// The path from the root to the current leaf.
    path: Vec<Visited>,
    /// The bytes of all pages that were entered.
    pub(crate) visited_bytes: u64,
}

struct Visited {
    node: PageNode,
    /// The next element to visit.
    next: usize,
    /// All keys below the node are less. `None`: there is no bound.
    until: Option<Bytes>,
}

impl<'a> Walk<'a> {
    /// Begins at the first entry whose key is `from` or greater.
    pub(crate) fn begin(image: &'a Image, root: PageNode, from: &[u8]) -> Result<Self, FileError> {
        let mut walk = Walk { image, path: Vec::new(), visited_bytes: 0 };
        walk.enter(root, &[], None)?;
        while let Some(visited) = walk.path.last_mut() {
            let count = visited.node.count;
            while visited.next < count && *visited.node.key(image, visited.next)? < *from {
                visited.next += 1;
            }

            if visited.node.is_leaf {
                break;
            }
            // A child begins with its key in the branch, so `from` may be in the one before.
            visited.next = visited.next.saturating_sub(1);
            walk.descend()?;
        }
        Ok(walk)
    }

    /// Adds a node to the path, after a check of its keys.
    fn enter(&mut self, node: PageNode, from: &[u8], until: Option<Bytes>) -> Result<(), FileError> {
        if self.path.len() == DEPTH_MAX {
            return Err(node.damaged("it is below more pages than any file has levels"));
        }
        if node.count == 0 && (!node.is_leaf || !self.path.is_empty()) {
            return Err(node.damaged("it has no entries"));
        }

        let mut last: Option<Bytes> = None;
        for element in 0..node.count {
            let key = node.key(self.image, element)?;
            let follows = last.map_or(*key >= *from, |last| key > last);
            if !follows || until.as_ref().is_some_and(|until| key >= *until) {
                return Err(node.damaged("its keys are out of order"));
            }
            last = Some(key);
        }

        self.visited_bytes += node.own_bytes();
        self.path.push(Visited { node, next: 0, until });
        Ok(())
    }

    /// Enters the next child of the last node of the path, which is a branch.
    fn descend(&mut self) -> Result<(), FileError> {
        let Some(Visited { node, next, until }) = self.path.last_mut() else { return Ok(()) };
        let from = node.key(self.image, *next)?;
        let child = node.child(self.image, *next)?;
        *next += 1;
        let until = if *next < node.count { Some(node.key(self.image, *next)?) } else { until.clone() };
        self.enter(self.image.node(child)?, &from, until)
    }

    /// Returns the next entry.
    pub(crate) fn next(&mut self) -> Result<Option<PageEntry>, FileError> {
        while let Some(visited) = self.path.last_mut() {
            if visited.next == visited.node.count {
                self.path.pop();
            } else if visited.node.is_leaf {
                visited.next += 1;
                return visited.node.entry(self.image, visited.next - 1).map(Some);
            } else {
                self.descend()?;
            }
        }
        Ok(None)
    }

    /// Returns the key of the entry before the position, if that is in the same leaf.
    pub(crate) fn key_before(&self) -> Result<Option<(u64, Bytes)>, FileError> {
        let Some(Visited { node, next, .. }) = self.path.last() else { return Ok(None) };
        let Some(element) = next.checked_sub(1) else { return Ok(None) };
        Ok(Some((node.page, node.key(self.image, element)?)))
    }
}
