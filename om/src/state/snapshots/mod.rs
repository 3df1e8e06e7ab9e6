//! Snapshots of buckets. One command creates a snapshot, as a hard-linked checkpoint of the whole database.
//!
//! The log index of that command identifies the snapshot, which contains the effects of all earlier commands. The live
//! database tracks the blocks that only snapshots still reference ([`crate::state::content::block_refs`]), and the changes since each
//! snapshot ([`change_log`]).

pub mod change_log;
pub mod diff;
pub(crate) mod reads;
pub mod span;

use ozone_common::names;
use ozone_proto::namespace::SnapshotRow;
use ozone_proto::om::{SnapshotInfo, SnapshotStatusProto, Status};

use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::store::checkpoints::id;
use crate::store::rows::Rows;
use crate::tables;

/// The snapshot configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Whether snapshots may be created.
    pub enabled: bool,
    /// Maximum number of snapshots in the cluster.
    pub limit: u64,
    pub rename_allowed: bool,
    /// Maximum number of diff entries in one reply.
    pub diff_page: usize,
    /// The time after which clients should ask for the report of a running diff.
    pub diff_wait_ms: i64,
}

/// Name of the directory in a bucket's root that shows its snapshots.
pub const DIRECTORY: &str = ".snapshot";
/// `DirRef.snapshot` of [`DIRECTORY`].
pub const LIST: u64 = u64::MAX;

/// Key in [`tables::SNAPSHOT_INFO`].
pub fn info_key(volume: &str, bucket: &str, name: &str) -> Vec<u8> {
    format!("/{volume}/{bucket}/{name}").into_bytes()
}

/// Key in [`tables::SNAPSHOT`].
pub fn index_key(bucket: u64, index: u64) -> Vec<u8> {
    tables::number_key(&[bucket, u64::MAX - index])
}

/// Looks up a snapshot by name, following bucket links. Fails with `FILE_NOT_FOUND`.
pub fn find(rows: &impl Rows, volume: &str, bucket: &str, name: &str) -> Result<SnapshotRow> {
    let found = rows.get(tables::SNAPSHOT_INFO, &info_key(volume, bucket, name))?;
    if let Some(row) = found {
        return Ok(row);
    }
    let real = namespace::bucket(rows, volume, bucket)?;
    if (real.volume.as_str(), real.name.as_str()) != (volume, bucket) {
        return find(rows, &real.volume, &real.name, name);
    }
    Err(no_such(&format!("{volume}/{bucket}/{DIRECTORY}/{name}")))
}

fn no_such(path: &str) -> OmError {
    let message = format!("Snapshot '{path}' is not found.");
    OmError::refused(Status::FileNotFound, message)
}

/// Looks up a snapshot by bucket id and index. Fails with `FILE_NOT_FOUND`.
pub fn at(rows: &impl Rows, bucket: u64, index: u64) -> Result<SnapshotRow> {
    let key = rows.get_raw(tables::SNAPSHOT, &index_key(bucket, index))?;
    let row = match key {
        Some(key) => rows.get(tables::SNAPSHOT_INFO, &key)?,
        None => None,
    };
    row.ok_or_else(|| no_such(&index.to_string()))
}

/// Returns the index of the bucket's newest snapshot before the log index `index`.
pub fn newest_before(rows: &impl Rows, bucket: u64, index: u64) -> Result<Option<u64>> {
    let prefix = tables::number_key(&[bucket]);
    let after = index_key(bucket, index);
    let found = rows.scan(tables::SNAPSHOT, &prefix, Some(&after), 1)?;
    Ok(found.first().and_then(|(key, _)| index_of(key)))
}

/// Returns the index of the bucket's oldest snapshot after the log index `index`. Scans all snapshots of the bucket.
pub fn oldest_after(rows: &impl Rows, bucket: u64, index: u64) -> Result<Option<u64>> {
    let prefix = tables::number_key(&[bucket]);
    let found = rows.scan(tables::SNAPSHOT, &prefix, None, usize::MAX)?;
    let newer = found.iter().filter_map(|(key, _)| index_of(key));
    Ok(newer.take_while(|newer| *newer > index).last())
}

fn index_of(key: &[u8]) -> Option<u64> {
    tables::parse_number_key::<2>(key).map(|[_, newest_first]| u64::MAX - newest_first)
}

/// Returns the number of snapshots in all buckets. Counts the rows if the database has no counter yet.
pub fn count(rows: &impl Rows) -> Result<u64> {
    match rows.get_raw(tables::META, tables::SNAPSHOTS_KEY)? {
        Some(number) => number
            .try_into()
            .map(u64::from_be_bytes)
            .map_err(|_| OmError::Storage("metaTable: bad number of snapshots".into())),
        None => Ok(rows.scan(tables::SNAPSHOT, &[], None, usize::MAX)?.len() as u64),
    }
}

/// Stores the number of snapshots.
pub fn set_count(apply: &mut Apply<'_>, count: u64) {
    let number = count.to_be_bytes().to_vec();
    apply.put_raw(tables::META, tables::SNAPSHOTS_KEY, number);
}

/// Whether the bucket has any snapshot.
pub fn any(rows: &impl Rows, bucket: u64) -> Result<bool> {
    rows.any(tables::SNAPSHOT, &tables::number_key(&[bucket]))
}

/// Refuses names that a snapshot cannot have.
pub fn check_name(name: &str) -> Result<()> {
    names::validate_snapshot_name(name).map_err(|error| {
        let message = format!("Invalid snapshot name: {name}: {error}");
        OmError::refused(Status::InvalidSnapshotError, message)
    })
}

/// Refuses a name that another snapshot of the bucket has.
pub fn check_free(rows: &impl Rows, key: &[u8], name: &str) -> Result<()> {
    if rows.get_raw(tables::SNAPSHOT_INFO, key)?.is_none() {
        return Ok(());
    }
    let message =
        format!("Snapshot {name} already exists: choose another name, or delete it first");
    Err(OmError::refused(Status::FileAlreadyExists, message))
}

/// Converts a row to the protocol message, with an exclusive size of 0.
pub fn info(row: &SnapshotRow) -> SnapshotInfo {
    let id = id(row);
    let (high, low) = id.as_u64_pair();
    let time = |ms: i64| u64::try_from(ms).unwrap_or(0);
    let status = match row.deleted_ms {
        0 => SnapshotStatusProto::SnapshotActive,
        _ => SnapshotStatusProto::SnapshotDeleted,
    };
    SnapshotInfo {
        snapshot_id: Some(ozone_proto::hdds::Uuid {
            most_sig_bits: high.cast_signed(),
            least_sig_bits: low.cast_signed(),
        }),
        name: Some(row.name.clone()),
        volume_name: Some(row.volume.clone()),
        bucket_name: Some(row.bucket.clone()),
        snapshot_status: Some(status.into()),
        creation_time: Some(time(row.created_ms)),
        deletion_time: Some(time(row.deleted_ms)).filter(|at| *at != 0),
        snapshot_path: Some(format!("{}/{}", row.volume, row.bucket)),
        checkpoint_dir: Some(format!("-{id}")),
        referenced_size: Some(row.referenced_bytes),
        referenced_replicated_size: Some(row.referenced_bytes),
        exclusive_size: Some(0),
        exclusive_replicated_size: Some(0),
    }
}
