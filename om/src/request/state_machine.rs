//! The OM's replicated state machine, which applies the commands of the Raft log to `om.db`.
//!
//! The Raft log replaces RocksDB's write-ahead log. A batch of commands becomes one atomic write that includes the Raft
//! position. A crash therefore loses only whole batches, which the log replays.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ozone_common::caller::NOBODY;
use ozone_common::checksum::crc32c;
use ozone_kv::{Raw, Verifier};
use ozone_model::prefixes::is_directory_id;
use ozone_om_schema::{IdentitiesKey, PositionKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{Change, SnapshotRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_proto::settings::Undelete;
use ozone_raft::{ApplyBatch, Command, Pinned, StateMachine, StateMachineError, TableChecksum};
use prost::Message;

use crate::error::{OmError, Result, refuse};
use crate::ops::operation::SnapshotStep;
use crate::ops::special;
use crate::replica::state::{OmState, complete_last_snapshot};
use crate::request::read_ahead;
use crate::state::apply::{Apply, Caller, CommandContext, TRIAL_INDEX, first_unused_id};
use crate::state::epochs::Cursor;
use crate::state::message::{build_response, call_of, client_of, is_ordinary, session_of};
use crate::state::principal::Principal;
use crate::state::retry_cache::ClientId;
use crate::store::layout_version::LayoutVersion;
use crate::store::storage_dirs::CHECKPOINTS;
use crate::store::{self, BatchOverlay, Store, checkpoints, checksums};
use crate::{ops, tables};

fn apply_all(state: &OmState, commands: &[Command], position: &[u8]) -> Result<Vec<Bytes>> {
    let store = state.store()?;
    let mut rows = store.overlay_for_commands();
    let mut cursor = Cursor::load(&rows)?;
    let step = commands.last().and_then(snapshot_step);
    let requests: Vec<_> = commands.iter().map(decode).collect::<Result<_>>()?;
    let (mut responses, mut reclaiming) = (Vec::with_capacity(commands.len()), Vec::new());
    read_ahead::during(&store, &requests, || {
        for (command, request) in commands.iter().zip(&requests) {
            if matches!(step, Some(SnapshotStep::Reclaim(_))) {
                reclaiming.extend(snapshot_to_reclaim(request, &rows)?);
            }
            responses.push(apply_one(
                state,
                (command, request),
                &mut cursor,
                &mut rows,
            )?);
        }
        Ok::<_, OmError>(())
    })?;
    let mut bodies = requests.iter().filter_map(|it| it.body.as_ref());
    if bodies.any(special::may_switch_acls) {
        // Before the write, so that a follower that sees the new row also obeys it.
        let row = tables::IDENTITIES.get(&rows, &IdentitiesKey)?;
        state.set_acl_switch(row.unwrap_or_default());
    }
    tables::POSITION.put_owned(&mut rows, &PositionKey, Raw(position.to_vec()));
    let reached = cursor.store(&mut rows);
    // Before the write, so that no reply carries an older position than that of its rows.
    state.set_position(reached);
    let takes_snapshot = matches!(step, Some(SnapshotStep::Create));
    let creation = takes_snapshot.then(|| state.checkpoints.begin_creation());
    store.write_commands(rows, commands.last().map(|_| reached.index))?;
    state.position_written();
    if let Some(_creation) = creation {
        complete_last_snapshot(&store, &state.checkpoints)?;
    }
    for row in &reclaiming {
        state.remove_if_reclaimed(&store, row)?;
    }
    Ok(responses)
}

fn decode(command: &Command) -> Result<OmRequest> {
    OmRequest::decode(command.data.clone())
        .map_err(|e| OmError::Storage(format!("undecodable command {}: {e}", command.index)))
}

/// Returns the deleted snapshot that the request is about to reclaim, in whole or in part.
fn snapshot_to_reclaim(request: &OmRequest, rows: &BatchOverlay) -> Result<Option<SnapshotRow>> {
    let Some(SnapshotStep::Reclaim(key)) = request.body.as_ref().and_then(special::snapshot_step)
    else {
        return Ok(None);
    };
    Ok(tables::SNAPSHOT_DELETED.get(rows, &key)?)
}

fn apply_one(
    state: &OmState,
    (command, request): (&Command, &OmRequest),
    cursor: &mut Cursor,
    rows: &mut BatchOverlay,
) -> Result<Bytes> {
    let decided = request.leader_context.unwrap_or_default();
    check_supported(command.index, LayoutVersion::of(&decided))?;
    let index = cursor.advance(rows, command.index, &decided)?;
    match state.cached_reply(request) {
        Ok(None) => {}
        Ok(Some(response)) => return Ok(response),
        Err(late) => return Ok(build_response(request, Err(late)).encode_to_vec().into()),
    }
    let context = command_context(request, index);
    let response = apply_request(request, &context, rows)?;
    if context.client.is_none() {
        // Only the OM's own commands begin epochs.
        cursor.reload_epoch(rows)?;
    }
    let encoded = Bytes::from(response.encode_to_vec());
    if response.mispredicted()
        || response.awaits_close()
        || response.status() == Status::QuotaReserved
    {
        // The leader proposes the same call again.
        return Ok(encoded);
    }
    let mut cache = state.retry_cache();
    if let Some(call) = call_of(request) {
        rows.apply(cache.insert(&call, command.index, encoded.clone()));
    }
    if let (Some(body), Some(reply)) = (&request.body, &response.body) {
        special::update_retry_cache(body, reply, client_of(request), &mut cache);
    }
    Ok(encoded)
}

/// Fails, which stops the replica, unless this software has the rules of the command at `index`.
fn check_supported(index: u64, layout: LayoutVersion) -> Result<()> {
    let (first, last) = (LayoutVersion::FIRST, LayoutVersion::CURRENT);
    let remedy = if layout > last {
        "start a newer release"
    } else if layout < first {
        "upgrade all OMs with release 0.5.0 first (\"Older data\" in docs/operations/upgrades.md)"
    } else {
        return Ok(());
    };
    Err(OmError::Storage(format!(
        "command {index} needs layout {layout}, but this release supports {first} to {last}: {remedy}"
    )))
}

/// Looks only at the request body, as `apply` does: `cmd_type` comes from the client and is not validated.
/// Decodes no field, because it runs for every command.
fn snapshot_step(command: &Command) -> Option<SnapshotStep> {
    special::snapshot_step(&Body::peek_verb(&command.data)?)
}

/// Applies the body of a request, or refuses it.
fn apply_request(
    request: &OmRequest,
    command: &CommandContext,
    rows: &mut BatchOverlay,
) -> Result<OmResponse> {
    let mut unrevoked = None;
    let body = request.body.as_ref();
    let applied = match body.and_then(|body| special::apply_batch(body, command, rows)) {
        Some(applied) => applied,
        None => apply_if_revoked(request, command, rows, &mut unrevoked),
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
    command: &CommandContext,
    rows: &mut BatchOverlay,
    unrevoked: &mut Option<Vec<Change>>,
) -> Result<(Reply, Vec<Change>)> {
    let operation = |apply: &mut Apply<'_>| ops::apply(request, apply);
    let Some(revoked) = request
        .leader_context
        .and_then(|decided| decided.revoked_digest)
    else {
        return command.apply(rows, operation);
    };
    let first_new = first_unused_id(&command.begin(rows))?;
    command.apply_checked(rows, operation, |changes| {
        let contradicted = contradicted(changes, first_new);
        if contradicted.is_empty() || digest(&contradicted) == revoked {
            return Ok(());
        }
        *unrevoked = Some(contradicted);
        Err(refuse::invalid("the command contradicts leases"))
    })
}

/// The leases that the request would contradict if it were applied now. Changes nothing.
pub(crate) fn trial(request: &OmRequest, store: &Store) -> Result<Vec<Change>> {
    let first_new = first_unused_id(store)?;
    let response = apply_request(
        request,
        &command_context(request, TRIAL_INDEX),
        &mut store.overlay(),
    )?;
    Ok(contradicted(&response.invalidations, first_new))
}

/// Whether the request, or each part of a batch, would be accepted now; a part without an entry would not.
/// Changes nothing, and does not read the extents that the request removes.
pub(crate) fn accepted(request: &OmRequest, store: &Store) -> Result<Vec<bool>> {
    let command = CommandContext {
        skip_holes: true,
        ..command_context(request, TRIAL_INDEX)
    };
    let response = apply_request(request, &command, &mut store.overlay())?;
    Ok(response
        .body
        .as_ref()
        .map_or_else(|| vec![false], special::accepted_parts))
}

/// Builds the apply context of the command at `index`.
fn command_context(request: &OmRequest, index: u64) -> CommandContext {
    let context = request.context.as_ref();
    let user = request.user_info.as_ref();
    let decided = request.leader_context.unwrap_or_default();
    CommandContext {
        index,
        layout: LayoutVersion::of(&decided),
        principal: Principal::of(request),
        private: decided.private(),
        owner_uid: decided.owner_uid,
        time_ns: decided.time_ns(),
        uptime_ms: decided.uptime_ms(),
        default_replication: decided.replication,
        default_undelete: (decided.undelete_ms).map(|retention_ms| Undelete { retention_ms }),
        scanned_rows: 0.into(),
        items_read: 0.into(),
        copied_bytes: 0.into(),
        caller: Caller {
            user: user.map(|u| u.user_name().to_owned()).unwrap_or_default(),
            uid: context.and_then(|c| c.uid).unwrap_or(NOBODY),
            gid: context.and_then(|c| c.gid).unwrap_or(NOBODY),
            gids: context.map(|c| c.gids.clone()).unwrap_or_default(),
            ordinary: is_ordinary(request),
            host: label(user.map_or("", |u| u.remote_address())),
            interface: label(special::interface(request)),
        },
        client: ClientId::try_from(&client_of(request)[..]).ok(),
        is_internal: context.is_none(),
        session: session_of(request),
        skip_holes: false,
        has_revoked: index == TRIAL_INDEX
            || request
                .leader_context
                .is_some_and(|it| it.revoked_digest.is_some()),
    }
}

/// Bounds a text that each entry of a journal repeats.
fn label(text: &str) -> String {
    text.chars().take(64).collect()
}

fn fault(error: OmError) -> StateMachineError {
    StateMachineError::new(error)
}

/// The checkpoints of the bucket snapshots in a copy of the database.
#[derive(Debug)]
struct PinnedSnapshots {
    root: PathBuf,
    pin: checkpoints::Pin,
}

impl Pinned for PinnedSnapshots {
    fn dirs(&self) -> Vec<(String, PathBuf)> {
        let names = self.pin.dirs().map(|dir| format!("{}/{dir}", store::NAME));
        let located = names.map(|name| (name.clone(), self.root.join(name)));
        located.collect()
    }

    fn is_intact(&self) -> bool {
        self.pin.is_intact()
    }
}

impl StateMachine for OmState {
    fn load(&self) -> Result<Option<Vec<u8>>, StateMachineError> {
        let store = self.store().map_err(fault)?;
        let position = tables::POSITION.get(&store, &PositionKey).map_err(fault)?;
        Ok(position.map(|Raw(bytes)| bytes))
    }

    fn apply(&self, batch: ApplyBatch<'_>) -> Result<Vec<Bytes>, StateMachineError> {
        let applied = apply_all(self, batch.commands, batch.position);
        if let Err(error @ OmError::Inconsistent(_)) = &applied {
            // With the alarm, Raft halts the state. Without it, each start would end at this command.
            self.alarm().raise(error.to_string());
        }
        applied.map_err(fault)
    }

    fn ends_batch(&self, command: &Command) -> bool {
        snapshot_step(command).is_some()
    }

    fn flush(&self) -> Result<(), StateMachineError> {
        let store = self.store().map_err(fault)?;
        store.flush().map_err(fault)?;
        store.feed.save(store.db.path());
        Ok(())
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StateMachineError> {
        self.store()
            .and_then(|s| s.checkpoint(&dir.join(store::NAME)))
            .map_err(fault)
    }

    fn pin(&self, dir: &Path) -> Option<Box<dyn Pinned>> {
        Some(Box::new(PinnedSnapshots {
            root: self.dir().to_owned(),
            pin: self.checkpoints.pin(&dir.join(store::NAME)),
        }))
    }

    fn checkpoint_dir(&self) -> Option<PathBuf> {
        Some(self.dir().join(CHECKPOINTS))
    }

    fn checksum(&self, pinned: &mut dyn FnMut()) -> Result<Vec<TableChecksum>, StateMachineError> {
        let store = self.store().map_err(fault)?;
        let view = store.view();
        pinned();
        checksums::of_tables(&view).map_err(fault)
    }

    fn discard_previous(&self) -> Result<(), StateMachineError> {
        ozone_kv::discard_previous(&ozone_disk::RealDisk, &self.dir().join(store::NAME))
            .map_err(StateMachineError::new)
    }

    fn clear_corruption(&self) {
        self.alarm().clear();
    }

    fn corruption(&self) -> Option<String> {
        self.alarm().cause()
    }

    fn verify(
        &self,
        dir: &Path,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<String>, StateMachineError> {
        let verifier = Verifier::new(tables::ALL, pace);
        let found = self.checkpoints.verify(&dir.join(store::NAME), verifier);
        found.map_err(fault)
    }

    fn restore(&self, dir: &Path) -> Result<(), StateMachineError> {
        self.replace(dir).map_err(fault)
    }
}

/// The leases that `changes` contradict, sorted. Objects from the id `first_new` on are new, and have no leases.
pub(crate) fn contradicted(changes: &[Change], first_new: u64) -> Vec<Change> {
    let old = changes.iter().filter(|change| {
        is_directory_id(change.object_id) || ObjectId(change.object_id).sequence() < first_new
    });
    let keys: BTreeSet<_> = old.map(|c| (c.object_id, c.name.clone())).collect();
    let change = |(object_id, name)| Change {
        object_id,
        name,
        ..Default::default()
    };
    keys.into_iter().map(change).collect()
}

/// A checksum of the result of [`contradicted`]. It is part of the log's format.
pub(crate) fn digest(changes: &[Change]) -> u32 {
    let mut bytes = Vec::new();
    for change in changes {
        bytes.extend(change.object_id.to_be_bytes());
        bytes.extend((change.name.len() as u64).to_be_bytes());
        bytes.extend(&change.name);
    }
    crc32c(&bytes)
}

#[cfg(test)]
mod tests {
    use ozone_proto::om::om_request::Body;
    use ozone_proto::om::{OmRequest, SetS3SecretRequest};
    use ozone_raft::{ApplyBatch, Command, StateMachine};
    use prost::Message;

    use super::*;
    use crate::store::checksums::of_tables;

    fn set_secret(index: u64, secret: &str) -> Command {
        let request = OmRequest {
            body: Some(Body::SetS3SecretRequest(SetS3SecretRequest {
                access_id: format!("user{index}"),
                secret_key: secret.to_owned(),
            })),
            ..Default::default()
        };
        Command {
            index,
            term: 1,
            data: request.encode_to_vec().into(),
        }
    }

    fn apply(state: &OmState, commands: &[Command], position: &[u8]) {
        state.apply(ApplyBatch { commands, position }).unwrap();
    }

    /// Returns the checksum of a new replica that has applied `log` in batches of `batch_size`.
    fn replica(log: &[Command], batch_size: usize) -> Vec<TableChecksum> {
        let dir = tempfile::tempdir().unwrap();
        let state = OmState::open(dir.path(), 1).unwrap();
        for batch in log.chunks(batch_size) {
            apply(&state, batch, &batch_size.to_be_bytes());
        }
        of_tables(&state.store().unwrap().view()).unwrap()
    }

    #[test]
    fn replicas_agree_regardless_of_batching_and_raft_position() {
        let log = [set_secret(1, "secret-a"), set_secret(2, "secret-b")];
        let first = replica(&log, 1);
        assert_eq!(first, replica(&log, 2));
    }

    #[test]
    fn a_different_value_changes_only_its_table() {
        let [a, b] = ["secret-a", "secret-b"].map(|secret| replica(&[set_secret(1, secret)], 1));
        let changed = a.iter().filter(|table| !b.contains(table));
        let changed: Vec<_> = changed.map(|table| (&*table.name, table.rows)).collect();
        assert_eq!(changed, [(tables::S3_SECRET.name(), 1)]);
    }

    #[test]
    fn a_command_of_an_unsupported_layout_stops_the_replica() {
        for (layout, remedy) in [
            (LayoutVersion::CURRENT.0 + 1, "start a newer release"),
            (LayoutVersion::FIRST.0 - 1, "release 0.5.0"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let layout_version = Some(layout);
            let context = ozone_proto::om::LeaderContext {
                layout_version,
                ..Default::default()
            };
            let request = OmRequest {
                leader_context: Some(context),
                ..Default::default()
            };
            let commands = &[Command {
                index: 1,
                term: 1,
                data: request.encode_to_vec().into(),
            }];
            let stopped = OmState::open(dir.path(), 1).unwrap().apply(ApplyBatch {
                commands,
                position: b"1",
            });
            assert!(stopped.unwrap_err().to_string().contains(remedy));
        }
    }

    #[test]
    fn later_commands_do_not_affect_a_scan() {
        let dir = tempfile::tempdir().unwrap();
        let state = OmState::open(dir.path(), 1).unwrap();
        let store = state.store().unwrap();
        let view = store.view();
        let before = of_tables(&view).unwrap();
        apply(&state, &[set_secret(1, "secret-a")], b"1");
        assert_eq!(of_tables(&view).unwrap(), before);
    }
}
