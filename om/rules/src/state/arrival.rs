//! The arrival of a key: the time at which its content came under its name (docs/design/caching.md).
//!
//! S3 shows it as `Last-Modified`, and lifecycle rules count from it. Unlike the modification time, no client sets it.
//! After a clone or a restore, S3 can show an earlier *date*: the arrival in the snapshot.

use ozone_om_schema::{ChildKey, InodeArrival};
use ozone_proto::namespace::{DirRef, InodeRow};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::etag;
use crate::state::namespace::{self, key_path};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Records that the inode gets a name or new content. The caller must store `row`.
pub fn record(apply: &Apply<'_>, row: &mut InodeRow) {
    if !apply.is_mirror {
        // The versions of a burst run ahead of the clock.
        let version_ms = row.object_version.as_ref().map_or(0, |it| it.time_ms);
        row.arrival_ms = apply.command.now().wall_ms.max(version_ms);
        row.kept_date_ms = 0;
    }
}

/// Like [`record`], for a change of existing content. Drops the metadata that describes the old content, and all
/// metadata if the edit `empties` the file.
pub fn record_edit(apply: &Apply<'_>, row: &mut InodeRow, empties: bool) {
    record(apply, row);
    row.is_remnant = false;
    // The digest is bound to its data version.
    row.metadata
        .retain(|pair| pair.key == etag::KEY || !(empties || pair.describes_content()));
}

/// Returns the `kept_date_ms` for an inode that a command asks to have `date_ms`.
pub fn kept(apply: &Apply<'_>, date_ms: u64) -> u64 {
    match apply.command.layout.has(Feature::KeptDates) {
        true => date_ms,
        false => 0,
    }
}

/// Returns the modification time of an upload to `key`. That of a directory follows its entries.
pub fn uploaded_mtime_ns(apply: &Apply<'_>, key: &str, row: &InodeRow) -> u64 {
    let applies = apply.command.layout.has(Feature::UploadedTimes) && !key.ends_with('/');
    row.described_mtime_ns()
        .filter(|_| applies)
        .unwrap_or(apply.time_ns)
}

/// Drops the metadata that contradicts a new modification time. rclone would show the old time, and a copy would get it.
pub fn drop_other_mtime(apply: &Apply<'_>, row: &mut InodeRow) {
    if apply.command.layout.has(Feature::UploadedTimes)
        && !namespace::is_dir(row)
        && row
            .described_mtime_ns()
            .is_some_and(|it| it != row.mtime_ns)
    {
        row.metadata.retain(|pair| !pair.describes_content());
    }
}

/// Returns the arrival of an inode that a mirror has received. As in S3's replication, it is that of the source.
pub fn of_mirrored(apply: &Apply<'_>, source: &InodeRow) -> u64 {
    source.arrival_ms.min(apply.command.now().wall_ms)
}

/// Returns the latest arrival among the directories above `key`, or 0. Their move gives each key below a new name.
pub(crate) fn of_ancestors(rows: &impl Rows, root: &DirRef, key: &str) -> Result<u64> {
    latest_above(rows, root, key, |it| it.arrival_ms)
}

/// Like [`of_ancestors`], for their dates.
pub(crate) fn date_of_ancestors(rows: &impl Rows, root: &DirRef, key: &str) -> Result<u64> {
    latest_above(rows, root, key, |it| {
        kept_or(it.kept_date_ms, it.arrival_ms)
    })
}

fn latest_above(
    rows: &impl Rows,
    root: &DirRef,
    key: &str,
    time_ms: fn(&InodeArrival) -> u64,
) -> Result<u64> {
    let key = key_path::stored(rows, root, key);
    let mut path = key_path::split(root, &key)?;
    path.pop();
    let (mut dir, mut latest_ms) = (*root, 0);
    for name in path {
        let found: Option<InodeArrival> =
            tables::DIRECTORY.get_as(rows, &ChildKey::of(&dir, name))?;
        let Some(found) = found else { break };
        (dir.parent_id, latest_ms) = (found.id, latest_ms.max(time_ms(&found)));
    }
    Ok(latest_ms)
}

fn kept_or(kept_ms: u64, arrival_ms: u64) -> u64 {
    if kept_ms == 0 { arrival_ms } else { kept_ms }
}

/// Returns the date of the inode alone, in ms since the epoch.
pub(crate) fn date(row: &InodeRow) -> u64 {
    match kept_or(row.kept_date_ms, row.arrival_ms) {
        0 if !namespace::is_dir(row) => row.mtime_ns / 1_000_000,
        date_ms => date_ms,
    }
}

/// Returns the `kept_date_ms` of a copy that has the date of `row`. It is never 0, which means none.
pub fn date_to_keep(row: &InodeRow) -> u64 {
    date(row).max(1)
}

/// Returns the `Last-Modified` of a key, given the [date of its ancestors](date_of_ancestors). A directory has no content,
/// and also shows changes of its entries.
pub(crate) fn of_key(row: &InodeRow, ancestors_ms: u64) -> u64 {
    let date_ms = date(row).max(ancestors_ms);
    match namespace::is_dir(row) {
        true => date_ms.max(row.mtime_ns / 1_000_000),
        false => date_ms,
    }
}
