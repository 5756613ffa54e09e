//! Names and sizes of bbolt's file format that the writer and the reader share.

/// Size of a node's header: the page's number, the kind, the number of elements, and the number of
/// further pages.
pub(crate) const HEADER_BYTES: usize = 16;

/// Size of an element's entry in the table before keys and values.
pub(crate) const ELEMENT_BYTES: usize = 16;

/// The first page after those about the file itself.
pub(crate) const FIRST_PAGE: u64 = 2;

pub(crate) const BRANCH: u16 = 1;
pub(crate) const LEAF: u16 = 2;
pub(crate) const META: u16 = 4;

/// Marks an element of a leaf whose value is a bucket.
pub(crate) const IS_BUCKET: u32 = 1;

pub(crate) const MAGIC: u32 = 0xed0c_daed;
pub(crate) const VERSION: u32 = 2;

/// Returns the 64-bit hash of Fowler, Noll and Vo, by which bbolt recognizes a torn page.
pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
