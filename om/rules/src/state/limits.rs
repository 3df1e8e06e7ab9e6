//! Limits on the values in a request.
//!
//! They prevent arithmetic overflow in apply, where a panic would recur on every replay of the log. A slow command
//! would recur too, so the leader bounds the work before the request is proposed.

use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::PartRun;
use ozone_proto::om::KeyArgs;

use crate::error::{Result, refuse};

/// Maximum file size in bytes: the range of `off_t`.
pub const MAX_FILE: u64 = i64::MAX as u64;
/// Maximum block size in bytes, far above the size that writers allocate.
pub const MAX_BLOCK: u64 = 64 << 30;
/// Maximum directory depth. No path within the kernel's limit of 4096 bytes is deeper.
pub const MAX_DEPTH: usize = 4096;
/// Maximum number of extended attributes. Each change of the inode decodes all of them.
pub const MAX_XATTRS: usize = 1024;
/// Maximum number of extent rows that one command scans for the ranges that it replaces: 256 GiB of fragmented files.
/// Truncations and plain holes stay below it (`om/src/ops/inode/incremental_truncate.rs`).
pub const MAX_SCANNED_ROWS: usize = 1 << 16;
/// Extents and ancestor directories read, after which a batch ends. A small part can rewrite a large row of extents.
pub const MAX_ITEMS_READ: usize = 100_000;
/// Highest number of a part.
pub const MAX_PARTS: u32 = 10_000;
/// Maximum bytes of a key's metadata, and separately of its tags.
pub const MAX_METADATA: usize = 64 << 10;
/// Maximum bytes of an owner name or a description.
const MAX_LABEL: usize = 1024;

/// Returns the number of pieces in a key's content.
pub fn key_pieces(args: &KeyArgs) -> usize {
    args.extents.len() + args.key_locations.len()
}

/// Refuses part sizes that no upload of `size` bytes could have had.
pub fn check_parts(runs: &[PartRun], size: u64) -> Result<()> {
    let count: u64 = runs.iter().map(|run| u64::from(run.count.max(1))).sum();
    let bytes = runs
        .iter()
        .map(|run| u128::from(run.size) * u128::from(run.count));
    if count > u64::from(MAX_PARTS) || bytes.sum::<u128>() != u128::from(size) {
        return Err(refuse::invalid(format!(
            "a key has up to {MAX_PARTS} parts, whose sizes must add up to its own"
        )));
    }
    Ok(())
}

/// Refuses oversized attributes of a key: every listing returns them.
pub fn check_key(args: &KeyArgs) -> Result<()> {
    check_label(args.owner_name())?;
    if args
        .checksum
        .as_ref()
        .is_some_and(|it| it.digest.len() + it.part_digests.len() > MAX_METADATA)
    {
        return Err(refuse::invalid(format!(
            "the limit of a checksum is {MAX_METADATA} bytes"
        )));
    }
    for (what, pairs) in [("metadata", &args.metadata), ("tags", &args.tags)] {
        let bytes = pairs.iter().map(pair_bytes).sum::<usize>();
        if bytes > MAX_METADATA {
            return Err(refuse::invalid(format!(
                "{what} of {bytes} bytes: the limit is {MAX_METADATA}"
            )));
        }
    }
    Ok(())
}

/// Returns the approximate encoded size of a pair.
fn pair_bytes(pair: &KeyValue) -> usize {
    pair.key.len() + pair.value().len() + 8
}

/// Refuses an oversized owner name or description.
pub fn check_label(text: &str) -> Result<()> {
    match text.len() <= MAX_LABEL {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "a name of {} bytes: the limit is {MAX_LABEL}",
            text.len()
        ))),
    }
}

/// Returns `size`, or refuses it if it exceeds [`MAX_FILE`].
pub fn file_size(size: u64) -> Result<u64> {
    match size <= MAX_FILE {
        true => Ok(size),
        false => Err(refuse::invalid(format!(
            "a file of {size} bytes: the limit is {MAX_FILE}"
        ))),
    }
}

/// Refuses a range that is empty or ends beyond [`MAX_FILE`].
pub fn check_file_range(offset: u64, length: u64) -> Result<()> {
    match length > 0 && fits(offset, length, MAX_FILE) {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "invalid file range of {length} bytes at offset {offset}: it must not be empty or end beyond {MAX_FILE}"
        ))),
    }
}

/// Refuses a range that ends beyond [`MAX_BLOCK`].
pub fn check_block_range(offset: u64, length: u64) -> Result<()> {
    match fits(offset, length, MAX_BLOCK) {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "invalid block range of {length} bytes at offset {offset}: it must not end beyond {MAX_BLOCK}"
        ))),
    }
}

fn fits(offset: u64, length: u64, limit: u64) -> bool {
    offset.checked_add(length).is_some_and(|end| end <= limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_limits_are_exact() {
        file_size(MAX_FILE).unwrap();
        file_size(MAX_FILE + 1).unwrap_err();
        check_file_range(MAX_FILE - 1, 1).unwrap();
        check_file_range(MAX_FILE, 1).unwrap_err();
        check_file_range(1, 0).unwrap_err();
        check_file_range(2, u64::MAX).unwrap_err();
        check_block_range(0, MAX_BLOCK).unwrap();
        check_block_range(1, MAX_BLOCK).unwrap_err();
        check_block_range(u64::MAX, 1).unwrap_err();
    }
}
