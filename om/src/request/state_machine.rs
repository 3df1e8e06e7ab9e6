//! The OM's replicated state machine, which applies the commands of the Raft log to `om.db`.
//!
//! The Raft log replaces RocksDB's write-ahead log. A batch of commands becomes one atomic write that includes the Raft
//! position. A crash therefore loses only whole batches, which the log replays.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ozone_common::caller::NOBODY;
use ozone_kv::{BlockCache, DbOptions, Verifier, WriteTarget};
use ozone_proto::namespace::{Change, SnapshotRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_raft::{ApplyBatch, Command, StateMachine, StateMachineError, TableChecksum};
use parking_lot::{Mutex, RwLock};
use prost::Message;

use crate::access::Principal;
use crate::error::{OmError, Result, refuse};
use crate::leader::session_of;
use crate::ops::operation::{SnapshotStep, WriteOperation};
use crate::request::revoke;
use crate::state::apply::{
    Apply, BatchOverlay, Caller, CommandContext, TRIAL_INDEX, first_unused_id,
};
use crate::state::retry_cache::{Call, ClientId, RetryCache};
use crate::state::snapshots;
use crate::store::checkpoints::{self, Checkpoints};
use crate::store::rows::Rows;
use crate::store::storage_dirs::{ACL_LAYOUT, CHECKPOINTS, LAYOUT_VERSION};
use crate::store::{self, Store, checksums};
use crate::{ops, tables};

/// The replicated state of the OM.
pub struct OmState {
    /// `None` during a restore, after one that failed half-way, and if the database is too corrupt to be opened.
    store: RwLock<Option<Arc<Store>>>,
    dir: PathBuf,
    /// The checkpoints share its alarm.
    options: DbOptions,
    feed_bytes: usize,
    /// Locked only briefly, because requests query the cache concurrently with apply.
    retry_cache: Mutex<RetryCache>,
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
            ..DbOptions::without_wal()
        };
        let state = Self {
            checkpoints: Checkpoints::new(
                &dir.join(store::NAME),
                checkpoints,
                options.alarm.clone(),
            ),
            store: RwLock::default(),
            dir: dir.to_owned(),
            options,
            feed_bytes,
            retry_cache: Mutex::default(),
        };
        match state.open_store() {
            Err(error) if state.corruption().is_none() => Err(error),
            _ => Ok(state),
        }
    }

    fn open_store(&self) -> Result<()> {
        let store = Store::open(&self.dir, self.options.clone(), self.feed_bytes)?;
        let retry_cache = RetryCache::load(&store)?;
        complete_last_snapshot(&store, &self.checkpoints)?;
        self.checkpoints
            .sweep(&snapshots::needed_checkpoints(&store)?)?;
        *self.retry_cache.lock() = retry_cache;
        *self.store.write() = Some(Arc::new(store));
        Ok(())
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

    fn apply_all(&self, commands: &[Command], position: &[u8]) -> Result<Vec<Bytes>> {
        let store = self.store()?;
        debug_assert!(
            indexes_grow(&store, commands)?,
            "a command is applied twice or out of order"
        );
        let mut rows = store.overlay_for_commands();
        let responses = commands
            .iter()
            .map(|command| self.apply_one(command, &mut rows))
            .collect::<Result<Vec<_>>>()?;
        rows.put(
            tables::TRANSACTION_INFO.0,
            tables::POSITION_KEY.to_vec(),
            position.to_vec(),
        );
        if let Some(last) = commands.last() {
            let index = last.index.to_be_bytes().to_vec();
            let key = tables::LAST_COMMAND_KEY.to_vec();
            rows.put(tables::TRANSACTION_INFO.0, key, index);
        }
        store.write_commands(rows, commands.last().map(|last| last.index))?;
        match commands.last().and_then(snapshot_step) {
            Some(SnapshotStep::Create) => complete_last_snapshot(&store, &self.checkpoints)?,
            Some(SnapshotStep::Reclaim) => self.remove_reclaimed_checkpoints(&store)?,
            None => {}
        }
        Ok(responses)
    }

    fn apply_one(&self, command: &Command, rows: &mut BatchOverlay) -> Result<Bytes> {
        let request = OmRequest::decode(command.data.clone())
            .map_err(|e| OmError::Storage(format!("undecodable command {}: {e}", command.index)))?;
        let layout = request.leader_context.unwrap_or_default().layout_version();
        if layout > LAYOUT_VERSION {
            return Err(OmError::Storage(format!(
                "command {} needs layout {layout}, but this release supports {LAYOUT_VERSION}: start a newer release",
                command.index
            )));
        }
        match self.cached_reply(&request) {
            Ok(None) => {}
            Ok(Some(response)) => return Ok(response),
            Err(late) => return Ok(build_response(&request, Err(late)).encode_to_vec().into()),
        }
        let response = apply_request(&request, &command_context(&request, command.index), rows)?;
        let encoded = Bytes::from(response.encode_to_vec());
        if response.mispredicted() || response.status() == Status::QuotaReserved {
            // The leader proposes the same call again.
            return Ok(encoded);
        }
        let mut cache = self.retry_cache.lock();
        if let Some(call) = call_of(&request) {
            let changes = cache.insert(&call, command.index, encoded.clone());
            for (key, value) in changes.put {
                rows.put(tables::REPLY.0, key, value);
            }
            for key in changes.delete {
                rows.delete(tables::REPLY.0, key);
            }
        }
        if let (Some(body), Some(reply)) = (&request.body, &response.body) {
            body.update_retry_cache(reply, client_of(&request), &mut cache);
        }
        Ok(encoded)
    }

    /// Removes the checkpoints of reclaimed snapshots. Flushes first, so that a crash cannot restore a snapshot without
    /// its checkpoint.
    fn remove_reclaimed_checkpoints(&self, store: &Store) -> Result<()> {
        let needed = snapshots::needed_checkpoints(store)?;
        if self.checkpoints.has_others(&needed)? {
            store.flush()?;
            self.checkpoints.sweep(&needed)?;
        }
        Ok(())
    }
}

/// Returns whether the log indexes grow strictly, starting above the last applied command.
fn indexes_grow(store: &Store, commands: &[Command]) -> Result<bool> {
    let new = commands.iter().map(|command| command.index);
    let indexes = store::last_command(&store.db)?.into_iter().chain(new);
    Ok(indexes.is_sorted_by(|a, b| a < b))
}

/// Looks only at the request body, as `apply` does: `cmd_type` comes from the client and is not validated.
/// Decodes no field, because it runs for every command.
fn snapshot_step(command: &Command) -> Option<SnapshotStep> {
    Body::peek_verb(&command.data)?.snapshot_step()
}

/// Creates the checkpoint of the last snapshot, if it is missing and no command was applied since.
fn complete_last_snapshot(store: &Store, checkpoints: &Checkpoints) -> Result<()> {
    let last = store.get::<SnapshotRow>(tables::META, tables::LAST_SNAPSHOT_KEY)?;
    let Some(row) = last else { return Ok(()) };
    if store::last_command(&store.db)? != Some(row.index) || checkpoints.exists(&row)? {
        return Ok(());
    }
    checkpoints.create(&store.db, &row)
}

/// Returns the client id; empty for the OM's own requests.
pub fn client_of(request: &OmRequest) -> &Bytes {
    static NO_CLIENT: Bytes = Bytes::new();
    let context = request.context.as_ref();
    let client = context.and_then(|context| context.client_id.as_ref());
    client.unwrap_or(&NO_CLIENT)
}

/// Returns the request's identity in the retry cache; `None` for the OM's own requests.
pub fn call_of(request: &OmRequest) -> Option<Call> {
    let context = request.context.as_ref()?;
    Some(Call {
        client: ClientId::try_from(context.client_id.as_deref()?).ok()?,
        id: context.call_id?,
        lowest_pending: context.lowest_pending_call(),
    })
}

/// Applies the body of a request, or refuses it.
fn apply_request(
    request: &OmRequest,
    command: &CommandContext,
    rows: &mut BatchOverlay,
) -> Result<OmResponse> {
    let mut unrevoked = None;
    let body = request.body.as_ref();
    let applied = match body.and_then(|body| body.apply_parts(command, rows)) {
        Some(applied) => applied,
        None => command.apply(rows, |apply| {
            apply_if_revoked(request, apply, &mut unrevoked)
        }),
    };
    let (outcome, changes) = match applied {
        Ok((reply, changes)) => (Ok(reply), changes),
        Err(refusal) if refusal.is_refusal() => (Err(refusal), Vec::new()),
        // A fault of this replica, not an outcome of the command.
        Err(fault) => return Err(fault),
    };
    let mut response = build_response(request, outcome);
    response.mispredicted = unrevoked.is_some().then_some(true);
    response.invalidations = unrevoked.unwrap_or(changes);
    Ok(response)
}

/// Applies the request, unless it contradicts other leases than the leader has revoked: then `unrevoked` lists them.
fn apply_if_revoked(
    request: &OmRequest,
    apply: &mut Apply<'_>,
    unrevoked: &mut Option<Vec<Change>>,
) -> Result<Reply> {
    let Some(revoked) = request
        .leader_context
        .and_then(|decided| decided.revoked_digest)
    else {
        return ops::apply(request, apply);
    };
    let first_new = first_unused_id(apply)?;
    let reply = ops::apply(request, apply)?;
    let contradicted = revoke::contradicted(&apply.changes, first_new);
    if contradicted.is_empty() || revoke::digest(&contradicted) == revoked {
        return Ok(reply);
    }
    *unrevoked = Some(contradicted);
    Err(refuse::invalid("the command contradicts leases"))
}

/// The leases that the request would contradict if it were applied now. Changes nothing.
pub(crate) fn trial(request: &OmRequest, store: &Store) -> Result<Vec<Change>> {
    let first_new = first_unused_id(store)?;
    let response = apply_request(
        request,
        &command_context(request, TRIAL_INDEX),
        &mut store.overlay(),
    )?;
    Ok(revoke::contradicted(&response.invalidations, first_new))
}

/// Whether the request, or each part of a batch, would be accepted now; a part without an entry would not.
/// Changes nothing, and does not read the extents that the request removes.
pub(crate) fn accepted(request: &OmRequest, store: &Store) -> Result<Vec<bool>> {
    let command = CommandContext {
        skip_holes: true,
        ..command_context(request, TRIAL_INDEX)
    };
    let response = apply_request(request, &command, &mut store.overlay())?;
    Ok(match (&request.body, &response.body) {
        (Some(body), Some(reply)) => body.accepted_parts(reply),
        _ => vec![false],
    })
}

/// Builds the apply context of the command at `index`.
fn command_context(request: &OmRequest, index: u64) -> CommandContext {
    let context = request.context.as_ref();
    let user = request.user_info.as_ref();
    let decided = request.leader_context.unwrap_or_default();
    // Only a single OM has logged commands without a layout.
    let layout = decided.layout_version.unwrap_or(LAYOUT_VERSION);
    let has_acls = layout >= ACL_LAYOUT;
    CommandContext {
        index,
        layout,
        principal: Principal::of(request).filter(|_| has_acls),
        private: has_acls && decided.private(),
        owner_uid: decided.owner_uid.filter(|_| has_acls),
        time_ns: decided.time_ns(),
        default_replication: decided.replication,
        scanned_rows: 0.into(),
        items_read: 0.into(),
        copied_bytes: 0.into(),
        caller: Caller {
            user: user.map(|u| u.user_name().to_owned()).unwrap_or_default(),
            uid: context.and_then(|c| c.uid).unwrap_or(NOBODY),
            gid: context.and_then(|c| c.gid).unwrap_or(NOBODY),
            gids: context.map(|c| c.gids.clone()).unwrap_or_default(),
            ordinary: decided.unprivileged_caller(),
        },
        client: ClientId::try_from(&client_of(request)[..]).ok(),
        session: session_of(request),
        skip_holes: false,
    }
}

/// The response to a request.
pub fn build_response(
    request: &OmRequest,
    outcome: Result<ozone_proto::om::om_response::Body>,
) -> OmResponse {
    let mut response = OmResponse {
        cmd_type: request.cmd_type,
        trace_id: request.trace_id.clone(),
        success: Some(outcome.is_ok()),
        status: Status::Ok.into(),
        ..Default::default()
    };
    match outcome {
        Ok(body) => response.body = Some(body),
        Err(error) => {
            response.status = error.status().into();
            response.message = Some(error.message());
            if let OmError::NotLeader { leader } = error {
                response.leader_om_node_id = leader;
            }
        }
    }
    response
}

fn fault(error: OmError) -> StateMachineError {
    StateMachineError::new(error)
}

impl StateMachine for OmState {
    fn load(&self) -> Result<Option<Vec<u8>>, StateMachineError> {
        let store = self.store().map_err(fault)?;
        store::get(&*store.db, tables::TRANSACTION_INFO, tables::POSITION_KEY).map_err(fault)
    }

    fn apply(&self, batch: ApplyBatch<'_>) -> Result<Vec<Bytes>, StateMachineError> {
        self.apply_all(batch.commands, batch.position)
            .map_err(fault)
    }

    fn ends_batch(&self, command: &Command) -> bool {
        snapshot_step(command).is_some()
    }

    fn flush(&self) -> Result<(), StateMachineError> {
        self.store().and_then(|s| s.flush()).map_err(fault)
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StateMachineError> {
        self.store()
            .and_then(|s| s.checkpoint(&dir.join(store::NAME)))
            .and_then(|()| self.checkpoints.begin_copy(&dir.join(store::NAME)))
            .map_err(fault)
    }

    fn complete_checkpoint(&self, dir: &Path) -> Result<(), StateMachineError> {
        self.checkpoints
            .complete_copy(&dir.join(store::NAME))
            .map_err(fault)
    }

    fn checkpoint_dir(&self) -> Option<PathBuf> {
        Some(self.dir.join(CHECKPOINTS))
    }

    fn checksum(&self, pinned: &mut dyn FnMut()) -> Result<Vec<TableChecksum>, StateMachineError> {
        let store = self.store().map_err(fault)?;
        let view = store.view();
        pinned();
        checksums::of_tables(&view).map_err(fault)
    }

    fn discard_previous(&self) -> Result<(), StateMachineError> {
        ozone_kv::discard_previous(&ozone_common::disk::RealDisk, &self.dir.join(store::NAME))
            .map_err(StateMachineError::new)
    }

    fn clear_corruption(&self) {
        self.options.alarm.clear();
    }

    fn corruption(&self) -> Option<String> {
        self.options.alarm.cause()
    }

    fn verify(
        &self,
        dir: &Path,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<String>, StateMachineError> {
        let tables = store::specs();
        let mut verifier = Verifier::new(&tables, pace);
        let outcome = checkpoints::verify(&dir.join(store::NAME), &mut verifier);
        verifier.finish(outcome).map_err(fault)
    }

    fn restore(&self, dir: &Path) -> Result<(), StateMachineError> {
        // Readers fail meanwhile, instead of waiting: one of them may hold the old database open.
        let old = self.store.write().take();
        if let Some(old) = old {
            old.close();
        }
        self.checkpoints.close();
        store::swap_in(&self.dir, &dir.join(store::NAME)).map_err(fault)?;
        self.options.alarm.clear();
        self.open_store().map_err(fault)
    }
}
