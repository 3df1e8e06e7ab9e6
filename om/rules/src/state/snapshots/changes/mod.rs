//! The stateless, paged comparison of two trees of a bucket, on which diffs, restores and mirrors rest.
//!
//! A tree maps a directory id and a name to an inode. A comparison yields the root, and then once each entry that differs.
//! The entries of a renamed directory do not differ. A directory that only one tree has precedes its entries.

mod cursor;
mod log;
mod pager;
pub mod tree;
pub mod versions;

use ozone_proto::namespace::{DirRef, EntryChange};

use self::pager::Pager;
use crate::error::Result;
use crate::store::rows::Rows;

/// Two trees of one bucket, in any order of age. If one is the live tree, all pages must read the same view.
pub struct Comparison<'a> {
    /// A view of the live database in which both snapshots exist. Reclaiming a snapshot folds its change log.
    pub log: &'a dyn Rows,
    /// `None` is the empty tree.
    pub from: Option<&'a dyn Rows>,
    pub to: &'a dyn Rows,
    /// A directory that both trees have. Paths start below it.
    pub root: DirRef,
    /// If false, a directory that only `from` has need not be read: its entries may repeat, and those whose inodes `to`
    /// lacks may be missing.
    pub lists_removed_trees: bool,
}

/// A part of a comparison. It may have no changes.
pub struct Page {
    /// The rows are as stored, with their extents and secrets.
    pub changes: Vec<EntryChange>,
    /// The cursor of the next page.
    pub next: Option<Vec<u8>>,
}

impl Comparison<'_> {
    /// Returns up to `limit` changes after `cursor`, which is empty for the first page.
    pub fn page(&self, cursor: &[u8], limit: usize) -> Result<Page> {
        Pager::new(self, cursor, false)?.fill(limit.max(1))
    }
}
