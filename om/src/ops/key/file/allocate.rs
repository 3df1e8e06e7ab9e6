//! AllocateBlock: gives an open file a further block.

use ozone_proto::hdds::ExcludeListProto;
use ozone_proto::namespace::RequestFacts;
use ozone_proto::om::{AllocateBlockRequest, AllocateBlockResponse};

use super::commit::unmoved_parent;
use super::{allocated, check_quotas};
use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::key::commit::own_key;
use crate::ops::operation::{
    LeaseEffects, Operation, Prepare, RowBound, Space, Visitor, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::open_keys::OpenedKey;
use crate::state::target::Target;

impl Operation for AllocateBlockRequest {
    type Reply = AllocateBlockResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Put)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::upload(&self.key_args));
    }

    fn add_facts(&self, facts: &mut RequestFacts) {
        facts.continues_upload = true;
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl WriteOperation for AllocateBlockRequest {
    fn space(&self) -> Space {
        Space::Takes
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let (leader, args, client) = (ctx.leader, self.key_args.clone(), self.client_id);
        let opened = leader.read_cached(move |rows| {
            OpenedKey::find(rows, &args, client).map(|it| it.redundancy())
        });
        let redundancy = Box::pin(opened).await?;
        let failed = self
            .exclude_list
            .take()
            .filter(|list| *list != ExcludeListProto::default());
        // The command only records whether there were failures.
        self.exclude_list = failed.as_ref().map(|_| ExcludeListProto::default());
        let block = leader
            .block_pool
            .take(&leader.blocks, redundancy, failed.unwrap_or_default());
        self.key_location = Some(Box::pin(block).await?);
        Ok(())
    }

    fn lease_effects(&self) -> LeaseEffects {
        LeaseEffects::METADATA
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut opened = own_key(apply, &self.key_args, self.client_id)?;
        if let Some(lease) = opened.lease(apply)? {
            lease.check_held(apply, &self.key_args.key_name)?;
        } else if let (None, Some(block)) = (&self.exclude_list, &self.key_location)
            && let Some(dir) = unmoved_parent(apply, &opened)?
        {
            // Without failures, all earlier blocks are full.
            let size = opened
                .blocks()
                .saturating_mul(block.length)
                .saturating_add(1);
            check_quotas(apply, &opened, &dir, opened.redundancy().stored_bytes(size))?;
        }
        opened.hold(apply, allocated(self.key_location.as_ref())?)?;
        Ok(AllocateBlockResponse {
            key_location: self.key_location.clone(),
        })
    }
}
