//! Writes a file from front to back.
//!
//! A file is a sequence of pages of [`PAGE_BYTES`]. The first two say where the root is and how
//! many pages there are, so the writer must know both before it writes anything. Therefore pages
//! can be counted without writing a byte. A [`Tree`] that gets the same lengths twice takes the
//! same pages: the first time they are counted, the second time written.
//!
//! Left out: free pages, which a new file does not have, and nested buckets, which etcd does not
//! use.

use bytes::Bytes;

use crate::format::{BRANCH, ELEMENT_BYTES, FIRST_PAGE, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, VERSION, fnv1a};

/// Size of a page. The file states it, and bbolt reads any size.
pub const PAGE_BYTES: usize = 4096;

/// Stands in place of a page's number, and says that the file has no list of free pages.
const NO_FREE_LIST: u64 = u64::MAX;

/// One entry of a node.
pub struct Element {
    key: Vec<u8>,
    is: Is,
}

enum Is {
    /// A value with its length. While pages are counted, only the length is set.
    Value(usize, Bytes),
    Bucket(Vec<u8>),
    /// The page of a node one level below.
    Child(u64),
}

impl Element {
    /// `value` may be empty while pages are only counted.
    pub fn value(key: Vec<u8>, value_bytes: usize, value: Bytes) -> Self {
        Element { key, is: Is::Value(value_bytes, value) }
    }

    /// Returns an element with its value.
    pub fn entry(key: &[u8], value: impl Into<Bytes>) -> Self {
        let value = value.into();
        Element::value(key.to_vec(), value.len(), value)
    }

    /// Returns a bucket whose entries are in the tree with this root; `None`: it has no entries.
    pub fn bucket(name: &str, root: Option<u64>) -> Self {
        match root {
            Some(root) => Element::bucket_with(name, root, &[]),
            None => Element::small_bucket(name, &[]),
        }
    }

    /// Returns a bucket of few entries. They are stored in the element itself, in place of a root.
    pub fn small_bucket(name: &str, entries: &[Element]) -> Self {
        Element::bucket_with(name, 0, &node(0, LEAF, 0, entries))
    }

    fn bucket_with(name: &str, root: u64, inline: &[u8]) -> Self {
        let sequence = 0u64;
        let head = [root.to_le_bytes(), sequence.to_le_bytes()].concat();
        Element { key: name.as_bytes().to_vec(), is: Is::Bucket([&head, inline].concat()) }
    }

    fn value_bytes(&self) -> usize {
        match &self.is {
            Is::Value(bytes, _) => *bytes,
            Is::Bucket(bucket) => bucket.len(),
            Is::Child(_) => 0,
        }
    }

    /// Returns the bytes that the element takes in its node.
    fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.len() + self.value_bytes()
    }
}

/// Encodes a length in the 32 bits that the format has for it. Requests are far smaller.
fn short(length: usize) -> [u8; 4] {
    u32::try_from(length).expect("a node is smaller than 4 GiB").to_le_bytes()
}

/// Returns a node as its page has it, without the padding after it.
fn node(page: u64, kind: u16, further_pages: u32, elements: &[Element]) -> Vec<u8> {
    let count = u16::try_from(elements.len()).expect("a page has room for fewer elements");
    let mut out = page.to_le_bytes().to_vec();
    out.extend(kind.to_le_bytes());
    out.extend(count.to_le_bytes());
    out.extend(further_pages.to_le_bytes());
    // The format counts from each element's own entry in the table.
    let mut key_at = elements.len() * ELEMENT_BYTES;
    for element in elements {
        let (key_bytes, value_bytes) = (element.key.len(), element.value_bytes());
        match element.is {
            Is::Child(page) => {
                out.extend([short(key_at), short(key_bytes)].concat());
                out.extend(page.to_le_bytes());
            }
            Is::Value(..) | Is::Bucket(_) => {
                let flags = if matches!(element.is, Is::Bucket(_)) { IS_BUCKET } else { 0 };
                out.extend([flags.to_le_bytes(), short(key_at), short(key_bytes), short(value_bytes)].concat());
            }
        }
        key_at = key_at + key_bytes + value_bytes - ELEMENT_BYTES;
    }
    for Element { key, is } in elements {
        out.extend(key);
        match is {
            Is::Value(bytes, value) => {
                assert_eq!(value.len(), *bytes, "a value is as long as it was when pages were counted");
                out.extend(value);
            }
            Is::Bucket(bucket) => out.extend(bucket),
            Is::Child(_) => {}
        }
    }
    out
}

/// The root of a file and its number of pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The page with the names of the buckets.
    pub root: u64,
    /// The number of pages of [`PAGE_BYTES`] in the file.
    pub pages: u64,
}

/// The pages of a file, in order.
pub struct Pages {
    next: u64,
    /// Written bytes that have not been taken; `None`: pages are only counted.
    written: Option<Vec<u8>>,
}

impl Pages {
    /// Begins to count the pages of a file.
    pub fn counted() -> Self {
        Pages { next: FIRST_PAGE, written: None }
    }

    /// Begins a file that will have this layout.
    pub fn written(layout: Layout) -> Self {
        let written = [0, 1].map(|page| meta_page(page, layout)).concat();
        Pages { next: FIRST_PAGE, written: Some(written) }
    }

    /// Returns whether elements need their values.
    pub fn are_written(&self) -> bool {
        self.written.is_some()
    }

    /// Returns the number of written bytes that have not been taken.
    pub fn waiting_bytes(&self) -> usize {
        self.written.as_ref().map_or(0, Vec::len)
    }

    /// Returns the next bytes of the file, and forgets them. Returns none while pages are counted.
    pub fn take(&mut self) -> Vec<u8> {
        self.written.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Puts a node with these elements into the next pages. Returns the number of the first.
    fn put(&mut self, kind: u16, elements: &[Element]) -> u64 {
        let bytes = HEADER_BYTES + elements.iter().map(Element::bytes).sum::<usize>();
        let pages = u32::try_from(bytes.div_ceil(PAGE_BYTES)).expect("a node is smaller than 4 GiB");
        let page = self.next;
        self.next += u64::from(pages);
        if let Some(written) = &mut self.written {
            let end = written.len() + pages as usize * PAGE_BYTES;
            written.extend(node(page, kind, pages - 1, elements));
            written.resize(end, 0);
        }
        page
    }

    /// Ends the file with the node that names its buckets. They must be in the order of their
    /// names.
    pub fn finish(&mut self, buckets: &[Element]) -> Layout {
        let root = self.put(LEAF, buckets);
        Layout { root, pages: self.next }
    }
}

/// Returns a page about the file itself. A file has two of them.
fn meta_page(page: u64, layout: Layout) -> Vec<u8> {
    let mut meta = Vec::with_capacity(PAGE_BYTES);
    let (page_bytes, flags, sequence, transaction) = (short(PAGE_BYTES), 0u32, 0u64, page);
    meta.extend([MAGIC.to_le_bytes(), VERSION.to_le_bytes(), page_bytes, flags.to_le_bytes()].concat());
    for number in [layout.root, sequence, NO_FREE_LIST, layout.pages, transaction] {
        meta.extend(number.to_le_bytes());
    }
    meta.extend(fnv1a(&meta).to_le_bytes());
    let mut out = node(page, META, 0, &[]);
    out.extend(meta);
    out.resize(PAGE_BYTES, 0);
    out
}

/// The tree of a bucket. Entries are added in the order of their keys. Memory holds one node of
/// each level.
#[derive(Default)]
pub struct Tree {
    /// The levels, from the leaves up. None is empty.
    levels: Vec<Level>,
}

#[derive(Default)]
struct Level {
    elements: Vec<Element>,
    bytes: usize,
}

impl Tree {
    /// Adds the next entry. Its key is greater than those before.
    pub fn push(&mut self, pages: &mut Pages, element: Element) {
        self.push_at(0, pages, element);
    }

    fn push_at(&mut self, level: usize, pages: &mut Pages, element: Element) {
        match self.levels.get(level) {
            None => self.levels.push(Level::default()),
            Some(full) if HEADER_BYTES + full.bytes + element.bytes() > PAGE_BYTES => self.close(level, pages),
            Some(_) => {}
        }
        let level = &mut self.levels[level];
        level.bytes += element.bytes();
        level.elements.push(element);
    }

    /// Puts a full node into its pages, and refers to it from the level above.
    fn close(&mut self, level: usize, pages: &mut Pages) {
        let Level { elements, .. } = std::mem::take(&mut self.levels[level]);
        let page = pages.put(kind_of(level), &elements);
        let first = elements.into_iter().next().expect("no level is empty");
        self.push_at(level + 1, pages, Element { key: first.key, is: Is::Child(page) });
    }

    /// Completes the tree. Returns the page of its root; `None`: it has no entry.
    pub fn finish(mut self, pages: &mut Pages) -> Option<u64> {
        let mut level = 0;
        while level + 1 < self.levels.len() {
            self.close(level, pages);
            level += 1;
        }
        Some(pages.put(kind_of(level), &self.levels.pop()?.elements))
    }
}

fn kind_of(level: usize) -> u16 {
    if level == 0 { LEAF } else { BRANCH }
}
