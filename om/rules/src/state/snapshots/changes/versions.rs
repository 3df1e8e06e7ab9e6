//! Extends a comparison by noncurrent versions and delete markers (docs/design/snapshots.md).
//!
//! They follow the names, in the order of their object ids. Each is an entry of the root whose name is its address, so a
//! version that becomes noncurrent looks like a renamed file.

use std::collections::BTreeSet;

use ozone_om_schema::{BucketIdKey, ChangeLogEntry, InodeKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, EntryChange, InodeRow};
use ozone_proto::version;
use prost::Message;

use super::log::MergedLog;
use super::pager::{Pager, compared};
use super::{Comparison, Page, cursor, tree};
use crate::error::Result;
use crate::state::namespace::versions;
use crate::state::reads::PAGE_BYTES;
use crate::store::rows::Rows;
use crate::tables;

/// Begins a cursor among the versions. The last object id follows. No cursor among the names has this first byte.
const TAG: u8 = 0;

/// A comparison of two snapshots for a mirror. The flags are those of `ListChangesRequest`.
pub struct History<'a> {
    pub of: Comparison<'a>,
    pub versions: bool,
    pub adds_versions: bool,
    pub adds_locks: bool,
    /// Whether the change log has the versions that have changed between the snapshots.
    pub is_logged: bool,
}

fn cursor_after(id: ObjectId) -> Vec<u8> {
    [&[TAG][..], &id.0.to_be_bytes()].concat()
}

impl History<'_> {
    /// Like [`Comparison::page`]. One inode can add a second change beyond `limit`.
    pub fn page(&self, position: &[u8], limit: usize) -> Result<Page> {
        let has_versions = self.versions && self.of.root.is_object_store();
        let Some(after) = position.strip_prefix(&[TAG]).filter(|_| has_versions) else {
            let mut page = Pager::new(&self.of, position, self.repeats())?.fill(limit)?;
            page.next = page
                .next
                .or(has_versions.then(|| cursor_after(ObjectId(0))));
            return Ok(page);
        };
        let after = u64::from_be_bytes(after.try_into().map_err(|_| cursor::invalid())?);
        let (mut changes, mut bytes, mut next) = (Vec::new(), 0, None);
        for (count, id) in (1..).zip(self.candidates(ObjectId(after), limit)?) {
            for change in self.compare(id)? {
                bytes += change.encoded_len();
                changes.push(change);
            }
            if changes.len().max(count) >= limit || bytes >= PAGE_BYTES {
                next = Some(cursor_after(id));
                break;
            }
        }
        Ok(Page { changes, next })
    }

    fn repeats(&self) -> bool {
        self.adds_versions || self.adds_locks
    }

    /// Returns the inodes that may differ. The first `limit` of them have no gap.
    fn candidates(&self, after: ObjectId, limit: usize) -> Result<BTreeSet<ObjectId>> {
        let (of, mut ids) = (&self.of, BTreeSet::new());
        if let Some(from) = of.from.filter(|_| self.is_logged && !self.repeats()) {
            let (from, to, last) = (
                from.snapshot(),
                of.to.snapshot(),
                ChangeLogEntry::Inode(after),
            );
            let between = from.min(to) + 1..from.max(to);
            if let Some(mut log) = MergedLog::open(of.log, of.root.bucket(), between, Some(&last))?
            {
                while ids.len() < limit
                    && let Some(&ChangeLogEntry::Inode(id)) = log.peek()
                {
                    ids.insert(id);
                    log.advance()?;
                }
                return Ok(ids);
            }
        }
        let keys = BucketIdKey::of(&of.root)
            .inodes()
            .after(&InodeKey::of(&of.root, after));
        for rows in of.from.into_iter().chain([of.to]) {
            ids.extend(
                tables::INODE
                    .scan_keys(rows, &keys, limit)?
                    .iter()
                    .map(|it| it.object),
            );
        }
        Ok(ids)
    }

    /// An address can pass from one inode to another. The new one then yields the change.
    fn compare(&self, id: ObjectId) -> Result<Vec<EntryChange>> {
        let (from, to, mut changes) = (self.of.from, Some(self.of.to), Vec::new());
        let from = from.filter(|_| !self.adds_versions);
        if let Some(old) = self.by_id(from, id)?
            && self.by_address(to, &old)?.is_none()
        {
            changes.push(self.change(&old, Some(&old), None));
        }
        if let Some(new) = self.by_id(to, id)? {
            let old = self.by_address(from, &new)?;
            if (self.adds_locks && new.lock.is_some())
                || old.as_ref().map(compared) != Some(compared(&new))
            {
                changes.push(self.change(&new, old.as_ref(), Some(&new)));
            }
        }
        Ok(changes)
    }

    fn by_id(&self, rows: Option<&dyn Rows>, id: ObjectId) -> Result<Option<InodeRow>> {
        let Some(rows) = rows else { return Ok(None) };
        let found = tables::INODE.get(rows, &InodeKey::of(&self.of.root, id))?;
        Ok(found.filter(|it| it.noncurrent_key().is_some()))
    }

    fn by_address(&self, rows: Option<&dyn Rows>, like: &InodeRow) -> Result<Option<InodeRow>> {
        let Some((rows, key)) = rows.zip(like.noncurrent_key()) else {
            return Ok(None);
        };
        let found = versions::find(&rows, &self.of.root, key, like.version_id())?;
        Ok(found
            .map(|it| it.row)
            .filter(|it| it.noncurrent_key().is_some()))
    }

    fn change(
        &self,
        named: &InodeRow,
        old: Option<&InodeRow>,
        new: Option<&InodeRow>,
    ) -> EntryChange {
        let key = String::from_utf8_lossy(named.noncurrent_key().unwrap_or_default());
        let name = version::address(&key, named.version_id());
        let entry = |snapshot, row: &InodeRow| {
            tree::entry(
                DirRef {
                    snapshot,
                    ..self.of.root
                },
                b"",
                name.as_bytes(),
                row.clone(),
            )
        };
        EntryChange {
            parent_id: self.of.root.parent_id,
            old: self
                .of
                .from
                .zip(old)
                .map(|(from, row)| entry(from.snapshot(), row)),
            new: new.map(|row| entry(self.of.to.snapshot(), row)),
            name: name.into(),
        }
    }
}
