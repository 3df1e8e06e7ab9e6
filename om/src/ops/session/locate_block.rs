//! LocateBlock: the present location of a block that only a session refers to. Repairs move such a block like any other.

use ozone_common::ids::{BlockId, SessionId};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockSource, Extent, LocateBlockRequest, LocateBlockResponse};

use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::operation::{Operation, ReadOperation, RowBound, Targets, Verb};
use crate::replica::Replica;
use crate::state::content::block_refs;
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::rows::Rows;
use crate::tables;

impl Operation for LocateBlockRequest {
    type Reply = LocateBlockResponse;
    // The allocation has given the session's client a token for the whole block.
    const VERB: Verb = Verb::read(Access::Authenticated, RowBound::Few);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
    }
}

impl ReadOperation for LocateBlockRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        // This also refuses 0, under which the blocks of all open keys are recorded.
        if !tables::SESSION.contains(rows, &SessionId(self.session))? {
            return Err(refuse::session(self.session));
        }
        if !block_refs::is_open_for(rows, self.session, BlockId::new(self.container, self.local))? {
            return Err(refuse::block(&source(self)));
        }
        Ok(LocateBlockResponse::default())
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _principal: Option<&Principal>,
    ) -> Result<()> {
        let extents = [Extent {
            source: Some(Source::Block(source(self))),
            ..Default::default()
        }];
        reply.location = replica.blocks.locate(&extents, true, None).await?.pop();
        Ok(())
    }
}

fn source(request: &LocateBlockRequest) -> BlockSource {
    BlockSource {
        container: request.container,
        local: request.local,
        ..Default::default()
    }
}
