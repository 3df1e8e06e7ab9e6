//! The order in which a phase visits entries.
//!
//! A directory with the same id and path in both trees differs only in the entries that the reader of changes lists. Any
//! other pair of directories with one path is compared in full, in a frame of the cursor's stack.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use bytes::Bytes;
use ozone_proto::namespace::{EntryChange, QuotaMode};
use ozone_proto::restore::{RestoreCursor, RestoreEntry, RestoreFrame, RestorePhase, RestoreStep};

use super::{Planner, scope};
use crate::error::{Result, unless_refused};
use crate::state::namespace::{self, StoredInode, bucket_layout};
use crate::state::snapshots::changes::Comparison;

/// Changes or directory entries read at a time.
const PAGE: usize = 250;

/// Names with their inodes in the snapshot and in the live tree.
type Entries = BTreeMap<Vec<u8>, [Option<StoredInode>; 2]>;

#[derive(Default)]
pub(super) struct ReadAhead {
    /// The rest of the cursor's page, and the cursor of the next one.
    changes: Option<(VecDeque<EntryChange>, Option<Vec<u8>>)>,
    /// By depth in the stack.
    entries: HashMap<usize, Entries>,
}

impl Planner<'_> {
    /// Handles one entry, or reads one page of changes.
    pub(super) fn advance(&mut self) -> Result<()> {
        if let Some(staged) = self.cursor.staged.clone() {
            self.visit(&staged.entry.unwrap_or_default())?;
            // Without progress, the entry no longer needs the copy.
            self.cursor.staged.take_if(|it| it.offset == staged.offset);
            Ok(())
        } else if let Some(frame) = self.cursor.stack.last().cloned() {
            self.advance_frame(&frame)
        } else if self.start.is_some() && !std::mem::replace(&mut self.cursor.has_begun, true) {
            self.visit_top()
        } else {
            self.advance_changes()
        }
    }

    /// Drops the frames whose directories a client has deleted since the last command.
    pub(super) fn leave_deleted_directories(&mut self) -> Result<()> {
        let mut known = HashSet::new();
        while let Some(frame) = self.cursor.stack.last() {
            let dir = self.live_dir(frame.target);
            if unless_refused(namespace::check_reachable(&self.live, &dir, &mut known))?.is_some() {
                break;
            }
            let entry = RestoreEntry {
                source: frame.source,
                target: frame.target,
                name: Bytes::new(),
            };
            self.cursor.stack.pop();
            self.cursor.staged = None;
            if entry.source != 0 {
                self.skip(
                    &entry,
                    "it was deleted during the restore, or lies too deep",
                )?;
            }
        }
        Ok(())
    }

    fn visit(&mut self, entry: &RestoreEntry) -> Result<()> {
        self.compare(entry, self.wanted(entry)?, self.current(entry)?)
    }

    /// Visits the job's path, and creates the missing directories above it.
    fn visit_top(&mut self) -> Result<()> {
        let (job, root) = (self.job, self.job.target_root());
        if self.cursor.phase() == RestorePhase::Move {
            return Ok(());
        }
        let (mut source, mut target) = (root.bucket_id, root.bucket_id);
        self.compared.insert(target, source);
        if scope::is_key(&root, &job.path) {
            return self.visit(&RestoreEntry {
                source,
                target,
                name: job.path.clone(),
            });
        }
        let mut names = scope::names(&job.path)
            .filter(|_| !root.is_object_store())
            .peekable();
        while let Some(name) = names.next() {
            let entry = RestoreEntry {
                source,
                target,
                name: name.to_vec().into(),
            };
            if names.peek().is_none() {
                return self.visit(&entry);
            }
            let wanted = self.wanted(&entry)?.filter(|it| namespace::is_dir(&it.row));
            source = wanted.as_ref().map_or(0, |it| it.row.object_id);
            target = match (wanted, self.current(&entry)?) {
                (_, Some(current)) if namespace::is_dir(&current.row) => current.row.object_id,
                (Some(_), Some(_)) => {
                    return self.skip(&entry, "it is no directory now: restore this path instead");
                }
                (Some(wanted), None) if !self.only_shrinks() => {
                    self.create_directory(&entry, &wanted.row, None)?
                }
                _ => break,
            };
        }
        Ok(())
    }

    fn advance_frame(&mut self, frame: &RestoreFrame) -> Result<()> {
        let depth = self.cursor.stack.len() - 1;
        let mut entries = match self.read_ahead.entries.remove(&depth) {
            Some(entries) if !entries.is_empty() => entries,
            _ => self.read_entries(frame)?,
        };
        let Some((name, [wanted, current])) = entries.pop_first() else {
            self.cursor.stack.pop();
            return frame
                .removes
                .as_ref()
                .map_or(Ok(()), |entry| self.remove_emptied(entry, frame.target));
        };
        self.read_ahead.entries.insert(depth, entries);
        let entry = RestoreEntry {
            source: frame.source,
            target: frame.target,
            name: name.into(),
        };
        self.cursor.stack[depth].after = entry.name.clone();
        self.compare(&entry, wanted, current)
    }

    fn read_entries(&self, frame: &RestoreFrame) -> Result<Entries> {
        let mut entries = Entries::new();
        let sides = [
            (self.source, self.source_dir(frame.source)),
            (self.live, self.live_dir(frame.target)),
        ];
        for (side, (rows, dir)) in sides.into_iter().enumerate() {
            if dir.parent_id != 0 {
                for (name, found) in
                    bucket_layout::of(&dir).children(rows, &dir, &frame.after, PAGE)?
                {
                    entries.entry(name).or_default()[side] = Some(found);
                }
            }
        }
        // Later names may be missing from one side's page only.
        Ok(entries.into_iter().take(PAGE).collect())
    }

    fn advance_changes(&mut self) -> Result<()> {
        let (mut changes, next) = match self.read_ahead.changes.take() {
            Some(page) => page,
            None => self.read_changes()?,
        };
        match (changes.pop_front(), next) {
            (Some(change), next) => {
                self.read_ahead.changes = Some((changes, next));
                self.cursor.taken += 1;
                return self.visit_change(change);
            }
            (None, Some(next)) => (self.cursor.page, self.cursor.taken) = (next.into(), 0),
            (None, None) => self.cursor = RestoreCursor::at(self.next_phase()),
        }
        Ok(())
    }

    fn read_changes(&mut self) -> Result<(VecDeque<EntryChange>, Option<Vec<u8>>)> {
        let mut root = self.job.target_root();
        let Some(start) = self.start.filter(|_| !scope::is_key(&root, &self.job.path)) else {
            return Ok(Default::default());
        };
        if !root.is_object_store() {
            let top = scope::lookup(&self.source, root, &self.job.path)?.unwrap_or(0);
            if self.source_tree.path(top)?.is_none() {
                return Ok(Default::default());
            }
            // That saves the walks of new trees elsewhere.
            if self.job.compares_path_alone
                && scope::lookup(&start, root, &self.job.path)? == Some(top)
            {
                root.parent_id = top;
            }
        }
        let comparison = Comparison {
            log: self.live,
            from: Some(self.source),
            to: start,
            root,
            lists_removed_trees: false,
        };
        let page = comparison.page(&self.cursor.page, PAGE)?;
        let rest = page.changes.into_iter().skip(self.cursor.taken as usize);
        Ok((rest.collect(), page.next))
    }

    fn visit_change(&mut self, change: EntryChange) -> Result<()> {
        if self.cursor.phase() == RestorePhase::Move {
            let [old, new] = [change.old, change.new].map(|it| it?.row.map(|row| row.object_id));
            return new
                .filter(|_| new != old)
                .map_or(Ok(()), |id| self.move_back(id));
        }
        let id = change.parent_id;
        let Some(path) = self.source_tree.path(id)? else {
            return Ok(());
        };
        let is_in_scope = match self.job.target_root().is_object_store() {
            true => scope::contains(&self.job.path, &change.name),
            false => scope::contains(&self.job.path, &path),
        };
        if !is_in_scope {
            return Ok(());
        }
        let entry = RestoreEntry {
            source: id,
            target: id,
            name: change.name,
        };
        if self.live_tree.path(id)? == Some(path)
            || (self.preview.is_some() && self.movable(id)?.is_some())
        {
            self.visit(&entry)?;
        } else if self.began_in_place(id)? {
            self.skip(
                &entry,
                "its directory was moved or deleted during the restore: restore again",
            )?;
        }
        Ok(())
    }

    fn next_phase(&self) -> RestorePhase {
        let accounting = self.bucket.accounting.as_ref();
        let has_quota = accounting.is_some_and(|it| it.mode() != QuotaMode::Unlimited)
            || self.steps.iter().any(RestoreStep::sets_quota);
        match self.cursor.phase() {
            RestorePhase::Move if has_quota => RestorePhase::Shrink,
            RestorePhase::Move | RestorePhase::Shrink => RestorePhase::Compare,
            RestorePhase::Compare | RestorePhase::Finish => RestorePhase::Finish,
        }
    }
}
