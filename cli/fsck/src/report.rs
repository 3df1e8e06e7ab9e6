//! The counts and findings of a check, as progress, text, JSON and exit code.

use std::collections::BTreeMap;
use std::fmt;
use std::process::ExitCode;
use std::time::Duration;

use ozone_common::report;
use ozone_common::terminal::printable;
use ozone_common::units::{rounded_duration, rounded_size};
use ozone_model::Redundancy;
use ozone_proto::fsck::{Block, FileExtents, LostFile, RecordLostFilesRequest};
use ozone_proto::namespace::Replication;
use prost::Message;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::FsckArgs;
use crate::lost_files::LostFiles;
use crate::plan::Plan;
use crate::unreferenced::Unreferenced;
use crate::verdict::Verdict;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of leaked blocks that one run deletes.
const MAX_LEAKED: usize = 10_000_000;

/// The state of an affected file, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Unreadable,
    UnderReplicated,
    Repaired,
}

impl State {
    const ALL: [Self; 3] = [Self::Unreadable, Self::UnderReplicated, Self::Repaired];

    fn name(self) -> &'static str {
        match self {
            Self::Unreadable => "UNREADABLE",
            Self::UnderReplicated => "UNDER_REPLICATED",
            Self::Repaired => "REPAIRED",
        }
    }
}

/// The worst extent of a file.
struct Finding {
    /// `None` for a fault in the OM's rows.
    block: Option<Block>,
    verdict: Verdict,
}

#[derive(Clone, Message)]
struct Counts {
    #[prost(uint64, tag = "1")]
    containers: u64,
    #[prost(uint64, tag = "2")]
    blocks: u64,
    #[prost(uint64, tag = "3")]
    files: u64,
    #[prost(uint64, tag = "4")]
    extents: u64,
    #[prost(uint64, tag = "5")]
    bytes: u64,
    #[prost(uint64, tag = "6")]
    unreadable: u64,
    #[prost(uint64, tag = "7")]
    under_replicated: u64,
    #[prost(uint64, tag = "8")]
    damaged_replicas: u64,
    #[prost(uint64, tag = "9")]
    unverified_blocks: u64,
    #[prost(uint64, tag = "10")]
    open_blocks: u64,
    #[prost(uint64, tag = "11")]
    queued_blocks: u64,
    #[prost(uint64, tag = "12")]
    unreferenced: u64,
    #[prost(uint64, tag = "13")]
    leaked: u64,
    #[prost(uint64, tag = "14")]
    miscounted: u64,
    #[prost(uint64, tag = "15")]
    deleted: u64,
    #[prost(uint64, tag = "16")]
    unlisted_replicas: u64,
}

/// An entry of [`Report::affected`].
#[derive(Message)]
struct SavedFinding {
    /// Its position in [`State::ALL`].
    #[prost(uint32, tag = "1")]
    state: u32,
    #[prost(string, tag = "2")]
    path: String,
    #[prost(message, optional, tag = "3")]
    block: Option<Block>,
    #[prost(uint64, tag = "4")]
    replicas: u64,
    #[prost(message, optional, tag = "5")]
    redundancy: Option<Replication>,
    #[prost(uint64, tag = "6")]
    needed_copies: u64,
    #[prost(string, repeated, tag = "7")]
    faults: Vec<String>,
}

/// The part of a [`Report`] that a resumed check takes over. It deletes nothing, so it needs no lists for that.
#[derive(Message)]
pub(crate) struct SavedReport {
    #[prost(message, required, tag = "1")]
    counts: Counts,
    #[prost(message, repeated, tag = "2")]
    affected: Vec<SavedFinding>,
    #[prost(message, repeated, tag = "3")]
    unreferenced: Vec<Unreferenced>,
    #[prost(message, repeated, tag = "4")]
    lost: Vec<LostFile>,
    #[prost(string, repeated, tag = "5")]
    miscounts: Vec<String>,
    #[prost(bool, tag = "6")]
    is_truncated: bool,
    #[prost(string, optional, tag = "7")]
    incomplete: Option<String>,
}

/// The findings of a check. Its text form is the output of the command.
pub struct Report {
    path: String,
    deep: bool,
    max_listed: usize,
    started: Instant,
    next_progress: Instant,
    counts: Counts,
    /// One entry for each path. When it is full, a worse finding displaces another.
    affected: BTreeMap<(State, String), Finding>,
    unreferenced: Vec<Unreferenced>,
    leaked: Vec<Block>,
    lost: LostFiles,
    miscounts: Vec<String>,
    is_truncated: bool,
    incomplete: Option<String>,
    /// Why deletion is suspended.
    suspension: Option<String>,
    /// Collected during a suspension, by a check of everything.
    plan: Option<Plan>,
    is_accepted: bool,
    /// Whether an earlier process has done a part of the check.
    is_resumed: bool,
}

impl Report {
    /// Returns the empty report of a check that starts now.
    pub fn new(args: &FsckArgs) -> Self {
        let started = Instant::now();
        Self {
            path: args.path.clone(),
            deep: args.deep,
            max_listed: args.max_listed,
            started,
            next_progress: started + PROGRESS_INTERVAL,
            counts: Counts::default(),
            affected: BTreeMap::new(),
            unreferenced: Vec::new(),
            leaked: Vec::new(),
            lost: LostFiles::new(args.deep),
            miscounts: Vec::new(),
            is_truncated: false,
            incomplete: None,
            suspension: None,
            plan: None,
            is_accepted: false,
            is_resumed: false,
        }
    }

    pub(crate) fn save(&self) -> SavedReport {
        let affected = self
            .affected
            .iter()
            .map(|((state, path), it)| SavedFinding {
                state: *state as u32,
                path: path.clone(),
                block: it.block,
                replicas: it.verdict.replicas as u64,
                redundancy: it.verdict.redundancy.map(Into::into),
                needed_copies: it.verdict.needed_copies as u64,
                faults: it.verdict.faults.clone(),
            });
        SavedReport {
            counts: self.counts.clone(),
            affected: affected.collect(),
            unreferenced: self.unreferenced.clone(),
            lost: self.lost.found.clone(),
            miscounts: self.miscounts.clone(),
            is_truncated: self.is_truncated,
            incomplete: self.incomplete.clone(),
        }
    }

    /// Must precede the rest of the check.
    pub(crate) fn resume(&mut self, saved: SavedReport) {
        for it in saved.affected {
            let state = State::ALL.get(it.state as usize);
            let state = state.copied().unwrap_or(State::Unreadable);
            let verdict = Verdict {
                replicas: it.replicas as usize,
                redundancy: it.redundancy.map(|it| Redundancy::of_row(Some(it))),
                needed_copies: it.needed_copies as usize,
                is_readable: state != State::Unreadable,
                faults: it.faults,
                ..Verdict::default()
            };
            let block = it.block;
            self.affected
                .insert((state, it.path), Finding { block, verdict });
        }
        (self.counts, self.unreferenced) = (saved.counts, saved.unreferenced);
        (self.lost.found, self.miscounts) = (saved.lost, saved.miscounts);
        (self.is_truncated, self.incomplete) = (saved.is_truncated, saved.incomplete);
        // It would lack the earlier losses.
        (self.plan, self.is_resumed) = (None, true);
        report!("Resuming after: {}", self.checked());
    }

    /// Runs `work`, and prints the counts to stderr whenever that is due.
    pub(crate) async fn with_progress<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                () = sleep_until(self.next_progress) => {
                    report!("{} ...", self.checked());
                    self.next_progress = Instant::now() + PROGRESS_INTERVAL;
                }
                done = &mut work => return done,
            }
        }
    }

    pub(crate) fn add_containers(&mut self, containers: usize, blocks: usize) {
        self.counts.containers += containers as u64;
        self.counts.blocks += blocks as u64;
    }

    pub(crate) fn add_file(&mut self, file: &FileExtents) {
        self.counts.files += u64::from(!file.repeated);
        self.counts.extents += file.extents.len() as u64 + file.inline_extents;
        self.counts.bytes = self.counts.bytes.saturating_add(file.bytes);
        if let Some(fault) = &file.fault {
            let verdict = Verdict {
                faults: vec![fault.clone()],
                ..Verdict::default()
            };
            self.add_finding(
                &file.path,
                Finding {
                    block: None,
                    verdict,
                },
            );
        }
    }

    /// Records an extent that lacks replicas, or that has been repaired.
    pub(crate) fn add_extent(&mut self, path: &str, block: Block, verdict: Verdict) {
        let block = Some(block);
        self.add_finding(path, Finding { block, verdict });
    }

    fn add_finding(&mut self, path: &str, finding: Finding) {
        let state = if finding.verdict.is_whole() {
            State::Repaired
        } else if finding.verdict.is_readable {
            self.counts.under_replicated += 1;
            State::UnderReplicated
        } else {
            self.counts.unreadable += 1;
            self.lost.add(path, finding.block, &finding.verdict);
            if let Some(plan) = &mut self.plan {
                plan.add_unreadable(path, finding.block);
            }
            State::Unreadable
        };
        let earlier = State::ALL
            .into_iter()
            .find_map(|state| self.affected.remove_entry(&(state, path.to_owned())));
        let both = earlier
            .into_iter()
            .chain([((state, path.to_owned()), finding)]);
        let worst =
            both.min_by_key(|((state, _), it)| (*state, it.verdict.spare(), it.verdict.replicas));
        self.affected.extend(worst);
        if self.affected.len() > self.max_listed {
            self.affected.pop_last();
            self.is_truncated = true;
        }
    }

    pub(crate) fn add_damaged_replica(&mut self) {
        self.counts.damaged_replicas += 1;
    }

    /// Records a block with a replica whose checksums `--deep` could not verify.
    pub(crate) fn add_unverified_block(&mut self) {
        self.counts.unverified_blocks += 1;
    }

    /// Records replicas that could not be searched for unreferenced blocks.
    pub(crate) fn add_unlisted_replicas(&mut self, count: u64) {
        self.counts.unlisted_replicas += count;
    }

    /// Records blocks without a reference that sessions hold, and that await deletion.
    pub(crate) fn add_pending_blocks(&mut self, open: usize, queued: usize) {
        self.counts.open_blocks += open as u64;
        self.counts.queued_blocks += queued as u64;
    }

    pub(crate) fn add_unreferenced(&mut self, found: Unreferenced) {
        self.counts.unreferenced += 1;
        if let Some(plan) = &mut self.plan {
            plan.add_unreferenced(found.block);
        }
        self.counts.leaked += u64::from(found.is_leaked);
        if found.is_leaked && self.leaked.len() < MAX_LEAKED {
            self.leaked.push(found.block);
        }
        if self.unreferenced.len() < self.max_listed {
            self.unreferenced.push(found);
        } else {
            self.is_truncated = true;
        }
    }

    /// Returns the first [`MAX_LEAKED`] leaked blocks.
    pub(crate) fn leaked(&self) -> &[Block] {
        &self.leaked
    }

    /// Returns the reason to keep the leaked blocks, with its remedy.
    pub(crate) fn doubt_about_leaks(&self) -> Option<&'static str> {
        if self.suspension.is_some() {
            Some("deletion is suspended: see --accept-losses")
        } else if !self.is_complete() {
            Some("the check is incomplete: start all datanodes, and check again")
        } else if self.counts.unreadable > 0 {
            Some("one may hold the data of an unreadable file: recover or delete those files first")
        } else {
            None
        }
    }

    /// Records that SCM has queued the [`leaked`](Self::leaked) blocks.
    pub(crate) fn set_leaks_deleted(&mut self) {
        let deleted = std::mem::take(&mut self.leaked).len();
        self.counts.leaked -= deleted as u64;
        self.counts.unreferenced -= deleted as u64;
        self.unreferenced.retain(|it| !it.is_leaked);
        self.add_deleted_blocks(deleted);
    }

    /// Records wrong counts of the OM: the live bytes of blocks, quota charges and index rows.
    pub(crate) fn add_miscounts(&mut self, found: Vec<String>) {
        self.counts.miscounted += found.len() as u64;
        self.miscounts.extend(found);
        self.is_truncated |= self.miscounts.len() > self.max_listed;
        self.miscounts.truncate(self.max_listed);
    }

    pub(crate) fn add_deleted_blocks(&mut self, blocks: usize) {
        self.counts.deleted += blocks as u64;
    }

    /// Records why the check has ended early.
    pub fn set_incomplete(&mut self, reason: String) {
        self.incomplete = Some(reason);
    }

    /// Must precede the check.
    pub(crate) fn set_suspension(&mut self, id: u64, reason: String) {
        self.suspension = Some(reason);
        self.plan = self
            .path
            .trim_matches('/')
            .is_empty()
            .then(|| Plan::new(id));
    }

    /// Returns the losses, if every known replica has answered.
    pub(crate) fn plan(&self) -> Option<&Plan> {
        self.plan
            .as_ref()
            .filter(|_| self.is_complete() && !self.lost.has_outage)
    }

    /// Returns the change of the OM's list of lost files, which had `known` before the check.
    pub(crate) fn lost_files(
        &self,
        known: Vec<LostFile>,
        has_ended: bool,
    ) -> Option<RecordLostFilesRequest> {
        // Another check may have found a loss since this one has passed that file.
        let is_complete = has_ended
            && !self.is_resumed
            && self.incomplete.is_none()
            && self.counts.unverified_blocks == 0;
        self.lost
            .update(known, is_complete.then_some(self.path.as_str()))
    }

    /// Records the end of the suspension.
    pub(crate) fn set_accepted(&mut self) {
        (self.suspension, self.is_accepted) = (None, true);
    }

    fn is_complete(&self) -> bool {
        self.incomplete.is_none() && self.counts.unlisted_replicas == 0
    }

    /// Returns the numbers of unreadable extents and of unreferenced blocks.
    pub(crate) fn losses(&self) -> (u64, u64) {
        (self.counts.unreadable, self.counts.unreferenced)
    }

    /// Returns the result and its exit code.
    fn status(&self) -> (&'static str, u8) {
        let counts = &self.counts;
        if self.is_accepted {
            ("LOSSES_ACCEPTED", 0)
        } else if counts.unreadable > 0 {
            (State::Unreadable.name(), 2)
        } else if self.incomplete.is_some() {
            ("INCOMPLETE", 3)
        } else if counts.under_replicated > 0 {
            (State::UnderReplicated.name(), 1)
        } else if counts.unverified_blocks > 0 || counts.unlisted_replicas > 0 {
            ("INCOMPLETE", 3)
        } else if counts.damaged_replicas > 0 {
            ("DAMAGE_FOUND", 1)
        } else if counts.leaked > 0 {
            ("LEAKED_BLOCKS", 1)
        } else if counts.miscounted > 0 {
            ("MISCOUNTED", 1)
        } else {
            ("HEALTHY", 0)
        }
    }

    /// Returns the exit code that the help of the command explains.
    pub fn exit_code(&self) -> ExitCode {
        self.status().1.into()
    }

    fn checked(&self) -> String {
        let Counts {
            containers,
            blocks,
            files,
            extents,
            bytes,
            ..
        } = self.counts;
        let of_containers = match containers {
            0 => String::new(),
            _ => format!("containers {containers}, blocks {blocks}, "),
        };
        let (time, size) = (
            rounded_duration(self.started.elapsed()),
            rounded_size(bytes),
        );
        format!("Checked in {time}: {of_containers}files {files}, extents {extents} ({size})")
    }

    /// Returns the output of `--json`.
    pub fn to_json(&self) -> Value {
        let counts = &self.counts;
        let affected = self.affected.iter().map(|((state, path), it)| {
            json!({
                "path": path,
                "state": state.name(),
                "block": it.block.map(|block| block.to_string()),
                "replicas": it.verdict.replicas,
                "replicationFactor": it.verdict.expected_replicas(),
                "faults": it.verdict.faults,
            })
        });
        let unreferenced = self.unreferenced.iter().map(|it| {
            json!({
                "block": it.block.to_string(),
                "leaked": it.is_leaked,
                "deletable": it.is_leaked && self.doubt_about_leaks().is_none(),
                "datanodes": it.datanodes,
            })
        });
        json!({
            "path": self.path,
            "deep": self.deep,
            "status": self.status().0,
            "error": self.incomplete,
            "deletionSuspended": self.suspension,
            "plan": self.plan().map(Plan::digest),
            "containers": counts.containers,
            "blocks": counts.blocks,
            "files": counts.files,
            "extents": counts.extents,
            "bytes": counts.bytes,
            "unreadableExtents": counts.unreadable,
            "underReplicatedExtents": counts.under_replicated,
            "damagedReplicas": counts.damaged_replicas,
            "unverifiedBlocks": counts.unverified_blocks,
            "openBlocks": counts.open_blocks,
            "blocksAwaitingDeletion": counts.queued_blocks,
            "unreferencedBlocks": counts.unreferenced,
            "leakedBlocks": counts.leaked,
            "miscountedBlocks": counts.miscounted,
            "deletedBlocks": counts.deleted,
            "unlistedReplicas": counts.unlisted_replicas,
            "affected": Vec::from_iter(affected),
            "unreferenced": Vec::from_iter(unreferenced),
            "miscounts": self.miscounts,
            "truncated": self.is_truncated,
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((state, path), Finding { block, verdict }) in &self.affected {
            writeln!(f, "{} {}", state.name(), printable(path))?;
            if let Some(block) = block {
                writeln!(
                    f,
                    "  block {block} has {} of {} {}",
                    verdict.replicas,
                    verdict.expected_replicas(),
                    verdict.noun()
                )?;
            }
            for fault in &verdict.faults {
                writeln!(f, "  {}", printable(fault))?;
            }
        }
        for it in &self.unreferenced {
            let state = if it.is_leaked {
                "LEAKED"
            } else {
                "UNREFERENCED"
            };
            writeln!(
                f,
                "{state} block {} on {}",
                it.block,
                it.datanodes.join(", ")
            )?;
        }
        for miscount in &self.miscounts {
            writeln!(f, "MISCOUNTED {}", printable(miscount))?;
        }
        if self.is_truncated {
            writeln!(f, "More are affected: raise --max-listed to see them.")?;
        }
        writeln!(f, "{}", self.checked())?;
        let counts = &self.counts;
        let totals = [
            ("Unreadable extents", counts.unreadable),
            ("Under-replicated extents", counts.under_replicated),
            ("Damaged replicas of blocks", counts.damaged_replicas),
            (
                "Blocks with an unverified replica",
                counts.unverified_blocks,
            ),
            ("Blocks that are being written", counts.open_blocks),
            ("Blocks that await deletion", counts.queued_blocks),
            ("Wrong counts or index rows", counts.miscounted),
            ("Unreferenced blocks", counts.unreferenced),
            ("Leaked blocks now queued for deletion", counts.deleted),
            (
                "Replicas not searched for unreferenced blocks",
                counts.unlisted_replicas,
            ),
        ];
        for (name, count) in totals.iter().filter(|(_, count)| *count > 0) {
            writeln!(f, "{name}: {count}")?;
        }
        if let Some(reason) = &self.suspension {
            writeln!(f, "Deletion is suspended, because {}.", printable(reason))?;
            match self.plan() {
                Some(plan) => writeln!(
                    f,
                    "Next, unless a newer copy of the metadata exists: ozone admin fsck --accept-losses --plan {}",
                    plan.digest()
                )?,
                None => writeln!(
                    f,
                    "Next: a complete `ozone admin fsck`, which prints the plan for --accept-losses"
                )?,
            }
        } else if !self.is_accepted && counts.leaked > 0 && self.doubt_about_leaks().is_none() {
            writeln!(f, "Next: ozone admin fsck --delete-leaked")?;
        }
        if let Some(reason) = &self.incomplete {
            writeln!(f, "The check is incomplete: {}", printable(reason))?;
        }
        write!(f, "Status: {}", self.status().0)
    }
}
