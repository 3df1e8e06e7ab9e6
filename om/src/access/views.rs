//! The rows as a checked caller sees them.

use std::cell::RefCell;
use std::collections::HashMap;

use ozone_kv::{KeyCodec, Row, RowSource, TableSpec};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::DirRef;
use ozone_tables::ChildKey;
use prost::Message;

use super::Filter;
use crate::error::{OmError, Result};
use crate::state::namespace::{self, Slot, StoredInode};
use crate::state::principal::Principal;
use crate::store::rows::Rows;
use crate::tables;

/// Remembers the first few names that the check of a request resolves, because its read resolves them again.
pub(crate) struct Remembered<'a> {
    rows: &'a dyn Rows,
    names: RefCell<Vec<(TableSpec, Vec<u8>, Found)>>,
}

type Found = Option<Vec<u8>>;

impl<'a> Remembered<'a> {
    const MAX_NAMES: usize = 32;

    pub(crate) fn new(rows: &'a dyn Rows) -> Self {
        Self {
            rows,
            names: RefCell::default(),
        }
    }
}

impl RowSource for Remembered<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        if ![
            tables::FILE.spec(),
            tables::DIRECTORY.spec(),
            tables::KEY.spec(),
        ]
        .contains(&table)
        {
            return self.rows.get_raw(table, key);
        }
        let mut names = self.names.borrow_mut();
        if let Some((.., value)) = names.iter().find(|it| it.1 == key && it.0 == table) {
            return Ok(value.clone());
        }
        let value = self.rows.get_raw(table, key)?;
        if names.len() < Self::MAX_NAMES {
            names.push((table, key.to_vec(), value.clone()));
        }
        Ok(value)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.rows.scan_raw(table, prefix, after, limit)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.rows.scan_back_raw(table, prefix, at, limit)
    }
}

impl Rows for Remembered<'_> {
    fn snapshot(&self) -> u64 {
        self.rows.snapshot()
    }
}

/// Hides the entries of the directories into which a listing must not descend, and the tags that a policy denies.
pub(crate) struct Visible<'a> {
    rows: &'a dyn Rows,
    /// `None` hides nothing.
    filter: Option<(&'a Principal, Filter)>,
    /// By directory id.
    decided: RefCell<HashMap<ObjectId, bool>>,
}

impl<'a> Visible<'a> {
    pub(crate) fn new(rows: &'a dyn Rows, filter: Option<(&'a Principal, Filter)>) -> Self {
        Self {
            rows,
            filter,
            decided: RefCell::default(),
        }
    }

    fn redact(&self, table: TableSpec, value: &mut Vec<u8>) -> Result<()> {
        if self
            .filter
            .as_ref()
            .is_some_and(|(_, filter)| filter.hides_tags)
            && [
                tables::FILE.spec(),
                tables::DIRECTORY.spec(),
                tables::KEY.spec(),
                tables::INODE.spec(),
            ]
            .contains(&table)
        {
            let mut row = tables::INODE.decode_value(value)?;
            if !std::mem::take(&mut row.tags).is_empty() {
                *value = row.encode_to_vec();
            }
        }
        Ok(())
    }

    fn redact_all(&self, table: TableSpec, mut rows: Vec<Row>) -> Result<Vec<Row>> {
        for (_, value) in &mut rows {
            self.redact(table, value)?;
        }
        Ok(rows)
    }

    fn hides(&self, table: TableSpec, prefix: &[u8]) -> Result<bool> {
        let Some((
            principal,
            Filter {
                listing: Some(listing),
                ..
            },
        )) = &self.filter
        else {
            return Ok(false);
        };
        let entries = ChildKey::decode(prefix)
            .ok()
            .filter(|_| table == tables::FILE.spec() || table == tables::DIRECTORY.spec());
        let Some(entries) = entries.filter(|entries| !listing.start.contains(&entries.parent().0))
        else {
            return Ok(false);
        };
        if let Some(hidden) = self.decided.borrow().get(&entries.parent()) {
            return Ok(*hidden);
        }
        let dir = DirRef {
            volume_id: listing.start.first().copied().unwrap_or_default(),
            bucket_id: entries.bucket().0,
            parent_id: entries.parent().0,
            snapshot: 0,
        };
        let StoredInode { slot, mut row } = namespace::directory(&self.rows, &dir)?;
        listing.controls.hide_ignored(&mut row, false);
        let location = match &slot {
            Slot::Directory(key) => Some(key),
            _ => None,
        };
        let in_trash = location.filter(|it| Some(it.parent().0) == listing.trash);
        let hidden = (listing.follows_acls && !principal.may_descend(&row))
            || in_trash.is_some_and(|it| !principal.owns_trash(it.name(), Some(&row)));
        self.decided.borrow_mut().insert(entries.parent(), hidden);
        Ok(hidden)
    }
}

impl RowSource for Visible<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut found = self.rows.get_raw(table, key)?;
        if let Some(value) = &mut found {
            self.redact(table, value)?;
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
        if self.hides(table, prefix)? {
            return Ok(Vec::new());
        }
        self.redact_all(table, self.rows.scan_raw(table, prefix, after, limit)?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.redact_all(table, self.rows.scan_back_raw(table, prefix, at, limit)?)
    }
}

impl Rows for Visible<'_> {
    fn snapshot(&self) -> u64 {
        self.rows.snapshot()
    }
}

/// The rows that decide about a read from a snapshot: its own keys and directories, but today's volume, bucket and
/// policy. A user that loses access to a bucket thus loses its snapshots too.
pub(crate) struct AsOf<'a> {
    pub(crate) snapshot: &'a dyn Rows,
    pub(crate) live: &'a dyn Rows,
}

impl AsOf<'_> {
    fn source(&self, table: TableSpec) -> &dyn Rows {
        const LIVE: [TableSpec; 5] = [
            tables::META,
            tables::VOLUME.spec(),
            tables::VOLUME_ID.spec(),
            tables::BUCKET.spec(),
            tables::BUCKET_ID.spec(),
        ];
        if LIVE.contains(&table) {
            self.live
        } else {
            self.snapshot
        }
    }
}

impl RowSource for AsOf<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.source(table).get_raw(table, key)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.source(table).scan_raw(table, prefix, after, limit)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.source(table).scan_back_raw(table, prefix, at, limit)
    }
}

impl Rows for AsOf<'_> {
    fn snapshot(&self) -> u64 {
        self.snapshot.snapshot()
    }
}
