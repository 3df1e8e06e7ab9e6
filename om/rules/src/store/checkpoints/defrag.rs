//! Defragmentation replaces a checkpoint of the whole database with an extract of its bucket's rows, which shares its
//! files with that of the previous snapshot (docs/design/snapshots.md). Each OM does this on its own, and no read notices it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::path::Path;

use ozone_disk::{Disk, OpenMode, RealDisk};
use ozone_kv::{Db, DbOptions, ExtractError, Extraction, Keys};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::SnapshotRow;

use super::catalog::Dir;
use super::{Checkpoints, MARKER, bucket_rows, fault, id};
use crate::error::Result;
use crate::tables;

/// The checkpoints of a bucket stay as they are while they pin fewer bytes.
const MIN_PINNED_BYTES: u64 = 1 << 20;
/// Beyond so many whole checkpoints, all are defragmented. Each has a link to the oldest files, and ext4 allows 65,000.
const MAX_WHOLE: usize = 20_000;
/// Bytes read for one bucket, after which the next one has its turn.
const TURN_BYTES: u64 = 1 << 30;
/// A turn writes at most the free disk space divided by this.
const FREE_SPACE_SHARE: u64 = 4;

/// The result of [`Checkpoints::defragment`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The checkpoint was replaced, with so many bytes of new SST files.
    Replaced(u64),
    /// The new files would exceed the budget.
    TooLarge,
    /// The pacer has returned `false`.
    Stopped,
    /// A copy of the database reads the checkpoint, so its files would stay anyway.
    Pinned,
}

impl Checkpoints {
    /// Defragments the checkpoint of `row`, with the files of the defragmented snapshot `base` and at most `budget` new
    /// bytes. `pace` is that of [`Extraction`]. Only one call may run at a time, and the live database must stay open.
    pub fn defragment(
        &self,
        row: &SnapshotRow,
        base: Option<&SnapshotRow>,
        budget: u64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Outcome> {
        if self.catalog.lock().is_pinned(Dir::Own(id(row))) {
            return Ok(Outcome::Pinned);
        }
        let staging = self.staging();
        RealDisk.remove_dir_all(&staging).map_err(fault)?;
        let outcome = match self.extract(row, base, budget, pace) {
            Ok(bytes) => mark(&staging)
                .map_err(fault)
                .and_then(|()| self.replace(id(row), &staging))
                .map(|is_replaced| match is_replaced {
                    true => Outcome::Replaced(bytes),
                    false => Outcome::Pinned,
                }),
            Err(ExtractError::TooLarge) => Ok(Outcome::TooLarge),
            Err(ExtractError::Stopped) => Ok(Outcome::Stopped),
            Err(error) => Err(fault(error)),
        };
        RealDisk.remove_dir_all(&staging).map_err(fault)?;
        outcome
    }

    fn extract(
        &self,
        row: &SnapshotRow,
        base: Option<&SnapshotRow>,
        budget: u64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<u64, ExtractError> {
        let open = |row: &SnapshotRow| {
            let path = self.path(self.home(row).unwrap_or(Dir::Own(id(row))));
            Db::open_read_only(
                &path,
                &bucket_rows::specs(),
                DbOptions::clone(&self.options),
            )
        };
        // Shared files would keep the secrets of deleted keys beyond the deletion of their last snapshot.
        let base = base.filter(|_| !BucketId(row.bucket_id).is_gdpr());
        let (source, base) = (open(row)?, base.map(open).transpose()?);
        let selections = bucket_rows::select(&source, row, pace)?;
        let extraction = Extraction {
            source: &source,
            selections: &selections,
            base: base.as_ref(),
            budget,
            pace,
        };
        extraction.write(&self.staging())
    }

    /// Returns whether the snapshot has a checkpoint, and that is defragmented.
    pub fn is_defragmented(&self, row: &SnapshotRow) -> bool {
        self.catalog.lock().is_defragmented(id(row))
    }

    /// Returns the checkpoint's share of the files whose inodes are not among those of the `live` database.
    fn pinned_bytes(&self, dir: Dir, live: &HashSet<u64>) -> u64 {
        // The snapshot may have been deleted meanwhile.
        let files = RealDisk.list(&self.path(dir)).unwrap_or_default();
        let pinned = files.iter().filter(|it| !live.contains(&it.info.inode));
        pinned
            .map(|it| it.info.allocated / it.info.links.max(1))
            .sum()
    }
}

fn mark(dir: &Path) -> io::Result<()> {
    RealDisk.open(&dir.join(MARKER), OpenMode::CreateNew)?;
    RealDisk.sync_dir(dir)
}

/// Selects the checkpoints to defragment. For each bucket, it writes no more bytes than its checkpoints pin.
///
/// The snapshots of a shared checkpoint have equal parts of it. The small buckets leave first, and the part of a large one
/// grows with each of them.
#[derive(Debug, Default)]
pub struct Defragmenter {
    /// The budgets that were too small. The next attempt waits for twice as much.
    insufficient: HashMap<BucketId, u64>,
}

impl Defragmenter {
    /// Gives each bucket of the live database `db` one turn. Returns whether a turn has left work for the next round.
    pub fn run(
        &mut self,
        db: &Db,
        checkpoints: &Checkpoints,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<bool> {
        self.round(db, checkpoints, false, pace)
    }

    /// Removes the secrets of deleted files from the files of `db`, and from the checkpoints of other buckets' snapshots,
    /// which link the files of the whole database. Returns false if some may remain.
    pub fn erase(
        &mut self,
        db: &Db,
        checkpoints: &Checkpoints,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<bool> {
        let is_erased = db.erase_dead_values(&mut || pace(0)).map_err(fault)?;
        let whole = || {
            checkpoints
                .catalog
                .lock()
                .whole()
                .into_iter()
                .map(|it| it.0)
        };
        let older: HashSet<_> = whole().collect();
        let has_older = || whole().any(|dir| older.contains(&dir));
        self.insufficient.clear();
        while has_older() && self.round(db, checkpoints, true, pace)? {}
        Ok(is_erased && !has_older())
    }

    /// `is_forced`: also defragments the checkpoints that pin little space.
    fn round(
        &mut self,
        db: &Db,
        checkpoints: &Checkpoints,
        is_forced: bool,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<bool> {
        let whole = checkpoints.catalog.lock().whole();
        // Listed after the checkpoints, so that none of them has a newer live file.
        let live = RealDisk.list(db.path()).map_err(fault)?;
        let live: HashSet<_> = live.iter().map(|file| file.info.inode).collect();
        let (mut parts, mut total) = (HashMap::new(), 0);
        for (dir, snapshots) in &whole {
            let pinned = checkpoints.pinned_bytes(*dir, &live);
            parts.insert(*dir, pinned / snapshots);
            total += pinned;
            if !pace(0) {
                return Ok(false);
            }
        }
        let is_crowded = whole.len() > MAX_WHOLE;
        if total < MIN_PINNED_BYTES && !is_crowded && !is_forced {
            return Ok(false);
        }
        let mut buckets = BTreeMap::<BucketId, Vec<SnapshotRow>>::new();
        for (_, row) in tables::SNAPSHOT_INFO.scan(db, &Keys::all(), usize::MAX)? {
            buckets
                .entry(BucketId(row.bucket_id))
                .or_default()
                .push(row);
        }
        self.insufficient.retain(|id, _| buckets.contains_key(id));
        let mut has_more = false;
        for (bucket, mut rows) in buckets {
            let part = |row| parts.get(&checkpoints.home(row)?);
            let pinned = match rows.iter().filter_map(part).sum::<u64>() {
                1.. if is_crowded => u64::MAX,
                _ if is_forced && rows.iter().any(|row| part(row).is_some()) => u64::MAX,
                pinned => pinned,
            };
            if !pace(0) {
                return Ok(false);
            }
            let free = RealDisk.space(db.path()).map_err(fault)?.available;
            let budget = pinned.min(free / FREE_SPACE_SHARE);
            let needed = self.insufficient.get(&bucket).map_or(0, |it| 2 * it);
            if budget >= needed.max(MIN_PINNED_BYTES) {
                rows.sort_by_key(|row| row.index);
                has_more |= self.turn(checkpoints, &rows, budget, pace);
            } else if pinned >= needed.max(MIN_PINNED_BYTES) {
                tracing::warn!(%bucket, pinned, free, "cannot defragment checkpoints: free space on the OM's disk, or delete snapshots");
            }
        }
        Ok(has_more)
    }

    /// Works through the snapshots of one bucket, the oldest first. Returns whether it has reached [`TURN_BYTES`].
    fn turn(
        &mut self,
        checkpoints: &Checkpoints,
        rows: &[SnapshotRow],
        mut budget: u64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> bool {
        let mut read = 0;
        for (at, row) in rows.iter().enumerate() {
            if checkpoints.is_defragmented(row) || checkpoints.home(row).is_none() {
                continue;
            }
            let mut neighbours = rows[..at].iter().rev().chain(&rows[at..]);
            let base = neighbours.find(|row| checkpoints.is_defragmented(row));
            let mut count = |bytes: u64| {
                read += bytes;
                pace(bytes)
            };
            match checkpoints.defragment(row, base, budget, &mut count) {
                Ok(Outcome::Replaced(bytes)) => {
                    budget -= bytes;
                    self.insufficient.remove(&BucketId(row.bucket_id));
                    if read >= TURN_BYTES {
                        return true;
                    }
                }
                Ok(Outcome::TooLarge) => {
                    self.insufficient.insert(BucketId(row.bucket_id), budget);
                    break;
                }
                Ok(Outcome::Stopped) => break,
                Ok(Outcome::Pinned) => {}
                // One of the two snapshots was deleted meanwhile.
                Err(_)
                    if base
                        .into_iter()
                        .chain([row])
                        .any(|it| checkpoints.home(it).is_none()) => {}
                Err(error) => {
                    let snapshot = format!("{}/{}/{}", row.volume, row.bucket, row.name);
                    tracing::warn!(%error, %snapshot, "cannot defragment a checkpoint");
                }
            }
            if !pace(0) {
                break;
            }
        }
        false
    }
}
