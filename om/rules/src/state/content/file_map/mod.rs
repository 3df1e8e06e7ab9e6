//! Storage of a file's extent map. A small map lives in the inode's row. A larger map moves to `extentTable`, with one
//! row for the extents that begin in each [`SEGMENT`] of the file ([`segments`]). A commit rewrites only the rows that
//! it touches, so its cost does not depend on the file's size.
//!
//! Invariant: an inline value never crosses a segment boundary, so one row determines whether the value is still in
//! use. [`crate::state::content::block_refs`] updates the reference counts in the same atomic write.

mod head;
pub mod inline;
pub mod loans;
mod segments;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ozone_kv::{Encoded, Raw};
use ozone_om_schema::{ExtentKey, FileId};
use ozone_proto::encryption::Framing;
use ozone_proto::namespace::{
    BlockSource, Extent, ExtentSegment, InodeRow, MovedRange, PackedRange, Urgency, extent::Source,
};

use self::head::Head;
pub use self::inline::inline_bytes;
use self::segments::{SegmentEditor, row_before};
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::block_refs::{RefChange, Referrer};
use crate::state::content::{extents, fragmented_files, relocation};
use crate::state::encryption;
use crate::state::usage::held;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of extents in the inode's row.
pub const MAX_ROW_EXTENTS: usize = 16;
/// Bytes of the file whose extents share a row of the table.
pub const SEGMENT: u64 = 4 << 20;
/// Segments read at a time.
const PAGE: usize = 64;

/// Returns up to `limit` extents of `row` in `[from, to)`, in order, and whether more follow.
///
/// `rows` must be a consistent view, because the extents may be those of a lender.
pub fn read(
    rows: &impl Rows,
    file: FileId,
    row: &InodeRow,
    from: u64,
    to: u64,
    limit: usize,
) -> Result<(Vec<Extent>, bool)> {
    let (own, more) = read_own(rows, file, row, from, to, limit)?;
    if !own.iter().any(loans::is_borrowed) {
        return Ok((own, more));
    }
    let (found, more) = loans::read_with_owners(rows, (file, row), (from, to), limit)?;
    Ok((found.into_iter().map(|(_, extent)| extent).collect(), more))
}

/// Like [`read`], for the references and inline values of the file itself. A borrowed range is an extent without a source.
///
/// Only this function tells where the data of a snapshot is: the rows of its checkpoint may name freed blocks.
pub fn read_own(
    rows: &impl Rows,
    file: FileId,
    row: &InodeRow,
    from: u64,
    to: u64,
    limit: usize,
) -> Result<(Vec<Extent>, bool)> {
    let (stored, more) = read_stored(rows, file, row, from, to, limit)?;
    if rows.snapshot() == 0 {
        return Ok((stored, more));
    }
    let mut found = relocation::resolve(rows, file, &stored, limit)?;
    let more = more || found.len() > limit;
    found.truncate(limit);
    Ok((found, more))
}

fn read_stored(
    rows: &impl Rows,
    file: FileId,
    row: &InodeRow,
    from: u64,
    to: u64,
    limit: usize,
) -> Result<(Vec<Extent>, bool)> {
    if !row.extents_in_table {
        let mut found = extents::slice(&row.extents, from, to);
        let more = found.len() > limit;
        found.truncate(limit);
        return Ok((found, more));
    }
    let first = from / SEGMENT;
    // The scan excludes its start key, so start at the preceding segment.
    let preceding = first.checked_sub(1).map(|segment| file.segment(segment));
    let mut segments = file.segments().after(&preceding);
    let mut found: Vec<Extent> = Vec::new();
    let mut is_first = true;
    loop {
        let page = tables::EXTENT.scan_encoded(rows, &segments, PAGE)?;
        if std::mem::take(&mut is_first) && !begins_by(&page, from)? {
            let reaching = row_before(rows, file, first)?;
            found = reaching.map_or_else(Vec::new, |(_, map)| extents::slice(&map, from, to));
        }
        if found.len() > limit {
            found.truncate(limit);
            return Ok((found, true));
        }
        let Some((last, _)) = page.last() else {
            return Ok((found, false));
        };
        segments.advance(last);
        for (key, value) in &page {
            if key.segment * SEGMENT >= to {
                return Ok((found, false));
            }
            let segment = tables::EXTENT.decode(value)?;
            found.extend(extents::slice(&segment.extents, from, to));
            if found.len() > limit {
                found.truncate(limit);
                return Ok((found, true));
            }
        }
    }
}

/// Returns whether the page's first extent begins at or before `at`. If so, no earlier row covers `at`.
fn begins_by(page: &[(ExtentKey, Encoded<ExtentSegment>)], at: u64) -> Result<bool> {
    let Some((_, value)) = page.first() else {
        return Ok(false);
    };
    let segment = tables::EXTENT.decode(value)?;
    let first = segment.extents.first();
    Ok(first.is_some_and(|extent| extent.file_offset <= at))
}

/// One change of a file's map.
#[derive(Debug, Default)]
pub struct Change {
    /// Ranges `[from, to)` to punch before the extents are inserted.
    pub holes: Vec<(u64, u64)>,
    /// Extents to insert. They replace the ranges that they overlap.
    pub extents: Vec<Extent>,
}

/// Changes the file's map and its `allocated` bytes. The caller must store `row`.
pub fn change(
    apply: &mut Apply<'_>,
    referrer: Referrer,
    row: &mut InodeRow,
    mut change: Change,
) -> Result<()> {
    encryption::admit(row, &change.extents)?;
    if apply.command.skip_holes {
        change.holes.clear();
    }
    debug_assert!(
        !row.extents_in_table || row.extents.is_empty(),
        "{:?} has extents both in its row and in extentTable",
        referrer.file
    );
    let lengths = change.extents.iter().map(|extent| extent.length);
    let written = lengths.fold(0, u64::saturating_add);
    let mut refs = RefChange::default();
    change.extents.iter().for_each(|extent| refs.gain(extent));
    if row.extents_in_table {
        let mut editor = loans::begin_change(apply, referrer.file, &change)?;
        for (from, to) in change.holes {
            editor.punch(from, to);
        }
        for extent in change.extents {
            editor.overlay(extent);
        }
        editor.write(apply, row, &mut refs)?;
    } else {
        edit_row(apply, referrer.file, row, change, &mut refs)?;
    }
    row.data_version = apply.index;
    held::on_write(apply, referrer.file, row, written)?;
    refs.write(apply, referrer, row)
}

/// Redirects the bytes of `ranges` that still have their old source to their copy in `block`. The file's content does
/// not change. The caller must store `row`.
pub fn redirect(
    apply: &mut Apply<'_>,
    referrer: Referrer,
    row: &mut InodeRow,
    block: &BlockSource,
    ranges: &[MovedRange],
) -> Result<()> {
    let span = |range: &MovedRange| (range.file_offset, range.file_offset + range.length);
    let mut refs = RefChange::default();
    if row.extents_in_table {
        let touched = Change {
            holes: ranges.iter().map(span).collect(),
            extents: Vec::new(),
        };
        let mut editor = SegmentEditor::load(&touched, referrer.file, apply)?;
        for range in ranges {
            let (from, to) = span(range);
            for extent in editor
                .slice(from, to)
                .iter()
                .filter_map(|extent| moved(extent, range, block))
            {
                refs.gain(&extent);
                editor.overlay(extent);
            }
        }
        editor.write(apply, row, &mut refs)?;
    } else {
        let mut change = Change::default();
        for range in ranges {
            let (from, to) = span(range);
            let current = extents::slice(&row.extents, from, to);
            change.extents.extend(
                current
                    .iter()
                    .filter_map(|extent| moved(extent, range, block)),
            );
        }
        change.extents.iter().for_each(|extent| refs.gain(extent));
        edit_row(apply, referrer.file, row, change, &mut refs)?;
    }
    refs.write(apply, referrer, row)
}

/// Returns an extent within `range` with its source in `block`, or `None` if it was written after the copy.
pub(crate) fn moved(extent: &Extent, range: &MovedRange, block: &BlockSource) -> Option<Extent> {
    let Some(Source::Block(old)) = &extent.source else {
        return None;
    };
    let skipped = extent.file_offset - range.file_offset;
    let framing = old.framing();
    let expected = framing.advance(range.old_offset, skipped);
    // Beyond the copied range, the tags of other content could lead to the same offset.
    if (old.container, old.local, old.offset) != (range.container, range.local, expected)
        || (framing.has_tags() && old.offset >= range.old_end)
    {
        return None;
    }
    let offset = match &range.secret {
        Some(new) => Framing::of(Some(new)).advance(range.new_offset, skipped),
        None => range.new_offset + (old.offset - range.old_offset),
    };
    let secret = old
        .secret
        .map(|secret| range.secret.unwrap_or(secret.moved(old.offset, offset)));
    let source = Some(Source::Block(BlockSource {
        offset,
        secret,
        ..*block
    }));
    Some(Extent { source, ..*extent })
}

/// Queues the file for defragmentation if the number of `seams` in one segment calls for it.
fn queue_if_fragmented(
    apply: &mut Apply<'_>,
    file: FileId,
    segment: u64,
    seams: usize,
) -> Result<()> {
    let urgency = fragmented_files::urgency_of(seams);
    if urgency == Urgency::None {
        return Ok(());
    }
    let from = segment * SEGMENT;
    fragmented_files::add(apply, file, from..from + SEGMENT, urgency)
}

/// Changes a map that is in the inode's row.
fn edit_row(
    apply: &mut Apply<'_>,
    file: FileId,
    row: &mut InodeRow,
    change: Change,
    refs: &mut RefChange,
) -> Result<()> {
    refs.remove(&row.extents);
    edit_map(&mut row.extents, change);
    refs.add(&row.extents);
    row.allocated = row.extents.iter().map(|e| e.length).sum();
    if row.extents.len() > MAX_ROW_EXTENTS {
        spill(apply, file, row)?;
    }
    Ok(())
}

fn edit_map(map: &mut Vec<Extent>, change: Change) {
    for (from, to) in change.holes {
        extents::punch(map, from, to);
    }
    for extent in change.extents {
        extents::overlay(map, extent);
    }
    debug_assert!(
        extents::is_sorted_and_disjoint(&*map),
        "extents overlap or are out of order: {map:?}"
    );
}

/// Moves a row's extents into the table.
fn spill(apply: &mut Apply<'_>, file: FileId, row: &mut InodeRow) -> Result<()> {
    let mut segments: BTreeMap<u64, Vec<Extent>> = BTreeMap::new();
    for extent in std::mem::take(&mut row.extents) {
        let segment = extent.file_offset / SEGMENT;
        segments.entry(segment).or_default().push(extent);
    }
    row.extents_in_table = true;
    for (segment, extents) in segments {
        put_segment(apply, file, segment, extents)?;
    }
    Ok(())
}

/// Splits an inline extent at segment boundaries. Yields each piece with its segment number.
pub fn by_segment(extent: &Extent) -> impl Iterator<Item = (u64, Extent)> {
    let first = extent.file_offset / SEGMENT;
    let last = extents::end(extent).saturating_sub(1) / SEGMENT;
    let extent = extent.clone();
    (first..=last).filter_map(move |s| {
        extents::clip(&extent, s * SEGMENT, (s + 1) * SEGMENT).map(|piece| (s, piece))
    })
}

fn put_segment(
    apply: &mut Apply<'_>,
    file: FileId,
    segment: u64,
    extents: Vec<Extent>,
) -> Result<()> {
    put_after(apply, file, segment, Head::default(), extents)
}

/// Stores the row that has `extents` after `head`.
fn put_after(
    apply: &mut Apply<'_>,
    file: FileId,
    segment: u64,
    head: Head,
    extents: Vec<Extent>,
) -> Result<()> {
    debug_assert!(
        apply.is_trial() || extents.iter().all(|e| e.file_offset / SEGMENT == segment),
        "an extent of {file:?} begins outside of its segment {segment}"
    );
    let seams = extents::seams(head.others.iter().chain(&extents));
    queue_if_fragmented(apply, file, segment, seams)?;
    let key = file.segment(segment);
    if extents.is_empty() && head.len() == 0 {
        apply.delete(tables::EXTENT, &key);
    } else {
        apply.put(tables::EXTENT.raw(), &key, &Raw(head.join(extents)));
    }
    Ok(())
}

/// Returns the next intermediate size of a truncation to `size`, so that one command removes at most `max_rows` rows of the
/// map. `None` if one command can finish.
pub fn next_truncate_step(
    rows: &impl Rows,
    file: FileId,
    row: &InodeRow,
    size: u64,
    max_rows: usize,
) -> Result<Option<u64>> {
    if !row.extents_in_table {
        return Ok(None);
    }
    let mut step_size = None;
    for file in loans::lenders(rows, file)?.chain([Ok(file)]) {
        let file = file?;
        let end = file.segment(row.size / SEGMENT);
        let page = tables::EXTENT.scan_back(rows, &file.segments(), &end, max_rows + 1)?;
        if page.len() > max_rows {
            step_size = step_size.max(Some(page[max_rows - 1].0.segment * SEGMENT));
        }
    }
    Ok(step_size.filter(|step_size| *step_size > size))
}

/// Returns the end of the next step in punching `[from, to)`, so that one command removes at most `max_rows` rows of the
/// map. `None` if one command can finish.
pub fn next_punch_step(
    rows: &impl Rows,
    file: FileId,
    row: &InodeRow,
    (from, to): (u64, u64),
    max_rows: usize,
) -> Result<Option<u64>> {
    if !row.extents_in_table {
        return Ok(None);
    }
    let mut end = to;
    for file in loans::lenders(rows, file)?.chain([Ok(file)]) {
        let file = file?;
        let later = file.segments().after(&file.segment(from / SEGMENT));
        let page = tables::EXTENT.scan_keys(rows, &later, max_rows + 1)?;
        if let Some(beyond) = page.get(max_rows) {
            end = end.min(beyond.segment * SEGMENT);
        }
    }
    Ok(Some(end).filter(|end| *end < to))
}

/// Redirects the remaining inline extents that `pieces` cover to `block`. The file's content does not change. Returns
/// the number of redirected extents.
pub fn pack_inline(
    apply: &mut Apply<'_>,
    referrer: Referrer,
    row: &mut InodeRow,
    block: &BlockSource,
    pieces: &[PackedRange],
) -> Result<usize> {
    let mut by_id: HashMap<u64, Vec<&PackedRange>> = HashMap::new();
    for piece in pieces {
        by_id.entry(piece.id).or_default().push(piece);
    }
    let moved = |extent: &Extent| {
        let Some(Source::Inline(inline)) = &extent.source else {
            return None;
        };
        // Inline extents only shrink, so a piece that was read earlier contains the whole remainder.
        let (from, framing) = (u64::from(inline.offset), inline.framing());
        let piece = by_id.get(&inline.id)?.iter().find(|p| {
            let start = u64::from(p.offset);
            start <= from && framing.distance(start, from) + extent.length <= p.length
        })?;
        let start = u64::from(piece.offset);
        let offset = match block.secret {
            Some(_) => block
                .framing()
                .advance(piece.block_offset, framing.distance(start, from)),
            None => piece.block_offset.saturating_add(from - start),
        };
        let secret = block
            .secret
            .or(extent.secret().map(|own| own.moved(from, offset)));
        Some(Source::Block(BlockSource {
            offset,
            secret,
            ..*block
        }))
    };
    let mut refs = RefChange::default();
    let mut changed = 0;
    let mut pack = |map: &mut Vec<Extent>| {
        refs.remove(map);
        for extent in map.iter() {
            refs.gain(&Extent {
                source: moved(extent),
                ..*extent
            });
        }
        changed += extents::replace_sources(map, moved);
        refs.add(map);
    };
    if row.extents_in_table {
        for segment in segments_of(pieces) {
            let key = referrer.file.segment(segment);
            let old = tables::EXTENT.get(apply, &key)?.unwrap_or_default();
            let mut map = old.extents;
            pack(&mut map);
            put_segment(apply, referrer.file, segment, map)?;
        }
    } else {
        pack(&mut row.extents);
    }
    refs.write(apply, referrer, row)?;
    Ok(changed)
}

fn segments_of(pieces: &[PackedRange]) -> BTreeSet<u64> {
    pieces.iter().map(|p| p.file_offset / SEGMENT).collect()
}

/// Releases up to `limit` rows of a deleted file's map. Returns true once the map is empty.
pub fn release(
    apply: &mut Apply<'_>,
    mut referrer: Referrer,
    row: &mut InodeRow,
    limit: usize,
) -> Result<bool> {
    if row.extents_in_table && !loans::leave(apply, referrer.file)? {
        return Ok(false);
    }
    let mut refs = RefChange::default();
    refs.remove(&row.extents);
    row.extents.clear();
    held::on_removal(apply, referrer.file)?;
    let mut done = true;
    if row.extents_in_table {
        let page = tables::EXTENT.scan_encoded(apply, &referrer.file.segments(), limit)?;
        done = page.len() < limit;
        referrer.until = referrer.until.max(loans::lent_until(apply, referrer.file)?);
        if done {
            loans::forget(apply, referrer.file)?;
        }
        fragmented_files::remove(apply, referrer.file)?;
        for (key, value) in page {
            let segment = tables::EXTENT.decode(&value)?;
            refs.remove(&segment.extents);
            apply.delete(tables::EXTENT, &key);
        }
    }
    refs.write(apply, referrer, row)?;
    Ok(done)
}
