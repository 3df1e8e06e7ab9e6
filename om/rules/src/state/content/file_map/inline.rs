//! The values of inline extents.

use bytes::Bytes;
use ozone_kv::Raw;
use ozone_om_schema::{FileId, InlineKey};
use ozone_proto::namespace::{Extent, InlineSource};

use super::loans;
use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::extents;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of inline values in one command. An inline id is the log index followed by a 16-bit counter.
const MAX_VALUES: u64 = 1 << 16;
/// Maximum inline bytes that one command copies. Packing soon moves a file's inline data to blocks.
const MAX_COPIED: usize = 64 << 20;
/// So many copied inline bytes weigh as much as one extent, towards the limit of a batch.
pub const BYTES_PER_ITEM: u64 = 256;
/// The weight of a copied value, with which a batch ends well before [`MAX_VALUES`].
const ITEMS_PER_VALUE: u64 = 4;

/// The stored bytes, in whole windows, of an inline extent of `length` bytes.
pub fn inline_bytes(
    rows: &impl Rows,
    file: FileId,
    inline: &InlineSource,
    length: usize,
) -> Result<Bytes> {
    let fault = |what| {
        OmError::Storage(format!(
            "inlineTable {what} {} of inode {} in bucket {}",
            inline.id, file.object, file.bucket
        ))
    };
    let Raw(value) = find(rows, file, inline.id)?.ok_or_else(|| fault("lacks"))?;
    let value = Bytes::from(value);
    let stored = inline.framing().stored(inline.offset.into(), length as u64);
    if (value.len() as u64) < stored.end {
        return Err(fault("has too few bytes in"));
    }
    Ok(value.slice(stored.start as usize..stored.end as usize))
}

/// Returns a value of the file or of a lender. No two values have the same id.
fn find(rows: &impl Rows, file: FileId, id: u64) -> Result<Option<Raw>> {
    let of = |owner: FileId| tables::INLINE.get(rows, &InlineKey::new(owner, id));
    if let Some(own) = of(file)? {
        return Ok(Some(own));
    }
    let mut lenders = loans::lenders(rows, file)?;
    lenders
        .find_map(|it| it.and_then(of).transpose())
        .transpose()
}

/// Stores a new value, and returns its id. Refuses a command with too many.
pub fn store(apply: &mut Apply<'_>, file: FileId, value: Vec<u8>) -> Result<u64> {
    if apply.inline_values >= MAX_VALUES {
        let message = format!("more than {MAX_VALUES} inline values in one command");
        return Err(refuse::invalid(message));
    }
    let id = apply.index << 16 | apply.inline_values;
    tables::INLINE.put_owned(&mut apply.rows, &InlineKey::new(file, id), Raw(value));
    apply.inline_values += 1;
    Ok(id)
}

/// Redirects an extent of `length` bytes from its value in the file `from` to a new one in the file `to`.
pub(super) fn copy(
    apply: &mut Apply<'_>,
    (from, to): (FileId, FileId),
    inline: &mut InlineSource,
    length: u64,
) -> Result<()> {
    let value = inline_bytes(apply, from, inline, length as usize)?;
    inline.rebase();
    inline.id = store(apply, to, value.to_vec())?;
    let weight = ITEMS_PER_VALUE + length / BYTES_PER_ITEM;
    apply.command.count_items_read(weight as usize);
    Ok(())
}

/// Precedes a copy of extents. Refuses a command that copies too much inline data.
pub fn count_copied<'a>(
    apply: &Apply<'_>,
    map: impl IntoIterator<Item = &'a Extent>,
) -> Result<()> {
    let added: u64 = map.into_iter().map(extents::inline_length).sum();
    let total = &apply.command.copied_bytes;
    total.update(|bytes| bytes.saturating_add(added as usize));
    if total.get() > MAX_COPIED {
        return Err(refuse::invalid(format!(
            "cannot copy over {MAX_COPIED} bytes of inline data: store the data in blocks, or retry after packing"
        )));
    }
    Ok(())
}
