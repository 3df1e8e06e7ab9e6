//! The object-store layout. A bucket has no directories, and each name is a whole key under S3's rules. A slash has no
//! special meaning, so `a` and `a/b` are independent keys.

use ozone_model::prefixes::MAX_KEY;
use ozone_om_schema::{BucketIdKey, BucketKey, EntryKey, ObjectKey};
use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_proto::om::Status;

use super::bucket_layout::Layout;
use super::{Slot, StoredInode, reserved};
use crate::error::{OmError, Result, refuse};
use crate::state::reads::{keys, objects};
use crate::state::snapshots;
use crate::store::rows::Rows;
use crate::tables;

pub struct Flat;

/// Returns the key of the bucket, with which the keys of its objects begin.
pub fn bucket_key(rows: &dyn Rows, dir: &DirRef) -> Result<BucketKey> {
    tables::BUCKET_ID
        .get(rows, &BucketIdKey::of(dir))?
        .ok_or_else(|| refuse::no_directory(dir.bucket_id))
}

fn check_key(key: &[u8]) -> Result<()> {
    let invalid = |message: &str| OmError::refused(Status::InvalidKeyName, message);
    let Ok(text) = std::str::from_utf8(key) else {
        return Err(invalid("a key must be valid UTF-8"));
    };
    if key.is_empty() {
        return Err(invalid("Key name is missing."));
    }
    if key.contains(&0) {
        return Err(invalid("a key must not contain NUL"));
    }
    if key.len() > MAX_KEY {
        let message = format!("a key of {} bytes: the limit is {MAX_KEY}", key.len());
        return Err(OmError::refused(Status::NameTooLong, message));
    }
    // Reads of such a key are routed to a snapshot.
    let first = text.trim_start_matches('/').split('/').next();
    match first == Some(snapshots::DIRECTORY) {
        true => Err(reserved()),
        false => Ok(()),
    }
}

impl Layout for Flat {
    fn path<'k>(&self, key: &'k [u8]) -> Result<Vec<&'k [u8]>> {
        check_key(key)?;
        Ok(vec![key])
    }

    fn is_directory_name(&self, _: &str) -> bool {
        false
    }

    fn check_new_name(&self, _: &DirRef, name: &[u8]) -> Result<()> {
        check_key(name)
    }

    fn check_filesystem(&self) -> Result<()> {
        let message = "keys of an object-store bucket are written whole: there are no directories, no \
                       links, and no partial writes";
        Err(OmError::refused(Status::NotSupportedOperation, message))
    }

    fn child(&self, rows: &dyn Rows, dir: &DirRef, name: &[u8]) -> Result<Option<StoredInode>> {
        let row = self.row_key(rows, dir, name)?.get(rows)?;
        let slot = || Slot::Key {
            dir: *dir,
            name: name.to_vec(),
        };
        Ok(row.map(|row| StoredInode { slot: slot(), row }))
    }

    fn row_key(&self, rows: &dyn Rows, dir: &DirRef, name: &[u8]) -> Result<EntryKey> {
        Ok(EntryKey::Object(bucket_key(rows, dir)?.object(name)))
    }

    fn is_empty(&self, rows: &dyn Rows, dir: &DirRef) -> Result<bool> {
        Ok(
            !tables::KEY.any(rows, &bucket_key(rows, dir)?.objects(b""))?
                && !tables::INODE.any(rows, &BucketIdKey::of(dir).inodes())?,
        )
    }

    fn children(
        &self,
        rows: &dyn Rows,
        dir: &DirRef,
        after: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, StoredInode)>> {
        let keys = bucket_key(rows, dir)?.objects(b"").after_name(after);
        let entry = |(key, row): (ObjectKey, InodeRow)| {
            let name = key.name().to_vec();
            let slot = Slot::Key {
                dir: *dir,
                name: name.clone(),
            };
            (name, StoredInode { slot, row })
        };
        Ok(tables::KEY
            .scan(rows, &keys, limit)?
            .into_iter()
            .map(entry)
            .collect())
    }

    fn list_keys(&self, root: &DirRef, listing: &mut keys::PageBuilder<'_>) -> Result<()> {
        listing.keys(root)
    }

    fn list_objects(&self, root: &DirRef, listing: &mut objects::PageBuilder<'_>) -> Result<()> {
        listing.keys(root)
    }
}
