//! The rows of a checkpoint that belong to its snapshot.

use std::collections::BTreeSet;

use ozone_kv::{Db, EncodeKey, ExtractError, KeyRange, RowSource, Selection, TableSpec, key_after};
use ozone_model::prefixes::{ancestors, number_of};
use ozone_om_schema::{BucketIdKey, BucketKey, InodeId, RulesKey, VolumeIdKey, VolumeKey};
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::namespace::SnapshotRow;

use crate::tables;

/// Rows read at a time.
const PAGE: usize = 1000;
/// Bounds the memory of [`IdRanges`].
const MAX_RANGES: usize = 100_000;

/// The keys of a bucket in one table.
#[derive(Clone, Copy)]
enum Scope {
    Rules,
    Volume,
    VolumeId,
    Bucket,
    BucketId,
    /// `/<volumeId>/<bucketId>/…`
    BelowIds,
    /// `/<volume>/<bucket>/…`
    BelowNames,
    /// Keys that begin with a [`FileId`](ozone_om_schema::FileId).
    Files,
    /// Keys that begin with an object id or the number of a prefix, and end with the bucket id.
    Locations,
}

const TABLES: [(TableSpec, Scope); 16] = [
    (tables::META, Scope::Rules),
    (tables::VOLUME.spec(), Scope::Volume),
    (tables::VOLUME_ID.spec(), Scope::VolumeId),
    (tables::BUCKET.spec(), Scope::Bucket),
    (tables::BUCKET_ID.spec(), Scope::BucketId),
    (tables::DIRECTORY.spec(), Scope::BelowIds),
    (tables::DIRECTORY_ID.spec(), Scope::BelowIds),
    (tables::FILE.spec(), Scope::BelowIds),
    (tables::INODE.spec(), Scope::BelowIds),
    (tables::ORPHAN.spec(), Scope::BelowIds),
    (tables::KEY.spec(), Scope::BelowNames),
    (tables::MULTIPART_INFO.spec(), Scope::BelowNames),
    (tables::LINK.spec(), Scope::Files),
    (tables::EXTENT.spec(), Scope::Files),
    (tables::INLINE.spec(), Scope::Files),
    (tables::LOCATION.spec(), Scope::Locations),
];

/// The tables that a snapshot can read.
pub(super) fn specs() -> [TableSpec; TABLES.len()] {
    TABLES.map(|(table, _)| table)
}

/// Selects the rows of `snapshot` in its checkpoint `db`.
pub(super) fn select(
    db: &Db,
    snapshot: &SnapshotRow,
    pace: &mut dyn FnMut(u64) -> bool,
) -> Result<Vec<Selection>, ExtractError> {
    let (volume, bucket) = (VolumeId(snapshot.volume_id), BucketId(snapshot.bucket_id));
    let ids = BucketIdKey { volume, bucket };
    let names = BucketKey::new(&snapshot.volume, &snapshot.bucket);
    let (below_ids, below_names) = (ids.entries(), names.objects(b""));
    let mut objects = IdRanges::default();
    for (table, prefix) in [
        (tables::DIRECTORY.spec(), below_ids.prefix()),
        (tables::FILE.spec(), below_ids.prefix()),
        (tables::INODE.spec(), below_ids.prefix()),
        (tables::KEY.spec(), below_names.prefix()),
    ] {
        let mut page = db.scan_raw(table, prefix, None, PAGE)?;
        while let Some((last, _)) = page.last() {
            for (key, row) in &page {
                if table == tables::KEY.spec() {
                    for (_, id) in ancestors(bucket.0, &key[prefix.len()..]).skip(1) {
                        objects.insert(number_of(id));
                    }
                }
                objects.insert(tables::INODE.decode_value_as::<InodeId>(row)?.id);
            }
            if !pace(page.iter().map(|(_, row)| row.len() as u64).sum()) {
                return Err(ExtractError::Stopped);
            }
            page = db.scan_raw(table, prefix, Some(last.as_slice()), PAGE)?;
        }
    }
    let only = |key: Vec<u8>| vec![KeyRange::between(key.clone(), key_after(&key))];
    let selections = TABLES.map(|(table, scope)| Selection {
        table,
        ranges: match scope {
            Scope::Rules => only(RulesKey(bucket).encode()),
            Scope::Volume => only(VolumeKey::new(&snapshot.volume).encode()),
            Scope::VolumeId => only(VolumeIdKey(volume).encode()),
            Scope::Bucket => only(names.encode()),
            Scope::BucketId => only(ids.encode()),
            Scope::BelowIds => vec![KeyRange::prefix(below_ids.prefix())],
            Scope::BelowNames => vec![KeyRange::prefix(below_names.prefix())],
            Scope::Files => vec![KeyRange::prefix(&bucket.0.to_be_bytes())],
            Scope::Locations => objects.keys(),
        },
        suffix: match scope {
            Scope::Locations => bucket.0.to_be_bytes().to_vec(),
            _ => Vec::new(),
        },
    });
    Ok(selections.into())
}

/// A superset of some object ids, which spares a small bucket the scan of all locations.
#[derive(Default)]
struct IdRanges {
    /// The ids without their lowest `shift` bits.
    prefixes: BTreeSet<u64>,
    shift: u32,
}

impl IdRanges {
    fn insert(&mut self, id: u64) {
        self.prefixes.insert(id >> self.shift);
        while self.prefixes.len() > MAX_RANGES {
            self.prefixes = self.prefixes.iter().map(|prefix| prefix >> 8).collect();
            self.shift += 8;
        }
    }

    /// Returns the ranges of the keys that begin with the ids.
    fn keys(&self) -> Vec<KeyRange> {
        let range =
            |prefix: &u64| KeyRange::prefix(&prefix.to_be_bytes()[self.shift as usize / 8..]);
        self.prefixes.iter().map(range).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_number_of_ranges_covers_any_number_of_ids() {
        let all = (0..MAX_RANGES as u64 * 3 / 2).map(|n| n * 37);
        let mut ids = IdRanges::default();
        all.clone().for_each(|id| ids.insert(id));
        let ranges = ids.keys();
        assert!(ranges.len() <= MAX_RANGES);
        for key in all.map(|id| [id.to_be_bytes(), [0xff; 8]].concat()) {
            assert!(ranges[ranges.partition_point(|it| it.low <= key) - 1].contains(&key));
        }
    }
}
