//! The part of a survey that concerns snapshots: the checkpoints to read, the extents to move, and the references to end.

use std::collections::{BTreeMap, BTreeSet};

use ozone_common::ids::BlockId;
use ozone_model::{DiskClass, Redundancy, StoragePolicy};
use ozone_om_schema::{BlockRefKey, FileId, NewestFirst, SnapshotBlockKey, SnapshotIndexKey};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{BlockRefRow, BlockRow, Extent, InodeRow, SnapshotReference};

use super::plan::Piece;
use crate::error::Result;
use crate::state::content::conversion;
use crate::state::redundancy;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of checkpoints that a survey reads for one reference.
pub(super) const MAX_CHECKPOINTS: usize = 64;
/// A block with more live extents, or more extents of snapshots, is not rewritten.
pub(super) const MAX_PIECES: usize = 65_536;
/// Maximum number of references that one command releases.
pub(super) const MAX_RELEASED: usize = 4096;

/// A snapshot, by its bucket and its index.
pub(super) type Snapshot = (BucketId, u64);

/// The use that snapshots make of one block.
#[derive(Default)]
pub(super) struct SnapshotUse {
    /// The references that snapshots have, each with its [deciding](deciding_snapshots) ones.
    references: Vec<(BlockRefKey, BlockRefRow, Vec<u64>)>,
    files: BTreeMap<FileId, FileUse>,
    /// The longest extent for each file, offset in the file and offset in the block.
    pieces: BTreeMap<(FileId, u64, u64), Piece>,
    /// Whether a file refers to the block only in snapshots.
    has_former_files: bool,
}

#[derive(Default)]
struct FileUse {
    is_live: bool,
    has_relocations: bool,
    /// The redundancy for its bytes in all snapshots, if it is not that of the block.
    wanted: Option<StoragePolicy>,
    /// The snapshots in which the file is known to have no extent in the block.
    unread_by: BTreeSet<u64>,
}

impl SnapshotUse {
    /// Adds the next reference to `block`, in the order of their keys.
    pub(super) fn add_reference(
        &mut self,
        rows: &impl Rows,
        block: &BlockRow,
        (key, reference): (BlockRefKey, BlockRefRow),
        deciding: Vec<u64>,
    ) -> Result<()> {
        let file = self.files.entry(key.file).or_default();
        // A move serves the file and its snapshots together, so the live file decides for all.
        if key.birth.is_none() {
            (file.is_live, file.wanted) = (true, redundancy::policy(reference.wanted));
        } else if !file.is_live && file.wanted.is_none() && !deciding.is_empty() {
            file.wanted = wanted_by_snapshots(rows, block, key.file, &reference)?;
        }
        file.wanted.take_if(|it| it.redundancy == Redundancy::ONE);
        file.has_relocations |= reference.snapshot != 0;
        if !deciding.is_empty() {
            self.has_former_files |= !file.is_live;
            self.references.push((key, reference, deciding));
        }
        Ok(())
    }

    /// Whether `block` has one copy, and a file refers to it only in snapshots. No live reference asks for that repair.
    pub(super) fn may_lack_copies(&self, block: &BlockRow) -> bool {
        is_single_copy(block) && self.has_former_files
    }

    /// Asks for the repair of a single copy if the `row` of a file in a snapshot promises more.
    pub(super) fn add_row(&mut self, block: &BlockRow, file: FileId, row: &InodeRow) {
        let file = self.files.entry(file).or_default();
        if is_single_copy(block) && !file.is_live && file.wanted.is_none() {
            file.wanted =
                redundancy::policy(row.replication).filter(|it| it.redundancy != Redundancy::ONE);
        }
    }

    pub(super) fn add_extent(&mut self, file: FileId, extent: &Extent) {
        if self.pieces.len() <= MAX_PIECES
            && let Some(piece) = Piece::of_snapshot(file, extent)
        {
            let place = (file, extent.file_offset, extent.source_offset());
            let known = self.pieces.entry(place).or_insert(piece);
            if piece.length > known.length {
                *known = piece;
            }
        }
    }

    /// Records that a file of the snapshot `index` has no extent in `block`. Returns false if no move explains that.
    pub(super) fn add_absence(&mut self, block: &BlockRow, file: FileId, index: u64) -> bool {
        let file = self.files.entry(file).or_default();
        file.unread_by.insert(index);
        file.has_relocations || block.moved > index
    }

    /// Returns the snapshots that determine the ranges that all snapshots need.
    pub(super) fn snapshots(&self) -> BTreeSet<Snapshot> {
        let mut all = BTreeSet::new();
        for (key, _, deciding) in &self.references {
            all.extend(deciding.iter().map(|index| (key.file.bucket, *index)));
        }
        all
    }

    /// Whether a rewrite can take all snapshots along. Relocations need the death of a reference, which old rows lack.
    pub(super) fn can_follow(&self) -> bool {
        let mut references = self.references.iter();
        self.pieces.len() <= MAX_PIECES
            && references.all(|(key, row, _)| key.birth.is_none() || row.death != 0)
    }

    pub(super) fn pieces(&self) -> impl Iterator<Item = Piece> {
        self.pieces.values().copied().map(|mut piece| {
            piece.wanted = self.files.get(&piece.file).and_then(|it| it.wanted);
            piece
        })
    }

    /// Removes and returns up to [`MAX_RELEASED`] references through which no snapshot reads.
    pub(super) fn take_unread(&mut self, rows: &impl Rows) -> Result<Vec<SnapshotReference>> {
        let mut unread = Vec::new();
        for (key, row, deciding) in std::mem::take(&mut self.references) {
            let unread_by = &self.files[&key.file].unread_by;
            if row.death != 0
                && unread.len() < MAX_RELEASED
                && deciding.iter().all(|it| unread_by.contains(it))
                && let Some(snapshot) = recorded_under(rows, &key, &row)?
            {
                unread.push(SnapshotReference {
                    bucket_id: key.file.bucket.0,
                    snapshot,
                    birth: row.birth,
                    object_id: key.file.object.0,
                });
            } else {
                self.references.push((key, row, deciding));
            }
        }
        Ok(unread)
    }
}

fn is_single_copy(block: &BlockRow) -> bool {
    redundancy::named(block.replication) == Some(Redundancy::ONE)
}

/// Returns the redundancy to which the bytes of a reference that only snapshots hold must be converted, if any.
fn wanted_by_snapshots(
    rows: &impl Rows,
    block: &BlockRow,
    file: FileId,
    reference: &BlockRefRow,
) -> Result<Option<StoragePolicy>> {
    let bucket = conversion::of_bucket(rows, file.bucket)?;
    // Live copies of these bytes may not be queued yet. The end of the assignment queues the block again.
    if bucket.conversion.is_some_and(|it| it.assigning) {
        return Ok(None);
    }
    let has = redundancy::policy(block.replication);
    let is_striped = has.is_some_and(|it| it.redundancy.scheme().is_some());
    // Stripes of a file that has outlived the change may be the work of a lifecycle rule.
    let change = bucket
        .change
        .filter(|it| file.object.0 < it.next_id && (reference.death <= it.index || !is_striped));
    let own = redundancy::policy(reference.wanted).or(has);
    let redundancy = change.map_or(own.map(|it| it.redundancy), |it| redundancy::named(it.to));
    // Likewise for the class of a file that has outlived the change.
    let moved = bucket
        .class_change
        .filter(|it| file.object.0 < it.next_id && reference.death <= it.index);
    let class = moved.map_or(own.map(|it| it.class), |it| {
        Some(DiskClass::from_ssd(it.ssd))
    });
    let needs = redundancy.map(|it| it.on(class.unwrap_or_default()));
    Ok(needs.filter(|_| needs != has))
}

/// Returns the snapshot in the key of a reference that only snapshots hold. That snapshot may be deleted by now.
fn recorded_under(rows: &impl Rows, key: &BlockRefKey, row: &BlockRefRow) -> Result<Option<u64>> {
    if row.snapshot != 0 {
        return Ok(Some(row.snapshot));
    }
    let (FileId { bucket, object }, mut snapshot) = (key.file, row.death);
    let keys = SnapshotBlockKey::in_bucket(bucket);
    // It is nearly always the last one before the death that has any references.
    while snapshot > row.birth {
        let start = SnapshotBlockKey::new(bucket, snapshot, 0, BlockId::new(0, 0), ObjectId(0));
        match tables::SNAPSHOT_BLOCK
            .scan_back(rows, &keys, &start, 1)?
            .pop()
        {
            Some((earlier, _)) => snapshot = earlier.snapshot,
            None => break,
        }
        let held = SnapshotBlockKey::new(bucket, snapshot, row.birth, key.block, object);
        if tables::SNAPSHOT_BLOCK.contains(rows, &held)? {
            return Ok(Some(snapshot));
        }
    }
    Ok(None)
}

/// Returns the snapshots that have a reference, up to the first after its last gain. Later ones need no other ranges.
/// Gains are recorded from the log index `since`. Stops once it has over `limit`.
pub(super) fn deciding_snapshots(
    rows: &impl Rows,
    key: &BlockRefKey,
    reference: &BlockRefRow,
    since: u64,
    without: Option<(BucketId, u64)>,
    limit: usize,
) -> Result<Vec<u64>> {
    let grown = if reference.grown == 0 {
        since
    } else {
        reference.grown
    };
    let (bucket, mut after) = (key.file.bucket, key.birth.unwrap_or(reference.birth));
    let mut found = Vec::new();
    while found.len() <= limit {
        let at = SnapshotIndexKey::new(bucket, NewestFirst(after + 1));
        let Some((next, _)) = tables::SNAPSHOT
            .scan_back(rows, &SnapshotIndexKey::in_bucket(bucket), &at, 1)?
            .pop()
        else {
            break;
        };
        after = next.index.0;
        if reference.death != 0 && after > reference.death {
            break;
        }
        if without == Some((bucket, after)) {
            continue;
        }
        found.push(after);
        if after > grown {
            break;
        }
    }
    Ok(found)
}
