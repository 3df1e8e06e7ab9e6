//! Orders the changes of a round so that each path is valid when the target gets it.
//!
//! Old paths are staged first: files, and then directories from the deepest up. New paths follow in the opposite order.
//! Memory holds the changed directories, a reference to each staged file, and the ids of the new ones.
//!
//! A replaced file keeps its name until the draft of its successor is complete, unless it moves to another name.
//! The marker of a directory in an object store protects the keys below it, so it arrives before them, and goes after them.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use ozone_client::acl;
use ozone_client::proto::{EntryChange, InodeKind, InodeRow, PlacedEntry, StagedEntry, TreeEntry};

use super::writer::Writer;
use crate::error::Result;
use crate::source::{Base, Entry, Round, detached, is_successor, row_of};

/// A replacement of a larger file may share most of its blocks, so the target patches its copy.
const PATCHED_SIZE: u64 = 4 << 20;

/// The result of the first pass over the changes.
#[derive(Default)]
pub(super) struct Plan {
    /// Whether the target may alter a file that the source has replaced. It must not alter a version.
    patches: bool,
    directories: Vec<TreeEntry>,
    /// The directories that get their whole rights only after the data.
    openings: Vec<PlacedEntry>,
    staged: HashMap<u64, Base>,
    markers: Vec<(TreeEntry, Option<Base>)>,
    removed_markers: Vec<StagedEntry>,
}

impl Plan {
    /// Also stages the old paths with `writer`. That is `None` once the target may have new paths.
    pub(super) async fn make(
        round: &Round<'_>,
        writer: Option<&Writer>,
        patches: bool,
    ) -> Result<Self> {
        let (mut plan, mut directories) = (
            Self {
                patches,
                ..Self::default()
            },
            Vec::new(),
        );
        let mut pages = round.changes();
        let (mut replaced, mut named) = (Vec::new(), HashSet::new());
        let has_drafts = writer.is_some();
        while let Some(page) = pages.try_next().await? {
            round
                .meter
                .count_removed(page.iter().filter(|it| it.new.is_none()).count() as u64);
            let mut files = Vec::new();
            for mut change in page {
                plan.openings.extend(defer_grants(&mut change));
                let [old_id, new_id] =
                    [&change.old, &change.new].map(|it| Some(row_of(it.as_ref())?.object_id));
                named.extend(new_id.filter(|_| old_id != new_id));
                match change.old.as_ref().zip(plan.staging(round, &change)) {
                    Some((old, staged)) if is_directory(old) => directories.push(staged),
                    Some((old, staged)) if is_marker(old) => {
                        plan.removed_markers
                            .extend(change.new.is_none().then_some(staged));
                    }
                    Some((old, staged)) => {
                        let base = Base::of(old).filter(|_| !round.is_stale(staged.source_id));
                        plan.staged
                            .extend(base.map(|base| (staged.source_id, base)));
                        match replacement(&change).filter(|_| has_drafts && !staged.keeps_name) {
                            Some(successor) => replaced.push((staged, successor)),
                            None => files.push(staged),
                        }
                    }
                    None => {}
                }
                if let Some(marker) = change.new.as_ref().filter(|it| is_marker(it)) {
                    let old = change
                        .old
                        .as_ref()
                        .filter(|_| plan.keeps_inode(round, &change));
                    plan.markers
                        .push((detached(marker)?, old.and_then(Base::of)));
                }
                plan.directories.extend(change.new.filter(is_directory));
            }
            if let Some(writer) = writer {
                writer.stage(files).await?;
            }
        }
        replaced.retain(|(old, successor)| {
            old.source_id != *successor
                && (named.contains(&old.source_id) || plan.staged.contains_key(successor))
        });
        let moved = replaced.into_iter().map(|(old, _)| old).collect();
        plan.close_moved(&directories);
        directories.sort_by_key(|it| Reverse(it.path.len()));
        if let Some(writer) = writer {
            writer.stage(moved).await?;
            writer.stage(directories).await?;
        }
        plan.directories.sort_by_key(|it| it.path.len());
        plan.markers.sort_by_key(|it| it.0.path.len());
        plan.removed_markers
            .sort_by_key(|it| Reverse(it.path.len()));
        Ok(plan)
    }

    /// Closes the directories that move, because they take the old state of their entries to a path with other rights.
    fn close_moved(&mut self, staged: &[StagedEntry]) {
        let moved: HashSet<_> = staged.iter().map(|it| it.source_id).collect();
        let deferred: HashSet<_> = self.openings.iter().map(|it| it.path.clone()).collect();
        for entry in &mut self.directories {
            if let Some(row) = entry
                .row
                .as_mut()
                .filter(|it| moved.contains(&it.object_id))
            {
                if !deferred.contains(&entry.path) {
                    self.openings.push(opening(&entry.path, row.clone()));
                }
                row.set_closed(true);
                row.mode = 0;
                row.acls.clear();
                row.xattrs.retain(|it| it.name != acl::ACCESS);
            }
        }
    }

    /// Returns the requests that must follow the data of the [`entries`](Self::entries).
    pub(super) fn take_openings(&mut self) -> Vec<PlacedEntry> {
        std::mem::take(&mut self.openings)
    }

    /// Returns the markers to stage after the data.
    pub(super) fn take_removed_markers(&mut self) -> Vec<StagedEntry> {
        std::mem::take(&mut self.removed_markers)
    }

    /// Returns the paths of the directories that protect their entries less after the round.
    pub(super) fn opened(&self) -> Vec<Bytes> {
        let removed = self.removed_markers.iter().map(|it| it.path.clone());
        removed
            .chain(self.openings.iter().map(|it| it.path.clone()))
            .collect()
    }

    /// Returns the new and changed entries.
    pub(super) fn entries<'a>(mut self, round: &'a Round<'_>) -> BoxStream<'a, Result<Entry>> {
        let directories = stream::iter(std::mem::take(&mut self.directories))
            .flat_map(move |entry| stream::iter(round.entries(vec![(entry, None)])));
        let markers = stream::iter(std::mem::take(&mut self.markers))
            .flat_map(move |marker| stream::iter(round.entries(vec![marker])));
        let files = round.selected(move |mut change| {
            defer_grants(&mut change);
            let base = match self.keeps_inode(round, &change) {
                true => change.old.as_ref().and_then(Base::of),
                false => self
                    .staged
                    .get(&row_of(change.new.as_ref())?.object_id)
                    .cloned(),
            };
            Some((change.new.filter(|it| !guards_entries(it))?, base))
        });
        directories.chain(markers).map(Ok).chain(files).boxed()
    }

    fn staging(&self, round: &Round<'_>, change: &EntryChange) -> Option<StagedEntry> {
        let (old, keeps_name) = (change.old.as_ref()?, self.keeps_inode(round, change));
        let has_links =
            !is_directory(old) && row_of(change.new.as_ref()).is_some_and(|it| it.nlink > 1);
        let source_id = old.row.as_ref()?.object_id;
        (has_links || !keeps_name).then(|| StagedEntry {
            path: old.path.to_vec().into(),
            source_id,
            keeps_name,
        })
    }

    /// Whether the name keeps its inode at the target.
    fn keeps_inode(&self, round: &Round<'_>, change: &EntryChange) -> bool {
        let Some((old, new)) = row_of(change.old.as_ref()).zip(row_of(change.new.as_ref())) else {
            return false;
        };
        if old.kind() == InodeKind::File
            && (round.is_stale(old.object_id) || round.is_stale(new.object_id))
        {
            return false;
        }
        let is_patchable = |row: &InodeRow| {
            row.kind() == InodeKind::File && row.nlink == 1 && row.size > PATCHED_SIZE
        };
        old.object_id == new.object_id
            || (self.patches && is_successor(old, new) && is_patchable(old) && is_patchable(new))
    }
}

/// Limits a directory to the rights that it has in both snapshots, and returns the request that grants the others.
///
/// Suppose that the owner closes `home/diary`, and then opens `home`. The target gets `home` first, and must not open it yet.
pub(super) fn defer_grants(change: &mut EntryChange) -> Option<PlacedEntry> {
    let old = row_of(change.old.as_ref().filter(|it| guards_entries(it)))?;
    let entry = change.new.as_mut().filter(|it| guards_entries(it))?;
    let row = entry.row.as_mut()?;
    let whole = row.clone();
    row.mode &= old.mode | !0o077;
    // Otherwise a marker from S3 would end the protection at once.
    row.kept |= old.kept && old.kind() == InodeKind::File;
    let posix_acl = |row: &InodeRow| row.xattrs.iter().find(|it| it.name == acl::ACCESS).cloned();
    if (row.gid, &row.acls) != (old.gid, &old.acls) || posix_acl(row) != posix_acl(old) {
        row.xattrs.retain(|it| it.name != acl::ACCESS);
        row.mode &= !0o077;
        row.acls.retain(|it| old.acls.contains(it));
    }
    (*row != whole).then(|| opening(&entry.path, whole))
}

fn opening(path: &[u8], row: InodeRow) -> PlacedEntry {
    PlacedEntry {
        path: path.to_vec().into(),
        row: Some(row),
        keeps_content: true,
        ..Default::default()
    }
}

/// Whether the entry is a directory, or the marker of one in an object store.
fn guards_entries(entry: &TreeEntry) -> bool {
    is_directory(entry) || is_marker(entry)
}

fn is_marker(entry: &TreeEntry) -> bool {
    entry.path.ends_with(b"/") && entry.row.as_ref().is_some_and(|it| it.size == 0)
}

/// Returns the object id of the new file, if the name has a file in both snapshots.
fn replacement(change: &EntryChange) -> Option<u64> {
    let (old, new) = row_of(change.old.as_ref()).zip(row_of(change.new.as_ref()))?;
    (old.kind() == InodeKind::File && new.kind() == InodeKind::File).then_some(new.object_id)
}

fn is_directory(entry: &TreeEntry) -> bool {
    entry
        .row
        .as_ref()
        .is_some_and(|it| it.kind() == InodeKind::Directory)
}
