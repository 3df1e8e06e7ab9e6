//! The rows as a checked caller sees them.

use std::cell::RefCell;
use std::collections::HashMap;

use ozone_proto::namespace::{DirRef, InodeRow};
use prost::Message;

use super::Filter;
use crate::error::Result;
use crate::state::namespace::{self, Slot, StoredInode};
use crate::state::principal::Principal;
use crate::store::rows::{Row, Rows, decode};
use crate::tables::{self, Table};

/// Remembers the first few names that the check of a request resolves, because its read resolves them again.
pub(crate) struct Remembered<'a> {
    rows: &'a dyn Rows,
    names: RefCell<Vec<(Table, Vec<u8>, Found)>>,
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

impl Rows for Remembered<'_> {
    fn get_raw(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        if ![tables::FILE, tables::DIRECTORY, tables::KEY].contains(&table) {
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

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.rows.scan(table, prefix, after, limit)
    }

    fn scan_back(&self, table: Table, prefix: &[u8], at: &[u8], limit: usize) -> Result<Vec<Row>> {
        self.rows.scan_back(table, prefix, at, limit)
    }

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
    decided: RefCell<HashMap<u64, bool>>,
}

impl<'a> Visible<'a> {
    pub(crate) fn new(rows: &'a dyn Rows, filter: Option<(&'a Principal, Filter)>) -> Self {
        Self {
            rows,
            filter,
            decided: RefCell::default(),
        }
    }

    fn redact(&self, table: Table, value: &mut Vec<u8>) -> Result<()> {
        if self
            .filter
            .as_ref()
            .is_some_and(|(_, filter)| filter.hides_tags)
            && [tables::FILE, tables::DIRECTORY, tables::KEY, tables::INODE].contains(&table)
        {
            let mut row: InodeRow = decode(table, value)?;
            if !std::mem::take(&mut row.tags).is_empty() {
                *value = row.encode_to_vec();
            }
        }
        Ok(())
    }

    fn redact_all(&self, table: Table, mut rows: Vec<Row>) -> Result<Vec<Row>> {
        for (_, value) in &mut rows {
            self.redact(table, value)?;
        }
        Ok(rows)
    }

    fn hides(&self, table: Table, prefix: &[u8]) -> Result<bool> {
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
        let entries = tables::parse_child_key(prefix)
            .filter(|_| table == tables::FILE || table == tables::DIRECTORY);
        let Some(entries) = entries.filter(|entries| !listing.start.contains(&entries.parent))
        else {
            return Ok(false);
        };
        if let Some(hidden) = self.decided.borrow().get(&entries.parent) {
            return Ok(*hidden);
        }
        let dir = DirRef {
            volume_id: listing.start.first().copied().unwrap_or_default(),
            bucket_id: entries.bucket,
            parent_id: entries.parent,
            snapshot: 0,
        };
        let StoredInode { slot, row } = namespace::directory(&self.rows, &dir)?;
        let location = match &slot {
            Slot::Row { key, .. } => tables::parse_child_key(key),
            _ => None,
        };
        let in_trash = location.filter(|it| Some(it.parent) == listing.trash);
        let hidden = (listing.follows_acls && !principal.may_descend(&row))
            || in_trash.is_some_and(|it| !principal.owns_trash(it.name, Some(&row)));
        self.decided.borrow_mut().insert(entries.parent, hidden);
        Ok(hidden)
    }
}

impl Rows for Visible<'_> {
    fn get_raw(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut found = self.rows.get_raw(table, key)?;
        if let Some(value) = &mut found {
            self.redact(table, value)?;
        }
        Ok(found)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        if self.hides(table, prefix)? {
            return Ok(Vec::new());
        }
        self.redact_all(table, self.rows.scan(table, prefix, after, limit)?)
    }

    fn scan_back(&self, table: Table, prefix: &[u8], at: &[u8], limit: usize) -> Result<Vec<Row>> {
        self.redact_all(table, self.rows.scan_back(table, prefix, at, limit)?)
    }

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
    fn source(&self, table: Table) -> &dyn Rows {
        match table {
            tables::META
            | tables::VOLUME
            | tables::VOLUME_ID
            | tables::BUCKET
            | tables::BUCKET_ID => self.live,
            _ => self.snapshot,
        }
    }
}

impl Rows for AsOf<'_> {
    fn get_raw(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.source(table).get_raw(table, key)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.source(table).scan(table, prefix, after, limit)
    }

    fn scan_back(&self, table: Table, prefix: &[u8], at: &[u8], limit: usize) -> Result<Vec<Row>> {
        self.source(table).scan_back(table, prefix, at, limit)
    }

    fn snapshot(&self) -> u64 {
        self.snapshot.snapshot()
    }
}
