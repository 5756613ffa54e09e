//! The pages of a file, read by their position. A [`PageNode`] is one node of a tree: a page and
//! the further ones that its elements take.
//!
//! Nothing in a page is trusted. A position or a length that leaves its node, and a page that the
//! file does not have, are errors.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;

use crate::error::FileError;
use crate::format::{BRANCH, ELEMENT_BYTES, FIRST_PAGE, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, VERSION, fnv1a};

/// How much of a node is read at once. Elements behind that are read one by one.
const NODE_READ_BYTES: u64 = 256 << 10;

/// bbolt refuses longer keys.
const KEY_BYTES_MAX: usize = 32 << 10;

/// No etcd has larger values: its requests are smaller by far. A greater length is damage, and must
/// not reserve memory.
const VALUE_BYTES_MAX: usize = 128 << 20;

/// Sizes of pages that bbolt tries, as powers of two. Most systems have pages of 4 KiB, some of
/// 16 KiB or 64 KiB.
const PAGE_BYTES_LOG2: std::ops::RangeInclusive<u32> = 10..=25;

const META_BYTES: usize = 64;

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// What a page about the file itself says.
#[derive(Clone, Copy, Debug)]
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

/// Why such a page does not count.
enum NoMeta {
    /// It belongs to another kind of file.
    Foreign,
    Version(u32),
    Torn,
}

impl Meta {
    fn read(page: &[u8]) -> Result<Meta, NoMeta> {
        let meta = page.get(HEADER_BYTES..HEADER_BYTES + META_BYTES).ok_or(NoMeta::Foreign)?;
        if u32_at(meta, 0) != Some(MAGIC) {
            return Err(NoMeta::Foreign);
        }

        let number = |at| u64_at(meta, at).ok_or(NoMeta::Torn);
        if number(META_BYTES - 8)? != fnv1a(&meta[..META_BYTES - 8]) || u16_at(page, 8) != Some(META) {
            return Err(NoMeta::Torn);
        }
        match u32_at(meta, 4) {
            Some(VERSION) => {}
            version => return Err(version.map_or(NoMeta::Torn, NoMeta::Version)),
        }

        let page_bytes = u32_at(meta, 8).filter(|bytes| bytes.is_power_of_two()).ok_or(NoMeta::Torn)?;
        if !PAGE_BYTES_LOG2.contains(&page_bytes.ilog2()) {
            return Err(NoMeta::Torn);
        }
        Ok(Meta { page_bytes: page_bytes.into(), root: number(16)?, pages: number(40)?, transaction: number(48)? })
    }

    fn read_at(file: &File, position: u64) -> Result<Result<Meta, NoMeta>, FileError> {
        let mut page = [0; HEADER_BYTES + META_BYTES];
        let bytes = read_up_to(file, position, &mut page)?;
        Ok(Meta::read(&page[..bytes]))
    }

    /// Looks for the second page at each size that pages may have.
    fn search_second(file: &File) -> Result<Result<Meta, NoMeta>, FileError> {
        let mut found = Err(NoMeta::Foreign);
        for page_bytes in PAGE_BYTES_LOG2.map(|log2| 1 << log2) {
            match Meta::read_at(file, page_bytes)? {
                Ok(meta) if meta.page_bytes != page_bytes => {}
                Err(NoMeta::Foreign) => {}
                result => found = result,
            }
        }
        Ok(found)
    }
}

/// Returns how long the database is that begins with these bytes, by its own account. Its file may
/// have some unused pages more. `None`: they are no beginning of one.
pub fn database_bytes(head: &[u8]) -> Option<u64> {
    let places = [0].into_iter().chain(PAGE_BYTES_LOG2.map(|log2| 1 << log2));
    let meta_at = |at: usize| Meta::read(head.get(at..)?).ok().filter(|meta| at == 0 || meta.page_bytes == at as u64);
    places.filter_map(meta_at).map(|meta| meta.pages.saturating_mul(meta.page_bytes)).max()
}

/// A file of bbolt at the time of its last transaction.
#[derive(Debug)]
pub(crate) struct Image {
    file: File,
    meta: Meta,
}

impl Image {
    /// Finds the root. Returns `None` if the file is no database of bbolt.
    pub(crate) fn open(file: File) -> Result<Option<Image>, FileError> {
        let first = Meta::read_at(&file, 0)?;
        // The second page says where it is only if the first is torn.
        let second = match &first {
            Ok(first) => Meta::read_at(&file, first.page_bytes)?,
            Err(_) => Meta::search_second(&file)?,
        };

        let meta = match (first, second) {
            (Ok(first), Ok(second)) if second.transaction > first.transaction => second,
            (Ok(meta), _) | (_, Ok(meta)) => meta,
            (Err(NoMeta::Version(version)), _) | (_, Err(NoMeta::Version(version))) => {
                return Err(FileError::NewerFormat(version));
            }
            (Err(NoMeta::Foreign), Err(NoMeta::Foreign)) => return Ok(None),
            _ => return Err(FileError::Damaged { page: 0, what: "its checksum is wrong, and that of page 1 too" }),
        };

        let bytes = file.metadata()?.len();
        let expected_bytes = meta.pages.saturating_mul(meta.page_bytes);
        if bytes < expected_bytes {
            return Err(FileError::Truncated { bytes, expected_bytes });
        }
        Ok(Some(Image { file, meta }))
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Returns the bytes of the pages about the file itself.
    pub(crate) fn meta_bytes(&self) -> u64 {
        FIRST_PAGE * self.meta.page_bytes
    }

    /// Returns the root of the tree that has the buckets.
    pub(crate) fn root(&self) -> Result<PageNode, FileError> {
        self.node(self.meta.root)
    }

    /// Reads the node that begins at a page.
    pub(crate) fn node(&self, page: u64) -> Result<PageNode, FileError> {
        let Meta { page_bytes, pages, .. } = self.meta;
        if !(FIRST_PAGE..pages).contains(&page) {
            return Err(FileError::Damaged { page, what: "another page refers to it, but the file has no such page" });
        }

        let at = page * page_bytes;
        let mut read = vec![0; usize_of(page_bytes.min(NODE_READ_BYTES))];
        self.file.read_exact_at(&mut read, at)?;
        let further_pages = u64::from(u32_at(&read, 12).unwrap_or_default());
        if u64_at(&read, 0) != Some(page) || further_pages >= pages - page {
            return Err(FileError::Damaged { page, what: "its header belongs to another page" });
        }

        let bytes = (1 + further_pages) * page_bytes;
        let first_bytes = read.len();
        read.resize(usize_of(bytes.min(NODE_READ_BYTES)), 0);
        self.file.read_exact_at(&mut read[first_bytes..], at + first_bytes as u64)?;
        PageNode::new(page, at, bytes, read.into())
    }
}

/// Converts a number that a constant bounds.
fn usize_of(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a part of a file that is read at once fits memory")
}

/// Reads until `bytes` is full or the file ends. Returns the number of bytes.
pub(crate) fn read_up_to(file: &File, at: u64, bytes: &mut [u8]) -> Result<usize, FileError> {
    let mut filled = 0;
    while filled < bytes.len() {
        match file.read_at(&mut bytes[filled..], at + filled as u64) {
            Ok(0) => break,
            Ok(more) => filled += more,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(filled)
}

/// A branch or a leaf.
#[derive(Debug)]
pub(crate) struct PageNode {
    pub(crate) page: u64,
    pub(crate) is_leaf: bool,
    pub(crate) count: usize,
    /// Position of the node in the file.
    at: u64,
    bytes: u64,
    /// The beginning of the node, or all of it.
    read: Bytes,
}

/// An element of a leaf.
#[derive(Debug)]
pub(crate) struct PageEntry {
    pub(crate) page: u64,
    pub(crate) is_bucket: bool,
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}

impl PageNode {
    fn new(page: u64, at: u64, bytes: u64, read: Bytes) -> Result<PageNode, FileError> {
        let damaged = |what| Err(FileError::Damaged { page, what });
        let (Some(kind), Some(count)) = (u16_at(&read, 8), u16_at(&read, 10)) else {
            return damaged("it is too short");
        };
        if kind != LEAF && kind != BRANCH {
            return damaged("it has no entries, although another page refers to it");
        }
        Ok(PageNode { page, is_leaf: kind == LEAF, count: count.into(), at, bytes, read })
    }

    /// Returns the only node of a small bucket, which is a part of an entry of `page`.
    pub(crate) fn inline(page: u64, node: Bytes) -> Result<PageNode, FileError> {
        PageNode::new(page, 0, node.len() as u64, node)
    }

    /// Returns the bytes of the pages that the node has for itself. An inline node has none.
    pub(crate) fn own_bytes(&self) -> u64 {
        if self.at == 0 { 0 } else { self.bytes }
    }

    /// Returns a number from the table of elements, `at` bytes after the beginning of an element.
    fn number(&self, image: &Image, element: usize, at: usize) -> Result<usize, FileError> {
        let at = HEADER_BYTES + element * ELEMENT_BYTES + at;
        let number = match u32_at(&self.read, at) {
            Some(number) => number,
            None => u32_at(&self.slice(image, at, 4)?, 0).unwrap_or_default(),
        };
        Ok(number as usize)
    }

    /// Returns a part of the node.
    fn slice(&self, image: &Image, at: usize, bytes: usize) -> Result<Bytes, FileError> {
        let end = at.checked_add(bytes).filter(|end| *end as u64 <= self.bytes);
        let Some(end) = end else { return Err(self.damaged("an entry leaves the page")) };
        if end <= self.read.len() {
            return Ok(self.read.slice(at..end));
        }

        let mut read = vec![0; bytes];
        image.file.read_exact_at(&mut read, self.at + at as u64)?;
        Ok(read.into())
    }

    /// Returns the position of an element's key and its length.
    fn key_at(&self, image: &Image, element: usize) -> Result<(usize, usize), FileError> {
        let lengths = if self.is_leaf { 4 } else { 0 };
        let from_element = self.number(image, element, lengths)?;
        let bytes = self.number(image, element, lengths + 4)?;
        if from_element < (self.count - element) * ELEMENT_BYTES || bytes > KEY_BYTES_MAX {
            return Err(self.damaged("it has a key of an impossible length or position"));
        }
        Ok((HEADER_BYTES + element * ELEMENT_BYTES + from_element, bytes))
    }

    pub(crate) fn key(&self, image: &Image, element: usize) -> Result<Bytes, FileError> {
        let (at, bytes) = self.key_at(image, element)?;
        self.slice(image, at, bytes)
    }

    /// Returns the page that an element of a branch refers to.
    pub(crate) fn child(&self, image: &Image, element: usize) -> Result<u64, FileError> {
        let bytes = self.slice(image, HEADER_BYTES + element * ELEMENT_BYTES + 8, 8)?;
        Ok(u64_at(&bytes, 0).unwrap_or_default())
    }

    /// Returns an element of a leaf.
    pub(crate) fn entry(&self, image: &Image, element: usize) -> Result<PageEntry, FileError> {
        let flags = self.number(image, element, 0)?;
        let (at, key_bytes) = self.key_at(image, element)?;
        let value_bytes = self.number(image, element, 12)?;
        if value_bytes > VALUE_BYTES_MAX {
            return Err(self.damaged("it has a value of an impossible length"));
        }

        Ok(PageEntry {
            page: self.page,
            is_bucket: flags & IS_BUCKET as usize != 0,
            key: self.slice(image, at, key_bytes)?,
            value: self.slice(image, at + key_bytes, value_bytes)?,
        })
    }

    pub(crate) fn damaged(&self, what: &'static str) -> FileError {
        FileError::Damaged { page: self.page, what }
    }
}
