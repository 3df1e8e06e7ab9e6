//! AllocateBlock: gives an open file a further block.

use ozone_proto::hdds::ExcludeListProto;
use ozone_proto::om::{AllocateBlockRequest, AllocateBlockResponse};

use super::commit::unmoved_parent;
use super::{allocated, check_quotas};
use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::key::commit::own_key;
use crate::ops::operation::{
    Facts, LeaseEffects, Operation, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::open_keys::OpenedKey;
use crate::state::target::Target;

impl Operation for AllocateBlockRequest {
    type Reply = AllocateBlockResponse;
    const VERB: Verb = Verb {
        facts: Facts::ContinuesUpload,
        effects: LeaseEffects::METADATA,
        ..Verb::write(Access::Right(Right::Put), RowBound::Few, Space::Takes)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::upload(&self.key_args));
    }
}

impl WriteOperation for AllocateBlockRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let (leader, args, client) = (ctx.leader, self.key_args.clone(), self.client_id);
        let opened = leader
            .read_cached(move |rows| OpenedKey::find(rows, &args, client).map(|it| it.policy()));
        let policy = Box::pin(opened).await?;
        let failed = self
            .exclude_list
            .take()
            .filter(|list| *list != ExcludeListProto::default());
        // The command only records whether there were failures.
        self.exclude_list = failed.as_ref().map(|_| ExcludeListProto::default());
        let block = leader
            .block_pool
            .take(&leader.blocks, policy, failed.unwrap_or_default());
        self.key_location = Some(Box::pin(block).await?);
        Ok(())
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
