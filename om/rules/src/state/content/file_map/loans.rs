//! Copies that borrow the map of their source (docs/design/caching.md).
//!
//! A new *borrower* has one extent without a source, which stands for the same range of its *lender*. Before the lender
//! changes a range, the borrower gets the old extents of that range. Before the lender is purged, it gets all others.
//!
//! A file has at most one lender and one borrower, so successive copies form a chain from the oldest to their source.
//! A deleted member gets no extents, but keeps its map until no live member reads through it.

use std::collections::BTreeSet;

use ozone_om_schema::{FileId, InodeKey, LoanKey};
use ozone_proto::ids::{ObjectId, VolumeId};
use ozone_proto::namespace::{DirRef, Extent, InodeRow, LoanRow, extent::Source};

use super::segments::{SegmentEditor, merged};
use super::{Change, inline, put_segment, read_own, spill};
use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::block_refs::{RefChange, Referrer};
use crate::state::content::{block_usage, extents, packing_queue};
use crate::state::limits::MAX_ITEMS_READ;
use crate::state::namespace::{Slot, StoredInode, locations, unlink};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// From this many borrowers on, each further one pays for a page of a map that ends the chain. That bounds a read.
const LONG_CHAIN: usize = 16;
/// Maximum number of extents in such a page.
const PAGE_EXTENTS: usize = 4096;
/// A page ends with the extent that brings its inline data to this many bytes.
const PAGE_INLINE: u64 = 1 << 20;
/// A read takes at least this many extents of a lender at a time.
const MIN_WINDOW: usize = 64;
/// A map in the row of its file is cheaper to copy than to lend, up to this many inline bytes.
const MAX_COPIED_INLINE: u64 = 16 << 10;

/// Extents, each with the file that holds its reference or its inline value.
type Owned = Vec<(FileId, Extent)>;

/// A file that reads through another one, directly or not.
struct Borrower {
    file: FileId,
    loan: LoanRow,
    /// The log index of its deletion.
    death: Option<u64>,
}

/// Whether the extent stands for the same range of a lender.
pub(super) fn is_borrowed(extent: &Extent) -> bool {
    extent.source.is_none()
}

fn borrowed(from: u64, to: u64) -> Extent {
    Extent {
        file_offset: from,
        length: to - from,
        source: None,
    }
}

fn range(extent: &Extent) -> (u64, u64) {
    (extent.file_offset, extents::end(extent))
}

/// Returns a row that leads to a map in the table, as all members of a chain have.
fn row_in_table() -> InodeRow {
    InodeRow {
        extents_in_table: true,
        ..Default::default()
    }
}

fn find(rows: &impl Rows, file: FileId) -> Result<LoanRow> {
    if !file.bucket.is_object_store() {
        return Ok(LoanRow::default());
    }
    let found = tables::LOAN.get(rows, &LoanKey::of(file))?;
    Ok(found.unwrap_or_default())
}

fn update(apply: &mut Apply<'_>, file: FileId, change: impl FnOnce(&mut LoanRow)) -> Result<()> {
    let mut loan = find(apply, file)?;
    change(&mut loan);
    apply.put(tables::LOAN, &LoanKey::of(file), &loan);
    Ok(())
}

/// Returns the members of the chain on one side of `file`, the nearest first. It reads only as far as the caller goes.
fn walk(
    rows: &impl Rows,
    (file, loan): (FileId, LoanRow),
    next: fn(&LoanRow) -> u64,
) -> impl Iterator<Item = Result<(FileId, LoanRow)>> {
    let (mut id, mut seen) = (next(&loan), BTreeSet::new());
    std::iter::from_fn(move || {
        // A trial can see a loop, because other commands allocate the same ids.
        let member =
            (id != 0 && seen.insert(id)).then(|| FileId::new(file.bucket, ObjectId(id)))?;
        let loan = find(rows, member).inspect(|loan| id = next(loan));
        Some(loan.map(|loan| (member, loan)))
    })
}

/// Returns the files through which `file` reads, the nearest first.
pub(super) fn lenders(
    rows: &impl Rows,
    file: FileId,
) -> Result<impl Iterator<Item = Result<FileId>>> {
    let found = walk(rows, (file, find(rows, file)?), |loan| loan.lender);
    Ok(found.map(|it| it.map(|(lender, _)| lender)))
}

fn borrowers(
    rows: &impl Rows,
    lender: (FileId, LoanRow),
) -> impl Iterator<Item = Result<Borrower>> {
    walk(rows, lender, |loan| loan.borrower).map(move |member| {
        let (file, loan) = member?;
        let death = tables::DELETED.get(rows, &inode_key(file, &loan))?;
        let death = death.map(|it| it.death);
        Ok(Borrower { file, loan, death })
    })
}

/// Returns the nearest live borrower of a file, and its [`lent_until`].
fn nearest_live(
    apply: &Apply<'_>,
    (file, loan): (FileId, LoanRow),
) -> Result<(Option<Borrower>, u64)> {
    let mut until = loan.lent_until;
    for borrower in borrowers(apply, (file, loan)) {
        let borrower = borrower?;
        match borrower.death {
            Some(death) => until = until.max(death).max(borrower.loan.lent_until),
            None => return Ok((Some(borrower), apply.index)),
        }
    }
    Ok((None, until))
}

fn inode_key(file: FileId, loan: &LoanRow) -> InodeKey {
    InodeKey::new(VolumeId(loan.volume_id), file.bucket, file.object)
}

/// Returns the rows of the live files that read through `file`.
pub fn borrowing_rows(rows: &impl Rows, file: FileId) -> Result<Vec<InodeRow>> {
    let mut found = Vec::new();
    for it in borrowers(rows, (file, find(rows, file)?)) {
        if let Borrower {
            file,
            loan,
            death: None,
        } = it?
        {
            let stored = locations::find_file_in(rows, VolumeId(loan.volume_id), file)?;
            found.extend(stored.map(|it| it.row));
        }
    }
    Ok(found)
}

/// Returns a row that leads to the map of a file if that is in use: the `found` one, or one for a deleted lender.
pub(crate) fn row_in_use(
    rows: &impl Rows,
    file: FileId,
    found: Option<StoredInode>,
) -> Result<Option<InodeRow>> {
    Ok(match found {
        Some(found) => Some(found.row),
        None => (find(rows, file)?.borrower != 0).then(row_in_table),
    })
}

/// Returns a lender that awaits its purge, with its row.
pub(crate) fn deleted_lender(
    apply: &Apply<'_>,
    file: FileId,
) -> Result<Option<(Referrer, InodeRow)>> {
    let loan = find(apply, file)?;
    let deleted = tables::DELETED.get(apply, &inode_key(file, &loan))?;
    let Some(deleted) = deleted.filter(|_| loan.borrower != 0) else {
        return Ok(None);
    };
    let until = deleted.death.max(lent_until(apply, file)?);
    Ok(deleted.inode.map(|row| (Referrer { file, until }, row)))
}

/// Returns the log index up to which snapshots may read through `file`, even if they do not contain it.
pub(crate) fn lent_until(apply: &Apply<'_>, file: FileId) -> Result<u64> {
    Ok(nearest_live(apply, (file, find(apply, file)?))?.1)
}

/// Like [`super::read`], and names the owner of each extent.
pub fn read_with_owners(
    rows: &impl Rows,
    (file, row): (FileId, &InodeRow),
    (mut from, to): (u64, u64),
    limit: usize,
) -> Result<(Owned, bool)> {
    let (in_table, mut found) = (row_in_table(), Owned::new());
    while from < to && found.len() <= limit {
        let (mut map, mut end) = (vec![(file, borrowed(from, to))], to);
        let mut owners = std::iter::once(Ok(file)).chain(lenders(rows, file)?);
        while let Some((start, stop)) = span_of_gaps(&map)
            && let Some(owner) = owners.next().transpose()?
        {
            let row = if owner == file { row } else { &in_table };
            let (own, more) = read_own(rows, owner, row, start, stop, limit.max(MIN_WINDOW))?;
            if let Some(last) = own.last().filter(|_| more) {
                end = extents::end(last);
                let clip = |(owner, it)| Some((owner, extents::clip(&it, from, end)?));
                map = map.into_iter().filter_map(clip).collect();
            }
            map = substitute(map, owner, |from, to| extents::slice(&own, from, to));
        }
        // Only a deleted file loses a lender that it still needs.
        if gaps(&map).next().is_some() {
            return Err(refuse::stale(file.object.0));
        }
        found.append(&mut map);
        from = end;
    }
    let more = found.len() > limit;
    found.truncate(limit);
    Ok((found, more))
}

/// Returns the ranges of the borrowed extents.
fn gaps(map: &[(FileId, Extent)]) -> impl Iterator<Item = (u64, u64)> {
    let all = map.iter().map(|(_, extent)| extent);
    all.filter(|it| is_borrowed(it)).map(range)
}

fn span_of_gaps(map: &[(FileId, Extent)]) -> Option<(u64, u64)> {
    gaps(map).reduce(|first, last| (first.0, last.1))
}

/// Replaces each borrowed extent with the `slice` that `lender` has of its range.
fn substitute(map: Owned, lender: FileId, slice: impl Fn(u64, u64) -> Vec<Extent>) -> Owned {
    let mut new = Owned::with_capacity(map.len());
    for (owner, extent) in map {
        if is_borrowed(&extent) {
            let (from, to) = range(&extent);
            new.extend(slice(from, to).into_iter().map(|it| (lender, it)));
        } else {
            new.push((owner, extent));
        }
    }
    new
}

/// Lets a short map with much inline data be [lent](lend) too. The caller must store `row`.
pub fn prepare(apply: &mut Apply<'_>, file: FileId, row: &mut InodeRow) -> Result<()> {
    let bytes: u64 = row.extents.iter().map(extents::inline_length).sum();
    if bytes > MAX_COPIED_INLINE && apply.command.layout.has(Feature::BorrowedMaps) {
        spill(apply, file, row)?;
    }
    Ok(())
}

/// Gives the new file `object_id` the content of `source` in an object store, and returns its row, which the caller must
/// store. Returns `None` if the caller must copy the map.
pub fn lend(
    apply: &mut Apply<'_>,
    root: &DirRef,
    source: &InodeRow,
    object_id: u64,
) -> Result<Option<InodeRow>> {
    let is_long = source.extents_in_table && source.allocated > 0;
    if !is_long || !apply.command.layout.has(Feature::BorrowedMaps) {
        return Ok(None);
    }
    let row = InodeRow {
        object_id,
        ..source.clone()
    };
    let (lender, copy) = (FileId::of(root, source), FileId::of(root, &row));
    if !apply.is_trial() {
        shorten(apply, lender)?;
    }
    let loan = LoanRow {
        volume_id: root.volume_id,
        lender: source.object_id,
        borrower: find(apply, lender)?.borrower,
        ..Default::default()
    };
    if loan.borrower != 0 {
        let older = FileId::new(lender.bucket, ObjectId(loan.borrower));
        update(apply, older, |it| it.lender = object_id)?;
    }
    update(apply, lender, |it| {
        (it.volume_id, it.borrower) = (root.volume_id, object_id);
    })?;
    apply.put(tables::LOAN, &LoanKey::of(copy), &loan);
    put_segment(apply, copy, 0, vec![borrowed(0, row.size)])?;
    Ok(Some(row))
}

/// Drops the borrowers of `file` if all are deleted, or takes a step towards the end of a long chain.
fn shorten(apply: &mut Apply<'_>, file: FileId) -> Result<()> {
    let chain: Vec<_> = borrowers(apply, (file, find(apply, file)?)).collect::<Result<_>>()?;
    let mut live = chain.iter().filter(|it| it.death.is_none());
    let Some(nearest) = live.clone().next() else {
        let ends = chain
            .iter()
            .map(|it| it.loan.lent_until.max(it.death.unwrap_or(0)));
        return end_loan(apply, file, ends.fold(0, u64::max));
    };
    // Only the rename of a large directory has done so much work.
    if chain.len() >= LONG_CHAIN && apply.command.items_read.get() < MAX_ITEMS_READ {
        let begun = live.find(|it| it.loan.filled > 0);
        fill_page(apply, begun.unwrap_or(nearest))?;
    }
    Ok(())
}

/// Separates `lender` from its borrower, if it has one. Snapshots up to the log index `until` may have that loan.
fn end_loan(apply: &mut Apply<'_>, lender: FileId, until: u64) -> Result<()> {
    let mut loan = find(apply, lender)?;
    let borrower = FileId::new(lender.bucket, ObjectId(loan.borrower));
    if borrower.object.0 != 0 {
        (loan.borrower, loan.lent_until) = (0, until.max(loan.lent_until));
        apply.put(tables::LOAN, &LoanKey::of(lender), &loan);
        update(apply, borrower, |it| (it.lender, it.filled) = (0, 0))?;
    }
    Ok(())
}

/// Loads the rows for a change of `file`, after which neither that file nor another borrows the changed ranges.
pub(super) fn begin_change(
    apply: &mut Apply<'_>,
    file: FileId,
    change: &Change,
) -> Result<SegmentEditor> {
    // A trial has no consistent view, and these steps contradict no lease.
    let loan = match apply.is_trial() {
        true => LoanRow::default(),
        false => find(apply, file)?,
    };
    let (written, holes) = (change.extents.iter().map(range), change.holes.iter());
    if loan.lender != 0 {
        // `allocated` must lose the bytes that the ranges have had.
        let ranges = written.clone().chain(holes.clone().copied());
        fill(apply, (file, &loan), ranges.collect())?;
    }
    let editor = SegmentEditor::load(change, file, apply)?;
    if let (Some(nearest), _) = nearest_live(apply, (file, loan))? {
        // Each step of a truncation punches to the end, where the borrower has the extents of all earlier steps.
        let holes = holes.filter(|(from, to)| from < to);
        let removed = holes.flat_map(|&(from, to)| editor.slice(from, to));
        let ranges = written.chain(removed.map(|it| range(&it)));
        fill(apply, (nearest.file, &nearest.loan), ranges.collect())?;
    }
    Ok(editor)
}

/// Takes a deleted file out of its chain. Returns false if that needs another command.
pub(super) fn leave(apply: &mut Apply<'_>, file: FileId) -> Result<bool> {
    let loan = find(apply, file)?;
    let (nearest, until) = nearest_live(apply, (file, loan))?;
    if let Some(nearest) = nearest {
        if !apply.is_trial() {
            fill_page(apply, &nearest)?;
        }
        return Ok(false);
    }
    end_loan(apply, file, until)?;
    if loan.lender != 0 {
        // `file` is now the last member of the chain.
        let lender = FileId::new(file.bucket, ObjectId(loan.lender));
        end_loan(apply, lender, lent_until(apply, lender)?)?;
    }
    Ok(true)
}

/// Removes the row of a purged file.
pub(super) fn forget(apply: &mut Apply<'_>, file: FileId) -> Result<()> {
    if find(apply, file)? != LoanRow::default() {
        apply.delete(tables::LOAN, &LoanKey::of(file));
    }
    Ok(())
}

/// Gives a borrower the next page of its map. The last page ends its loan.
fn fill_page(apply: &mut Apply<'_>, Borrower { file, loan, .. }: &Borrower) -> Result<()> {
    let (file, from) = (*file, loan.filled);
    let (page, more) = super::read(apply, file, &row_in_table(), from, u64::MAX, PAGE_EXTENTS)?;
    let mut bytes = 0;
    let full = page.iter().find(|extent| {
        bytes += extents::inline_length(extent);
        bytes >= PAGE_INLINE
    });
    let end = full.or(page.last().filter(|_| more)).map(extents::end);
    fill(apply, (file, loan), vec![(from, end.unwrap_or(u64::MAX))])?;
    match end {
        Some(end) => update(apply, file, |it| it.filled = end),
        None => end_loan(
            apply,
            FileId::new(file.bucket, ObjectId(loan.lender)),
            apply.index,
        ),
    }
}

/// The caller has bounded the ranges, so their rows do not count against the limit of the request.
fn load(apply: &Apply<'_>, file: FileId, holes: Vec<(u64, u64)>) -> Result<SegmentEditor> {
    let (scanned, extents) = (apply.command.scanned_rows.take(), Vec::new());
    let editor = SegmentEditor::load(&Change { holes, extents }, file, apply);
    apply.command.scanned_rows.set(scanned);
    editor
}

/// Gives a live borrower its own extents in `ranges`. Its content and its inode do not change.
fn fill(
    apply: &mut Apply<'_>,
    (file, loan): (FileId, &LoanRow),
    ranges: Vec<(u64, u64)>,
) -> Result<()> {
    let (mut editor, mut map) = (load(apply, file, ranges.clone())?, Owned::new());
    for (from, to) in merged(ranges) {
        let own = editor.slice(from, to).into_iter();
        map.extend(own.filter(is_borrowed).map(|it| (file, it)));
    }
    if map.is_empty() {
        return Ok(());
    }
    gaps(&map).for_each(|(from, to)| editor.punch(from, to));
    for member in walk(apply, (file, *loan), |it| it.lender) {
        let (lender, _) = member?;
        let lent = load(apply, lender, gaps(&map).collect())?;
        map = substitute(map, lender, |from, to| lent.slice(from, to));
        if gaps(&map).next().is_none() {
            break;
        }
    }
    let new = adopt(apply, file, map)?;
    let root = DirRef::root(VolumeId(loan.volume_id), file.bucket);
    let StoredInode { slot, mut row } = locations::find_file_in(apply, root.volume(), file)?
        .ok_or_else(|| refuse::stale(file.object.0))?;
    let name = match &slot {
        Slot::Key { name, .. } => &name[..],
        _ => row.noncurrent_key().unwrap_or(&row.draft_key),
    };
    packing_queue::add(apply, &root, name, &row, &new)?;
    let mut refs = RefChange::default();
    for extent in new {
        refs.gain(&extent);
        editor.overlay(extent);
    }
    // The editor counts borrowed holes as bytes. This row is not stored.
    row.allocated = row.size;
    editor.write(apply, &mut row, &mut refs)?;
    let referrer = unlink::referrer(apply, file, &slot)?;
    refs.write(apply, referrer, &row)
}

/// Prepares extents of other files for the map of `file`.
fn adopt(apply: &mut Apply<'_>, file: FileId, map: Owned) -> Result<Vec<Extent>> {
    inline::count_copied(apply, map.iter().map(|(_, extent)| extent))?;
    let (mut new, mut blocks) = (Vec::with_capacity(map.len()), BTreeSet::new());
    for (owner, mut extent) in map {
        blocks.extend(extents::in_block(&extent).map(|(block, _)| block));
        match &mut extent.source {
            Some(Source::Block(_)) => {}
            Some(Source::Inline(value)) => {
                inline::copy(apply, (owner, file), value, extent.length)?;
            }
            None => {
                let message = format!("{owner:?} borrows extents, but has no lender");
                return Err(OmError::Inconsistent(message));
            }
        }
        new.push(extent);
    }
    for block in blocks {
        block_usage::share(apply, block)?;
    }
    Ok(new)
}
