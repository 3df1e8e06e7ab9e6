//! The arrival of a key: the time at which its content came under its name (docs/adr/0070).
//!
//! S3 shows it as `Last-Modified`, and lifecycle rules count from it. Unlike the modification time, no client sets it.

use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_tables::{ChildKey, InodeArrival};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::etag;
use crate::state::namespace::{self, key_path};
use crate::store::rows::Rows;
use crate::tables;

/// Records that the inode gets a name or new content. The caller must store `row`.
pub(crate) fn record(apply: &Apply<'_>, row: &mut InodeRow) {
    if !apply.is_mirror {
        // The versions of a burst run ahead of the clock.
        let version_ms = row.object_version.as_ref().map_or(0, |it| it.time_ms);
        row.arrival_ms = apply.command.now().wall_ms.max(version_ms);
    }
}

/// Like [`record`], for a change of existing content. Drops the metadata that describes the old content, and all
/// metadata if the edit `empties` the file.
pub(crate) fn record_edit(apply: &Apply<'_>, row: &mut InodeRow, empties: bool) {
    record(apply, row);
    // The digest is bound to its data version.
    row.metadata
        .retain(|pair| pair.key == etag::KEY || !(empties || pair.describes_content()));
}

/// Returns the arrival of an inode that a mirror has received. As in S3's replication, it is that of the source.
pub(crate) fn of_mirrored(apply: &Apply<'_>, source: &InodeRow) -> u64 {
    source.arrival_ms.min(apply.command.now().wall_ms)
}

/// Returns the latest arrival among the directories above `key`, or 0. Their move gives each key below a new name.
pub(crate) fn of_ancestors(rows: &impl Rows, root: &DirRef, key: &str) -> Result<u64> {
    let mut path = key_path::split(root, key)?;
    path.pop();
    let (mut dir, mut latest_ms) = (*root, 0);
    for name in path {
        let found = tables::DIRECTORY.get_as(rows, &ChildKey::of(&dir, name))?;
        let Some(InodeArrival { id, arrival_ms }) = found else {
            break;
        };
        (dir.parent_id, latest_ms) = (id, latest_ms.max(arrival_ms));
    }
    Ok(latest_ms)
}

/// Returns the `Last-Modified` of a key, given the arrival [of its ancestors](of_ancestors). A directory has no content,
/// and also shows changes of its entries.
pub(crate) fn of_key(row: &InodeRow, ancestors_ms: u64) -> u64 {
    let own_ms = match row.arrival_ms == 0 || namespace::is_dir(row) {
        true => row.mtime_ns / 1_000_000,
        false => row.arrival_ms,
    };
    own_ms.max(row.arrival_ms).max(ancestors_ms)
}
