//! Finds the keys and versions for which an action is due, page by page.

use ozone_om_schema::InodeKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{BucketRow, DirRef, LifecycleCandidate, Moment};
use ozone_proto::om::ListObjectsRequest;

use super::{Rank, Schedule};
use crate::error::{Result, unless_refused};
use crate::state::namespace::versions::{self, Entries};
use crate::state::namespace::{self, Slot, StoredInode, key_path};
use crate::state::reads::objects;
use crate::store::rows::Rows;
use crate::tables;

/// Entries in one page, and thus the most candidates in one command.
pub const PAGE: usize = 128;

/// The position of a scan of one prefix.
#[derive(Default, Clone, PartialEq)]
pub struct Scan {
    prefix: String,
    /// The last entry: its key, its time, and the number of noncurrent versions up to it.
    key: Vec<u8>,
    time_ms: u64,
    noncurrent: usize,
    is_done: bool,
}

/// The result of [`Scan::next_page`].
pub struct Page {
    pub(super) candidates: Vec<LifecycleCandidate>,
    pub(super) end: Scan,
    /// The wall times at which it was read, and at which its next action becomes due.
    pub(super) read_ms: u64,
    pub(super) next_due_ms: u64,
}

/// The candidates of a page, and when the next action on its entries becomes due.
type Found = (Vec<LifecycleCandidate>, u64);

impl Scan {
    pub(super) fn new(prefix: String) -> Self {
        Self {
            prefix,
            ..Default::default()
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Whether this scan is certainly at `other` or beyond. The places among the versions of one key can shift.
    pub(super) fn has_reached(&self, other: &Self) -> bool {
        self == other || other.precedes(self)
    }

    /// Whether `other` is at a later key.
    pub(super) fn precedes(&self, other: &Self) -> bool {
        !self.is_done && (other.is_done || self.key < other.key)
    }

    #[cfg(test)]
    pub(super) fn after_pages(count: usize, is_done: bool) -> Self {
        Self {
            key: count.to_be_bytes().into(),
            is_done,
            ..Default::default()
        }
    }

    #[cfg(test)]
    pub(super) fn page_number(&self) -> usize {
        self.key[..].try_into().map_or(0, usize::from_be_bytes)
    }

    /// Blocks.
    pub fn next_page(
        mut self,
        rows: &impl Rows,
        bucket: &BucketRow,
        schedule: &Schedule,
        now: Moment,
    ) -> Result<Page> {
        let root = namespace::bucket_root(bucket);
        let (candidates, next_due_ms) = match root.is_object_store() {
            true => self.versions(rows, &root, schedule, now)?,
            false => self.files(rows, bucket, schedule, now)?,
        };
        Ok(Page {
            candidates,
            end: self,
            read_ms: now.wall_ms,
            next_due_ms,
        })
    }

    fn files(
        &mut self,
        rows: &impl Rows,
        bucket: &BucketRow,
        schedule: &Schedule,
        now: Moment,
    ) -> Result<Found> {
        let root = namespace::bucket_root(bucket);
        let request = ListObjectsRequest {
            volume_name: bucket.volume.clone(),
            bucket_name: bucket.name.clone(),
            prefix: Some(self.prefix.clone()),
            after: Some(self.key.clone().into()),
            limit: Some(PAGE as u32),
            ..Default::default()
        };
        let page = objects::list(&request, rows)?;
        (self.key, self.is_done) = (page.last().to_vec(), !page.more());
        let (mut candidates, mut next_due_ms) = (Vec::new(), u64::MAX);
        for key in page.objects.iter().map(|it| it.key()) {
            // A path of the mount can be too long for a key.
            let Some((_, _, found)) =
                unless_refused(key_path::resolve(rows, &root, key))?.flatten()
            else {
                continue;
            };
            let rank = Rank::current(rows, &root, key)?;
            next_due_ms = next_due_ms.min(schedule.next_due_ms(key, &found.row, rank, now));
            if schedule.action(key, &found.row, rank, now).is_some() {
                candidates.push(LifecycleCandidate {
                    key: key.to_owned(),
                    object_id: found.row.object_id,
                    ..Default::default()
                });
            }
        }
        Ok((candidates, next_due_ms))
    }

    fn versions(
        &mut self,
        rows: &impl Rows,
        root: &DirRef,
        schedule: &Schedule,
        now: Moment,
    ) -> Result<Found> {
        let mut entries = Entries::new(rows, root, self.prefix.as_bytes())?;
        if !self.key.is_empty() {
            entries.seek(&self.key, self.time_ms);
        }
        let (mut due, mut marker, mut next_due_ms) = (Vec::new(), None, u64::MAX);
        for _ in 0..PAGE {
            let Some(entry) = entries.take()? else {
                self.is_done = true;
                break;
            };
            let is_first = entry.key != self.key;
            due.extend(marker.take().filter(|_| is_first));
            let rank = match (is_first, entry.row.is_delete_marker()) {
                (true, true) => Rank::LoneMarker,
                (true, false) => Rank::Current { ancestors_ms: 0 },
                (false, _) => Rank::Noncurrent {
                    since_ms: self.time_ms,
                    newer: self.noncurrent,
                },
            };
            let key = String::from_utf8_lossy(&entry.key);
            next_due_ms = next_due_ms.min(schedule.next_due_ms(&key, &entry.row, rank, now));
            let candidate =
                schedule
                    .action(&key, &entry.row, rank, now)
                    .map(|_| LifecycleCandidate {
                        key: key.to_string(),
                        object_id: entry.row.object_id,
                        noncurrent_since_ms: (!is_first).then_some(self.time_ms),
                        holders: None,
                    });
            match rank {
                // Only the next entry shows whether it is alone.
                Rank::LoneMarker => marker = candidate,
                _ => due.extend(candidate),
            }
            self.noncurrent = if is_first { 0 } else { self.noncurrent + 1 };
            (self.time_ms, self.key) = (entry.row.version_time_ms(), entry.key);
        }
        due.extend(marker);
        Ok((due, next_due_ms))
    }
}

/// Returns a candidate with its present rank, or `None` if that has changed since the scan.
pub fn confirm(
    rows: &impl Rows,
    root: &DirRef,
    candidate: &LifecycleCandidate,
    schedule: &Schedule,
) -> Result<Option<(StoredInode, Rank)>> {
    let (key, object_id) = (candidate.key.as_bytes(), candidate.object_id);
    if let Some((_, _, current)) = key_path::resolve(rows, root, &candidate.key)?
        && current.row.object_id == object_id
    {
        return Ok(candidate
            .noncurrent_since_ms
            .is_none()
            .then_some((current, Rank::current(rows, root, &candidate.key)?)));
    }
    // `namespace::find` hides delete markers.
    let id = InodeKey::of(root, ObjectId(object_id));
    let Some(row) = tables::INODE
        .get(rows, &id)?
        .filter(|row| row.noncurrent_key() == Some(key))
    else {
        return Ok(None);
    };
    let found = StoredInode {
        slot: Slot::Version(id),
        row,
    };
    let (mut entries, mut newest) = (Entries::new(rows, root, key)?, Vec::new());
    let enough = schedule.spared_versions() + 2;
    while newest.len() < enough
        && let Some(entry) = entries.take()?.filter(|it| it.key == key)
    {
        newest.push((entry.row.object_id, entry.row.version_time_ms()));
    }
    let position = newest
        .iter()
        .position(|(id, _)| *id == object_id)
        .unwrap_or(newest.len());
    let rank = match position.checked_sub(1) {
        None => (newest.len() == 1 && found.row.is_delete_marker()).then_some(Rank::LoneMarker),
        Some(newer) => {
            // It may have been current again since the scan.
            let replaced_ms = if position < newest.len() {
                Some(newest[newer].1)
            } else {
                versions::oldest_after(rows, root, key, found.row.version_time_ms())?
                    .map(|it| it.version_time_ms())
            };
            let times = candidate.noncurrent_since_ms.zip(replaced_ms);
            times.map(|(scanned, replaced)| Rank::Noncurrent {
                since_ms: scanned.max(replaced),
                newer,
            })
        }
    };
    Ok(rank.map(|rank| (found, rank)))
}
