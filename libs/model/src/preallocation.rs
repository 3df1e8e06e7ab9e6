//! The effect of fallocate(2) on `st_blocks`. The OM applies it to its rows, and a mount to those of buffered changes.
//!
//! Every write goes to a new block, so no space can be set aside for a range. The row holds one number instead of
//! ranges. It is exact for a file without holes, and an estimate for a sparse one.

use ozone_proto::namespace::{CommitRequest, InodeRow};

/// Updates `row.preallocated`, after the commit has changed the extents and before it changes the size.
pub fn apply(request: &CommitRequest, row: &mut InodeRow) {
    let end = row.size.max(row.preallocated);
    for hole in &request.holes {
        let freed = hole.length.min(end.saturating_sub(hole.offset));
        row.preallocated = row.preallocated.saturating_sub(freed);
    }
    if let Some(range) = &request.preallocate {
        let before = row.preallocated.max(row.allocated);
        let limit = end.max(range.offset.saturating_add(range.length));
        row.preallocated = before.saturating_add(range.length).min(limit);
    }
}
