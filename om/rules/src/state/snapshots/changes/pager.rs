//! Fills one page of a comparison, in steps that each yield at most one change.
//!
//! The first rule that fits an entry finds it, so none is found twice:
//!
//! 1. In a directory that only one tree has: the walk of that directory. A recursive deletion logs only its top.
//! 2. A name of the same hard-linked inode in both trees: the log entry of the inode.
//! 3. A logged name: its log entry.
//! 4. A directory whose times have changed with its entries: the first logged name in it.

use ozone_om_schema::ChangeLogEntry;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{EntryChange, InodeRow};
use prost::Message;

use super::cursor::{self, Cursor, Place, Walk};
use super::log::MergedLog;
use super::tree::Tree;
use super::{Comparison, Page};
use crate::error::Result;
use crate::state::namespace::{self, StoredInode, unlink};
use crate::state::reads::PAGE_BYTES;
use crate::store::rows::Rows;

/// A page ends after it has read this many rows.
const MAX_ROWS: usize = 50_000;

/// The inodes of one entry in the old and the new tree.
type Pair = [Option<StoredInode>; 2];

pub(super) struct Pager<'a> {
    old: Tree<'a>,
    new: Tree<'a>,
    /// `None` if the whole trees are walked.
    log: Option<MergedLog<'a>>,
    lists_removed_trees: bool,
    /// Whether unchanged files with a version id or a lock are listed too.
    repeats_protected: bool,
    cursor: Cursor,
    changes: Vec<EntryChange>,
    bytes: usize,
}

/// Returns the log index before which the tree has all changes.
fn index_of(rows: &dyn Rows) -> u64 {
    match rows.snapshot() {
        0 => u64::MAX,
        index => index,
    }
}

impl<'a> Pager<'a> {
    pub(super) fn new(
        of: &Comparison<'a>,
        position: &[u8],
        repeats_protected: bool,
    ) -> Result<Self> {
        let (from, to) = (of.from.map(index_of), index_of(of.to));
        let cursor = Cursor::parse(position, vec![of.root.parent_id, from.unwrap_or(0), to])?;
        let log = match from.filter(|_| !cursor.is_whole && !repeats_protected) {
            Some(from) => {
                let between = from.min(to).saturating_add(1)..from.max(to);
                MergedLog::open(of.log, of.root.bucket(), between, cursor.logged().as_ref())?
            }
            None => None,
        };
        let mut pager = Self {
            old: Tree::new(of.from, of.root),
            new: Tree::new(Some(of.to), of.root),
            log,
            lists_removed_trees: of.lists_removed_trees,
            repeats_protected,
            cursor,
            changes: Vec::new(),
            bytes: 0,
        };
        if position.is_empty() {
            pager.begin(of)?;
        } else if pager.log.is_none() != pager.cursor.is_whole {
            return Err(cursor::invalid());
        }
        Ok(pager)
    }

    fn begin(&mut self, of: &Comparison<'_>) -> Result<()> {
        self.changes.push(EntryChange {
            old: self.old.root_entry()?,
            new: self.new.root_entry()?,
            ..Default::default()
        });
        if self.log.is_none() {
            self.cursor.is_whole = true;
            if of.from.is_some() {
                self.cursor.begin_walk(true, of.root.parent_id);
            }
            self.cursor.begin_walk(false, of.root.parent_id);
        }
        Ok(())
    }

    pub(super) fn fill(mut self, limit: usize) -> Result<Page> {
        let next = loop {
            let logged = self.log.as_ref().map_or(0, |log| log.rows_read);
            let rows = logged + self.old.rows_read + self.new.rows_read;
            if self.changes.len() >= limit || self.bytes >= PAGE_BYTES || rows >= MAX_ROWS {
                break Some(self.cursor.encode_to_vec());
            }
            if let Some(walk) = self.cursor.walks.pop() {
                self.step_walk(walk)?;
            } else if let Some(after) = self.cursor.link.take() {
                self.step_links(after)?;
            } else if !self.step_log()? {
                break None;
            }
        };
        let changes = self.changes;
        Ok(Page { changes, next })
    }

    /// Returns false at the end of the log.
    fn step_log(&mut self) -> Result<bool> {
        let Some(log) = &mut self.log else {
            return Ok(false);
        };
        match log.peek().cloned() {
            None => return Ok(false),
            Some(ChangeLogEntry::Name { directory, .. }) if directory.0 != self.cursor.touched => {
                self.cursor.touched = directory.0;
                self.compare_touched(directory.0)?;
            }
            Some(ChangeLogEntry::Name { directory, name }) => {
                log.advance()?;
                let id = directory.0;
                let place = Place { id, name };
                self.compare_logged(&place)?;
                self.cursor.set_logged(place);
            }
            Some(ChangeLogEntry::Inode(object)) => {
                log.advance()?;
                self.cursor.link = Some(Place::default());
                self.cursor.set_logged(Place::start_of(object.0));
            }
        }
        Ok(true)
    }

    fn compare_touched(&mut self, directory: u64) -> Result<()> {
        if let Some(place) = self.old.place_of(directory)?
            && let pair @ [Some(_), Some(_)] = self.lookup(&place)?
            && let Some(log) = &mut self.log
            && !log.contains(ChangeLogEntry::Name {
                directory: ObjectId(place.id),
                name: place.name.clone(),
            })?
        {
            self.compare(&place, pair)?;
        }
        Ok(())
    }

    fn compare_logged(&mut self, place: &Place) -> Result<()> {
        if !self.old.has_directory(place.id)?
            || (self.lists_removed_trees && !self.new.has_directory(place.id)?)
        {
            return Ok(());
        }
        let pair = self.lookup(place)?;
        if is_same_link(&pair) {
            return Ok(());
        }
        if let Some(id) = pair[1].as_ref().and_then(directory_id)
            && !self.old.has_directory(id)?
        {
            self.cursor.begin_walk(false, id);
        }
        if let Some(id) = pair[0].as_ref().and_then(directory_id)
            && self.lists_removed_trees
            && !self.new.has_directory(id)?
        {
            self.cursor.begin_walk(true, id);
        }
        self.compare(place, pair)
    }

    fn step_links(&mut self, after: Place) -> Result<()> {
        let Some(ChangeLogEntry::Inode(object)) = self.cursor.logged() else {
            return Err(cursor::invalid());
        };
        let Some(place) = self.old.next_link(object, after)? else {
            return Ok(());
        };
        let pair = self.lookup(&place)?;
        let is_unwalked = !self.lists_removed_trees && !self.new.has_directory(place.id)?;
        if is_same_link(&pair) || is_unwalked {
            self.compare(&place, pair)?;
        }
        self.cursor.link = Some(place);
        Ok(())
    }

    fn step_walk(&mut self, mut walk: Walk) -> Result<()> {
        let (tree, other) = match walk.is_old {
            true => (&mut self.old, &mut self.new),
            false => (&mut self.new, &mut self.old),
        };
        let id = walk.after.id;
        let Some((name, found)) = tree.next_child(&walk.after)? else {
            if id != walk.top {
                walk.after = tree.place_of(id)?.ok_or_else(cursor::invalid)?;
                self.cursor.walks.push(walk);
            }
            return Ok(());
        };
        let place = Place { id, name };
        walk.after = match directory_id(&found) {
            Some(id) if self.cursor.is_whole || !other.has_directory(id)? => Place::start_of(id),
            _ => place.clone(),
        };
        match (walk.is_old, other.lookup(&place)?) {
            (false, old) => self.compare(&place, [old, Some(found)])?,
            (true, None) => self.compare(&place, [Some(found), None])?,
            // The walk of the new tree finds it.
            (true, Some(_)) => {}
        }
        self.cursor.walks.push(walk);
        Ok(())
    }

    fn lookup(&mut self, place: &Place) -> Result<Pair> {
        Ok([self.old.lookup(place)?, self.new.lookup(place)?])
    }

    fn compare(&mut self, place: &Place, pair: Pair) -> Result<()> {
        let [old, new] = pair.map(|found| found.map(|found| found.row));
        match (&old, &new) {
            (None, None) => return Ok(()),
            (_, Some(new))
                if self.repeats_protected
                    && (new.object_version.is_some() || new.lock.is_some()) => {}
            (Some(old), Some(new)) if compared(old) == compared(new) => return Ok(()),
            _ => {}
        }
        let change = EntryChange {
            parent_id: place.id,
            name: place.name.clone().into(),
            old: old.map(|row| self.old.entry(place, row)).transpose()?,
            new: new.map(|row| self.new.entry(place, row)).transpose()?,
        };
        self.bytes += change.encoded_len();
        self.changes.push(change);
        Ok(())
    }
}

fn directory_id(found: &StoredInode) -> Option<u64> {
    namespace::is_dir(&found.row).then_some(found.row.object_id)
}

fn is_same_link(pair: &Pair) -> bool {
    matches!(pair, [Some(old), Some(new)] if unlink::is_shared(&old.slot) && old.slot == new.slot)
}

/// Clears the fields that reads, fences, compaction and conversion change without a log entry.
pub(super) fn compared(row: &InodeRow) -> InodeRow {
    InodeRow {
        update_id: 0,
        atime_ns: 0,
        extents: Vec::new(),
        extents_in_table: false,
        replication: None,
        content_stamp: None,
        attribute_stamp: None,
        ..row.clone()
    }
}
