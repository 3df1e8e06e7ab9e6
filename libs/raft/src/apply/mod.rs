//! Adapts a [`StateMachine`] to openraft: batching, the applied position, and snapshots.

mod checksums;
mod halt;
mod milestones;
mod restore;
mod thread;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, watch};

pub(crate) use self::checksums::Scan;
use self::checksums::Scans;
pub(crate) use self::halt::PositionFiles;
use self::halt::{FLUSHED, Halt};
pub(crate) use self::milestones::{Milestone, Milestones, digest};
use self::thread::ApplyThread;
use crate::checkpoint::{Checkpoint, CheckpointDir};
use crate::machine::{ApplyBatch, Command, StateMachine};
use crate::types::{LogId, Membership, Proposal, SnapshotMeta, StoredMembership, Types};
use crate::wire;
use crate::{RaftError, StateMachineError};

/// Maximum number of entries in one atomic write.
const MAX_BATCH_ENTRIES: usize = 4096;
/// Soft limit on the command bytes in one atomic write.
const MAX_BATCH_BYTES: usize = 4 << 20;

/// A snapshot without files only records how far the state is durable.
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, Option<Checkpoint>>;

/// The last applied entry and the membership at that entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) milestones: Milestones,
}

impl Position {
    pub(crate) fn to_wire(&self) -> wire::Position {
        wire::Position {
            applied: self.applied.as_ref().map(wire::write_log_id),
            membership: Some(wire::write_stored(&self.membership)),
            milestones: self.milestones.to_wire(),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, StateMachineError> {
        let message = wire::Position::decode(bytes).map_err(StateMachineError::new)?;
        Self::from_wire(message).map_err(StateMachineError::new)
    }

    pub(crate) fn from_wire(message: wire::Position) -> Result<Self, wire::WireError> {
        let membership = wire::read_stored(message.membership)?;
        let applied = message.applied.map(wire::read_log_id);
        Ok(Self {
            applied,
            membership,
            milestones: Milestones::from_wire(&message.milestones),
        })
    }

    /// Returns the index after the last applied entry.
    pub(crate) fn next(&self) -> u64 {
        self.applied.map_or(0, |id| id.index() + 1)
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        }
    }
}

/// State shared by the adapter and its snapshot builders.
#[derive(Default)]
struct Progress {
    position: Position,
    /// The durable position; `None` until this process has flushed once.
    flushed: Option<Position>,
}

struct Shared {
    machine: Arc<dyn StateMachine>,
    thread: ApplyThread,
    progress: Mutex<Progress>,
    /// Index after the last applied entry.
    applied: watch::Sender<u64>,
    checkpoint_dir: CheckpointDir,
    scans: Scans,
    /// Held by each step that needs the position to move only forwards, and by a resync, which moves it back.
    exclusive: tokio::sync::Mutex<()>,
    /// Whether the state machine had a stored position when it was opened.
    marked: bool,
    /// The stored position when it was opened.
    opened_at: Position,
    halt: watch::Sender<Halt>,
    /// Only the members of a service have them.
    files: Option<PositionFiles>,
    /// Whether a new copy is on its way, which needs the log from its position on.
    rebuilding: AtomicBool,
    /// How often the state was replaced.
    generation: AtomicU64,
    flush_done: Notify,
}

/// Implements openraft's state machine traits on top of a [`StateMachine`].
#[derive(Clone)]
pub(crate) struct Adapter(Arc<Shared>);

impl Adapter {
    /// Starts the apply thread and loads the stored position.
    pub(crate) async fn start(
        machine: Arc<dyn StateMachine>,
        checkpoint_dir: CheckpointDir,
        files: Option<PositionFiles>,
        name: &str,
    ) -> Result<Self, RaftError> {
        let thread = ApplyThread::start(name).map_err(StateMachineError::from)?;
        let loading = machine.clone();
        let loaded = thread
            .run(move || loading.load())
            .await
            .map_err(StateMachineError::from)?;
        let (loaded, unreadable) = match (loaded, machine.corruption()) {
            (Err(_), Some(cause)) => (None, Some(cause)),
            (loaded, _) => (loaded?, None),
        };
        let marked = loaded.is_some();
        let position = loaded
            .as_deref()
            .map(Position::decode)
            .transpose()?
            .unwrap_or_default();
        let applied = watch::Sender::new(position.next());
        let progress = Mutex::new(Progress {
            position: position.clone(),
            flushed: None,
        });
        Ok(Self(Arc::new(Shared {
            machine,
            thread,
            progress,
            applied,
            checkpoint_dir,
            scans: Scans::default(),
            exclusive: Default::default(),
            marked,
            opened_at: position,
            halt: watch::Sender::new(Halt::at_start(unreadable)),
            files,
            rebuilding: AtomicBool::new(false),
            generation: AtomicU64::new(0),
            flush_done: Notify::new(),
        })))
    }

    pub(crate) fn position(&self) -> Position {
        self.0.progress.lock().position.clone()
    }

    /// Returns whether the state was already [marked](Self::mark) when it was opened. An unreadable one counts as marked.
    pub(crate) fn has_mark(&self) -> bool {
        self.0.marked || self.is_halted()
    }

    /// Durably marks the state as part of an initialized group, by storing a position even if nothing is applied yet.
    pub(crate) async fn mark(&self) -> io::Result<()> {
        let position = self.position();
        self.call(move |shared| {
            shared.apply(&[], position, &mut Vec::new())?;
            shared.machine.flush()
        })
        .await
    }

    pub(crate) fn checkpoint_dir(&self) -> &CheckpointDir {
        &self.0.checkpoint_dir
    }

    /// Waits until the entry at `index` is applied.
    pub(crate) async fn wait_applied(&self, index: u64) {
        let mut applied = self.0.applied.subscribe();
        // The sender lives as long as this adapter.
        let _ = applied.wait_for(|next| *next > index).await;
    }

    /// Makes all applied entries durable, unless the state has halted. Returns the durable position.
    pub(crate) async fn flush(&self) -> io::Result<Position> {
        let _exclusive = self.0.exclusive.lock().await;
        self.call(|shared| {
            if !shared.is_halted() {
                match shared.machine.flush() {
                    Ok(()) => shared.record_flush(),
                    Err(error) => shared.halt_after(error)?,
                }
            }
            Ok(shared.durable_position())
        })
        .await
    }

    /// Waits for a flush since the last call, and returns the last durable entry. Supports one caller.
    pub(crate) async fn next_flush(&self) -> Option<LogId> {
        self.0.flush_done.notified().await;
        self.0.durable_position().applied
    }

    /// Runs `call` on the apply thread.
    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Shared) -> Result<T, StateMachineError> + Send + 'static,
    ) -> io::Result<T> {
        let shared = self.0.clone();
        self.0
            .thread
            .run(move || call(&shared))
            .await?
            .map_err(io::Error::other)
    }

    async fn apply_entries(
        &self,
        mut entries: impl Stream<Item = io::Result<EntryResponder<Types>>> + Unpin,
    ) -> io::Result<()> {
        let mut batch = Batch::after(self.position());
        let (mut entries_in, mut bytes_in) = (0, 0);
        while let Some(entry) = entries.try_next().await? {
            if self.0.files.is_some() {
                let position = &mut batch.position;
                position.milestones.observe(position.applied, &entry.0);
            }
            bytes_in += batch.push(entry);
            entries_in += 1;
            let ends = |last| self.0.machine.ends_batch(last);
            let is_full = entries_in >= MAX_BATCH_ENTRIES || bytes_in >= MAX_BATCH_BYTES;
            if is_full || batch.ends_with_checksum || batch.commands.last().is_some_and(ends) {
                let next = Batch::after(batch.position.clone());
                self.apply_batch(std::mem::replace(&mut batch, next))
                    .await?;
                (entries_in, bytes_in) = (0, 0);
            }
        }
        if entries_in > 0 {
            self.apply_batch(batch).await?;
        }
        Ok(())
    }

    async fn apply_batch(&self, batch: Batch) -> io::Result<()> {
        let Batch {
            commands,
            responders,
            position,
            ends_with_checksum,
        } = batch;
        let (mut replies, blanks): (Vec<_>, Vec<_>) = responders
            .into_iter()
            .partition(|waiting| waiting.command.is_some());
        self.call(move |shared| {
            let checksum_at = position.applied.filter(|_| ends_with_checksum);
            // Registered first: a member that has applied the entry must already report the scan.
            let scan = checksum_at.and_then(|at| shared.scans.register(at.index()));
            let next = position.next();
            if !shared.is_halted()
                && let Err(error) = shared.apply(&commands, position, &mut replies)
            {
                shared.halt_after(error)?;
            }
            if shared.is_halted() {
                shared.skip_to(next);
                // openraft takes a dropped responder for its own end.
                for waiting in replies {
                    waiting.responder.send(Bytes::new());
                }
            } else if let Some(scan) = scan {
                scan.start(shared.machine.clone());
            }
            Ok(())
        })
        .await?;
        for waiting in blanks {
            waiting.responder.send(Bytes::new());
        }
        Ok(())
    }
}

impl Shared {
    fn durable_position(&self) -> Position {
        let flushed = self.progress.lock().flushed.clone();
        flushed.unwrap_or_else(|| self.opened_at.clone())
    }

    /// Records that the current position is durable. Blocks.
    fn record_flush(&self) {
        let position = self.progress.lock().position.clone();
        if let Some(files) = &self.files {
            files.save(FLUSHED, &position);
        }
        self.progress.lock().flushed = Some(position);
        self.flush_done.notify_one();
    }

    fn apply(
        &self,
        commands: &[Command],
        position: Position,
        waiting: &mut Vec<PendingReply>,
    ) -> Result<(), StateMachineError> {
        debug_assert!(
            commands.is_sorted_by(|a, b| a.index < b.index),
            "commands must be applied in log order"
        );
        debug_assert!(
            commands
                .last()
                .is_none_or(|last| last.index < position.next()),
            "the position must cover the whole batch"
        );
        let encoded = position.to_wire().encode_to_vec();
        let replies = self.machine.apply(ApplyBatch {
            commands,
            position: &encoded,
        })?;
        if replies.len() != commands.len() {
            let (got, want) = (replies.len(), commands.len());
            let message = format!("apply returned {got} replies for {want} commands");
            return Err(StateMachineError::new(message));
        }
        let next = position.next();
        self.progress.lock().position = position;
        self.applied.send_replace(next);
        for PendingReply { responder, command } in waiting.drain(..) {
            if let Some(reply) = command.and_then(|at| replies.get(at)) {
                responder.send(reply.clone());
            }
        }
        Ok(())
    }
}

/// A proposer waiting for its reply. `command` indexes the batch's commands, and is `None` for a Raft-internal entry.
struct PendingReply {
    responder: ApplyResponder<Types>,
    command: Option<usize>,
}

/// Entries collected for one atomic write.
struct Batch {
    commands: Vec<Command>,
    responders: Vec<PendingReply>,
    position: Position,
    ends_with_checksum: bool,
}

impl Batch {
    fn after(position: Position) -> Self {
        Self {
            commands: Vec::new(),
            responders: Vec::new(),
            ends_with_checksum: false,
            position,
        }
    }

    /// Adds an entry and returns the size of its command in bytes.
    fn push(&mut self, (entry, responder): EntryResponder<Types>) -> usize {
        let id = entry.log_id;
        self.position.applied = Some(id);
        let (mut bytes, mut command) = (0, None);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => self.set_membership(id, membership),
            EntryPayload::Normal(Proposal::Checksum) => self.ends_with_checksum = true,
            EntryPayload::Normal(Proposal::Command(data)) => {
                bytes = data.len();
                command = Some(self.commands.len());
                let term = id.committed_leader_id().term;
                self.commands.push(Command {
                    index: id.index(),
                    term,
                    data,
                });
            }
        }
        if let Some(responder) = responder {
            self.responders.push(PendingReply { responder, command });
        }
        bytes
    }

    fn set_membership(&mut self, at: LogId, membership: Membership) {
        self.position.membership = StoredMembership::new(Some(at), membership);
    }
}

impl RaftStateMachine<Types> for Adapter {
    type SnapshotData = Option<Checkpoint>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let position = self.position();
        Ok((position.applied, position.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let _exclusive = self.0.exclusive.lock().await;
        self.apply_entries(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Option<Checkpoint>,
    ) -> Result<(), io::Error> {
        let files = snapshot.ok_or_else(|| io::Error::other("the snapshot has no files"))?;
        let _exclusive = self.0.exclusive.lock().await;
        self.restore(files, meta.last_log_id).await
    }

    /// Returns only the durable position: a member that needs the files fetches a checkpoint.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let flushed = self.0.progress.lock().flushed.clone();
        Ok(flushed.map(|position| Snapshot {
            meta: position.meta(),
            snapshot: None,
        }))
    }
}

impl RaftSnapshotBuilder<Types> for Adapter {
    type SnapshotData = Option<Checkpoint>;

    /// Building a snapshot only flushes the state machine, which allows the log to be purged.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let position = if self.is_rebuilding() {
            self.0.durable_position()
        } else {
            self.flush().await?
        };
        Ok(Snapshot {
            meta: position.meta(),
            snapshot: None,
        })
    }
}
