//! Collects inline data from the files of [`crate::state::content::packing_queue`], in queue order, up to one block for
//! each replication.
//!
//! Each scan resumes where the previous one ended, and skips files whose replication is unavailable. Any number of such
//! files therefore cannot block the others.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ozone_common::rng::Rng;
use ozone_model::StoragePolicy;
use ozone_om_schema::{FileId, PackingDueKey};
use ozone_proto::encryption::{Framing, Suite, WrappingKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{
    Extent, InodeRow, PackQueueRow, PackedFile, PackedRange, Secret, extent::Source,
};

use crate::error::Result;
use crate::state::content::{extents, file_map, packing_queue};
use crate::state::namespace;
use crate::store::rows::Rows;

/// Target size of a block. Bounds the space that a single referenced byte can keep allocated.
const BLOCK_BYTES: usize = 4 << 20;
/// Maximum number of pieces in one command.
const MAX_PIECES: usize = 4096;
/// Extents read at a time.
const PAGE: usize = 1024;

/// The parameters of one scan of the queue.
pub struct QueueScan<'a> {
    /// Key of the last processed entry; `None` starts at the head of the queue.
    pub after: Option<PackingDueKey>,
    /// Current time in ms since the epoch. Entries that are due later are ignored.
    pub now_ms: i64,
    /// Maximum number of entries to scan.
    pub limit: usize,
    /// Replication of files that have none set.
    pub default: StoragePolicy,
    /// Replications that are currently unavailable.
    pub blocked: &'a BTreeSet<StoragePolicy>,
}

/// The content of one block.
#[derive(Default)]
pub struct BlockContent {
    pub data: Vec<u8>,
    /// The source files of `data`.
    pub files: Vec<PackedFile>,
    pieces: usize,
    /// The wrapped secrets of the encrypted pieces, by their offset in `data`. They apply to such offsets.
    secrets: BTreeMap<u64, Secret>,
}

/// The result of one scan.
#[derive(Default)]
pub struct Batch {
    /// By replication.
    pub groups: BTreeMap<StoragePolicy, BlockContent>,
    /// Queued files that were deleted or have no inline data left.
    pub gone: Vec<PackedFile>,
    /// Number of files skipped because their replication is unavailable or unsupported.
    pub skipped: usize,
    /// The `after` key of the next scan; `None` restarts at the head of the queue.
    pub next: Option<PackingDueKey>,
    /// Whether a file did not fit into its block. The next scan must start at that file.
    overflowed: bool,
}

/// Collects the inline data of due files.
pub fn collect_due(rows: &impl Rows, scan: &QueueScan<'_>) -> Result<Batch> {
    let mut batch = Batch::default();
    let due = packing_queue::due(rows, scan.now_ms, (scan.after.as_ref(), scan.limit))?;
    let reached_end = due.len() < scan.limit;
    for key in due {
        batch.add(rows, scan, key.file)?;
        if !batch.overflowed {
            batch.next = Some(key);
        }
    }
    if reached_end && !batch.overflowed {
        batch.next = None;
    }
    batch.groups.retain(|_, group| !group.files.is_empty());
    Ok(batch)
}

impl Batch {
    fn add(&mut self, rows: &impl Rows, scan: &QueueScan<'_>, id: FileId) -> Result<()> {
        let Some(queued) = packing_queue::find(rows, id)? else {
            return Ok(());
        };
        let gone = PackedFile {
            bucket_id: id.bucket.0,
            object_id: id.object.0,
            ..Default::default()
        };
        let location = queued.location.clone().unwrap_or_default();
        let row = match namespace::find_even_if_kept(rows, &location) {
            Ok(found) => found.row,
            Err(fault) if !fault.is_refusal() => return Err(fault),
            Err(_) => {
                self.gone.push(gone);
                return Ok(());
            }
        };
        let kind = row
            .replication
            .map_or(scan.default, |own| StoragePolicy::of_row(Some(own)));
        if scan.blocked.contains(&kind) {
            self.skipped += 1;
            return Ok(());
        }
        let group = self.groups.entry(kind).or_default();
        if group.is_full() {
            self.overflowed = true;
            return Ok(());
        }
        match group.append_file(rows, id, &row, &queued)? {
            file if file.ranges.is_empty() => self.gone.push(gone),
            file => group.files.push(file),
        }
        Ok(())
    }
}

impl BlockContent {
    /// Gives each encrypted file, and each file in a GDPR bucket, one new secret, so that its pieces can merge. Pieces
    /// that `keys` cannot decrypt keep their ciphertext and their secret.
    pub(super) fn encrypt(&mut self, keys: &BTreeMap<u64, WrappingKey>, rng: &dyn Rng) {
        let collected = Bytes::from(std::mem::take(&mut self.data));
        let old_of = |it: &PackedRange| self.secrets.get(&it.block_offset);
        let stored_of = |it: &PackedRange| {
            let stored = Framing::of(old_of(it)).stored(it.block_offset, it.length);
            collected.slice(stored.start as usize..stored.end as usize)
        };
        let content_of = |it: &PackedRange| match old_of(it) {
            Some(old) => keys.get(&old.wrapped_by)?.reveal(*old)?.decrypt(
                it.block_offset,
                it.length,
                stored_of(it).into(),
            ),
            None => Some(stored_of(it)),
        };
        for file in &mut self.files {
            let content: Option<Vec<_>> = file.ranges.iter().map(content_of).collect();
            if content.is_none() {
                // Plain pieces wait for the next round, in which they can get a secret.
                file.ranges.retain(|it| old_of(it).is_some());
            }
            let key = file
                .ranges
                .iter()
                .find_map(|it| keys.get(&old_of(it)?.wrapped_by));
            let Some(content) =
                content.filter(|_| key.is_some() || BucketId(file.bucket_id).is_gdpr())
            else {
                for range in &mut file.ranges {
                    let offset = self.data.len() as u64
                        + Framing::of(old_of(range)).lead(range.block_offset);
                    self.data.extend_from_slice(&stored_of(range));
                    range.block_offset = offset;
                }
                continue;
            };
            let (mut offset, length) = (
                self.data.len() as u64,
                file.ranges.iter().map(|it| it.length).sum(),
            );
            let secret =
                Secret::generate(|| rng.u64()).for_run(Suite::Authenticated, 0, offset, length);
            secret.encrypt(content.iter().map(|it| &it[..]), &mut self.data);
            for range in &mut file.ranges {
                range.block_offset = offset;
                offset = Framing::of(Some(&secret)).advance(offset, range.length);
            }
            file.secret = Some(key.map_or(secret, |key| key.wrap(secret, Suite::Authenticated)));
        }
    }

    /// Returns the ids of the keys of its encrypted pieces.
    pub(super) fn key_ids(&self) -> BTreeSet<u64> {
        self.secrets.values().map(|it| it.wrapped_by).collect()
    }

    fn is_full(&self) -> bool {
        self.data.len() >= BLOCK_BYTES || self.pieces >= MAX_PIECES
    }

    /// Appends the inline data of a file, in file order, until the block is full.
    fn append_file(
        &mut self,
        rows: &impl Rows,
        id: FileId,
        row: &InodeRow,
        queued: &PackQueueRow,
    ) -> Result<PackedFile> {
        let mut file = PackedFile {
            bucket_id: id.bucket.0,
            object_id: id.object.0,
            ..Default::default()
        };
        let mut from = queued.from;
        loop {
            let (page, more) = file_map::read_own(rows, id, row, from, queued.to, PAGE)?;
            for extent in &page {
                if self.is_full() {
                    file.more = true;
                    return Ok(file);
                }
                file.ranges.extend(self.append_extent(rows, id, extent)?);
            }
            match page.last() {
                Some(last) if more => from = extents::end(last),
                _ => return Ok(file),
            }
        }
    }

    /// Appends the data of one extent, if it is inline.
    fn append_extent(
        &mut self,
        rows: &impl Rows,
        id: FileId,
        extent: &Extent,
    ) -> Result<Option<PackedRange>> {
        let Some(Source::Inline(inline)) = &extent.source else {
            return Ok(None);
        };
        let from = u64::from(inline.offset);
        let block_offset = self.data.len() as u64 + inline.framing().lead(from);
        let append_extent = PackedRange {
            id: inline.id,
            offset: inline.offset,
            length: extent.length,
            file_offset: extent.file_offset,
            block_offset,
        };
        self.data.extend_from_slice(&file_map::inline_bytes(
            rows,
            id,
            inline,
            extent.length as usize,
        )?);
        self.secrets.extend(
            extent
                .secret()
                .map(|it| (block_offset, it.moved(from, block_offset))),
        );
        self.pieces += 1;
        Ok(Some(append_extent))
    }
}
