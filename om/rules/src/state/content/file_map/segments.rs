//! Edits the rows of `extentTable` that one change of a file's map touches.
//!
//! An extent of any length is stored in the row of the segment where it begins. A command therefore touches one row for
//! each extent that it adds or replaces. Only the last extent of a row can extend into later segments, and the segments
//! that it fully covers have no rows.

use std::collections::BTreeMap;
use std::ops::Range;

use ozone_kv::Raw;
use ozone_om_schema::FileId;
use ozone_proto::namespace::{Extent, InodeRow};

use super::head::Head;
use super::{Change, SEGMENT, put_after, put_segment};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::block_refs::RefChange;
use crate::state::content::extents;
use crate::state::limits::MAX_SCANNED_ROWS;
use crate::store::rows::Rows;
use crate::tables;

/// A range of up to this many segments uses point lookups. A longer range uses a scan.
const MAX_POINT_LOOKUPS: u64 = 4;
/// Rows read at a time.
const PAGE: usize = 64;

pub(super) struct SegmentEditor {
    file: FileId,
    /// The extents that precede those in `before` and in `edited`, by segment.
    heads: BTreeMap<u64, Head>,
    /// The stored rows, by segment.
    before: BTreeMap<u64, Vec<Extent>>,
    /// The edited rows, by segment. No row is empty.
    edited: BTreeMap<u64, Vec<Extent>>,
}

impl SegmentEditor {
    /// Loads the rows whose extents overlap or adjoin the ranges of the change.
    pub(super) fn load(change: &Change, file: FileId, apply: &Apply<'_>) -> Result<Self> {
        let mut editor = Self {
            file,
            heads: BTreeMap::new(),
            before: BTreeMap::new(),
            edited: BTreeMap::new(),
        };
        let new = change.extents.iter();
        let new = new.map(|extent| (extent.file_offset, extents::end(extent)));
        let mut floor = 0;
        for (from, to) in merged(change.holes.iter().copied().chain(new).collect()) {
            editor.read(apply, floor, from, to)?;
            floor = to / SEGMENT + 1;
        }
        let loaded = editor.before.values().map(Vec::len);
        let skipped = editor.heads.values().map(Head::len);
        apply.command.count_items_read(loaded.chain(skipped).sum());
        editor.edited.clone_from(&editor.before);
        Ok(editor)
    }

    /// Loads the rows for `[from, to)`. The last row before the segment `floor` is already loaded. Scans stay between
    /// `floor` and the end of the range, so that they do not pass the same tombstones repeatedly.
    fn read(&mut self, apply: &Apply<'_>, floor: u64, from: u64, to: u64) -> Result<()> {
        // Includes the segment that begins at `to`: the rest of an extent that is split there moves into its row.
        let (first, last) = (from / SEGMENT, to / SEGMENT);
        if last - first < MAX_POINT_LOOKUPS {
            for segment in first..=last {
                let key = self.file.segment(segment);
                if !self.before.contains_key(&segment)
                    && let Some(Raw(row)) = tables::EXTENT.raw().get(apply, &key)?
                {
                    // The ranges ascend, so no later one reaches the head.
                    let (head, rest) = Head::split(&row, from).unwrap_or((Head::default(), &row));
                    self.before
                        .insert(segment, tables::EXTENT.decode_value(rest)?.extents);
                    self.heads.insert(segment, head);
                }
            }
        } else {
            self.read_existing(apply, first, last)?;
        }
        let row = self.before.get(&first).and_then(|map| map.first());
        if row.is_some_and(|extent| extent.file_offset <= from) {
            return Ok(());
        }
        // The extent at `from`, or the one that ends there, may be in an earlier row.
        self.scan(apply, floor..first, true, 1).map(drop)
    }

    fn read_existing(&mut self, apply: &Apply<'_>, mut first: u64, last: u64) -> Result<()> {
        let scanned = &apply.command.scanned_rows;
        loop {
            let segments = self.scan(apply, first..last + 1, false, PAGE)?;
            let Some(end) = segments.last() else {
                return Ok(());
            };
            scanned.set(scanned.get() + segments.len());
            if scanned.get() > MAX_SCANNED_ROWS {
                let message = format!(
                    "the request replaces over {MAX_SCANNED_ROWS} rows of file maps: split it"
                );
                return Err(refuse::invalid(message));
            }
            first = end + 1;
        }
    }

    /// Reads up to `limit` rows of these segments, and returns the segments that it found.
    fn scan(
        &mut self,
        apply: &Apply<'_>,
        segments: Range<u64>,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<u64>> {
        if segments.is_empty() {
            return Ok(Vec::new());
        }
        let range = self.file.segment(segments.start)..self.file.segment(segments.end);
        let mut found = Vec::new();
        for (key, row) in tables::EXTENT.scan_between(&apply.rows, range, reverse, limit)? {
            self.heads.remove(&key.segment);
            self.before.insert(key.segment, row.extents);
            found.push(key.segment);
        }
        Ok(found)
    }

    /// Returns the extents in `[from, to)`, which must be loaded.
    pub(super) fn slice(&self, from: u64, to: u64) -> Vec<Extent> {
        let reaching = self.edited.range(..from / SEGMENT).next_back();
        let rows = reaching
            .into_iter()
            .chain(self.edited.range(from / SEGMENT..=to / SEGMENT));
        rows.flat_map(|(_, map)| extents::slice(map, from, to))
            .collect()
    }

    /// Removes `[from, to)` from the map.
    pub(super) fn punch(&mut self, from: u64, to: u64) {
        if from >= to {
            return;
        }
        let (first, last) = (from / SEGMENT, (to - 1) / SEGMENT);
        let reaching = self.edited.range(..first).next_back();
        let inside = self.edited.range(first..=last);
        let segments: Vec<u64> = reaching
            .into_iter()
            .chain(inside)
            .map(|(s, _)| *s)
            .collect();
        for segment in segments {
            let Some(map) = self.edited.get_mut(&segment) else {
                continue;
            };
            extents::punch(map, from, to);
            // The remainder after the hole may now begin in a later segment.
            let moved = map.pop_if(|extent| extent.file_offset / SEGMENT != segment);
            if map.is_empty() {
                self.edited.remove(&segment);
            }
            if let Some(extent) = moved {
                let map = self.edited.entry(extent.file_offset / SEGMENT).or_default();
                map.insert(0, extent);
            }
        }
    }

    /// Inserts `new`, replacing the ranges that it overlaps.
    pub(super) fn overlay(&mut self, new: Extent) {
        self.punch(new.file_offset, extents::end(&new));
        let segment = new.file_offset / SEGMENT;
        let row = self.edited.get(&segment).and_then(|map| map.first());
        let is_first = row.is_none_or(|first| first.file_offset > new.file_offset);
        if is_first
            && let Some((_, map)) = self.edited.range_mut(..segment).next_back()
            && let Some(left) = map.last_mut()
            && left.try_merge(&new)
        {
            return;
        }
        extents::overlay(self.edited.entry(segment).or_default(), new);
    }

    /// Writes the rows that have changed.
    pub(super) fn write(
        mut self,
        apply: &mut Apply<'_>,
        row: &mut InodeRow,
        refs: &mut RefChange,
    ) -> Result<()> {
        debug_assert!(
            apply.is_trial() || extents::is_sorted_and_disjoint(self.edited.values().flatten()),
            "extents of {:?} overlap or are out of order",
            self.file
        );
        let bytes = |map: &[Extent]| map.iter().map(|extent| extent.length).sum::<u64>();
        let mut left = 0;
        for (segment, old) in self.before {
            let new = self.edited.remove(&segment).unwrap_or_default();
            if new == old {
                continue;
            }
            refs.remove(&old);
            refs.add(&new);
            let head = self.heads.remove(&segment).unwrap_or_default();
            refs.keep_inline(&head.inline_ids);
            left += bytes(&old);
            row.allocated += bytes(&new);
            put_after(apply, self.file, segment, head, new)?;
        }
        for (segment, new) in self.edited {
            debug_assert!(
                apply.is_trial()
                    || !matches!(
                        tables::EXTENT.contains(apply, &self.file.segment(segment)),
                        Ok(true)
                    ),
                "segment {segment} of {:?} is overwritten but was not read",
                self.file
            );
            refs.add(&new);
            row.allocated += bytes(&new);
            put_segment(apply, self.file, segment, new)?;
        }
        row.allocated = apply.adjust("allocated", row.allocated, -left.cast_signed());
        Ok(())
    }
}

/// Returns the last row before `segment`, with its segment number.
pub(super) fn row_before(
    rows: &impl Rows,
    file: FileId,
    segment: u64,
) -> Result<Option<(u64, Vec<Extent>)>> {
    let Some(before) = segment.checked_sub(1) else {
        return Ok(None);
    };
    let at = file.segment(before);
    let Some((key, value)) = tables::EXTENT
        .scan_back(rows, &file.segments(), &at, 1)?
        .pop()
    else {
        return Ok(None);
    };
    let row = tables::EXTENT.decode(&value)?;
    Ok(Some((key.segment, row.extents)))
}

/// Sorts the ranges, and merges those that overlap or adjoin.
pub(super) fn merged(mut ranges: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    ranges.retain(|(from, to)| from < to);
    ranges.sort_unstable();
    let mut merged: Vec<(u64, u64)> = Vec::new();
    for (from, to) in ranges {
        match merged.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(to),
            _ => merged.push((from, to)),
        }
    }
    merged
}
