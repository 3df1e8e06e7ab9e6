//! AllocateBlocks: allocates blocks from SCM for a session. They are not freed before the session releases them, even
//! if no file references them.

use ozone_common::ids::BlockId;
use ozone_model::{Redundancy, StoragePolicy};
use ozone_proto::namespace::{AllocateBlocksRequest, AllocateBlocksResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::inode;
use crate::ops::operation::{Operation, Prepare, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::block_refs;
use crate::state::target::Target;
use crate::state::{namespace, redundancy};

/// Maximum number of blocks in one request.
const MAX_BLOCKS: u32 = 64;

impl Operation for AllocateBlocksRequest {
    type Reply = AllocateBlocksResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        unblocks_others: true,
        ..Verb::write(Access::Right(Right::Enter), RowBound::Limited, Space::Takes)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
        targets.add(Target::Blocks(self.bucket.as_ref()));
    }
}

impl WriteOperation for AllocateBlocksRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        prepare(self, ctx.leader).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

/// Runs on the leader: allocates the blocks from SCM and stores them in the request.
pub async fn prepare(request: &mut AllocateBlocksRequest, leader: &Leader) -> Result<()> {
    let count = request.count.clamp(1, MAX_BLOCKS);
    let of_bucket = match request.bucket {
        Some(dir) => leader.bucket_replication(dir).await?,
        None => None,
    };
    let Some(replication) = request.replication.or(of_bucket) else {
        let dir = namespace::dir_of(request.bucket.as_ref())?;
        return Err(refuse::no_directory(dir.bucket_id));
    };
    let redundancy =
        Redundancy::try_from(replication).map_err(|error| refuse::invalid(error.to_string()))?;
    let policy = redundancy.on(StoragePolicy::of_row(of_bucket).class);
    request.replication = Some(policy.into());
    let exclude = request.exclude.take();
    request.allocated = leader
        .blocks
        .allocate(
            count,
            (request.size, request.max_size),
            policy,
            request.striped,
            exclude,
        )
        .await?;
    Ok(())
}

pub fn apply(
    request: &AllocateBlocksRequest,
    apply: &mut Apply<'_>,
) -> Result<AllocateBlocksResponse> {
    inode::commit::check_session(apply, request.session)?;
    if request.session == 0 {
        return Err(refuse::invalid("block allocation requires a session"));
    }
    // SCM may give more copies than requested, which no conversion could take away.
    let requested = redundancy::policy(request.replication)
        .map(|it| if request.striped { it } else { it.staged() });
    for block in &request.allocated {
        // Without a pipeline of the requested class, a conversion moves the data later.
        let class = block
            .pipeline
            .as_ref()
            .map(|it| StoragePolicy::of_pipeline(it).class);
        let requested = requested.map(|it| it.redundancy.on(class.unwrap_or(it.class)));
        block_refs::open_block(
            apply,
            request.session,
            BlockId::new(block.container, block.local),
            requested,
        )?;
    }
    Ok(AllocateBlocksResponse {
        blocks: request.allocated.clone(),
    })
}
