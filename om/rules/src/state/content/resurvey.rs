//! Queues pinned blocks again when their surveys would decide otherwise: after the change of a bucket's redundancy, and
//! once after the upgrade that lets the data of snapshots move. The snapshots of an idle bucket may never expire.

use ozone_kv::{EncodeKey, Keys, Raw};
use ozone_om_schema::{PinnedBlockKey, ResurveyKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::Urgency;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::block_usage;
use crate::state::snapshots;
use crate::store::rows::Rows;
use crate::tables;

/// Blocks that one command queues.
const PAGE: usize = 1000;

/// Whether there are blocks to queue.
pub fn is_due(rows: &impl Rows) -> Result<bool> {
    Ok(tables::RESURVEY.any(rows, &Keys::all())?
        || (!block_usage::totals(rows)?.resurveyed
            && tables::PINNED_BLOCK.any(rows, &Keys::all())?))
}

/// Begins a pass over the blocks that the snapshots of a bucket pin.
pub(crate) fn begin(apply: &mut Apply<'_>, bucket: BucketId) -> Result<()> {
    // A survey in flight may add the first pin. The worker settles it before it advances the pass.
    if bucket == BucketId::NONE || snapshots::any(apply, bucket)? {
        apply.put(
            tables::RESURVEY,
            &ResurveyKey::new(bucket),
            &Raw(Vec::new()),
        );
    }
    Ok(())
}

/// Ends the pass of a deleted bucket. With background compaction off, nothing else would.
pub(crate) fn forget(apply: &mut Apply<'_>, bucket: BucketId) {
    apply.delete(tables::RESURVEY, &ResurveyKey::new(bucket));
}

/// Queues the next blocks.
pub fn advance(apply: &mut Apply<'_>) -> Result<()> {
    if !block_usage::totals(apply)?.resurveyed {
        block_usage::update_totals(apply, |totals| totals.resurveyed = true)?;
        begin(apply, BucketId::NONE)?;
    }
    let Some((key, Raw(cursor))) = tables::RESURVEY.scan(apply, &Keys::all(), 1)?.pop() else {
        return Ok(());
    };
    let page =
        tables::PINNED_BLOCK.scan_keys(apply, &pins(key.bucket).after_cursor(cursor), PAGE)?;
    for pin in &page {
        block_usage::enqueue(apply, pin.block, Urgency::Soon)?;
    }
    match page.get(PAGE - 1) {
        Some(last) => apply.put(tables::RESURVEY, &key, &Raw(last.encode())),
        None => apply.delete(tables::RESURVEY, &key),
    }
    Ok(())
}

fn pins(bucket: BucketId) -> Keys<PinnedBlockKey> {
    if bucket == BucketId::NONE {
        Keys::all()
    } else {
        PinnedBlockKey::in_bucket(bucket)
    }
}
