//! CheckBlocks: returns the state of many blocks, and on request verifies their checksums as the scanner does.

use ozone_blockio::erasure::fold;
use ozone_proto::fsck::{
    BlockCheck, CheckBlocksRequest, CheckBlocksResponse, MAX_ITEMS, MAX_VERIFIED_BLOCKS,
    MAX_VERIFIED_BYTES,
};
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;

use super::Call;
use crate::container::on_container;
use crate::error::{OpError, OpResult};
use crate::tokens::Access;
use crate::volume::Lane;

/// Blocks per unit of disk work. A unit that takes a second makes the disk look stalled.
const BATCH: usize = 32;
/// The most starts and ends of dead ranges in a response.
const MAX_BOUNDS: usize = 1_000_000;

pub(super) async fn run(call: &Call, request: CheckBlocksRequest) -> OpResult<Response> {
    check_limits(&request.blocks)?;
    call.authorize_container(Access::Read)?;
    if request.datanode != call.datanode().to_string() {
        let text = format!("this address now belongs to datanode {}", call.datanode());
        return Err(OpError::new(Code::InvalidArgument, text));
    }
    let mut blocks = Vec::with_capacity(request.blocks.len());
    let mut bounds_left = MAX_BOUNDS;
    for checks in request.blocks.chunks(BATCH) {
        let mut findings = Vec::with_capacity(checks.len());
        for check in checks {
            findings.push(verify(call, *check).await?);
        }
        let container = call.containers().get(call.container)?;
        let locals: Vec<_> = checks.iter().map(|it| it.local.cast_signed()).collect();
        let states = on_container(&container, Lane::Read, move |container| {
            container.check_readable()?;
            let states = locals.into_iter().map(|local| container.block_state(local));
            states.collect::<OpResult<Vec<_>>>()
        });
        for (mut state, found) in states.await?.into_iter().zip(findings) {
            state.folds.extend(found.folds);
            // The repair may have finished already.
            if let Some(from) = found.damage {
                state.newly_damaged = true;
                state.intact = state.intact.min(from);
                state
                    .fault
                    .get_or_insert_with(|| format!("damaged from offset {from}"));
            }
            state.more_dead = state.dead.len() > bounds_left;
            state.dead.truncate(bounds_left);
            state.dead.shrink_to_fit();
            bounds_left -= state.dead.len();
            blocks.push(state);
        }
    }
    Ok(Response::CheckBlocks(CheckBlocksResponse {
        blocks,
        unit: call
            .containers()
            .find(call.container)
            .map_or(0, |it| it.replica_index()),
    }))
}

fn check_limits(checks: &[BlockCheck]) -> OpResult<()> {
    let bytes = checks
        .iter()
        .map(BlockCheck::verified_bytes)
        .fold(0, u64::saturating_add);
    let limit = if bytes == 0 {
        MAX_ITEMS
    } else {
        MAX_VERIFIED_BLOCKS
    };
    if checks.len() > limit || bytes > MAX_VERIFIED_BYTES {
        return Err(OpError::malformed(format!(
            "a check of {} blocks and {bytes} bytes: the limits are {limit} and {MAX_VERIFIED_BYTES}",
            checks.len()
        )));
    }
    Ok(())
}

/// The result of reading a range of a block.
#[derive(Default)]
struct Findings {
    /// The offset of the first damaged chunk.
    damage: Option<u64>,
    /// The offset and the fold of each whole cell before it.
    folds: Vec<(u64, u64)>,
}

async fn verify(call: &Call, check: BlockCheck) -> OpResult<Findings> {
    let mut found = Findings::default();
    if check.verified_bytes() == 0 {
        return Ok(found);
    }
    let (container, local) = (
        call.containers().get(call.container)?,
        check.local.cast_signed(),
    );
    let chunks = on_container(&container, Lane::Read, move |container| {
        container.check_readable()?;
        container.present_chunks(local, check.verify_from, check.verify_to)
    });
    for chunk in chunks.await? {
        let (offset, len) = (chunk.offset, u64::from(chunk.len));
        if !call
            .dispatcher
            .storage
            .verify_chunk(&container, local, chunk)
            .await?
        {
            found.damage = Some(offset);
            break;
        }
        if container.unit().is_some() {
            // The read of a trimmed cell fails.
            let folded = on_container(&container, Lane::Read, move |container| {
                Ok(container
                    .read_range(local, 0, (offset, len))
                    .ok()
                    .map(|cell| (offset, fold(&cell))))
            });
            found.folds.extend(folded.await?);
        }
    }
    Ok(found)
}
