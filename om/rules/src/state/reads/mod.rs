//! Queries over the tables, shared by the read operations in `om/src/ops/`.

pub mod inode;
pub mod key_info;
pub mod keys;
pub mod listing;
pub mod objects;
pub mod paths;
pub mod snapshots;
pub mod uploads;

use ozone_proto::namespace::InodeRow;

/// Approximate size limit of one page. Entries with large metadata make a page shorter.
pub const PAGE_BYTES: usize = 8 << 20;

/// Returns the approximate size in bytes of an inode in a reply, without its extent map.
pub fn reply_size(row: &InodeRow) -> usize {
    let pairs = row.metadata.iter().chain(&row.tags);
    let pairs = pairs.map(|pair| pair.key.len() + pair.value().len());
    let xattrs = row.xattrs.iter().map(|x| x.name.len() + x.value.len());
    256 + row.symlink_target.len() + pairs.chain(xattrs).sum::<usize>()
}
