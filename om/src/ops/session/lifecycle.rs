//! Sessions. A session owns the open files, locks and blocks of a mount or another writer, and releases them when it
//! ends.

use bytes::Bytes;
use ozone_common::ids::{BlockId, SessionId};
use ozone_kv::{Table, ValueCodec};
use ozone_om_schema::{OpenBlockKey, SessionOrphanKey, SessionScoped};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    BlockSource, CloseSessionRequest, CloseSessionResponse, DropOrphansRequest, OpenSessionRequest,
    OpenSessionResponse, ReleaseBlocksRequest, ReleaseBlocksResponse, ReserveIdsRequest,
    ReserveIdsResponse, SessionRow,
};

use crate::access::rights::{Access, Mounts};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    Operation, Plan, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::block_refs;
use crate::state::namespace::{ROW_VERSION, unlink};
use crate::state::target::Target;
use crate::state::{limits, retained_sessions};
use crate::store::rows::Rows;
use crate::tables;

/// Deadline: the silence after which a session without leases expires, in ms.
pub const LEASE_MS: u64 = 10_000;
/// Maximum number of object ids in one reservation.
const MAX_IDS: u64 = 1_000_000;
/// Maximum number of rows that one command releases from each table. The leader repeats the command for the rest.
const PAGE: usize = 1000;

impl Operation for OpenSessionRequest {
    type Reply = OpenSessionResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        ..Verb::write(Access::Authenticated, RowBound::Few, Space::Frees)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for OpenSessionRequest {
    fn validate(&self) -> Result<()> {
        limits::check_label(&self.description)
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        let client = ctx.command.client;
        open(self, client.as_ref().map_or(&[], |id| id.as_slice()), ctx)
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        let Some(reply) = reply else { return Ok(()) };
        let (opens, now) = (&leader.open_files, leader.now());
        opens.session_opened(reply.session, Bytes::copy_from_slice(client), now);
        if self.without_leases {
            opens.set_only_downloads(reply.session);
        } else {
            leader.grants.session_opened(reply.session);
        }
        if self.resume != 0 {
            opens.session_resumed(reply.session);
        }
        Ok(())
    }
}

impl Operation for CloseSessionRequest {
    type Reply = CloseSessionResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        unblocks_others: true,
        ..Verb::write(Access::ByMessage, RowBound::Limited, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: match self.expired || self.resumable.is_some() {
                true => Access::Internal,
                false => Access::Authenticated,
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
    }
}

impl WriteOperation for CloseSessionRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        close(self, ctx)
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        if reply.is_some() {
            leader.session_closed(self.session);
        }
        Ok(())
    }
}

impl Operation for ReserveIdsRequest {
    type Reply = ReserveIdsResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        unblocks_others: true,
        // The ids serve write-back, which stops while the disk is nearly full.
        ..Verb::write(Access::Authenticated, RowBound::Few, Space::Takes)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for ReserveIdsRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        reserve_ids(self, ctx)
    }
}

impl Operation for ReleaseBlocksRequest {
    type Reply = ReleaseBlocksResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        ..Verb::write(Access::Authenticated, RowBound::PerItem(0), Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.blocks.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for ReleaseBlocksRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        release_blocks(self, ctx)
    }
}

impl Operation for DropOrphansRequest {
    type Reply = CloseSessionResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for DropOrphansRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        drop_orphans(self, ctx)
    }
}

/// Applies OpenSession.
pub fn open(
    request: &OpenSessionRequest,
    client: &[u8],
    apply: &mut Apply<'_>,
) -> Result<OpenSessionResponse> {
    let mut row = match retained_sessions::resume(apply, request.resume, client)? {
        Some(row) => row,
        None => SessionRow {
            version: ROW_VERSION,
            id: apply.next_id()?,
            client_id: client.to_vec().into(),
            description: request.description.clone(),
            created_ms: apply.time_ms(),
            without_leases: request.without_leases,
            ..Default::default()
        },
    };
    // Without a list, the next leader would wait for this session in every bucket.
    if !row.without_leases {
        row.delegated_buckets.get_or_insert_default();
    }
    let id = row.id;
    apply.put(tables::SESSION, &SessionId(id), &row);
    Ok(OpenSessionResponse {
        session: id,
        lease_ms: LEASE_MS,
        authenticates: true,
    })
}

/// Applies ReserveIds: reserves object ids that the caller's session assigns to buffered creates.
pub fn reserve_ids(
    request: &ReserveIdsRequest,
    apply: &mut Apply<'_>,
) -> Result<ReserveIdsResponse> {
    let count = request.count;
    if !(1..=MAX_IDS).contains(&count) {
        let message = format!("{count} object ids: 1 to {MAX_IDS} can be reserved at a time");
        return Err(refuse::invalid(message));
    }
    let mut row = caller_session(apply)?;
    let first = apply.next_ids(count)?;
    (row.next_id, row.end_id) = (first, first + count);
    apply.put(tables::SESSION, &SessionId(row.id), &row);
    Ok(ReserveIdsResponse { first, count })
}

/// Returns the object id of a new inode. `wanted` must be in the session's remaining reservation; 0 allocates an id.
pub fn assign_id(apply: &mut Apply<'_>, wanted: u64) -> Result<u64> {
    if wanted == 0 {
        return apply.next_id();
    }
    let mut row = caller_session(apply)?;
    if !(row.next_id..row.end_id).contains(&wanted) {
        return Err(refuse::invalid(format!(
            "object id {wanted} is outside the reservation of session {}: {}..{}",
            row.id, row.next_id, row.end_id
        )));
    }
    row.next_id = wanted + 1;
    apply.put(tables::SESSION, &SessionId(row.id), &row);
    Ok(wanted)
}

fn caller_session(apply: &Apply<'_>) -> Result<SessionRow> {
    let session = apply.command.session;
    tables::SESSION
        .get(apply, &SessionId(session))?
        .ok_or_else(|| refuse::session(session))
}

/// Refuses session 0, under which `openBlockTable` indexes the blocks of all sessions.
fn check_id(session: u64) -> Result<()> {
    match session {
        0 => Err(refuse::session(session)),
        _ => Ok(()),
    }
}

/// Applies CloseSession.
pub fn close(request: &CloseSessionRequest, apply: &mut Apply<'_>) -> Result<CloseSessionResponse> {
    check_id(request.session)?;
    if retained_sessions::is_retained(apply, request.session)? {
        if !request.expired {
            return Err(refuse::session(request.session));
        }
        apply.delete(tables::RETAINED_SESSION, &SessionId(request.session));
    }
    if let Some(retained) = &request.resumable {
        retained_sessions::retain(apply, request.session, &retained.orphans)?;
    }
    end(apply, request.session)?;
    Ok(CloseSessionResponse {})
}

/// Ends the session and releases one page of its resources. A background worker releases the rest ([`find_incomplete_cleanup`]).
pub fn end(apply: &mut Apply<'_>, session: u64) -> Result<()> {
    let id = SessionId(session);
    apply.delete(tables::SESSION, &id);
    super::lock::end_session(apply, session)?;
    for key in tables::SESSION_ORPHAN.scan_keys(apply, &SessionOrphanKey::of_session(id), PAGE)? {
        unlink::release_orphan(apply, session, key.file())?;
    }
    for key in tables::OPEN_BLOCK.scan_keys(apply, &OpenBlockKey::of_session(id), PAGE)? {
        block_refs::close_block(apply, session, key.block, None)?;
    }
    Ok(())
}

/// Returns a session that has ended but still has orphans, blocks or locks.
pub fn find_incomplete_cleanup(rows: &impl Rows) -> Result<Option<u64>> {
    if let Some(session) = ended_holder(rows, tables::SESSION_ORPHAN)? {
        return Ok(Some(session));
    }
    if let Some(session) = ended_holder(rows, tables::OPEN_BLOCK)? {
        return Ok(Some(session));
    }
    ended_holder(rows, tables::SESSION_LOCK)
}

/// Returns the first session that has ended but still has rows in `table`.
fn ended_holder<K: SessionScoped, V: ValueCodec>(
    rows: &impl Rows,
    table: Table<K, V>,
) -> Result<Option<u64>> {
    // Skip session 0, under which `openBlockTable` indexes the blocks of all sessions.
    let mut session = SessionId(0);
    while let Some(key) = table.scan_keys(rows, &K::after_session(session), 1)?.pop() {
        session = key.session();
        if !unlink::may_hold(rows, session.0)? {
            return Ok(Some(session.0));
        }
    }
    Ok(None)
}

/// Applies DropOrphans: the session has closed these inodes.
pub fn drop_orphans(
    request: &DropOrphansRequest,
    apply: &mut Apply<'_>,
) -> Result<CloseSessionResponse> {
    for heirs in &request.heirs {
        let object = ObjectId(heirs.object_id);
        unlink::share_orphans(apply, request.session, object, &heirs.sessions)?;
    }
    for object in &request.object_ids {
        for file in unlink::session_orphans(apply, request.session, ObjectId(*object))? {
            unlink::release_orphan(apply, request.session, file)?;
        }
    }
    Ok(CloseSessionResponse {})
}

/// Applies ReleaseBlocks.
pub fn release_blocks(
    request: &ReleaseBlocksRequest,
    apply: &mut Apply<'_>,
) -> Result<ReleaseBlocksResponse> {
    check_id(request.session)?;
    for BlockSource {
        container,
        local,
        offset,
        ..
    } in &request.blocks
    {
        block_refs::close_block(
            apply,
            request.session,
            BlockId::new(*container, *local),
            Some(*offset).filter(|length| *length > 0),
        )?;
    }
    Ok(ReleaseBlocksResponse {})
}
