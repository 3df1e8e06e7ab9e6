//! Orders the changes of a round for a target with versioning. Nothing is staged, because a version stays with its key.
//!
//! The OM sorts each new version into the history of its key, whose newest entry is the current one. Noncurrent versions
//! therefore follow the entries that cover them, or a deleted object would be readable until its marker arrives. Removals come
//! last, so that no reader sees an older version in between. There is one exception. Suppose that the source has removed the
//! delete marker of `report`. The target must do that first, or it would need a copy of the version below the marker.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use ozone_client::proto::{
    EntryChange, InodeRow, PlacedEntry, RemovedVersion, StagedEntry, TreeEntry,
};

use super::changes::defer_grants;
use super::locks;
use super::writer::Writer;
use crate::error::Result;
use crate::source::{Base, Entry, Round, detached, make_noncurrent, row_of};

/// The order of the entries. The marker of a directory protects the keys below it, so it arrives before them, and goes after them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pass {
    Directories,
    /// Current versions and delete markers.
    Covers,
    DeletedDirectories,
    CoveredDirectories,
    Covered,
}

impl Pass {
    fn of(entry: Option<&TreeEntry>) -> Option<Self> {
        let (path, row) = (&entry?.path, row_of(entry)?);
        let key = row.noncurrent_key().unwrap_or(path);
        let is_directory = key.is_empty() || key.ends_with(b"/");
        Some(
            match (is_directory, row.is_delete_marker(), row.noncurrent_key()) {
                (true, true, _) => Self::DeletedDirectories,
                (true, false, None) => Self::Directories,
                (true, false, Some(_)) => Self::CoveredDirectories,
                (false, false, Some(_)) => Self::Covered,
                (false, ..) => Self::Covers,
            },
        )
    }
}

/// Returns the new and changed entries of one pass. The target asks for no data of a version that it has.
pub(super) fn entries<'a>(round: &'a Round<'_>, pass: Pass) -> BoxStream<'a, Result<Entry>> {
    round.selected(move |mut change| {
        defer_grants(&mut change);
        if Pass::of(change.new.as_ref())? != pass {
            return None;
        }
        let [old, new] = [&change.old, &change.new]
            .map(|it| row_of(it.as_ref()).map(|row| (row.object_id, row.version_id())));
        let base = change
            .old
            .as_ref()
            .filter(|_| old == new)
            .and_then(Base::of);
        Some((change.new?, base))
    })
}

/// Returns the object ids that the `damaged` versions have after the round.
///
/// If a mount edits or renames `report`, its id goes to the new version, and the old version gets another one.
pub(super) async fn later_ids(round: &Round<'_>, damaged: &HashSet<u64>) -> Result<Vec<u64>> {
    let (mut pages, mut versions, mut ids) = (round.changes(), HashSet::new(), Vec::new());
    while !damaged.is_empty()
        && let Some(page) = pages.try_next().await?
    {
        for change in page {
            if let Some((key, row)) = version_of(change.old.as_ref())
                && damaged.contains(&row.object_id)
            {
                versions.insert((key, row.version_id().to_string()));
            }
        }
    }
    let mut pages = round.changes();
    while !versions.is_empty()
        && let Some(page) = pages.try_next().await?
    {
        for change in page {
            if let Some((key, row)) = version_of(change.new.as_ref())
                && versions.remove(&(key, row.version_id().to_string()))
            {
                ids.push(row.object_id);
            }
        }
    }
    Ok(ids)
}

/// Returns the source's object id if a comparison has found other content in the same version. A version never changes, so
/// its copy is damaged.
pub(super) fn damaged_id(change: &EntryChange) -> Option<u64> {
    let (old, new) = row_of(change.old.as_ref()).zip(row_of(change.new.as_ref()))?;
    let is_same = old.object_version.is_some()
        && (old.object_id, old.version_id()) == (new.object_id, new.version_id());
    (is_same && old.data_version != new.data_version).then_some(new.object_id)
}

/// The removals that follow the entries of a round.
pub(super) struct Removals {
    versions: Vec<RemovedVersion>,
    /// The removals that make an older object current.
    uncovering: Vec<RemovedVersion>,
    /// The keys that have no current version any more.
    vacated: HashSet<Bytes>,
    /// The new rights of the root, which must not apply to the removed versions.
    openings: Vec<PlacedEntry>,
    /// The passes that have entries.
    pub(super) passes: Vec<Pass>,
}

impl Removals {
    /// Finds the removals, and carries out those that make an older marker of a directory current. It is idempotent.
    pub(super) async fn begin(round: &Round<'_>, writer: &Writer) -> Result<Self> {
        // Otherwise the history is the target's own.
        let follows =
            round.record().has_versions && round.base.as_ref().is_some_and(|it| it.has_versions);
        let (mut gone, mut kept, mut current_ms) = (HashMap::new(), HashSet::new(), HashMap::new());
        let (mut pages, mut vacated) = (round.changes(), HashSet::new());
        let (mut openings, mut passes, mut markers) = (Vec::new(), BTreeSet::new(), HashMap::new());
        while let Some(page) = pages.try_next().await? {
            for mut change in page {
                openings.extend(defer_grants(&mut change));
                passes.extend(Pass::of(change.new.as_ref()));
                if let Some((key, row)) = version_of(change.old.as_ref()) {
                    if change.new.is_none() && row.noncurrent_key().is_none() {
                        vacated.insert(key.clone());
                    }
                    if follows {
                        gone.insert((key, row.version_id().to_string()), locks::identity(row));
                    }
                }
                if let Some((key, row)) = version_of(change.new.as_ref().filter(|_| follows)) {
                    if row.noncurrent_key().is_none() {
                        current_ms.insert(key.clone(), row.version_time_ms());
                        if key.ends_with(b"/") {
                            markers.insert(key.clone(), detached(row)?);
                        }
                    }
                    kept.insert((key, row.version_id().to_string()));
                }
            }
        }
        gone.retain(|version, _| !kept.contains(version));
        let (mut early, mut versions) = (Vec::new(), Vec::new());
        let older = gone
            .keys()
            .filter(|(key, _)| !vacated.contains(key))
            .count();
        round.meter.count_removed((vacated.len() + older) as u64);
        for ((key, _), row) in gone {
            let is_early = current_ms
                .get(&key)
                .is_some_and(|it| *it < row.version_time_ms());
            let list = if is_early { &mut early } else { &mut versions };
            list.push(RemovedVersion {
                uncovers: is_early || vacated.contains(&key),
                key,
                row: Some(row),
            });
        }
        let (early, uncovering): (Vec<RemovedVersion>, Vec<_>) =
            early.into_iter().partition(|it| it.key.ends_with(b"/"));
        // An older marker can be more open, so it gets the limited rights while it is still covered.
        let limited = Vec::from_iter(
            early
                .iter()
                .filter_map(|it| markers.remove_entry(&it.key))
                .map(as_covered),
        );
        writer.open(limited).await?;
        remove(writer, early).await?;
        Ok(Self {
            uncovering,
            versions,
            vacated,
            openings,
            passes: Vec::from_iter(passes),
        })
    }

    /// Must precede each pass. An older object reappears only after the directories that protect it.
    pub(super) async fn prepare(&mut self, pass: Pass, writer: &Writer) -> Result<()> {
        if pass == Pass::Covers {
            remove(writer, std::mem::take(&mut self.uncovering)).await?;
        }
        Ok(())
    }

    /// Returns the paths of the directories that protect their keys less after the round.
    pub(super) fn opened(&self) -> Vec<Bytes> {
        let removed = self.vacated.iter().filter(|it| it.ends_with(b"/"));
        removed
            .chain(self.openings.iter().map(|it| &it.path))
            .cloned()
            .collect()
    }

    /// A vacated key gets a delete marker only if it still has a current version.
    pub(super) async fn finish(self, writer: &Writer) -> Result<()> {
        let (marker_versions, versions): (Vec<_>, Vec<_>) = self
            .versions
            .into_iter()
            .partition(|it| it.key.ends_with(b"/"));
        let (markers, keys): (Vec<_>, Vec<_>) = self
            .vacated
            .into_iter()
            .map(|path| StagedEntry {
                path,
                ..Default::default()
            })
            .partition(|it| it.path.ends_with(b"/"));
        remove(writer, versions).await?;
        writer.stage(keys).await?;
        remove(writer, marker_versions).await?;
        writer.stage(markers).await?;
        writer.open(self.openings).await
    }
}

/// Returns the request that gives a version the attributes of `row`, without making it current.
fn as_covered((key, mut row): (Bytes, InodeRow)) -> PlacedEntry {
    make_noncurrent(&mut row, &key);
    PlacedEntry {
        path: key,
        row: Some(row),
        keeps_content: true,
        ..Default::default()
    }
}

/// Returns the key and the row, unless the entry is the root.
fn version_of(entry: Option<&TreeEntry>) -> Option<(Bytes, &InodeRow)> {
    let (path, row) = (&entry?.path, row_of(entry)?);
    (!path.is_empty()).then(|| {
        (
            Bytes::copy_from_slice(row.noncurrent_key().unwrap_or(path)),
            row,
        )
    })
}

/// Removes the oldest first, so that none of them is uncovered.
async fn remove(writer: &Writer, mut versions: Vec<RemovedVersion>) -> Result<()> {
    versions.sort_by_key(|it| it.row.as_ref().map(InodeRow::version_time_ms));
    let locked = Vec::from_iter(
        versions
            .iter()
            .filter_map(|it| locks::release(&it.key, it.row.as_ref()?)),
    );
    locks::send(writer, locked).await?;
    writer
        .call_for(versions, |it| &it.key, |it| &mut it.removed)
        .await
}
