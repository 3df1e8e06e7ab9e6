//! Sets and releases object locks at a target. The OM keeps those that the source could not have released (docs/design/snapshots.md).

use bytes::Bytes;
use futures::TryStreamExt;
use ozone_client::proto::{InodeLock, InodeRow, ObjectVersion, PlacedEntry, TreeEntry};

use super::writer::Writer;
use crate::error::Result;
use crate::source::Round;

/// Returns the fields by which the target recognizes a file or a version. They share no memory with a page.
pub(super) fn identity(row: &InodeRow) -> InodeRow {
    let version = row.object_version.as_deref().map(|it| ObjectVersion {
        key: Bytes::new(),
        ..it.clone()
    });
    InodeRow {
        object_id: row.public_id(),
        size: row.size,
        mtime_ns: row.mtime_ns,
        ctime_ns: row.ctime_ns,
        btime_ns: row.btime_ns,
        arrival_ms: row.arrival_ms,
        object_version: version.map(Box::new),
        lock: row.lock.clone(),
        ..Default::default()
    }
}

/// Returns the request for the lock of `row`, if it has one.
pub(super) fn of(path: &[u8], row: &InodeRow) -> Option<PlacedEntry> {
    (row.object_lock() != InodeLock::default()).then(|| PlacedEntry {
        path: Bytes::copy_from_slice(path),
        row: Some(identity(row)),
        ..Default::default()
    })
}

/// Returns the request that releases the lock of `row`, if it has one.
pub(super) fn release(path: &[u8], row: &InodeRow) -> Option<PlacedEntry> {
    let mut entry = of(path, row)?;
    entry.row.as_mut()?.lock = Some(Box::default());
    Some(entry)
}

pub(super) async fn send(writer: &Writer, locks: Vec<PlacedEntry>) -> Result<()> {
    writer
        .call_for(locks, |it| &it.path, |it| &mut it.locked)
        .await
}

/// Releases the files of a filesystem whose changes prove that the source has released them. Their old paths must be valid.
pub(super) async fn release_changed(round: &Round<'_>, writer: &Writer) -> Result<()> {
    let mut pages = round.changes();
    while let Some(page) = pages.try_next().await? {
        let released = Vec::from_iter(page.into_iter().filter_map(|change| {
            let old = change.old?;
            let stays = change.new.is_some_and(|new| stays_locked(&old, &new));
            release(&old.path, old.row.as_ref().filter(|_| !stays)?)
        }));
        send(writer, released).await?;
    }
    Ok(())
}

fn stays_locked(old: &TreeEntry, new: &TreeEntry) -> bool {
    let fixed = |it: &InodeRow| {
        (
            it.object_id,
            it.data_version,
            it.size,
            it.mtime_ns,
            it.nlink,
        )
    };
    old.path == new.path
        && old
            .row
            .as_ref()
            .zip(new.row.as_ref())
            .is_some_and(|(old, new)| {
                fixed(old) == fixed(new)
                    && old.metadata == new.metadata
                    && new.object_lock() != InodeLock::default()
            })
}
