//! SCM's state machine: applies commands to the model and to `scm.db` together.
//!
//! `scm.db` uses the Raft log as its write-ahead log. The rows, the applied position and the model change atomically.
//! Each operation sees the effects of earlier operations in its batch.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use ozone_disk::RealDisk;
use ozone_kv::{
    CorruptionAlarm, Db, DbOptions, Machine, Overlay, ReadView, Verifier, WriteTarget, finish_swap,
    swap_in,
};
use ozone_raft::{ApplyBatch, StateMachine, StateMachineError, TableChecksum};
use ozone_telemetry::metric;
use prost::Message;

use crate::lock::{Mutex, MutexGuard, Rank, ReadGuard, RwLock};
use crate::state::model::{Change, DeletedQueue, Model, QueueError, View};
use crate::state::ops::{COMMAND_VERSION, Command, Entry, Refusal, Reply};
use crate::state::rows::{CertificateRow, DeletedBlocksRow};
use crate::state::settled::SettledIndex;
use crate::state::tables::{self, TableError};

/// Name of the database directory inside a checkpoint.
const CHECKPOINT_DB_DIR: &str = "scm.db";

/// The replicated state, in memory and on disk.
#[derive(Debug)]
pub(crate) struct Store {
    path: PathBuf,
    /// Holds the checkpoints in transit between SCMs.
    checkpoints: Option<PathBuf>,
    /// `None` during a snapshot install, after a failed one, and if the database is too corrupt to be opened.
    db: RwLock<Option<Db>>,
    model: RwLock<Model>,
    settled: Mutex<SettledIndex>,
    alarm: CorruptionAlarm,
}

/// The store could not be opened or read.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The database failed or contains an invalid row.
    #[error("{}: {source}", path.display())]
    Table {
        /// The database directory.
        path: PathBuf,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Corruption or a failed snapshot install left the database closed.
    #[error("{}: the database is closed", path.display())]
    Closed {
        /// The database directory.
        path: PathBuf,
    },
}

impl Store {
    /// Opens or creates the database in `path`. A corrupt one stays closed, so that Raft can replace it. Blocking.
    pub(crate) fn open(path: &Path) -> Result<Self, StoreError> {
        finish_swap(&RealDisk, path).map_err(|e| table_error(path, e.into()))?;
        let alarm = CorruptionAlarm::default();
        let (db, model) = match open(path, &alarm) {
            Ok((db, model)) => (Some(db), model),
            Err(_) if alarm.cause().is_some() => (None, Model::default()),
            Err(error) => return Err(error),
        };
        let mut settled = SettledIndex::default();
        settled.unsettle(model.container_ids());
        Ok(Self {
            settled: Mutex::ranked(Rank::Settled, settled),
            alarm,
            path: path.to_owned(),
            checkpoints: None,
            db: RwLock::ranked(Rank::Database, db),
            model: RwLock::ranked(Rank::Model, model),
        })
    }

    /// Keeps checkpoints in `dir`, which must be on the database's filesystem.
    pub(crate) fn with_checkpoints(self, dir: &Path) -> Self {
        Self {
            checkpoints: Some(dir.to_owned()),
            ..self
        }
    }

    /// Locks the model for reading. Hold the guard briefly, because it blocks apply.
    pub(crate) fn model(&self) -> ReadGuard<'_, Model> {
        self.model.read()
    }

    /// Locks the index, which each change of a container's row updates.
    pub(crate) fn settled(&self) -> MutexGuard<'_, SettledIndex> {
        self.settled.lock()
    }

    /// Returns up to `limit` deletion transactions with ids above `after`, in order. Blocking.
    pub(crate) fn deleted_blocks(
        &self,
        after: u64,
        limit: usize,
    ) -> Result<Vec<(u64, DeletedBlocksRow)>, StoreError> {
        self.with_db(|db| tables::transactions(db, after, limit))
    }

    /// Returns all stored certificates. Blocking.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateRow>, StoreError> {
        self.with_db(tables::certificates)
    }

    fn with_db<T>(&self, read: impl FnOnce(&Db) -> Result<T, TableError>) -> Result<T, StoreError> {
        let guard = self.db.read();
        let db = guard.as_ref().ok_or_else(|| StoreError::Closed {
            path: self.path.clone(),
        })?;
        read(db).map_err(|source| table_error(&self.path, source))
    }

    /// Replaces the database with `copy`. A crash leaves either the old or the new database.
    fn replace(&self, copy: &Path) -> Result<(), StoreError> {
        let mut guard = self.db.write();
        *guard = None;
        swap_in(&RealDisk, &self.path, copy).map_err(|e| table_error(&self.path, e.into()))?;
        self.alarm.clear();
        let (db, model) = open(&self.path, &self.alarm)?;
        let mut current = self.model.write();
        self.settled()
            .unsettle(current.container_ids().chain(model.container_ids()));
        *current = model;
        *guard = Some(db);
        Ok(())
    }
}

impl StateMachine for Store {
    fn load(&self) -> Result<Option<Vec<u8>>, StateMachineError> {
        let position =
            self.with_db(|db| Ok(db.get(tables::TRANSACTION_INFO, tables::POSITION_KEY)?));
        position.map_err(StateMachineError::new)
    }

    fn apply(&self, batch: ApplyBatch<'_>) -> Result<Vec<Bytes>, StateMachineError> {
        let applied = self.with_db(|db| {
            let mut model = self.model.write();
            let mut rows = Overlay::new(db);
            let mut replies = Vec::with_capacity(batch.commands.len());
            for command in batch.commands {
                let reply = apply_one(
                    &mut model,
                    &self.settled,
                    &self.alarm,
                    &mut rows,
                    &command.data,
                );
                match reply {
                    Ok(reply) => replies.push(Bytes::from(reply.encode_to_vec())),
                    Err(error) => return Ok(Err(error)),
                }
            }
            let key = tables::POSITION_KEY.to_vec();
            rows.put(tables::TRANSACTION_INFO, key, batch.position.to_vec());
            db.write(&rows.into_batch(), false)?;
            Ok(Ok(replies))
        });
        applied.map_err(StateMachineError::new)?
    }

    fn flush(&self) -> Result<(), StateMachineError> {
        let flushed = self.with_db(|db| Ok(db.flush()?));
        flushed.map_err(StateMachineError::new)
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StateMachineError> {
        let created = self.with_db(|db| Ok(db.checkpoint(&dir.join(CHECKPOINT_DB_DIR))?));
        created.map_err(StateMachineError::new)
    }

    fn restore(&self, dir: &Path) -> Result<(), StateMachineError> {
        self.replace(&dir.join(CHECKPOINT_DB_DIR))
            .map_err(StateMachineError::new)
    }

    fn checkpoint_dir(&self) -> Option<PathBuf> {
        self.checkpoints.clone()
    }

    fn discard_previous(&self) -> Result<(), StateMachineError> {
        ozone_kv::discard_previous(&RealDisk, &self.path).map_err(StateMachineError::new)
    }

    fn clear_corruption(&self) {
        self.alarm.clear();
    }

    fn corruption(&self) -> Option<String> {
        self.alarm.cause()
    }

    fn verify(
        &self,
        dir: &Path,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<String>, StateMachineError> {
        let mut verifier = Verifier::new(tables::ALL, pace);
        let outcome = verifier.verify(&dir.join(CHECKPOINT_DB_DIR)).map(|_| None);
        verifier.finish(outcome).map_err(StateMachineError::new)
    }

    fn checksum(&self, pinned: &mut dyn FnMut()) -> Result<Vec<TableChecksum>, StateMachineError> {
        let scanned = self.with_db(|db| tables::checksums(db, pinned));
        scanned.map_err(StateMachineError::new)
    }
}

/// Reads deletion transactions through the overlay of the current batch.
struct Queue<'a, V>(&'a Overlay<V>);

impl<V: ReadView> DeletedQueue for Queue<'_, V> {
    fn transaction(&self, id: u64) -> Result<Option<DeletedBlocksRow>, QueueError> {
        tables::transaction(self.0, id).map_err(|error| QueueError(Box::new(error)))
    }
}

/// Applies one entry. A malformed entry is refused and skipped, because an error would stop every replica after every
/// restart. An entry with a newer version stops this replica, because skipping it would make the replicas diverge.
///
/// An illegal change raises `alarm`, so that this replica halts as for corruption and stores nothing of the batch. For
/// example, if the counter of containers is too low, `AddContainer` would overwrite the row of a closed container. A
/// panic would recur at every start, when the log is replayed.
fn apply_one<V: ReadView>(
    model: &mut Model,
    settled: &Mutex<SettledIndex>,
    alarm: &CorruptionAlarm,
    rows: &mut Overlay<V>,
    data: &[u8],
) -> Result<Reply, StateMachineError> {
    let entry = match Entry::decode(data) {
        Ok(entry) => entry,
        Err(error) => {
            tracing::error!(%error, "skipping a log entry that cannot be decoded");
            return Ok(Reply::from(&Refusal::Malformed("undecodable entry")));
        }
    };
    if entry.version > COMMAND_VERSION {
        return Err(StateMachineError::new(format!(
            "the log has commands of version {}, this software supports up to {COMMAND_VERSION}: \
             start a newer version",
            entry.version
        )));
    }
    let Some(command) = entry.command else {
        return Ok(Reply::from(&Refusal::Malformed("empty command")));
    };
    let op = command.op();
    let queue = Queue(rows);
    let view = View {
        model,
        queue: &queue,
    };
    if let Err(refusal) = op.validate(view) {
        metrics::counter!(metric::SCM_REJECTED_COMMANDS, "op" => op.name()).increment(1);
        tracing::debug!(op = op.name(), %refusal, "refused");
        return Ok(Reply::from(&refusal));
    }
    let mut changes = Vec::new();
    let outcome = op
        .apply(view, &mut changes)
        .map_err(StateMachineError::new)?;
    for change in &changes {
        if !model.allows(change) && !matches!(command, Command::AbandonCommits(_)) {
            let cause = format!("{} would break an invariant of the stored state", op.name());
            alarm.raise(cause.clone());
            return Err(StateMachineError::new(cause));
        }
        tables::write(rows, change);
        model.apply(change);
        match change {
            Change::Container(row) => settled.lock().unsettle([row.id]),
            Change::ContainerRemoved(id) => settled.lock().unsettle([*id]),
            _ => {}
        }
    }
    metrics::counter!(metric::SCM_APPLIED_COMMANDS, "op" => op.name()).increment(1);
    Ok(Reply::from(outcome))
}

fn open(path: &Path, alarm: &CorruptionAlarm) -> Result<(Db, Model), StoreError> {
    let options = DbOptions {
        alarm: alarm.clone(),
        ..DbOptions::without_wal().sized_for(Machine::of_process())
    };
    let opened = Db::open(path, tables::ALL, options);
    let db = opened.map_err(|source| table_error(path, source.into()))?;
    let model = tables::load(&db).map_err(|source| table_error(path, source))?;
    Ok((db, model))
}

fn table_error(path: &Path, source: TableError) -> StoreError {
    StoreError::Table {
        path: path.to_owned(),
        source: Box::new(source),
    }
}

#[cfg(test)]
mod tests;
