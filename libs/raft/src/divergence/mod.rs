//! Keeps the members of a service apart if their histories differ.
//!
//! Raft assumes that a majority never forgets. After a forced [recovery], or when old directories are put back, it would
//! merge two histories silently. Members therefore compare their logs before they exchange votes or entries. A member
//! is *fenced* if it meets a newer incarnation, or conflicts with its leader: it stops for good, and keeps its data.

mod conflict;
mod recovery;
mod replaced;
mod survivor;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_common::checksum::crc32c;
use ozone_common::clock::tick;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::supervisor::spawn_blocking;
use ozone_disk::{Disk, OpenMode, keep_copy, kept_path, replace_file};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use uuid::Uuid;

use self::conflict::OwnLog;
pub(crate) use self::recovery::Recovery;
pub use self::recovery::{force_sole_member, incarnation};
pub use self::replaced::replaced_copies;
pub use self::survivor::Survivor;
use crate::apply::{Adapter, Position};
use crate::checkpoint::Checkpoint;
use crate::error::io_error;
use crate::log::LogStore;
use crate::timing::Timing;
use crate::types::{LogId, MemberId, Vote, log_id};
use crate::wire::raft_service_client::RaftServiceClient;
use crate::wire::{self, CompareReply, CompareRequest, LogSummary};
use crate::{GroupConfig, RaftError, Result};

type Client = RaftServiceClient<tonic::transport::Channel>;

/// The file, in the group's directory, that says why this member is fenced.
const FENCED: &str = "fenced";
/// The file with a recently committed entry. After a crash, the state knows only of those up to its last flush.
const COMMITTED: &str = "committed";
/// Pacing.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);
/// How long a comparison holds without traffic. Assumption: too short to replace the directories of a majority and elect
/// a leader. Slowness only causes further comparisons.
const AGREEMENT: Duration = Duration::from_secs(1);
/// How long a silent member's commits restrict votes, on fast hardware. Assumption: a running member answers an
/// announcement within it.
const MEMORY: Duration = Duration::from_secs(5);
/// Deadline of a comparison on fast hardware. Its expiry counts as no agreement.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pacing between the finding of a conflict and its confirmation.
const CONFIRM_AFTER: Duration = Duration::from_millis(200);

fn read_text(disk: &dyn Disk, path: &Path) -> Result<Option<String>> {
    match disk.read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", path)(error)),
    }
}

/// Has a fixed length, so that it can be overwritten in place.
fn encode_commit(id: LogId) -> String {
    let text = format!("{:020} {:020}", id.committed_leader_id().term, id.index());
    format!("{text} {:08x}\n", crc32c(text.as_bytes()))
}

fn decode_commit(text: &str) -> Option<LogId> {
    let mut numbers = text.split(' ').map(|number| number.parse::<u64>().ok());
    Some(log_id(numbers.next()??, numbers.next()??)).filter(|id| encode_commit(*id) == text)
}

/// A member whose history has matched this one's.
struct Agreement {
    at: Instant,
    committed: Option<LogId>,
}

/// This member's history, and its relation to those of the others.
pub(crate) struct History {
    group: Uuid,
    me: MemberId,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    log: LogStore,
    adapter: Adapter,
    timing: Arc<Timing>,
    /// The content of [`COMMITTED`] at the start.
    recorded: Option<LogId>,
    agreements: Mutex<BTreeMap<MemberId, Agreement>>,
    has_asked_all: AtomicBool,
    fence: watch::Sender<Option<String>>,
}

impl History {
    /// Fails with [`RaftError::Fenced`] if an earlier process was fenced.
    pub(crate) async fn open(
        config: &GroupConfig,
        me: MemberId,
        log: LogStore,
        adapter: Adapter,
        timing: &Arc<Timing>,
    ) -> Result<Arc<Self>> {
        let (disk, dir) = (config.options.disk.clone(), config.dir());
        let (reading, paths) = (disk.clone(), [FENCED, COMMITTED].map(|name| dir.join(name)));
        let read = spawn_blocking(move || paths.map(|path| read_text(&*reading, &path)));
        let [fenced, committed] = read.await.map_err(|e| io_error("read", &dir)(e.into()))?;
        if let Some(cause) = fenced? {
            return Err(RaftError::Fenced(cause));
        }
        let mut history = Self {
            group: config.group_id,
            me,
            disk,
            dir,
            has_asked_all: AtomicBool::new(log.last().is_none()),
            log,
            adapter,
            timing: timing.clone(),
            recorded: None,
            agreements: Mutex::default(),
            fence: watch::Sender::new(None),
        };
        if let Some(id) = committed?.as_deref().and_then(decode_commit) {
            let entry = history.own().entry(id).await;
            history.recorded = entry.map_err(io_error("read", &history.dir))?.map(|_| id);
        }
        Ok(Arc::new(history))
    }

    fn own(&self) -> OwnLog {
        let state = self.adapter.position();
        OwnLog {
            committed: state.applied.max(self.recorded),
            state,
            log: self.log.clone(),
        }
    }

    /// Returns whether `other` is too many terms ahead for a comparison with this member's commits.
    pub(crate) fn is_too_old_for(&self, other: &Position) -> bool {
        self.own()
            .committed
            .is_some_and(|own| other.milestones.has_dropped(own.index()))
    }

    /// Keeps the log and `state`, a checkpoint of this member, for the operator.
    pub(crate) async fn keep(&self, state: Checkpoint) -> io::Result<()> {
        let (disk, log) = (self.disk.clone(), self.dir.clone());
        let now_ms = SystemClock::new().wall_ms();
        let kept = kept_path(self.adapter.checkpoint_dir().path(), now_ms);
        tracing::warn!(kept = %kept.display(), "this member was away too long for a comparison of histories: keeping its state and log");
        spawn_blocking(move || {
            keep_copy(&*disk, &log, now_ms)?;
            state.link_pinned()?;
            disk.rename(state.dir(), &kept)?;
            kept.parent().map_or(Ok(()), |dir| disk.sync_dir(dir))
        })
        .await?
    }

    pub(crate) fn incarnation(&self) -> u64 {
        incarnation(self.log.vote().map_or(0, |vote| vote.leader_id.term))
    }

    /// Keeps [`COMMITTED`] recent while there are other members. Does not fsync: any earlier content is true too. Never
    /// returns.
    pub(crate) async fn record_commits(&self) {
        let mut recorded = self.recorded;
        loop {
            tick(RECORD_INTERVAL).await;
            let position = self.adapter.position();
            let is_due = position.applied > recorded && position.membership.nodes().count() > 1;
            let Some(text) = position.applied.filter(|_| is_due).map(encode_commit) else {
                continue;
            };
            let (disk, path) = (self.disk.clone(), self.dir.join(COMMITTED));
            let write = move || {
                disk.open(&path, OpenMode::OpenOrCreate)?
                    .write_at(text.as_bytes(), 0)
            };
            // The log reports a failing disk.
            if matches!(spawn_blocking(write).await, Ok(Ok(()))) {
                recorded = position.applied;
            }
        }
    }

    /// Returns why this member must exchange nothing with the owner of `other`.
    async fn difference(&self, other: &LogSummary) -> io::Result<Option<String>> {
        if other.is_empty || self.log.last().is_none() {
            return Ok(None);
        }
        let (own, theirs) = (self.incarnation(), incarnation(other.term));
        if own < theirs {
            self.fence("its group was recovered or restored without it".to_owned());
        }
        if own != theirs {
            return Ok(Some("the logs are of different incarnations".to_owned()));
        }
        let index = self.own().conflict(other).await?;
        Ok(index.map(|index| format!("the logs conflict at or before entry {index}")))
    }

    /// Answers `Compare`.
    pub(crate) async fn answer(
        &self,
        other: &LogSummary,
        prevails: bool,
    ) -> io::Result<CompareReply> {
        Ok(CompareReply {
            difference: self.difference(other).await?,
            summary: Some(self.own().summary().await?),
            prevails,
        })
    }

    /// Returns the reply of `peer`, with the difference that either side has found.
    async fn ask(&self, peer: MemberId, client: &mut Client) -> Result<CompareReply, Status> {
        let is_sole_voter = self.adapter.position().membership.voter_ids().eq([self.me]);
        let request = CompareRequest {
            group: wire::write_id(self.group),
            to: wire::write_id(peer.0),
            sender: wire::write_id(self.me.0),
            is_sole_voter,
            summary: Some(self.own().summary().await?),
        };
        let mut reply = match timeout(
            self.timing.stretch(COMPARE_TIMEOUT),
            client.compare(request),
        )
        .await
        {
            Err(_) => return Err(Status::deadline_exceeded("no reply to a comparison")),
            Ok(reply) => reply?.into_inner(),
        };
        if let Some(summary) = &reply.summary {
            reply.difference = self.difference(summary).await?.or(reply.difference);
            reply.prevails &= incarnation(summary.term) == self.incarnation();
        }
        Ok(reply)
    }

    /// Succeeds if this member may send votes and entries to `peer`. Fails with [`Code::Aborted`] if their histories
    /// differ.
    pub(crate) async fn agree(&self, peer: MemberId, client: &mut Client) -> Result<(), Status> {
        let agreed = self.agreements.lock().get(&peer).map(|known| known.at);
        if agreed.is_some_and(|at| at.elapsed() < AGREEMENT) {
            return Ok(());
        }
        self.compare(peer, client).await
    }

    /// Like [`agree`](Self::agree), but does not rely on a recent agreement.
    pub(crate) async fn compare(&self, peer: MemberId, client: &mut Client) -> Result<(), Status> {
        let mut reply = self.ask(peer, client).await?;
        if reply.difference.is_some() && reply.prevails {
            sleep(CONFIRM_AFTER).await;
            let before = self.settled_bounds().await?;
            reply = self.ask(peer, client).await?;
            // A log that is being replaced by a checkpoint can seem to conflict, for as long as its disk takes.
            reply.prevails &= before.is_some() && before == self.settled_bounds().await?;
        }
        let mut agreements = self.agreements.lock();
        agreements
            .retain(|id, known| *id != peer && known.at.elapsed() < self.timing.stretch(MEMORY));
        if let Some(difference) = reply.difference {
            if reply.prevails {
                self.fence(format!(
                    "its history differs from the leader's ({difference}), as after old copies of directories were put back"
                ));
            }
            return Err(Status::aborted(difference));
        }
        let committed = reply.summary.and_then(|summary| summary.committed);
        let agreement = Agreement {
            at: Instant::now(),
            committed: committed.map(wire::read_log_id),
        };
        agreements.insert(peer, agreement);
        Ok(())
    }

    /// Returns the last purged and the last applied entry, or `None` while the log has yet to be purged for a checkpoint.
    async fn settled_bounds(&self) -> io::Result<Option<[Option<LogId>; 2]>> {
        let (own, purged) = (self.own(), self.log.purged());
        let fits = match own.state.applied {
            Some(applied) if Some(applied) > purged => own.entry(applied).await?.is_some(),
            _ => true,
        };
        Ok(fits.then_some([purged, own.state.applied]))
    }

    /// Extends the agreement with a member that follows this leader without interruption.
    pub(crate) fn extend_agreement(&self, peer: MemberId) {
        if let Some(known) = self.agreements.lock().get_mut(&peer)
            && known.at.elapsed() < AGREEMENT
        {
            known.at = Instant::now();
        }
    }

    /// Records that each configured member was asked for its history since the start.
    pub(crate) fn mark_all_asked(&self) {
        self.has_asked_all.store(true, Ordering::Release);
    }

    /// Refuses a message of an earlier incarnation. Raft's own refusal would pass the new term on to its sender.
    pub(crate) fn check_sender(&self, vote: &Vote) -> Result<(), Status> {
        if self.is_fenced() || incarnation(vote.leader_id.term) < self.incarnation() {
            return Err(Status::aborted("the sender or the receiver is fenced"));
        }
        Ok(())
    }

    /// Refuses a candidate whose log ends at `last`, if a running member has committed more. Only a majority of old
    /// copies could elect it.
    pub(crate) fn check_candidate(
        &self,
        last: Option<LogId>,
        is_member: impl Fn(&MemberId) -> bool,
    ) -> Result<(), Status> {
        if !self.has_asked_all.load(Ordering::Acquire) {
            return Err(Status::unavailable(
                "not voting before the logs are compared",
            ));
        }
        let is_ahead = |(id, known): (&MemberId, &Agreement)| {
            is_member(id)
                && known.at.elapsed() < self.timing.stretch(MEMORY)
                && known.committed > last
        };
        // Raft itself refuses a candidate that is behind this member.
        if last >= self.log.last() && self.agreements.lock().iter().any(is_ahead) {
            return Err(Status::unavailable("the candidate lacks committed entries"));
        }
        Ok(())
    }

    fn fence(&self, cause: String) {
        self.fence.send_replace(Some(cause));
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.fence.borrow().is_some()
    }

    /// Waits until this member is fenced, and records that for later starts.
    pub(crate) async fn fenced(&self) -> RaftError {
        // The sender lives as long as `self`.
        drop(self.fence.subscribe().wait_for(Option::is_some).await);
        let cause = self.fence.borrow().clone().unwrap_or_default();
        let (disk, path, text) = (self.disk.clone(), self.dir.join(FENCED), cause.clone());
        if let Ok(Err(cause)) =
            spawn_blocking(move || replace_file(&*disk, &path, text.as_bytes())).await
        {
            tracing::warn!(%cause, "cannot record that this member is fenced");
        }
        RaftError::Fenced(cause)
    }
}
