//! Snapshot metadata: GetSnapshotInfo, ListSnapshot, and the `.snapshot` directory of a bucket.

use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_om_schema::SnapshotKey;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{DirRef, Inode, InodeKind, InodeRow, SnapshotRow};
use ozone_proto::om::{
    ListSnapshotRequest, ListSnapshotResponse, SnapshotInfo, SnapshotInfoRequest,
    SnapshotInfoResponse,
};

use crate::error::{Result, refuse};
use crate::state::content::conversion;
use crate::state::namespace::{self, Level, ROW_VERSION};
use crate::state::redundancy;
use crate::state::snapshots::{self, freed_space};
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of snapshots in one reply.
const MAX_PAGE: usize = 1000;

/// GetSnapshotInfo.
pub fn info(request: &SnapshotInfoRequest, rows: &impl Rows) -> Result<SnapshotInfoResponse> {
    let row = snapshots::find(
        rows,
        request.volume_name(),
        request.bucket_name(),
        request.snapshot_name(),
    )?;
    Ok(SnapshotInfoResponse {
        snapshot_info: Some(with_sizes(&row, rows)?),
    })
}

/// Adds the sizes that change after the snapshot. Mirrors and listings send these requests often, so they read no
/// checkpoint, and the exclusive sizes are lower bounds. MeasureSnapshot has the exact ones.
fn with_sizes(row: &SnapshotRow, rows: &impl Rows) -> Result<SnapshotInfo> {
    let freed = freed_space::in_whole_blocks(rows, row)?;
    Ok(SnapshotInfo {
        referenced_replicated_size: Some(replicated_size(row, rows)?),
        exclusive_size: Some(freed.bytes),
        exclusive_replicated_size: Some(freed.replicated_bytes),
        ..snapshots::info(row)
    })
}

/// Returns the bytes of the snapshot's files as a quota counts them. Their data follows a later change of the bucket's
/// redundancy, except to a single copy.
fn replicated_size(row: &SnapshotRow, rows: &impl Rows) -> Result<u64> {
    let change = conversion::of_bucket(rows, BucketId(row.bucket_id))?.change;
    let later = change
        .filter(|it| it.index > row.index)
        .and_then(|it| it.to);
    let [old, new] = [row.replication, later].map(redundancy::named);
    Ok(match (row.size, old, new) {
        (Some(size), Some(old), Some(new)) if new != Redundancy::ONE => {
            // The size includes holes, which take no space.
            new.stored_bytes(size.min(old.usable_bytes(row.referenced_bytes)))
        }
        _ => row.referenced_bytes,
    })
}

/// ListSnapshot: the snapshots of a bucket, sorted by name.
pub fn list(request: &ListSnapshotRequest, rows: &impl Rows) -> Result<ListSnapshotResponse> {
    let (volume, bucket) = (request.volume_name(), request.bucket_name());
    let real = namespace::bucket(rows, volume, bucket)?;
    let (volume, bucket) = (real.volume.as_str(), real.name.as_str());
    let limit = match request.max_list_result() as usize {
        0 => MAX_PAGE,
        requested => requested.min(MAX_PAGE),
    };
    let prefix = SnapshotKey::new(volume, bucket, request.prefix());
    let after = Some(request.prev_snapshot()).filter(|name| !name.is_empty());
    let after = after.map(|name| SnapshotKey::new(volume, bucket, name));
    let mut page =
        tables::SNAPSHOT_INFO.scan(rows, &Keys::starting_with(&prefix).after(&after), limit + 1)?;
    let more = page.len() > limit;
    page.truncate(limit);
    let snapshot_info = page
        .iter()
        .map(|(_, row)| with_sizes(row, rows))
        .collect::<Result<Vec<_>>>()?;
    let last_snapshot = match more {
        true => snapshot_info.last().and_then(|last| last.name.clone()),
        false => None,
    };
    Ok(ListSnapshotResponse {
        snapshot_info,
        last_snapshot,
    })
}

/// Returns the volume and bucket name of a `.snapshot` directory.
fn names_of(dir: &DirRef, rows: &impl Rows) -> Result<(String, String)> {
    let Level::Bucket { volume, bucket, .. } = namespace::level(dir) else {
        return Err(refuse::invalid("only buckets have snapshots"));
    };
    let row = namespace::bucket_by_id(rows, volume, bucket)?
        .ok_or_else(|| refuse::no_directory(bucket.0))?;
    Ok((row.volume, row.name))
}

/// Looks up a name in `.snapshot`.
pub fn child(dir: &DirRef, name: &[u8], rows: &impl Rows) -> Result<Option<Inode>> {
    let (volume, bucket) = names_of(dir, rows)?;
    let Ok(name) = std::str::from_utf8(name) else {
        return Ok(None);
    };
    let key = SnapshotKey::new(&volume, &bucket, name);
    let row = tables::SNAPSHOT_INFO.get(rows, &key)?;
    Ok(row.map(|row| root(dir, row)))
}

/// Returns up to `limit` entries of `.snapshot` after the name `after`, sorted by name.
pub fn children(dir: &DirRef, after: &[u8], limit: usize, rows: &impl Rows) -> Result<Vec<Inode>> {
    let (volume, bucket) = names_of(dir, rows)?;
    let prefix = SnapshotKey::new(&volume, &bucket, "");
    let page =
        tables::SNAPSHOT_INFO.scan(rows, &Keys::starting_with(&prefix).after_name(after), limit)?;
    Ok(page.into_iter().map(|(_, row)| root(dir, row)).collect())
}

/// Returns the inode of `.snapshot` itself. It has the bucket's read and search permissions.
pub fn directory(dir: &DirRef, rows: &impl Rows) -> Result<InodeRow> {
    let Level::Bucket { volume, bucket, .. } = namespace::level(dir) else {
        return Err(refuse::invalid("only buckets have snapshots"));
    };
    let bucket = namespace::bucket_by_id(rows, volume, bucket)?
        .ok_or_else(|| refuse::no_directory(bucket.0))?;
    let inode = bucket.inode.unwrap_or_default();
    Ok(InodeRow {
        version: ROW_VERSION,
        kind: InodeKind::Directory.into(),
        mode: inode.mode & 0o555,
        nlink: 2,
        ..inode
    })
}

/// Returns the root of a snapshot: the bucket's inode at the time of the snapshot.
fn root(dir: &DirRef, snapshot: SnapshotRow) -> Inode {
    let row = snapshot.inode.unwrap_or_default();
    Inode {
        snapshot: snapshot.index,
        ..namespace::inode(dir, snapshot.name.as_bytes(), row)
    }
}
