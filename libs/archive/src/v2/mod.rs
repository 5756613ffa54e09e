//! Formats 2 and 3 (docs/reference/backup-format.md), and how they are read.
//!
//! The objects of changes form a chain, because each names the one before it. The sections of one
//! tenant form a chain too. A moment can be restored if a whole copy of the tenant precedes it, and
//! no section is missing in between.
//!
//! | file | what it does |
//! |---|---|
//! | `names.rs`, `messages.rs` | what the names of objects say, and what is in them |
//! | `folder.rs` | lists, reads and writes single objects |
//! | `hours.rs` | decides which hours a listing leaves out |
//! | `chain.rs` | orders the listed objects, and finds the missing ones |
//! | `catalog.rs` | amends a catalog, which is what format 3 adds |
//! | `name_list.rs` | keeps the names of deleted tenants beside the catalog |
//! | `lower.rs` | takes a former folder back to format 2 |
//! | `head.rs` | reads what the newest objects say of each tenant |
//! | `reach.rs` | decides which moments can be restored, and from which sections |
//! | `replay.rs` | joins a copy and sections into pieces |
//! | `changes.rs` | reads sections alone, and gives each change its second |
//!
//! What must hold: a list of moments and a restore decide by the same code, from the store alone.

pub(crate) mod catalog;
pub(crate) mod chain;
pub(crate) mod changes;
pub(crate) mod folder;
pub(crate) mod head;
mod hours;
pub(crate) mod lower;
pub(crate) mod messages;
pub(crate) mod name_list;
pub(crate) mod names;
pub(crate) mod reach;
pub(crate) mod replay;
