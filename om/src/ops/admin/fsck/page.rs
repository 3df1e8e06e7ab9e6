//! One page of extents, with the budget that bounds its cost and its size.

use std::collections::BTreeMap;

use ozone_common::ids::BlockId;
use ozone_om_schema::{BlockRefKey, FileId};
use ozone_proto::fsck::{Block, BlockExtent, FileExtents, MAX_ITEMS, PartialFile};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{Extent, InodeRow, extent::Source};

use super::blocks::listed;
use crate::error::{Result, unless_refused};
use crate::state::content::file_map::loans;
use crate::state::content::{block_refs, block_usage, extents, file_map};
use crate::store::rows::Rows;
use crate::tables;

/// Bytes of a path that cost as much as a row.
const PATH_BYTES: usize = 1024;
/// Trimmed ranges that cost as much as a row.
const RANGES_PER_ROW: usize = 256;

pub(super) struct Page<'a> {
    /// Holds the block references of snapshots too.
    live: &'a dyn Rows,
    budget: usize,
    pub(super) files: Vec<FileExtents>,
    pub(super) miscounts: Vec<String>,
}

impl<'a> Page<'a> {
    pub(super) fn new(live: &'a dyn Rows, limit: u32) -> Self {
        Self {
            live,
            budget: (limit as usize).clamp(1, MAX_ITEMS),
            files: Vec::new(),
            miscounts: Vec::new(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.budget == 0
    }

    pub(super) fn charge(&mut self, rows: usize) {
        self.budget = self.budget.saturating_sub(rows);
    }

    /// Adds a fault in an index, which leaves the data readable.
    pub(super) fn add_miscount(&mut self, path: &str, fault: &str) {
        self.charge(1 + path.len() / PATH_BYTES);
        self.miscounts.push(format!("{path}: {fault}"));
    }

    /// Adds a range of a file in `tree`. Returns the rest if it does not fit, which happens only to maps in
    /// `extentTable` or in a snapshot. The page contains neither inline data nor the secrets of GDPR buckets.
    pub(super) fn add(
        &mut self,
        tree: &impl Rows,
        (bucket, row): (BucketId, &InodeRow),
        range: PartialFile,
        repeated: bool,
    ) -> Result<Option<PartialFile>> {
        let file = FileId {
            bucket,
            object: ObjectId(range.object),
        };
        let limit = self.budget.max(row.extents.len()).max(1);
        let found = loans::read_with_owners(tree, (file, row), (range.from, range.to), limit);
        let Some((extents, more)) = unless_refused(found)? else {
            // After its first page, the file may have been deleted.
            if range.from == 0 {
                self.add_fault(range.path, "it borrows extents, but has no lender".into());
            }
            return Ok(None);
        };
        self.charge(extents.len() + range.path.len() / PATH_BYTES);
        let mut listed = FileExtents {
            path: range.path.clone(),
            copies: range.copies,
            repeated,
            ..FileExtents::default()
        };
        let last = extents.last().filter(|_| more);
        let rest = last.map(|(_, extent)| extents::end(extent));
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        for (owner, extent) in extents {
            Self::add_extent(tree, owner, &extent, &mut listed)?;
            by_owner.entry(owner).or_default().push(extent);
        }
        for (owner, map) in by_owner {
            let is_whole = owner == file && listed.bytes == row.allocated;
            listed.fault = self
                .check_blocks(owner, &map, tree.snapshot() == 0, is_whole)?
                .or(listed.fault);
        }
        self.files.push(listed);
        Ok(rest.map(|from| PartialFile { from, ..range }))
    }

    /// Adds a file whose extents cannot be found.
    pub(super) fn add_fault(&mut self, path: String, fault: String) {
        self.charge(path.len() / PATH_BYTES);
        self.files.push(FileExtents {
            path,
            fault: Some(fault),
            ..FileExtents::default()
        });
    }

    /// Compares extents of a file with the rows of their blocks, and returns the first contradiction.
    fn check_blocks(
        &mut self,
        file: FileId,
        map: &[Extent],
        is_live: bool,
        is_whole: bool,
    ) -> Result<Option<String>> {
        let mut by_block = BTreeMap::<BlockId, Vec<_>>::new();
        for extent in map {
            if let Some((id, range)) = extents::in_block(extent) {
                by_block.entry(id).or_default().push((extent, range));
            }
        }
        for (id, pieces) in by_block {
            let (block, trimmed) = (listed(id), block_usage::trimmed(&self.live, id)?);
            self.charge(trimmed.iter().len() / RANGES_PER_ROW);
            if let Some((_, range)) = pieces.iter().find(|(_, range)| trimmed.overlaps(range)) {
                return Ok(Some(format!(
                    "the OM has trimmed bytes in {range:?} of block {block}"
                )));
            }
            if !is_live && tables::BLOCK_REF.any(self.live, &BlockRefKey::of_file(id, file))? {
                continue;
            }
            let Some(row) = tables::BLOCK_REF.get(self.live, &BlockRefKey::new(id, file, None))?
            else {
                return Ok(Some(format!(
                    "blockRefTable lacks the reference to {block}"
                )));
            };
            let span = block_refs::span_of(&row);
            let bytes: u64 = pieces
                .iter()
                .map(|(it, _)| extents::counted_bytes(it))
                .sum();
            let is_enclosed = pieces
                .iter()
                .all(|(it, _)| span.start <= it.file_offset && extents::end(it) <= span.end);
            if bytes > row.bytes || (is_whole && bytes < row.bytes) || !is_enclosed {
                return Ok(Some(format!(
                    "the file maps {bytes} bytes of block {block}, and blockRefTable counts {} within {span:?}",
                    row.bytes
                )));
            }
        }
        Ok(None)
    }

    fn add_extent(
        tree: &impl Rows,
        file: FileId,
        extent: &Extent,
        listed: &mut FileExtents,
    ) -> Result<()> {
        listed.bytes = listed.bytes.saturating_add(extent.length);
        match &extent.source {
            Some(Source::Block(source)) => {
                let (container, local) = (source.container, source.local);
                let block = Block { container, local };
                let stored = source.stored(extent.length);
                listed.extents.push(BlockExtent {
                    block: Some(block),
                    start: stored.start,
                    end: stored.end,
                    bcsid: source.bcsid,
                });
            }
            Some(Source::Inline(inline)) => {
                listed.inline_extents += 1;
                let length = extent.length as usize;
                if let Err(error) = file_map::inline_bytes(tree, file, inline, length) {
                    listed.fault = Some(error.message());
                }
            }
            None => listed.fault = Some("an extent has no source".to_owned()),
        }
        Ok(())
    }
}
