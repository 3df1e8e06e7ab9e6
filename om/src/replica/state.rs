//! The open database of one OM, with its retry cache and the checkpoints of its snapshots.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ozone_kv::{BlockCache, CorruptionAlarm, DbOptions, Machine};
use ozone_om_schema::{DeletedSnapshotKey, LastSnapshotKey};
use ozone_proto::epoch::Position;
use ozone_proto::identity::IdentitiesRow;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::SnapshotRow;
use ozone_proto::om::OmRequest;
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::watch;

use crate::access::identities;
use crate::error::{OmError, Result};
use crate::state::epochs;
use crate::state::message::call_of;
use crate::state::retry_cache::RetryCache;
use crate::store::checkpoints::Checkpoints;
use crate::store::{self, Store};
use crate::tables;

/// The replicated state of the OM.
pub struct OmState {
    /// `None` during a restore, after one that failed half-way, and if the database is too corrupt to be opened.
    store: RwLock<Option<Arc<Store>>>,
    dir: PathBuf,
    /// The checkpoints share its block cache and its alarm.
    options: DbOptions,
    feed_bytes: usize,
    /// Locked only briefly, because requests query the cache concurrently with apply.
    retry_cache: Mutex<RetryCache>,
    position: RwLock<Position>,
    /// A copy of the recorded switch of ACLs, which each request needs.
    records_acls: AtomicBool,
    /// The tenure of the last command whose rows are readable.
    written_tenure: watch::Sender<u64>,
    /// Changes whenever the rows of further commands are readable.
    writes: watch::Sender<()>,
    /// The checkpoints of bucket snapshots.
    pub checkpoints: Checkpoints,
}

impl OmState {
    /// Opens the database `om.db` in `dir`, with at most `checkpoints` of its snapshots open at a time.
    pub fn open(dir: &Path, checkpoints: usize) -> Result<Self> {
        Self::open_with(dir, checkpoints, (DbOptions::default().cache, 0))
    }

    /// Like [`open`](Self::open), with the given block cache and size of the change feed. A corrupt database stays
    /// closed, so that Raft can replace it.
    pub fn open_with(
        dir: &Path,
        checkpoints: usize,
        (cache, feed_bytes): (BlockCache, usize),
    ) -> Result<Self> {
        let options = DbOptions {
            cache,
            ..DbOptions::without_wal().sized_for(Machine::of_process())
        };
        let state = Self {
            checkpoints: Checkpoints::new(&dir.join(store::NAME), checkpoints, &options),
            store: RwLock::default(),
            dir: dir.to_owned(),
            options,
            feed_bytes,
            retry_cache: Mutex::default(),
            position: RwLock::default(),
            records_acls: AtomicBool::default(),
            written_tenure: watch::Sender::default(),
            writes: watch::Sender::default(),
        };
        match state.open_store() {
            Err(error) if state.alarm().cause().is_none() => Err(error),
            _ => Ok(state),
        }
    }

    fn open_store(&self) -> Result<()> {
        let store = Store::open(&self.dir, self.options.clone(), self.feed_bytes)?;
        let retry_cache = RetryCache::load(&store)?;
        self.checkpoints.recover(&store.db)?;
        complete_last_snapshot(&store, &self.checkpoints)?;
        self.set_position(epochs::position(&store)?);
        self.set_acl_switch(identities::summary(&store)?);
        *self.retry_cache.lock() = retry_cache;
        *self.store.write() = Some(Arc::new(store));
        self.position_written();
        Ok(())
    }

    /// Replaces the database with the checkpoint in `dir`.
    pub(crate) fn replace(&self, dir: &Path) -> Result<()> {
        // Readers fail meanwhile, instead of waiting: one of them may hold the old database open.
        let old = self.store.write().take();
        if let Some(old) = old {
            old.close();
        }
        self.checkpoints.close();
        store::swap_in(&self.dir, &dir.join(store::NAME))?;
        self.options.alarm.clear();
        self.open_store()
    }

    /// Returns the directory that contains the database.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the alarm that a corrupt database or checkpoint raises.
    pub(crate) fn alarm(&self) -> &CorruptionAlarm {
        &self.options.alarm
    }

    /// Returns the position of the last command. It is committed, but its rows may not be readable yet.
    pub(crate) fn position(&self) -> Position {
        *self.position.read()
    }

    pub(crate) fn set_position(&self, position: Position) {
        *self.position.write() = position;
    }

    /// Whether the record of rights turns ACLs on.
    pub(crate) fn records_acls(&self) -> bool {
        self.records_acls.load(Ordering::SeqCst)
    }

    pub(crate) fn set_acl_switch(&self, row: IdentitiesRow) {
        let is_on = row.administrators.is_some_and(|it| it.enforces_acls);
        self.records_acls.store(is_on, Ordering::SeqCst);
    }

    /// Announces that the rows of the position are readable.
    pub(crate) fn position_written(&self) {
        let tenure = self.position().tenure;
        self.written_tenure
            .send_if_modified(|known| std::mem::replace(known, tenure) != tenure);
        self.writes.send_replace(());
    }

    pub(crate) fn watch_writes(&self) -> watch::Receiver<()> {
        self.writes.subscribe()
    }

    pub(crate) fn written_tenure(&self) -> u64 {
        *self.written_tenure.borrow()
    }

    /// Completes when the rows show another tenure than `tenure`.
    pub(crate) async fn tenure_changed(&self, tenure: u64) {
        // `self` holds the sender.
        let _ = self
            .written_tenure
            .subscribe()
            .wait_for(|written| *written != tenure)
            .await;
    }

    pub(crate) fn retry_cache(&self) -> MutexGuard<'_, RetryCache> {
        self.retry_cache.lock()
    }

    /// Returns the live database. Fails during a restore.
    pub fn store(&self) -> Result<Arc<Store>> {
        let store = self.store.read().clone();
        store.ok_or_else(|| {
            OmError::Storage("the database is closed until a checkpoint has replaced it".into())
        })
    }

    /// Returns the request's reply from the retry cache. Refuses a call below its client's low-water mark.
    pub fn cached_reply(&self, request: &OmRequest) -> Result<Option<Bytes>> {
        match call_of(request) {
            Some(call) => self.retry_cache.lock().find(&call),
            None => Ok(None),
        }
    }

    /// Removes the checkpoint of a deleted snapshot if that is reclaimed. Flushes first, so that a crash cannot restore
    /// the snapshot without its checkpoint.
    pub(crate) fn remove_if_reclaimed(&self, store: &Store, row: &SnapshotRow) -> Result<()> {
        let key = DeletedSnapshotKey::new(BucketId(row.bucket_id), row.index);
        if !tables::SNAPSHOT_DELETED.contains(store, &key)? {
            store.flush()?;
            self.checkpoints.remove(row)?;
        }
        Ok(())
    }
}

/// Creates the missing checkpoints of the last snapshots, if no command was applied since.
pub(crate) fn complete_last_snapshot(store: &Store, checkpoints: &Checkpoints) -> Result<()> {
    let last = tables::LAST_SNAPSHOT.get(store, &LastSnapshotKey)?;
    let Some(row) = last else { return Ok(()) };
    if store::last_command(&store.db)? != Some(row.index) {
        return Ok(());
    }
    checkpoints.create(&store.db, &row)
}
