//! DeleteLeakedBlocks: hands blocks that `ozone admin fsck` has found leaked to SCM for deletion. Idempotent.

use ozone_proto::fsck::{BlockUse, DeleteLeakedBlocksRequest, DeleteLeakedBlocksResponse};

use super::fsck::bounded;
use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::admin::fsck::blocks::use_of;
use crate::ops::epoch::witness::Witness;
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::state::content::move_log;

impl Operation for DeleteLeakedBlocksRequest {
    type Reply = DeleteLeakedBlocksResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Limited);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for DeleteLeakedBlocksRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let blocks = bounded(self.blocks.clone())?;
        // No commit can refer to a stored block again once it is unused.
        let unused = ctx.leader.read(move |store| {
            let (rows, mut unused) = (store.view(), Vec::new());
            for block in blocks {
                if use_of(&rows, block)? != BlockUse::None {
                    return Err(refuse::invalid(format!("block {block} is in use")));
                }
                unused.push([block.container, block.local]);
            }
            Ok(unused)
        });
        let unused = unused.await?;
        Box::pin(Witness::new(ctx.leader, ctx.proposer).confirm()).await?;
        if unused.is_empty() {
            return Ok(DeleteLeakedBlocksResponse {});
        }
        if ctx
            .leader
            .read_cached(|rows| move_log::is_following(rows))
            .await?
        {
            return Err(refuse::invalid(
                "the restored OM still follows moved data, which these blocks may hold: run `ozone admin fsck --accept-losses` with the release of the OM",
            ));
        }
        ctx.leader.blocks.delete(&unused).await?;
        tracing::info!(blocks = ?unused, "leaked blocks are queued for deletion");
        Ok(DeleteLeakedBlocksResponse {})
    }
}
