//! Batch: applies a mount's write-back queue as one command.
//!
//! Each part sees the effects of the earlier parts, and succeeds or fails independently: one name conflict does not
//! lose the other files. Outcomes omit the parent directory, which saves a lookup for each part.

use std::collections::HashSet;

use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchOutcome, BatchPart, BatchRequest, BatchResponse, Change, Inode};
use ozone_proto::om::Status;
use prost::Message;

use super::{commit, create, set_attr};
use crate::apply::{Apply, BatchOverlay, CommandContext};
use crate::delegations::Grantor;
use crate::error::{OmError, Result, refuse};
use crate::incremental::Steps;
use crate::leader::Leader;
use crate::leases::Leasable;
use crate::operation::{
    Access, LeaseEffects, Operation, Prepare, RowBound, Space, Visitor, WriteOperation,
};
use crate::rights::Owner;

/// Bytes of outcomes after which a batch ends. Each outcome has a whole inode, however small its part is.
const MAX_REPLY: usize = 1 << 20;
/// Extents and ancestor directories read, after which a batch ends. A small part can rewrite a large row of extents.
const MAX_ITEMS_READ: usize = 100_000;
/// Maximum number of parts. Each reads, writes and returns a whole inode, however small the part is.
const MAX_PARTS: usize = 1000;

impl Operation for BatchRequest {
    type Reply = BatchResponse;

    fn access(&self) -> Access<'_> {
        Access::Write
    }

    fn targets(&self, visit: Visitor<'_>) {
        for part in &self.parts {
            match &part.change {
                Some(Part::Create(r)) => r.targets(visit),
                Some(Part::SetAttr(r)) => r.targets(visit),
                Some(Part::Commit(r)) => r.targets(visit),
                None => {}
            }
        }
    }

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
        Some(Leasable::entries(None, inodes))
    }

    fn grant_delegations(&self, reply: &mut Self::Reply, grantor: &Grantor<'_>) {
        for (part, outcome) in self.parts.iter().zip(&mut reply.outcomes) {
            if let Some(Part::Create(r)) = &part.change {
                grantor.grant_created(r, outcome.inode.as_mut());
            }
        }
    }
}

impl WriteOperation for BatchRequest {
    fn space(&self) -> Space {
        // The mount has already acknowledged these changes, and their size is bounded.
        Space::Frees
    }

    fn restrict(&mut self, owner: &Owner<'_>) -> Result<()> {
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
        self.parts.iter().try_for_each(|part| match &part.change {
            Some(Part::Create(r)) => r.validate(),
            Some(Part::SetAttr(r)) => r.validate(),
            Some(Part::Commit(r)) => r.validate(),
            None => Ok(()),
        })
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        for part in &mut self.parts {
            match &mut part.change {
                Some(Part::SetAttr(r)) => r.prepare(ctx).await?,
                Some(Part::Commit(r)) => r.prepare(ctx).await?,
                _ => {}
            }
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
        reply.outcomes.iter().map(|o| o.inode.is_some()).collect()
    }

    fn lease_effects(&self) -> LeaseEffects {
        LeaseEffects {
            write_back: true,
            ..LeaseEffects::DEFAULT
        }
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
        for (part, outcome) in self.parts.iter().zip(&reply.outcomes) {
            if let Some(Part::Create(r)) = &part.change {
                create::register_open(r, outcome.inode.as_ref(), leader);
            }
        }
    }
}

/// Applies the parts in order. Stops when the reply is full or the work is too much: parts without an outcome have had
/// no effect, and the client sends them again.
pub fn apply(
    request: &BatchRequest,
    command: &CommandContext,
    rows: &mut BatchOverlay,
) -> Result<(BatchResponse, Vec<Change>)> {
    // Refuse the whole batch, so that the mount can resend it in its next session.
    command.apply(rows, |apply| commit::check_session(apply, command.session))?;
    let mut outcomes = Vec::with_capacity(request.parts.len());
    let mut changes = Vec::new();
    // Parts share the command's index, under which inline values are numbered.
    let mut inline_values = 0;
    // No part removes a directory, so all parts can share this cache.
    let mut reachable_dirs = HashSet::new();
    let mut reply_bytes = 0;
    for part in &request.parts {
        let applied = command.apply(rows, |apply| {
            apply.inline_values = inline_values;
            apply.reachable_dirs = std::mem::take(&mut reachable_dirs);
            let inode = apply_part(part, apply);
            reachable_dirs = std::mem::take(&mut apply.reachable_dirs);
            Ok((inode?, apply.inline_values))
        });
        let outcome = match applied {
            Ok(((inode, values), new)) => {
                inline_values = values;
                changes.extend(new);
                done(inode)
            }
            Err(refusal) if refusal.is_refusal() => refused(&refusal),
            Err(fault) => return Err(fault),
        };
        reply_bytes += outcome.encoded_len();
        outcomes.push(outcome);
        if reply_bytes >= MAX_REPLY || command.items_read.get() >= MAX_ITEMS_READ {
            break;
        }
    }
    Ok((BatchResponse { outcomes }, deduplicate(changes)))
}

/// Applies one part, and returns the resulting inode.
fn apply_part(part: &BatchPart, apply: &mut Apply<'_>) -> Result<Option<Inode>> {
    if part.time_ns != 0 {
        apply.time_ns = part.time_ns;
    }
    match &part.change {
        Some(Part::Create(r)) => create::apply(r, apply).map(|created| created.inode),
        Some(Part::SetAttr(r)) => set_attr::apply(r, apply).map(|set| set.inode),
        Some(Part::Commit(r)) => commit::apply(r, apply).map(|committed| committed.inode),
        None => Err(refuse::invalid(
            "a batch part must be a Create, SetAttr or Commit",
        )),
    }
}

fn done(inode: Option<Inode>) -> BatchOutcome {
    BatchOutcome {
        status: Status::Ok as u32,
        message: String::new(),
        inode,
    }
}

fn refused(refusal: &OmError) -> BatchOutcome {
    BatchOutcome {
        status: refusal.status() as u32,
        message: refusal.message(),
        inode: None,
    }
}

/// Removes duplicate invalidations, such as those of a directory in which many files were created.
fn deduplicate(mut changes: Vec<Change>) -> Vec<Change> {
    let mut known = HashSet::new();
    changes.retain(|change| known.insert(change.clone()));
    changes
}
