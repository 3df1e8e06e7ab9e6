//! Batch: applies a mount's write-back queue as one command.
//!
//! Each part sees the effects of the earlier parts, and succeeds or fails independently: one name conflict does not
//! lose the other files. After a refusal, the batch ends before the next part with a precondition, so that the mount can
//! cancel it. Outcomes omit the parent directory, which saves a lookup for each part.

mod parts;
mod precondition;
mod runs;
mod trailing_create;

use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchOutcome, BatchRequest, BatchResponse};
use ozone_proto::om::Status;

pub(crate) use self::parts::{new_directories, new_files, plans, run_steps, trailing_create};
pub use self::runs::{apply, apply_in_runs};
use super::{commit, create, set_attr, unlink};
use crate::access::rights::{Access, Mounts, NeedVisitor, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::Grantor;
use crate::leader::grants::Leasable;
use crate::ops::operation::{
    ContentAccess, Inputs, LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::message::session_of;
use crate::store::layout_version::Feature;

/// Maximum number of parts. Each reads, writes and returns a whole inode, however small the part is.
pub(crate) const MAX_PARTS: usize = 1000;

/// Evaluates `$body` for the message inside a part.
macro_rules! with_verb {
    ($change:expr, $message:ident => $body:expr) => {
        match $change {
            Part::Create($message) => $body,
            Part::SetAttr($message) => $body,
            Part::Commit($message) => $body,
            Part::Unlink($message) => $body,
            Part::Rename($message) => $body,
            Part::Link($message) => $body,
            Part::Publish($message) => $body,
        }
    };
}

/// Calls `visit` for each right that a part needs.
pub(crate) fn needs_of_parts(request: &BatchRequest, visit: NeedVisitor<'_>) {
    if let Some(create) = trailing_create(request) {
        create.targets(&mut Targets::with_rights(create.rights().access, visit));
    }
    for change in request.parts.iter().flat_map(|part| &part.change) {
        with_verb!(change, r => r.targets(&mut Targets::with_rights(r.rights().access, visit)));
    }
}

impl Operation for BatchRequest {
    type Reply = BatchResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        unblocks_others: true,
        // The mount has already acknowledged these changes, and their size is bounded.
        ..Verb::write(
            Access::Right(Right::Write),
            RowBound::PerItem(0),
            Space::Frees,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        // The rights of each part are checked when it is applied: it may depend on earlier ones.
        if targets.wants_rights() {
            return;
        }
        if let Some(create) = trailing_create(self) {
            create.targets(targets);
        }
        for change in self.parts.iter().flat_map(|part| &part.change) {
            with_verb!(change, r => r.targets(targets));
        }
    }

    fn plan(&self) -> Plan {
        let items = self.parts.iter().map(|part| match &part.change {
            Some(Part::SetAttr(r)) => set_attr::item_count(r),
            Some(Part::Commit(r)) => commit::item_count(r),
            _ => 0,
        });
        Plan {
            rows: RowBound::PerItem(self.parts.len() + items.sum::<usize>()),
            // No recall waits for a late batch, so it recalls the delegations in its way like any other change.
            content: self.is_late.then_some(ContentAccess::All),
            since_layout: match self.is_late {
                true => Feature::LateBatches.layout(),
                false => Self::VERB.since_layout,
            },
            effects: LeaseEffects {
                write_back: !self.is_late,
                queued: true,
                system_call: trailing_create(self).is_some(),
                ..LeaseEffects::DEFAULT
            },
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Batch(self)
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        let inodes = reply.outcomes.iter_mut().filter_map(|o| o.inode.as_mut());
        let created = reply
            .created
            .iter_mut()
            .flat_map(|it| it.inode.iter_mut().chain(&mut it.parent));
        Some(Leasable::entries(None, inodes.chain(created)).separately())
    }

    fn grant_delegations(&self, reply: &mut Self::Reply, grantor: &Grantor<'_>) {
        if let (Some(create), Some(created)) = (&self.create, &mut reply.created) {
            create.grant_delegations(created, grantor);
        }
        if self.is_late {
            return;
        }
        for (part, outcome) in self.parts.iter().zip(&mut reply.outcomes) {
            if let Some(Part::Create(r)) = &part.change {
                grantor.created_in_buffer(r, outcome.inode.as_mut());
            }
        }
    }
}

impl WriteOperation for BatchRequest {
    fn validate(&self) -> Result<()> {
        let parts = self.parts.len();
        if parts > MAX_PARTS {
            let message = format!("a batch of {parts} parts: the limit is {MAX_PARTS}");
            return Err(refuse::invalid(message));
        }
        let mut changes = self.parts.iter().flat_map(|part| &part.change);
        changes.try_for_each(|change| with_verb!(change, r => r.validate()))
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if self.is_late && !ctx.leader.evictions.admits_late(session_of(ctx.request)) {
            let message =
                "only a mount that this leader has evicted for a rival may send its changes late";
            return Err(OmError::refused(Status::Fenced, message));
        }
        for part in &mut self.parts {
            let expected = part.precondition.unwrap_or_default();
            let removed = Some(expected.removed_id).filter(|id| *id != 0);
            if let Some(id) = removed.filter(|_| expected.removed_is_open) {
                ctx.record_open(id);
            }
            match &mut part.change {
                Some(Part::Unlink(r)) => r.holders = ctx.begin_unlink(removed),
                Some(Part::Rename(r)) => r.holders = ctx.begin_unlink(removed),
                Some(Part::SetAttr(r)) => r.prepare(ctx).await?,
                Some(Part::Commit(r)) => r.prepare(ctx).await?,
                Some(Part::Publish(r)) => r.prepare(ctx).await?,
                _ => {}
            }
        }
        if let Some(create) = trailing_create(self) {
            ctx.begin_create(create);
        }
        Ok(())
    }

    fn apply(&self, _ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        // A batch is not atomic: the state machine calls `special::apply_batch`.
        Err(refuse::not_applicable())
    }

    fn register_opens(&self, reply: &Self::Reply, leader: &Leader) {
        if let (Some(create), Some(created)) = (&self.create, &reply.created) {
            create.register_opens(created, leader);
        }
        for (part, outcome) in self.parts.iter().zip(&reply.outcomes) {
            if let Some(Part::Create(r)) = &part.change {
                create::register_open(r, outcome.inode.as_ref(), leader);
            }
        }
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        let outcomes = reply.into_iter().flat_map(|reply| &reply.outcomes);
        for (part, outcome) in self.parts.iter().zip(outcomes) {
            if let Some(Part::Unlink(r)) = part.change.as_ref().filter(|_| is_accepted(outcome)) {
                unlink::end_delegation(r, leader);
            }
            if let (Some(Part::Rename(r)), Some(expected)) = (&part.change, part.precondition)
                && let Some(dir) = r.to_dir.filter(|_| is_accepted(outcome))
            {
                let opens = &leader.open_files;
                opens.record_rename(expected.moved_id, dir, &r.to_name);
            }
        }
        Ok(())
    }
}

pub(crate) fn is_accepted(outcome: &BatchOutcome) -> bool {
    outcome.status == Status::Ok as u32
}
