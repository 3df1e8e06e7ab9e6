//! Plans the next command of a job, from its snapshot and one view of the live tree. All functions block.
//!
//! The view does not show the steps of the plan itself. Each entry is compared once, so that matters only for hard links
//! and emptied directories, which [`Effects`] tracks.

mod compare;
mod copies;
mod moves;
pub(super) mod scope;
mod walk;

use std::collections::{BTreeMap, HashMap, HashSet};

use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{BucketRow, DirRef, InodeRow, Moment};
use ozone_proto::restore::restore_change::Kind;
use ozone_proto::restore::restore_step::Action;
use ozone_proto::restore::{
    AdvanceRestoreRequest, LinkedCopy, PreviewRestoreResponse, ReplacedInode, RestoreChange,
    RestoreCounts, RestoreCursor, RestoreEntry, RestoreJob, RestorePhase, RestoreStep,
};
use prost::Message;

use super::job::RESERVED_IDS;
use crate::error::{Result, refuse};
use crate::state::arrival;
use crate::state::namespace::{self, StoredInode};
use crate::state::snapshots::changes::tree::Tree;
use crate::state::snapshots::{self, departures};
use crate::store::checkpoints::Checkpoints;
use crate::store::rows::Rows;

/// The most entries that one plan compares.
pub(crate) const MAX_ENTRIES: usize = 1000;
/// A plan ends with the entry that brings it to this many bytes, or to this many extents.
const MAX_BYTES: usize = 2 << 20;
const MAX_EXTENTS: usize = 4096;

/// Returns the command for the next `limit` entries.
pub fn next(
    job: &RestoreJob,
    checkpoints: &Checkpoints,
    live: &impl Rows,
    (now, limit): (Moment, usize),
) -> Result<AdvanceRestoreRequest> {
    if job.phase() == RestorePhase::Finish {
        return Ok(last(job));
    }
    let open = |index| {
        checkpoints.open(
            &snapshots::at(live, job.source_root().bucket(), index)?,
            live,
        )
    };
    let source = open(job.source_root().snapshot)?;
    let start = job.is_in_place().then(|| open(job.id)).transpose()?;
    let mut planner = Planner::new(job, &source, live, now)?;
    planner.start = start.as_ref().map(|rows| rows as &dyn Rows);
    planner.leave_deleted_directories()?;
    planner.run(limit)?;
    planner.restore_directories()?;
    let copies = planner.effects.copies.into_iter();
    Ok(AdvanceRestoreRequest {
        steps: planner.steps,
        copies: copies
            .map(|(source, target)| LinkedCopy { source, target })
            .collect(),
        cursor: Some(planner.cursor),
        counts: Some(planner.counts),
        error: planner.error,
        ..last(job)
    })
}

/// Returns the command that ends the job where it is.
pub(crate) fn last(job: &RestoreJob) -> AdvanceRestoreRequest {
    AdvanceRestoreRequest {
        volume: job.volume.clone(),
        bucket: job.bucket.clone(),
        bucket_id: job.target_root().bucket_id,
        id: job.id,
        sequence: job.sequence,
        is_clone: !job.is_in_place(),
        cursor: Some(RestoreCursor::at(RestorePhase::Finish)),
        counts: job.counts,
        error: job.error.clone(),
        ..Default::default()
    }
}

/// Returns one page of the changes of a job that has not begun.
pub(super) fn preview(
    mut job: RestoreJob,
    source: &dyn Rows,
    live: &dyn Rows,
    now: Moment,
) -> Result<PreviewRestoreResponse> {
    (job.id, job.first_id) = (u64::MAX, ObjectId::LIMIT - RESERVED_IDS);
    job.cursor
        .get_or_insert_default()
        .set_phase(RestorePhase::Compare);
    let mut planner = Planner::new(&job, source, live, now)?;
    (planner.start, planner.preview) = (Some(live), Some(Vec::new()));
    planner.run(MAX_ENTRIES)?;
    Ok(PreviewRestoreResponse {
        changes: planner.preview.unwrap_or_default(),
        cursor: Some(planner.cursor).filter(|it| it.phase() != RestorePhase::Finish),
    })
}

/// The results of the steps so far.
#[derive(Default)]
struct Effects {
    /// The live directories whose entries change, and with them their times.
    altered: HashSet<u64>,
    /// The number of entries that each directory loses.
    lost_entries: HashMap<u64, usize>,
    /// The number of names that each inode loses.
    lost_names: HashMap<u64, u32>,
    /// The live inode for each hard-linked one of the snapshot.
    copies: BTreeMap<u64, u64>,
    /// The live directory for each one of the snapshot that a move has needed.
    placed: HashMap<u64, Option<u64>>,
    /// The nearest directory with a space quota, or else the root, from each new directory upwards.
    boundaries: HashMap<u64, u64>,
    ids: u64,
    bytes: usize,
    extents: usize,
}

struct Planner<'a> {
    job: &'a RestoreJob,
    bucket: BucketRow,
    now: Moment,
    source: &'a dyn Rows,
    live: &'a dyn Rows,
    /// The bucket at the beginning of the job, if the snapshot is one of it.
    start: Option<&'a dyn Rows>,
    source_tree: Tree<'a>,
    live_tree: Tree<'a>,
    read_ahead: walk::ReadAhead,
    /// The live directories that have been compared, with those of the snapshot.
    compared: BTreeMap<u64, u64>,
    effects: Effects,
    cursor: RestoreCursor,
    counts: RestoreCounts,
    error: String,
    steps: Vec<RestoreStep>,
    /// Set if no step will be applied. The planner then assumes that all moves succeed.
    preview: Option<Vec<RestoreChange>>,
}

impl<'a> Planner<'a> {
    fn new(
        job: &'a RestoreJob,
        source: &'a dyn Rows,
        live: &'a dyn Rows,
        now: Moment,
    ) -> Result<Self> {
        let root = job.target_root();
        Ok(Self {
            job,
            bucket: namespace::bucket_by_id(&live, root.volume(), root.bucket())?
                .ok_or_else(|| refuse::no_directory(root.bucket_id))?,
            now,
            source,
            live,
            start: None,
            source_tree: Tree::new(Some(source), job.source_root()),
            live_tree: Tree::new(Some(live), root),
            read_ahead: walk::ReadAhead::default(),
            compared: BTreeMap::new(),
            effects: Effects::default(),
            cursor: job.cursor.clone().unwrap_or_default(),
            counts: job.counts.unwrap_or_default(),
            error: job.error.clone(),
            steps: Vec::new(),
            preview: None,
        })
    }

    fn run(&mut self, limit: usize) -> Result<()> {
        for _ in 0..limit {
            let phase = self.cursor.phase();
            self.advance()?;
            // A phase must see the results of the previous one.
            if (self.cursor.phase() != phase && !self.steps.is_empty())
                || self.cursor.phase() == RestorePhase::Finish
                || self.cursor.staged.is_some()
                || self.steps.len() >= MAX_ENTRIES
                || self.effects.bytes >= MAX_BYTES
                || self.effects.extents >= MAX_EXTENTS
            {
                break;
            }
        }
        Ok(())
    }

    fn source_dir(&self, id: u64) -> DirRef {
        self.job.source_root().with_parent(ObjectId(id))
    }

    fn live_dir(&self, id: u64) -> DirRef {
        self.job.target_root().with_parent(ObjectId(id))
    }

    fn wanted(&self, entry: &RestoreEntry) -> Result<Option<StoredInode>> {
        namespace::child(&self.source, &self.source_dir(entry.source), &entry.name)
    }

    fn current(&self, entry: &RestoreEntry) -> Result<Option<StoredInode>> {
        namespace::child(&self.live, &self.live_dir(entry.target), &entry.name)
    }

    fn new_id(&mut self) -> Result<u64> {
        if self.effects.ids == RESERVED_IDS {
            return Err(namespace::too_deep());
        }
        self.effects.ids += 1;
        Ok(self.job.first_id + self.effects.ids - 1)
    }

    fn push(
        &mut self,
        entry: &RestoreEntry,
        replaced: Option<&StoredInode>,
        action: Option<Action>,
    ) {
        let replaced = replaced.map(|it| ReplacedInode {
            object_id: it.row.object_id,
            data_version: it.row.data_version,
            holders: None,
        });
        if let Some(replaced) = &replaced {
            *self.effects.lost_entries.entry(entry.target).or_default() += 1;
            *self
                .effects
                .lost_names
                .entry(replaced.object_id)
                .or_default() += 1;
        }
        self.effects.altered.insert(entry.target);
        let step = RestoreStep {
            directory: entry.target,
            name: entry.name.clone(),
            replaced,
            action,
            kept_date_ms: 0,
        };
        self.effects.bytes += step.encoded_len();
        self.steps.push(step);
    }

    /// Lets the entry that the last step adds keep the date of `wanted`, unless its key may have had other content.
    fn keep_date(&mut self, entry: &RestoreEntry, wanted: &InodeRow) -> Result<()> {
        if let Some(start) = self.start {
            let (home, target) = (self.live_dir(entry.source), self.live_dir(entry.target));
            // Before the job, another directory of this path may have had the name without leaving a departure.
            let is_foreign = entry.source != entry.target
                && namespace::directory_location(
                    &start,
                    target.volume(),
                    target.bucket(),
                    target.parent(),
                )?
                .is_some();
            // The names of a hard-linked file share one date.
            let has_links = wanted.nlink > 1 && !namespace::is_dir(wanted);
            if is_foreign
                || has_links
                || self.current(entry)?.is_some()
                || !departures::is_last(&self.live, (&home, &entry.name), wanted)?
            {
                return Ok(());
            }
        }
        if let Some(step) = self.steps.last_mut() {
            step.kept_date_ms = arrival::date_to_keep(wanted);
        }
        Ok(())
    }

    fn path_of(&mut self, entry: &RestoreEntry) -> Result<Vec<u8>> {
        let directory = match entry.source {
            0 => self.live_tree.path(entry.target)?,
            source => self.source_tree.path(source)?,
        };
        Ok([&directory.unwrap_or_default()[..], &entry.name[..]].concat())
    }

    fn report(&mut self, kind: Kind, entry: &RestoreEntry) -> Result<()> {
        self.report_from(kind, entry, Vec::new())
    }

    fn report_from(&mut self, kind: Kind, entry: &RestoreEntry, from: Vec<u8>) -> Result<()> {
        *match kind {
            Kind::Create | Kind::Modify => &mut self.counts.restored,
            Kind::Remove => &mut self.counts.removed,
            Kind::Move => &mut self.counts.moved,
            Kind::Skip => &mut self.counts.skipped,
        } += 1;
        if self.preview.is_some() {
            let change = RestoreChange {
                kind: kind.into(),
                path: self.path_of(entry)?.into(),
                from: from.into(),
            };
            self.effects.bytes += change.encoded_len();
            self.preview.get_or_insert_default().push(change);
        }
        Ok(())
    }
}
