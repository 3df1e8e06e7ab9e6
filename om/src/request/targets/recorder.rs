//! Finds the directories and files of a read from the rows that it asks for, whether they exist or not.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;

use ozone_kv::{KeyCodec, Row, RowSource, TableSpec};
use ozone_om_schema::{ChildKey, FileId, InodeId, InodeKey, InodeWriter};
use ozone_proto::ids::{BucketId, ObjectId};

use crate::error::{OmError, Result};
use crate::leader::grants::{Footprint, Scope};
use crate::state::namespace::links;
use crate::store::rows::Rows;
use crate::tables;

/// Passes reads on, and records the scopes whose delegations cover the rows.
pub(crate) struct Recorder<'a> {
    rows: &'a dyn Rows,
    /// Whether the reply shows the attributes of scanned subdirectories. A listing of keys scans those that it shows.
    shows_subdirectories: bool,
    /// Whether entries were scanned. Their directory then stands for the hard links among them.
    has_scanned: Cell<bool>,
    /// The bucket whose name was last looked up. That precedes each read of `keyTable`, whose keys lack the id.
    bucket: Cell<BucketId>,
    footprint: RefCell<Footprint>,
    /// The files, each with whether it may have a write lease.
    files: RefCell<BTreeSet<(FileId, bool)>>,
}

impl<'a> Recorder<'a> {
    pub(crate) fn new(rows: &'a dyn Rows, shows_subdirectories: bool) -> Self {
        Self {
            rows,
            shows_subdirectories,
            has_scanned: Cell::new(false),
            bucket: Cell::default(),
            footprint: RefCell::default(),
            files: RefCell::default(),
        }
    }

    /// `bytes` are those that the request needs of each file.
    pub(crate) fn into_footprint(self, bytes: &Range<u64>) -> Footprint {
        let mut footprint = self.footprint.into_inner();
        for (file, _) in self.files.into_inner() {
            footprint.show(Scope::new(file.bucket.0, file.object.0), bytes);
        }
        footprint
    }

    /// Returns the files that may have a write lease.
    pub(super) fn into_tails(self) -> impl Iterator<Item = FileId> {
        let files = self.files.into_inner().into_iter();
        files.filter_map(|(file, may_grow)| may_grow.then_some(file))
    }

    fn record_file(&self, table: TableSpec, key: &[u8], row: &[u8]) -> Result<()> {
        let mut files = self.files.borrow_mut();
        if table == tables::FILE.spec() {
            let InodeWriter { id, hsync_client } = tables::FILE.decode_value_as(row)?;
            let file = ChildKey::decode(key).map(|key| FileId::new(key.bucket(), ObjectId(id)));
            files.extend(file.map(|file| (file, hsync_client != 0)));
        } else if table == tables::INODE.spec() || table == tables::ORPHAN.spec() {
            files.extend(
                InodeKey::decode(key).map(|key| (FileId::new(key.bucket, key.object), true)),
            );
        }
        Ok(())
    }

    /// Records the directory and the file of a key or a draft in an object store.
    fn record_object(&self, table: TableSpec, key: &[u8], row: Option<&[u8]>) -> Result<()> {
        let mut footprint = self.footprint.borrow_mut();
        if table == tables::BUCKET_ID.spec()
            && let Ok(key) = tables::BUCKET_ID.decode_key(key)
        {
            self.bucket.set(key.bucket);
        } else if table == tables::KEY.spec()
            && let Ok(key) = tables::KEY.decode_key(key)
        {
            footprint.read(Scope::of_key(self.bucket.get().0, key.name()));
            if let Some(InodeId { id }) = row
                .map(|row| tables::KEY.decode_value_as(row))
                .transpose()?
            {
                self.files
                    .borrow_mut()
                    .insert((FileId::new(self.bucket.get(), ObjectId(id)), false));
            }
        } else if table == tables::INODE.spec()
            && let (Ok(key), Some(row)) = (InodeKey::decode(key), row)
            && key.bucket.is_object_store()
        {
            footprint.read(Scope::of_key(
                key.bucket.0,
                &tables::INODE.decode_value(row)?.draft_key,
            ));
        }
        Ok(())
    }

    fn record(&self, bucket: u64, object: u64) {
        self.footprint.borrow_mut().read(Scope::new(bucket, object));
    }

    /// A mount moves, removes or changes a directory in memory only if it holds that directory too.
    fn record_subdirectory(&self, entry: &ChildKey, row: &[u8]) -> Result<()> {
        let InodeId { id } = tables::DIRECTORY.decode_value_as(row)?;
        self.record(entry.bucket().0, id);
        Ok(())
    }

    fn record_scan(&self, table: TableSpec, prefix: &[u8], found: Vec<Row>) -> Result<Vec<Row>> {
        for (key, row) in &found {
            self.record_file(table, key, row)?;
        }
        if let Some(entries) = entry_key(table, prefix) {
            self.has_scanned.set(true);
            self.record(entries.bucket().0, entries.parent().0);
            if self.shows_subdirectories && table == tables::DIRECTORY.spec() {
                for (_, row) in &found {
                    self.record_subdirectory(&entries, row)?;
                }
            }
        }
        Ok(found)
    }
}

fn entry_key(table: TableSpec, key: &[u8]) -> Option<ChildKey> {
    let has_entries = table == tables::FILE.spec() || table == tables::DIRECTORY.spec();
    has_entries.then(|| ChildKey::decode(key).ok()).flatten()
}

/// Returns a directory of a hard-linked file. Any will do: a mount changes the file in memory only while it holds all, or
/// the file itself.
pub(super) fn directory_of_link(rows: &impl Rows, key: &InodeKey) -> Result<Option<Scope>> {
    let file = FileId {
        bucket: key.bucket,
        object: key.object,
    };
    Ok(links::first(rows, file)?.map(|(dir, _)| Scope::new(key.bucket.0, dir.0)))
}

impl RowSource for Recorder<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let found = self.rows.get_raw(table, key)?;
        self.record_object(table, key, found.as_deref())?;
        if let Some(row) = &found {
            self.record_file(table, key, row)?;
        }
        match (entry_key(table, key), &found) {
            (Some(entry), Some(row)) if table == tables::DIRECTORY.spec() => {
                self.record_subdirectory(&entry, row)?;
            }
            (Some(entry), _) => self.record(entry.bucket().0, entry.parent().0),
            (None, Some(_)) if table == tables::INODE.spec() && !self.has_scanned.get() => {
                if let Ok(key) = InodeKey::decode(key)
                    && let Some(dir) = directory_of_link(&self.rows, &key)?
                {
                    self.record(dir.bucket, dir.object);
                }
            }
            (None, _) => {}
        }
        Ok(found)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.record_scan(
            table,
            prefix,
            self.rows.scan_raw(table, prefix, after, limit)?,
        )
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.record_scan(
            table,
            prefix,
            self.rows.scan_back_raw(table, prefix, at, limit)?,
        )
    }
}

impl Rows for Recorder<'_> {
    fn check_may_block(&self) -> Result<()> {
        self.rows.check_may_block()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::state::OmState;

    #[test]
    fn a_long_scan_leaves_the_async_thread() {
        let dir = tempfile::tempdir().unwrap();
        let state = OmState::open(dir.path(), 1).unwrap();
        let store = state.store().unwrap();
        let check = |rows: &dyn Rows| Recorder::new(&rows, false).check_may_block();
        assert!(matches!(
            check(&store.view_in_memory()),
            Err(OmError::NotInMemory)
        ));
        check(&store.view()).unwrap();
    }
}
