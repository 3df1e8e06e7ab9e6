//! Finds the write leases of a request from the rows that it reads.

use std::cell::RefCell;
use std::collections::BTreeSet;

use ozone_kv::{KeyCodec, Row, RowSource, TableSpec};
use ozone_proto::ids::ObjectId;
use ozone_proto::om::om_request::Body;
use ozone_tables::{ChildKey, FileId, InodeKey, InodeWriter};

use crate::error::{OmError, Result};
use crate::ops;
use crate::ops::operation::{Kind, Operation};
use crate::request::read::read_checked;
use crate::state::content::write_lease::WriteLease;
use crate::state::namespace::{self, key_path};
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::rows::Rows;
use crate::tables;

/// Returns the leases of the files that a read shows, or that a write names.
pub(crate) fn of(
    body: &Body,
    principal: Option<&Principal>,
    rows: &impl Rows,
) -> Result<Vec<WriteLease>> {
    let watcher = Watcher {
        rows,
        files: RefCell::default(),
    };
    let mut errors = Vec::new();
    if ops::kind(body) == Kind::Read {
        errors.extend(read_checked(body, principal, &watcher).err());
    } else {
        body.targets(&mut |target| errors.extend(read_target(target, &watcher).err()));
    }
    // The request itself reports a refusal.
    if let Some(fault) = errors.into_iter().find(|error| !error.is_refusal()) {
        return Err(fault);
    }
    let files = watcher.files.into_inner().into_iter();
    files
        .filter_map(|file| WriteLease::find(rows, file).transpose())
        .collect()
}

fn read_target(target: Target<'_>, rows: &impl Rows) -> Result<()> {
    match target {
        Target::Key(volume, bucket, key) => {
            key_path::resolve(rows, &namespace::root_of(rows, volume, bucket)?, key).map(drop)
        }
        Target::Inode(Some(inode)) => namespace::find(rows, inode).map(drop),
        _ => Ok(()),
    }
}

/// Passes reads on, and collects the files that may have a write lease.
struct Watcher<'a> {
    rows: &'a dyn Rows,
    files: RefCell<BTreeSet<FileId>>,
}

impl Watcher<'_> {
    fn watch(&self, table: TableSpec, key: &[u8], row: &[u8]) -> Result<()> {
        let mut files = self.files.borrow_mut();
        if table == tables::FILE.spec() {
            let InodeWriter { id, hsync_client } = tables::FILE.decode_value_as(row)?;
            if hsync_client != 0 {
                files.extend(
                    ChildKey::decode(key).map(|key| FileId::new(key.bucket(), ObjectId(id))),
                );
            }
        } else if table == tables::INODE.spec() || table == tables::ORPHAN.spec() {
            files.extend(InodeKey::decode(key).map(|key| FileId::new(key.bucket, key.object)));
        }
        Ok(())
    }

    fn watch_all(&self, table: TableSpec, found: Vec<Row>) -> Result<Vec<Row>> {
        for (key, row) in &found {
            self.watch(table, key, row)?;
        }
        Ok(found)
    }
}

impl RowSource for Watcher<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let found = self.rows.get_raw(table, key)?;
        if let Some(row) = &found {
            self.watch(table, key, row)?;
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
        self.watch_all(table, self.rows.scan_raw(table, prefix, after, limit)?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.watch_all(table, self.rows.scan_back_raw(table, prefix, at, limit)?)
    }
}

impl Rows for Watcher<'_> {}
