//! PackInline: replaces inline extents with the block that [`crate::workers::inline_packing`] has written.
//!
//! The extent maps, block references and inline values change atomically. Each piece names its inline value, so a range
//! that was overwritten in the meantime is not affected. Clients see no change: `update_id` and `data_version` stay the
//! same.

use ozone_common::ids::BlockId;
use ozone_om_schema::FileId;
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{
    BlockSource, InodeKind, PackInlineRequest, PackInlineResponse, PackedFile,
};

use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::operation::{Operation, RowBound, Space, Targets, Verb, WriteOperation};
use crate::ops::session;
use crate::state::apply::Apply;
use crate::state::content::{block_refs, file_map, packing_queue};
use crate::state::limits;
use crate::state::namespace::{self, Slot, unlink};
use crate::tables;

impl Operation for PackInlineRequest {
    type Reply = PackInlineResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for PackInlineRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &PackInlineRequest, apply: &mut Apply<'_>) -> Result<PackInlineResponse> {
    let Some(block) = &request.block else {
        return dequeue_empty(request, apply);
    };
    let (container, local) = (block.container, block.local);
    super::commit::check_session(apply, request.session)?;
    if !block_refs::is_open_for(apply, request.session, BlockId::new(container, local))? {
        return Err(refuse::block(block));
    }
    let pieces = request.files.iter().flat_map(|file| &file.ranges);
    let mut length = block.offset;
    for piece in pieces {
        limits::check_block_range(piece.block_offset, piece.length)?;
        length = length.max(piece.block_offset + piece.length);
    }
    let mut extents = 0;
    for file in &request.files {
        extents += pack_file(apply, block, file)?;
    }
    block_refs::close_block(
        apply,
        request.session,
        BlockId::new(container, local),
        Some(length),
    )?;
    session::lifecycle::end(apply, request.session)?;
    Ok(PackInlineResponse {
        extents: u32::try_from(extents).unwrap_or(u32::MAX),
    })
}

/// Updates the queue for files in which the leader found no inline data.
fn dequeue_empty(request: &PackInlineRequest, apply: &mut Apply<'_>) -> Result<PackInlineResponse> {
    for file in &request.files {
        pack_file(apply, &BlockSource::default(), file)?;
    }
    Ok(PackInlineResponse { extents: 0 })
}

fn pack_file(apply: &mut Apply<'_>, block: &BlockSource, file: &PackedFile) -> Result<usize> {
    let id = FileId {
        bucket: BucketId(file.bucket_id),
        object: ObjectId(file.object_id),
    };
    let Some(queued) = packing_queue::find(apply, id)? else {
        return Ok(0);
    };
    let location = queued.location.clone().unwrap_or_default();
    let found = match namespace::find_even_if_kept(apply, &location) {
        Ok(found) if namespace::kind(&found.row) == InodeKind::File => found,
        Err(fault) if !fault.is_refusal() => return Err(fault),
        // The file was deleted in the meantime. Purging removes its inline values.
        _ => {
            packing_queue::remove(apply, id, &queued);
            return Ok(0);
        }
    };
    let mut row = found.row;
    let referrer = unlink::referrer(apply, id, &found.slot)?;
    let secret = file.secret;
    let block = BlockSource { secret, ..*block };
    let packed = file_map::pack_inline(apply, referrer, &mut row, &block, &file.ranges)?;
    if packed > 0 {
        if let Slot::Key { dir, name } = &found.slot {
            namespace::locations::set_key(apply, &row, dir, name);
        } else if let (Some(dir), Some(name)) = (&location.dir, row.noncurrent_key()) {
            namespace::locations::set_key(apply, &row, dir, name);
        }
        apply.store_unchanged(&found.slot, &row)?;
    }
    if !tables::INLINE.any(apply, &id.inline_values())? {
        packing_queue::remove(apply, id, &queued);
    } else if !file.more {
        packing_queue::requeue(apply, id, &queued);
    }
    Ok(packed)
}
