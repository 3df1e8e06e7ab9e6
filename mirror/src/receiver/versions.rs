//! Orders the changes of a round for a target with versioning. Nothing is staged, because a version stays with its key.
//!
//! The OM sorts each new version into the history of its key, whose newest entry is the current one. Noncurrent versions
//! therefore follow the entries that cover them, or a deleted object would be readable until its marker arrives. Removals come
//! last, so that no reader sees an older version in between. There is one exception. Suppose that the source has removed the
//! delete marker of `report`. The target must do that first, or it would need a copy of the version below the marker.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use ozone_client::proto::{InodeRow, PlacedEntry, RemovedVersion, StagedEntry, TreeEntry};

use super::changes::defer_grants;
use super::locks;
use super::writer::Writer;
use crate::error::Result;
use crate::source::{Base, Entry, Round, row_of};

/// Whether `row` is a noncurrent version with content.
pub(super) fn is_covered(row: &InodeRow) -> bool {
    row.noncurrent_key().is_some() && !row.is_delete_marker()
}

/// Returns the new and changed entries that are `wanted`. The target asks for no data of a version that it has.
pub(super) fn entries<'a>(
    round: &'a Round<'_>,
    wanted: fn(&InodeRow) -> bool,
) -> BoxStream<'a, Result<Entry>> {
    round.selected(move |mut change| {
        defer_grants(&mut change);
        if !wanted(row_of(change.new.as_ref())?) {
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

/// The removals that follow the entries of a round.
pub(super) struct Removals {
    versions: Vec<RemovedVersion>,
    /// The keys that have no current version any more.
    vacated: HashSet<Bytes>,
    /// The new rights of the root, which must not apply to the removed versions.
    openings: Vec<PlacedEntry>,
}

impl Removals {
    /// Finds the removals, and carries out those that make an older version current. It is idempotent.
    pub(super) async fn begin(round: &Round<'_>, writer: &Writer) -> Result<Self> {
        // Otherwise the history is the target's own.
        let follows =
            round.record().has_versions && round.base.as_ref().is_some_and(|it| it.has_versions);
        let (mut gone, mut kept, mut current_ms) = (HashMap::new(), HashSet::new(), HashMap::new());
        let (mut pages, mut vacated) = (round.changes(), HashSet::new());
        let mut openings = Vec::new();
        while let Some(page) = pages.try_next().await? {
            for mut change in page {
                openings.extend(defer_grants(&mut change));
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
        remove(writer, early).await?;
        Ok(Self {
            versions,
            vacated,
            openings,
        })
    }

    /// A vacated key gets a delete marker only if it still has a current version.
    pub(super) async fn finish(self, writer: &Writer) -> Result<()> {
        remove(writer, self.versions).await?;
        let vacated = Vec::from_iter(self.vacated.into_iter().map(|path| StagedEntry {
            path,
            ..Default::default()
        }));
        writer.stage(vacated).await?;
        writer.open(self.openings).await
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
