//! Bucket layouts. They differ only in how they store names; all code that handles inodes is shared.

use ozone_om_schema::EntryKey;
use ozone_proto::namespace::DirRef;

use super::StoredInode;
use super::flat::Flat;
use super::tree::Tree;
use crate::error::Result;
use crate::state::reads::{keys, objects};
use crate::store::rows::Rows;

/// The storage of the names in a bucket.
pub trait Layout: Sync {
    /// Splits a key into its path components. Refuses an invalid key.
    fn path<'k>(&self, key: &'k [u8]) -> Result<Vec<&'k [u8]>>;

    /// Returns whether the key's syntax denotes a directory.
    fn is_directory_name(&self, key: &str) -> bool;

    /// Refuses a name that is invalid or reserved in `dir`.
    fn check_new_name(&self, dir: &DirRef, name: &[u8]) -> Result<()>;

    /// Fails unless the layout supports directories, links and partial writes.
    fn check_filesystem(&self) -> Result<()>;

    /// Looks up `name` in `dir`, following a hard link to its inode.
    fn child(&self, rows: &dyn Rows, dir: &DirRef, name: &[u8]) -> Result<Option<StoredInode>>;

    /// Returns the table and key of an entry that is not a directory.
    fn row_key(&self, rows: &dyn Rows, dir: &DirRef, name: &[u8]) -> Result<EntryKey>;

    /// Returns whether `dir` has no entries.
    fn is_empty(&self, rows: &dyn Rows, dir: &DirRef) -> Result<bool>;

    /// Returns up to `limit` entries of `dir` after the name `after`, sorted by name.
    fn children(
        &self,
        rows: &dyn Rows,
        dir: &DirRef,
        after: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, StoredInode)>>;

    /// Fills one page of ListKeys.
    fn list_keys(&self, root: &DirRef, listing: &mut keys::PageBuilder<'_>) -> Result<()>;

    /// Fills one page of ListObjects.
    fn list_objects(&self, root: &DirRef, listing: &mut objects::PageBuilder<'_>) -> Result<()>;
}

/// Returns the layout of the bucket that contains `dir`. It is fixed at creation and encoded in the bucket id.
pub fn of(dir: &DirRef) -> &'static dyn Layout {
    match dir.is_object_store() {
        true => &Flat,
        false => &Tree,
    }
}
