//! Batch: applies a mount's write-back queue as one command.
//!
//! Each part sees the effects of the earlier parts, and succeeds or fails independently: one name conflict does not
//! lose the other files. After a refusal, the batch ends before the next part with a precondition, so that the mount can
//! cancel it. Outcomes omit the parent directory, which saves a lookup for each part.

mod parts;
mod precondition;
mod trailing_create;

use std::collections::{HashMap, HashSet};

use ozone_model::prefixes::{directory_id, is_directory_id};
use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{
    BatchOutcome, BatchPart, BatchRequest, BatchResponse, Change, CreateRequest, InodeKind,
};
use ozone_proto::om::Status;

pub use self::parts::{apply, apply_in_runs};
use super::{commit, create, set_attr, unlink};
use crate::access::privileged_attributes::Owner;
use crate::access::rights::{Access, Mounts, NeedVisitor, Right};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::Grantor;
use crate::leader::grants::{Footprint, Leasable, Scope};
use crate::ops::inode::incremental_truncate::Steps;
use crate::ops::operation::{
    Content, LeaseEffects, Operation, Prepare, RowBound, Space, Visitor, WriteOperation,
};
use crate::state::apply::{Apply, CommandContext};
use crate::store::BatchOverlay;

/// Maximum number of parts. Each reads, writes and returns a whole inode, however small the part is.
const MAX_PARTS: usize = 1000;
/// A file of up to this size may only claim its name for a host and a process.
const MAX_CLAIM_BYTES: u64 = 256;

impl Operation for BatchRequest {
    type Reply = BatchResponse;

    fn new_files(&self) -> Option<Footprint> {
        let (mut created, mut filled) = (HashMap::new(), Footprint::default());
        for change in self.parts.iter().filter_map(|part| part.change.as_ref()) {
            match change {
                Part::Create(request) => {
                    created.insert(
                        request.object_id,
                        Scope::of_entry(request.dir.as_ref()?, &request.name),
                    );
                }
                Part::Commit(request)
                    if request.extents.iter().any(|it| it.length > MAX_CLAIM_BYTES) =>
                {
                    if let Some(dir) = created.remove(&request.r#ref.as_ref()?.object_id) {
                        filled.change(dir);
                    }
                }
                Part::Unlink(_) | Part::Rename(_) => return None,
                Part::SetAttr(_) | Part::Commit(_) | Part::Link(_) | Part::Publish(_) => {}
            }
        }
        Some(filled)
    }

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Write)
    }

    fn needed_by(&self) -> Mounts {
        Mounts::Writable
    }

    fn targets(&self, visit: Visitor<'_>) {
        if let Some(create) = self.trailing_create() {
            create.targets(visit);
        }
        for part in &self.parts {
            match &part.change {
                Some(Part::Create(r)) => r.targets(visit),
                Some(Part::SetAttr(r)) => r.targets(visit),
                Some(Part::Commit(r)) => r.targets(visit),
                Some(Part::Unlink(r)) => r.targets(visit),
                Some(Part::Rename(r)) => r.targets(visit),
                Some(Part::Link(r)) => r.targets(visit),
                Some(Part::Publish(r)) => r.targets(visit),
                None => {}
            }
        }
    }

    /// Each part is checked when it is applied: it may depend on earlier ones.
    fn needs(&self, _: NeedVisitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        let items = self.parts.iter().map(|part| match &part.change {
            Some(Part::SetAttr(r)) => set_attr::item_count(r),
            Some(Part::Commit(r)) => commit::item_count(r),
            _ => 0,
        });
        RowBound::PerItem(self.parts.len() + items.sum::<usize>())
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
        for (part, outcome) in self.parts.iter().zip(&mut reply.outcomes) {
            if let Some(Part::Create(r)) = &part.change {
                grantor.created_in_buffer(r, outcome.inode.as_mut());
            }
        }
    }

    fn unblocks_others(&self) -> bool {
        true
    }
}

impl WriteOperation for BatchRequest {
    fn space(&self) -> Space {
        // The mount has already acknowledged these changes, and their size is bounded.
        Space::Frees
    }

    fn restrict(&mut self, owner: &Owner<'_>) -> Result<()> {
        if let Some(create) = &mut self.create {
            create.restrict(owner)?;
        }
        for part in &mut self.parts {
            if let Some(Part::Create(r)) = &mut part.change {
                r.restrict(owner)?;
            }
        }
        Ok(())
    }

    fn validate(&self) -> Result<()> {
        let parts = self.parts.len();
        if parts > MAX_PARTS {
            let message = format!("a batch of {parts} parts: the limit is {MAX_PARTS}");
            return Err(refuse::invalid(message));
        }
        self.parts.iter().try_for_each(validate_part)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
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
        if let Some(create) = self.trailing_create() {
            ctx.begin_create(create);
        }
        Ok(())
    }

    async fn run_steps(&self, steps: &mut Steps<'_>) -> Result<()> {
        for part in &self.parts {
            match &part.change {
                Some(Part::SetAttr(r)) => r.run_steps(steps).await?,
                Some(Part::Commit(r)) => r.run_steps(steps).await?,
                _ => {}
            }
            steps.next_part();
        }
        Ok(())
    }

    fn accepted_parts(&self, reply: &Self::Reply) -> Vec<bool> {
        reply.outcomes.iter().map(is_accepted).collect()
    }

    fn part_effects(&self) -> Vec<(u64, LeaseEffects)> {
        let effects = |part: &BatchPart| match part.change.as_ref()? {
            Part::SetAttr(r) => Some((r.r#ref.as_ref()?.object_id, r.lease_effects())),
            Part::Commit(r) => Some((r.r#ref.as_ref()?.object_id, r.lease_effects())),
            Part::Create(_)
            | Part::Unlink(_)
            | Part::Rename(_)
            | Part::Link(_)
            | Part::Publish(_) => None,
        };
        self.parts.iter().filter_map(effects).collect()
    }

    fn new_directories(&self) -> Vec<(Scope, u64)> {
        let created = |part: &BatchPart| match &part.change {
            Some(Part::Create(r)) if r.kind() == InodeKind::Directory => {
                let dir = r.dir.as_ref()?;
                let id = if dir.is_object_store() {
                    directory_id(dir.bucket_id, &r.name)
                } else {
                    r.object_id
                };
                (is_directory_id(id) == dir.is_object_store())
                    .then(|| (Scope::of_entry(dir, &r.name), id))
            }
            _ => None,
        };
        self.parts.iter().filter_map(created).collect()
    }

    fn trailing_create(&self) -> Option<&CreateRequest> {
        self.create.as_ref().filter(|_| !self.skip_create)
    }

    fn skip_trailing_create(&mut self) {
        self.skip_create = true;
    }

    fn lease_effects(&self) -> LeaseEffects {
        LeaseEffects {
            write_back: true,
            queued: true,
            system_call: self.trailing_create().is_some(),
            ..LeaseEffects::DEFAULT
        }
    }

    fn content(&mut self) -> Vec<Content<'_>> {
        let (mut created, mut content) = (HashSet::new(), Vec::new());
        for part in &mut self.parts {
            match &mut part.change {
                Some(Part::Create(r)) => {
                    created.insert(r.object_id);
                }
                Some(Part::Commit(r)) => {
                    let stored = r
                        .r#ref
                        .clone()
                        .filter(|it| !created.contains(&it.object_id));
                    content.push(Content::QueuedFile(r, stored));
                }
                _ => {}
            }
        }
        content
    }

    fn apply(&self, _ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        // A batch is not atomic: the state machine calls `apply_parts`.
        Err(refuse::not_applicable())
    }

    fn apply_parts(
        &self,
        command: &CommandContext,
        rows: &mut BatchOverlay,
    ) -> Option<Result<(Self::Reply, Vec<Change>)>> {
        Some(apply(self, command, rows))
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

    async fn after_apply(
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

fn validate_part(part: &BatchPart) -> Result<()> {
    match &part.change {
        Some(Part::Create(r)) => r.validate(),
        Some(Part::SetAttr(r)) => r.validate(),
        Some(Part::Commit(r)) => r.validate(),
        Some(Part::Unlink(r)) => r.validate(),
        Some(Part::Rename(r)) => r.validate(),
        Some(Part::Link(r)) => r.validate(),
        Some(Part::Publish(r)) => r.validate(),
        None => Ok(()),
    }
}

fn is_accepted(outcome: &BatchOutcome) -> bool {
    outcome.status == Status::Ok as u32
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::{CommitRequest, DirRef, Extent, InodeRef};

    use super::*;

    #[test]
    fn files_that_only_claim_a_name_earn_no_turn() {
        for (length, counts) in [(0, false), (20, false), (500, true)] {
            let create = Part::Create(CreateRequest {
                dir: Some(DirRef::default()),
                object_id: 9,
                ..Default::default()
            });
            let commit = Part::Commit(CommitRequest {
                r#ref: Some(InodeRef {
                    object_id: 9,
                    ..Default::default()
                }),
                extents: vec![Extent {
                    length,
                    ..Default::default()
                }],
                ..Default::default()
            });
            let parts = [create, commit].map(|change| BatchPart {
                change: Some(change),
                ..Default::default()
            });
            let batch = BatchRequest {
                parts: parts.to_vec(),
                ..Default::default()
            };
            assert_eq!(
                batch.new_files().unwrap().directories().next().is_some(),
                counts,
                "{length}"
            );
        }
    }
}
