//! The state machine of a pipeline: commits blocks and closes containers.
//!
//! Rows go to the databases of the volumes. Replay is idempotent, because a container skips commits that it has already
//! applied. The applied position is persisted only after the rows before it are durable, and replay after a crash
//! starts there.
//!
//! Each flush has a sequence number, stored both in the volumes' databases and with the position. A database with a
//! lower number has lost rows, and the whole log is replayed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ozone_common::supervisor::panic_message;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::pipeline_entry::Command as Entry;
use ozone_proto::scm::{CommitBlock, CommitReply, PipelineEntry};
use ozone_raft::{ApplyBatch, Command, StateMachine, StateMachineError};
use parking_lot::Mutex;
use prost::Message;
use uuid::Uuid;

use crate::chunk::Chunk;
use crate::container::{Commit, Container, State};
use crate::error::{OpError, OpResult};
use crate::storage::{PipelineStore, Storage};
use crate::trigger::Trigger;

/// The version of new log entries, and the highest supported version.
pub(super) const ENTRY_VERSION: u32 = 1;

/// Number of low bits of a commit sequence id that hold the log index.
const INDEX_BITS: u32 = 40;

/// The state machine of one pipeline on this datanode.
pub(super) struct PipelineStateMachine {
    /// Weak, because a Raft group may outlive its datanode, and must not keep the volumes locked.
    storage: Weak<Storage>,
    heartbeat: Trigger,
    id: Uuid,
    store: Arc<PipelineStore>,
    position: Mutex<Option<Vec<u8>>>,
    /// Sequence number of the latest flush.
    flush_sequence: Mutex<u64>,
    fault: Mutex<Option<String>>,
    replayed: AtomicBool,
    /// The other members left before the replay had ended here.
    left_behind: AtomicBool,
    /// Entries after this index may be uncommitted. `u64::MAX` until [`Self::abandon`].
    commit_bound: AtomicU64,
}

impl PipelineStateMachine {
    /// `replayed` is true if there is no existing log to replay.
    pub(super) fn new(
        storage: &Arc<Storage>,
        heartbeat: Trigger,
        id: Uuid,
        replayed: bool,
    ) -> Self {
        Self {
            storage: Arc::downgrade(storage),
            heartbeat,
            id,
            store: storage.pipeline_store().clone(),
            position: Mutex::default(),
            flush_sequence: Mutex::default(),
            fault: Mutex::default(),
            replayed: replayed.into(),
            left_behind: false.into(),
            commit_bound: AtomicU64::new(u64::MAX),
        }
    }

    /// Prepares to apply the whole log, although entries after `committed` may be uncommitted. Such block commits are
    /// harmless: no file refers to unacknowledged data, and their sequence id is lower than that of the entries
    /// committed in their place. Such closes only quasi-close a container, so that SCM compares the replicas.
    pub(super) fn abandon(&self, committed: u64) {
        self.commit_bound.store(committed, Ordering::Release);
    }

    /// Whether all entries committed before this process started have been applied, here or by all other members.
    pub(super) fn is_replayed(&self) -> bool {
        self.replayed.load(Ordering::Acquire)
    }

    pub(super) fn mark_replayed(&self) {
        self.replayed.store(true, Ordering::Release);
    }

    /// Like [`Self::is_replayed`], but only if the entries were applied here.
    pub(super) fn is_replayed_here(&self) -> bool {
        self.is_replayed() && !self.left_behind.load(Ordering::Acquire)
    }

    pub(super) fn mark_replayed_elsewhere(&self) {
        self.left_behind.store(true, Ordering::Release);
        self.mark_replayed();
    }

    pub(super) fn mark_unreplayed(&self) {
        self.replayed.store(false, Ordering::Release);
    }

    /// Why the pipeline stopped on this member, if it did.
    pub(super) fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    /// Makes the applied rows durable, then persists the position. The position does not advance while a volume is
    /// missing or has failed, so that its containers can catch up from the log when it returns.
    pub(super) fn flush_rows(&self) -> OpResult<()> {
        let Some(position) = self.position.lock().clone() else {
            return Ok(());
        };
        let storage = self
            .storage
            .upgrade()
            .ok_or_else(|| OpError::internal("shutting down"))?;
        let mut flush_sequence = self.flush_sequence.lock();
        *flush_sequence += 1;
        let volumes = storage.volumes()?;
        for volume in volumes.iter().filter(|volume| volume.failure().is_none()) {
            volume.db().record_flush(self.id, *flush_sequence)?;
        }
        let all_committed = self.commit_bound.load(Ordering::Acquire) == u64::MAX;
        match all_committed && volumes.failures().is_empty() {
            true => {
                let id = self.id.to_string();
                self.store.set_position(&id, position, *flush_sequence)
            }
            false => Ok(()),
        }
    }

    /// Returns the position at which replay must start.
    fn read_position(&self) -> OpResult<Option<Vec<u8>>> {
        let id = self.id.to_string();
        let storage = self
            .storage
            .upgrade()
            .ok_or_else(|| OpError::internal("shutting down"))?;
        let recorded = self.store.flush_sequence(&id)?;
        let (mut newest, mut lost) = (recorded, false);
        for volume in storage.volumes()?.iter() {
            let found = volume.db().flush_sequence(self.id)?;
            newest = newest.max(found);
            let affected = |container: &Arc<Container>| {
                container.volume().storage_id() == volume.storage_id()
                    && container.pipeline_id() == id
            };
            if found < recorded && storage.containers().list().iter().any(affected) {
                let volume = volume.dir().display().to_string();
                tracing::warn!(
                    pipeline = id,
                    volume,
                    "the volume database has lost rows, replaying the whole log"
                );
                lost = true;
            }
        }
        *self.flush_sequence.lock() = newest;
        match lost {
            true => self.store.first_position(&id),
            false => self.store.position(&id),
        }
    }

    fn apply_one(
        &self,
        storage: &Storage,
        command: &Command,
    ) -> Result<CommitReply, StateMachineError> {
        let index = command.index;
        let entry = PipelineEntry::decode(&*command.data).map_err(StateMachineError::new)?;
        if entry.version > ENTRY_VERSION {
            let text = format!(
                "entry {index} of pipeline {} has version {}, this datanode supports up to {ENTRY_VERSION}",
                self.id, entry.version
            );
            return Err(StateMachineError::new(text));
        }
        let container = container_of(&entry);
        let outcome = match entry.command {
            Some(Entry::CommitBlock(commit)) => {
                self.commit_block(storage, commit_sequence_id(command), commit)
            }
            Some(Entry::CommitClose(close)) => {
                let state = match index > self.commit_bound.load(Ordering::Acquire) {
                    true => State::QuasiClosed,
                    false => State::Closed,
                };
                close_container(storage, close.container_id, state)
            }
            None => Err(OpError::malformed("entry without a command")),
        };
        if let Err(error) = &outcome
            && is_fault(storage, self.id, container, error)
        {
            // Do not skip the entry: it is applied after a restart, once the cause is fixed.
            *self.fault.lock() = Some(error.to_string());
            self.heartbeat.fire();
            return Err(StateMachineError::new(error.to_string()));
        }
        Ok(outcome.unwrap_or_else(|error| {
            tracing::warn!(pipeline = %self.id, index, %error, "log entry has no effect on this datanode");
            let result = u32::try_from(error.code as i32).unwrap_or_default();
            CommitReply {
                result,
                message: error.message,
                length: 0,
                bcsid: 0,
            }
        }))
    }

    fn commit_block(
        &self,
        storage: &Storage,
        bcsid: u64,
        commit: CommitBlock,
    ) -> OpResult<CommitReply> {
        let container = storage.container_for_commit(commit.container_id, &self.id.to_string())?;
        let local = commit.local_id;
        let was_full = container.is_full();
        let is_first = container.counters().bcsid == 0;
        let done = container.commit(&commit_of(&commit, bcsid)?)?;
        if commit.eof {
            container.finish_block(local);
        }
        if done.incomplete {
            storage.trigger_repair();
        }
        if is_first || (container.is_full() && !was_full) {
            storage.containers().mark_changed(container.id());
        }
        // The commit is stored all the same, so that the replicas stay equal.
        if done.late {
            return Err(super::measure::finalized(container.id(), local));
        }
        Ok(success(done.length, done.bcsid))
    }
}

/// Returns the commit sequence id of a command. In any quorum, the replica with the highest id has all acknowledged
/// commits. As in Raft, the term ranks before the index, because a partitioned leader may have a longer log than the
/// quorum that replaced it.
pub(super) fn commit_sequence_id(command: &Command) -> u64 {
    assert!(
        command.index < 1 << INDEX_BITS,
        "the log index overflows into the term"
    );
    (command.term << INDEX_BITS) + command.index
}

pub(super) fn commit_of(entry: &CommitBlock, bcsid: u64) -> OpResult<Commit> {
    let chunks = entry.chunks.iter().map(Chunk::from_stored);
    Ok(Commit {
        local: entry.local_id,
        size: entry.size,
        flags: entry.flags,
        chunks: chunks.collect::<OpResult<_>>()?,
        bcsid,
    })
}

/// Whether `error` has a cause on this datanode. All members reject an entry alike with any other error.
pub(super) fn is_local(error: &OpError) -> bool {
    matches!(
        error.code,
        Code::IoException | Code::DiskOutOfSpace | Code::ContainerInternalError
    )
}

/// Returns the id of the container that an entry changes.
fn container_of(entry: &PipelineEntry) -> i64 {
    match &entry.command {
        Some(Entry::CommitBlock(commit)) => commit.container_id,
        Some(Entry::CommitClose(close)) => close.container_id,
        None => 0,
    }
}

/// Whether `error` is a local fault that must stop the pipeline. Skipping the entry would leave a hole in the replica,
/// which later entries would hide by raising its sequence id. Only a container on a failed volume may miss entries: no
/// later entry is applied to it, SCM sees it as unhealthy, and the pipeline continues for other containers.
fn is_fault(storage: &Storage, pipeline: Uuid, container: i64, error: &OpError) -> bool {
    let has_failed = match storage.containers().find(container) {
        Some(container) => container.volume().failure().is_some(),
        // It has left with its volume since the error, and is never created again.
        None => storage
            .pipeline_store()
            .has_created(&pipeline.to_string(), container)
            .unwrap_or(false),
    };
    is_local(error) && !has_failed
}

fn success(length: u64, bcsid: u64) -> CommitReply {
    let result = u32::try_from(Code::Success as i32).unwrap_or_default();
    CommitReply {
        result,
        message: String::new(),
        length,
        bcsid,
    }
}

fn close_container(storage: &Storage, id: i64, state: State) -> OpResult<CommitReply> {
    // A member that never saw the container has none of its commits either.
    let Some(container) = storage.containers().find(id) else {
        return Ok(success(0, 0));
    };
    container.volume().check_healthy()?;
    // A quasi-closed replica has refused commits since, so it may differ from the others.
    if container.state() != State::QuasiClosed {
        container.close(state)?;
    }
    storage.containers().mark_changed(id);
    Ok(success(0, container.counters().bcsid))
}

/// Turns the panic of a command into an error, which stops only its pipeline. The panic would recur on every member and
/// at every replay, so it would otherwise keep three datanodes and all their containers out of service.
fn catch_panic<T>(
    apply: impl FnOnce() -> Result<T, StateMachineError>,
) -> Result<T, StateMachineError> {
    catch_unwind(AssertUnwindSafe(apply)).unwrap_or_else(|panic| {
        let message = panic_message(&*panic);
        Err(StateMachineError::new(format!(
            "a command has panicked ({message}): report this bug with the datanode's log"
        )))
    })
}

impl StateMachine for PipelineStateMachine {
    fn load(&self) -> Result<Option<Vec<u8>>, StateMachineError> {
        let position = self.read_position().map_err(StateMachineError::new)?;
        self.position.lock().clone_from(&position);
        Ok(position)
    }

    fn apply(&self, batch: ApplyBatch<'_>) -> Result<Vec<Bytes>, StateMachineError> {
        let storage = self
            .storage
            .upgrade()
            .ok_or_else(|| StateMachineError::new("shutting down"))?;
        assert!(
            batch.commands.is_sorted_by(|a, b| a.index < b.index),
            "commands must be applied in log order"
        );
        let mut replies = Vec::with_capacity(batch.commands.len());
        for command in batch.commands {
            let reply = catch_panic(|| self.apply_one(&storage, command))?;
            replies.push(Bytes::from(reply.encode_to_vec()));
        }
        *self.position.lock() = Some(batch.position.to_vec());
        Ok(replies)
    }

    fn flush(&self) -> Result<(), StateMachineError> {
        self.flush_rows().map_err(StateMachineError::new)
    }

    fn checkpoint(&self, _dir: &Path) -> Result<(), StateMachineError> {
        Err(StateMachineError::new(
            "pipelines do not support Raft snapshots",
        ))
    }

    fn restore(&self, _dir: &Path) -> Result<(), StateMachineError> {
        Err(StateMachineError::new(
            "pipelines do not support Raft snapshots",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_ids_are_ordered_by_term_then_index() {
        let at = |term, index| {
            let data = Bytes::new();
            commit_sequence_id(&Command { index, term, data })
        };
        assert!(at(2, 102) > at(1, 105));
        assert!(at(1, 105) > at(1, 102));
        assert!(i64::try_from(at(1_000_000, 1_000_000_000_000)).is_ok());
    }

    #[test]
    fn the_panic_of_a_command_is_an_error_with_its_message() {
        let error = catch_panic::<()>(|| panic!("a fault")).unwrap_err();
        assert!(error.to_string().contains("a fault"), "{error}");
    }
}
