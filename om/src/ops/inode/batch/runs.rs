//! Applies the parts of a batch, in runs.
//!
//! The guards and counters that follow each operation cost more than a create itself. So a *run* of similar parts in one
//! bucket is one operation: 200 new files in `a/b/` change the usage of `b`, of `a`, of the bucket and of their owner once.
//! If any of them is refused, the run leaves no trace, and its parts are applied one at a time. The rows are the same.

use std::collections::HashSet;

use ozone_model::BucketQuota;
use ozone_om_schema::HeldKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{
    BatchOutcome, BatchPart, BatchRequest, BatchResponse, Change, DirRef, Inode,
};
use ozone_proto::om::Status;
use prost::Message;

use super::{is_accepted, precondition, trailing_create};
use crate::error::{OmError, Result, refuse};
use crate::ops::inode::{commit, create, link, rename, set_attr, unlink};
use crate::ops::operation::{WriteOperation, check_rights};
use crate::state::apply::{Apply, CommandContext};
use crate::state::limits::{MAX_DEPTH, MAX_ITEMS_READ};
use crate::state::namespace;
use crate::state::reads::inode::without_map;
use crate::state::unfinished;
use crate::store::BatchOverlay;
use crate::store::layout_version::Feature;
use crate::tables;

/// Bytes of outcomes after which a batch ends. Each outcome has a whole inode, however small its part is.
const MAX_REPLY: usize = 1 << 20;
/// The weight of a part's check of rights towards [`MAX_ITEMS_READ`].
const CHECK_COST: usize = 500;
/// Most parts of a run, and so the most that one refusal repeats.
const MAX_RUN: usize = 256;
/// Most directories of a run. Their ancestors count as work only when it ends.
const MAX_RUN_DIRECTORIES: usize = MAX_ITEMS_READ / MAX_DEPTH;

/// Applies the parts in order. Stops when the reply is full or the work is too much: parts without an outcome have had
/// no effect, and the client sends them again.
pub fn apply(
    request: &BatchRequest,
    command: &CommandContext,
    rows: &mut BatchOverlay,
) -> Result<(BatchResponse, Vec<Change>)> {
    apply_in_runs(request, command, rows, MAX_RUN)
}

/// Like [`apply`], with runs of up to `max_run` parts.
pub fn apply_in_runs(
    request: &BatchRequest,
    command: &CommandContext,
    rows: &mut BatchOverlay,
    max_run: usize,
) -> Result<(BatchResponse, Vec<Change>)> {
    // An evicted mount may send its changes only in its next session.
    commit::check_session(&command.begin(rows), command.session)?;
    let mut done = Progress {
        is_late: request.is_late && command.layout.has(Feature::LateBatches),
        ..Progress::default()
    };
    // The parts before this position have no run.
    let mut singles_end = 0;
    while let rest @ [first, ..] = &request.parts[done.outcomes.len()..]
        && done.admits(first, command)
    {
        let (position, mut length) = (done.outcomes.len(), 1);
        if position >= singles_end && !done.any_refused {
            let (similar, may_join) = find_run(&rest[..rest.len().min(max_run)], command, rows)?;
            singles_end = position + similar;
            length = if may_join { similar } else { 1 };
        }
        let work = command.work();
        match done.apply_run(&rest[..length], command, rows) {
            Ok(()) if length > 1 => singles_end = done.outcomes.len(),
            Ok(()) => {}
            Err(fault) if !fault.is_refusal() => return Err(fault),
            Err(_) if length > 1 => {
                command.take_back(work);
                // The run may have verified directories that it had created itself.
                done.reachable_dirs.clear();
            }
            Err(refusal) => done.add(refused(&refusal), command),
        }
    }
    let is_complete = !done.any_refused && done.outcomes.len() == request.parts.len();
    let created = match trailing_create(request).filter(|_| is_complete) {
        Some(create) => trailing_create::apply(create, command, rows, &mut done.changes)?,
        None => None,
    };
    let outcomes = done.outcomes;
    Ok((
        BatchResponse { outcomes, created },
        deduplicate(done.changes),
    ))
}

/// The effect of a part on the usage. A run has only one, because quotas check its sum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trend {
    Grows,
    Shrinks,
}

/// Returns the root of the part's bucket and its trend, unless it reads counters or can both take and free quota.
fn similarity(part: &BatchPart) -> Option<(DirRef, Trend)> {
    let (dir, trend) = match part.change.as_ref()? {
        Part::Create(r) if !r.unnamed => (r.dir?, Trend::Grows),
        Part::Commit(r) if r.holes.is_empty() => (r.r#ref.as_ref()?.dir?, Trend::Grows),
        Part::SetAttr(r) if r.size.is_none() => (r.r#ref.as_ref()?.dir?, Trend::Grows),
        Part::Unlink(r) if !r.directory => (r.dir?, Trend::Shrinks),
        _ => return None,
    };
    Some((DirRef::root(dir.volume(), dir.bucket()), trend))
}

/// Returns the number of similar parts at the start of `parts`, and whether they may be one operation.
///
/// Drafts, object locks and the quotas of directories have rules for each single change. Beside a held snapshot, each
/// overwrite takes quota from the next part.
fn find_run(
    parts: &[BatchPart],
    command: &CommandContext,
    rows: &BatchOverlay,
) -> Result<(usize, bool)> {
    let Some(first @ (root, _)) = parts.first().and_then(similarity) else {
        return Ok((1, false));
    };
    let is_similar = |part: &&BatchPart| similarity(part) == Some(first);
    let count = parts.iter().take_while(is_similar).count();
    if count == 1 || root.is_object_store() || !command.layout.has(Feature::Runs) {
        return Ok((count, false));
    }
    let rows = command.begin(rows);
    let bucket = namespace::bucket_by_id(&rows, root.volume(), root.bucket())?;
    let held = tables::HELD.get(&rows, &HeldKey::new(root.bucket()))?;
    let may_join = bucket.is_some_and(|it| it.object_lock.is_none() && !it.has_directory_quotas())
        && held.is_none_or(|it| it.space == 0);
    Ok((count, may_join))
}

/// The results of the parts so far.
#[derive(Default)]
struct Progress {
    is_late: bool,
    outcomes: Vec<BatchOutcome>,
    changes: Vec<Change>,
    reply_bytes: usize,
    any_refused: bool,
    /// Parts share the command's index, under which inline values are numbered.
    inline_values: u64,
    /// Parts remove only empty directories, so all others stay reachable.
    reachable_dirs: HashSet<ObjectId>,
    /// A second edit of these versions would get the same data version, and so the same ETag.
    new_versions: HashSet<u64>,
}

impl Progress {
    fn admits(&self, part: &BatchPart, command: &CommandContext) -> bool {
        let is_barred = (self.any_refused && part.precondition.is_some())
            || edited_file(part).is_some_and(|id| self.new_versions.contains(&id));
        !is_barred && !is_full(self.reply_bytes, command)
    }

    /// Applies `run` as one operation, or its start if it or the batch becomes full.
    fn apply_run(
        &mut self,
        run: &[BatchPart],
        command: &CommandContext,
        rows: &mut BatchOverlay,
    ) -> Result<()> {
        let ((outcomes, inline_values), changes) = command.apply(rows, |apply| {
            apply.inline_values = self.inline_values;
            apply.reachable_dirs = std::mem::take(&mut self.reachable_dirs);
            let outcomes = apply_parts(run, apply, self.reply_bytes, self.is_late);
            apply.usage.is_buffered = true;
            self.reachable_dirs = std::mem::take(&mut apply.reachable_dirs);
            Ok((outcomes?, apply.inline_values))
        })?;
        self.inline_values = inline_values;
        self.changes.extend(changes);
        outcomes.into_iter().for_each(|it| self.add(it, command));
        Ok(())
    }

    fn add(&mut self, outcome: BatchOutcome, command: &CommandContext) {
        if let Some(row) = outcome.inode.as_ref().and_then(|it| it.row.as_ref())
            && row.object_version.is_some()
            && row.nlink > 0
            && row.data_version == command.index
            && command.layout.has(Feature::TemporaryVersions)
        {
            self.new_versions.insert(row.object_id);
        }
        self.any_refused |= !is_accepted(&outcome);
        self.reply_bytes += outcome.encoded_len();
        self.outcomes.push(outcome);
    }
}

fn is_full(reply_bytes: usize, command: &CommandContext) -> bool {
    reply_bytes >= MAX_REPLY || command.items_read.get() >= MAX_ITEMS_READ
}

fn apply_parts(
    run: &[BatchPart],
    apply: &mut Apply<'_>,
    mut reply_bytes: usize,
    is_late: bool,
) -> Result<Vec<BatchOutcome>> {
    let mut outcomes = Vec::with_capacity(run.len());
    for part in run {
        if is_late {
            precondition::check_late(part, apply)?;
        }
        let outcome = accepted(apply_part(part, apply)?);
        let file = outcome.inode.as_ref().and_then(|it| it.r#ref.as_ref());
        if let Some(file) = file.filter(|_| part.finishes) {
            unfinished::finish(apply, apply.command.session, file)?;
        }
        reply_bytes += outcome.encoded_len();
        outcomes.push(outcome);
        if is_full(reply_bytes, apply.command) || apply.usage.directories() >= MAX_RUN_DIRECTORIES {
            break;
        }
    }
    let grows_orphans =
        !apply.usage.is_exempt && (apply.rows.changed_rows(tables::ORPHAN.name()).next()).is_some();
    if run.len() > 1 && grows_orphans {
        return Err(refuse::invalid("each orphan pays for itself"));
    }
    Ok(outcomes)
}

/// Returns the id of the file whose content the part changes.
fn edited_file(part: &BatchPart) -> Option<u64> {
    let file = match part.change.as_ref()? {
        Part::Commit(r) => &r.r#ref,
        Part::SetAttr(r) if r.size.is_some() => &r.r#ref,
        _ => return None,
    };
    Some(file.as_ref()?.object_id)
}

/// Applies one part, and returns the resulting inode.
fn apply_part(part: &BatchPart, apply: &mut Apply<'_>) -> Result<Option<Inode>> {
    apply.time_ns = match part.time_ns {
        0 => apply.command.time_ns,
        own => own,
    };
    let Some(change) = &part.change else {
        return Err(refuse::invalid("a batch part must have a change"));
    };
    if let Some(principal) = &apply.command.principal {
        match change {
            Part::Create(r) => check_rights(principal, r, apply),
            Part::SetAttr(r) => check_rights(principal, r, apply),
            Part::Commit(r) => check_rights(principal, r, apply),
            Part::Link(r) => check_rights(principal, r, apply),
            Part::Publish(r) => check_rights(principal, r, apply),
            Part::Unlink(r) => check_rights(principal, r, apply),
            Part::Rename(r) => check_rights(principal, r, apply),
        }?;
        // Each check walks up to the bucket's root.
        apply.command.count_items_read(CHECK_COST);
    }
    match (&part.precondition, change) {
        (Some(expected), _) => precondition::check(change, expected, apply)?,
        (None, Part::Unlink(_) | Part::Rename(_)) => {
            let message = "an Unlink or Rename in a batch must have a precondition";
            return Err(refuse::invalid(message));
        }
        (None, _) => {}
    }
    match change {
        Part::Create(r) => create::apply(r, apply).map(|created| created.inode),
        Part::SetAttr(r) => set_attr::apply(r, apply).map(|set| set.inode),
        Part::Commit(r) => commit::apply(r, apply).map(|committed| committed.inode),
        Part::Link(r) => link::apply(r, apply).map(|linked| linked.inode),
        Part::Publish(r) => r.apply(apply).map(|published| published.inode),
        Part::Unlink(r) if r.dir.is_some_and(|dir| dir.bucket_id == 0) => Err(refuse::invalid(
            "a batch cannot remove a volume or a bucket",
        )),
        Part::Unlink(r) => unlink::apply(r, apply).map(|_| None),
        Part::Rename(r) => {
            rename::apply(r, apply)?;
            let dir = namespace::dir_of(r.to_dir.as_ref())?;
            let moved = namespace::entry(apply, dir, &r.to_name)?;
            Ok(moved.map(|found| namespace::inode(dir, &r.to_name, without_map(found.row))))
        }
    }
}

fn accepted(inode: Option<Inode>) -> BatchOutcome {
    BatchOutcome {
        status: Status::Ok as u32,
        message: String::new(),
        inode,
    }
}

fn refused(refusal: &OmError) -> BatchOutcome {
    BatchOutcome {
        status: match refusal.status() {
            Status::QuotaReserved => Status::QuotaExceeded,
            other => other,
        } as u32,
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
