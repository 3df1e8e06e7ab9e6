//! State that outlives an evicted session, for a mount that comes back (docs/design/caching.md).
//!
//! Locks and blocks end with a session. Its reserved object ids and its open files pass to a successor, which waits in
//! `retainedSessionTable` until the same client resumes it or `ozone.om.session.retention` has passed.

use ozone_common::ids::SessionId;
use ozone_model::grants::SESSION_STEP;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::SessionRow;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::unlink;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of unlinked files that pass to a successor.
pub const MAX_ORPHANS: usize = 1000;

/// The id under which an expired session resumes; `None` after 65,535 expiries.
pub fn successor(session: u64) -> Option<u64> {
    session.checked_add(SESSION_STEP)
}

/// The id that a session had before it first expired.
pub(crate) fn first_id(session: u64) -> u64 {
    session % SESSION_STEP
}

/// Whether the session is active or retained.
pub(crate) fn exists(rows: &impl Rows, session: u64) -> Result<bool> {
    Ok(tables::SESSION.contains(rows, &SessionId(session))? || is_retained(rows, session)?)
}

/// Whether the session waits to be resumed.
pub fn is_retained(rows: &impl Rows, session: u64) -> Result<bool> {
    tables::RETAINED_SESSION.contains(rows, &SessionId(session))
}

/// Creates the successor of a session that is about to end, as a holder of the unlinked files `orphans`.
pub fn retain(apply: &mut Apply<'_>, session: u64, orphans: &[u64]) -> Result<()> {
    let row = tables::SESSION.get(apply, &SessionId(session))?;
    let (Some(row), Some(id)) = (row, successor(session)) else {
        return Ok(());
    };
    let row = SessionRow {
        id,
        created_ms: apply.time_ms(),
        locks: 0,
        delegated_buckets: None,
        dormant_ms: 0,
        ..row
    };
    apply.put(tables::RETAINED_SESSION, &SessionId(id), &row);
    for object in orphans {
        for holder in [session, unlink::UNKNOWN_HOLDERS] {
            unlink::share_orphans(apply, holder, ObjectId(*object), &[id])?;
        }
    }
    Ok(())
}

/// Removes and returns the successor of `expired`, if one is retained for `client`.
pub fn resume(apply: &mut Apply<'_>, expired: u64, client: &[u8]) -> Result<Option<SessionRow>> {
    let Some(id) = successor(expired) else {
        return Ok(None);
    };
    let key = SessionId(id);
    let row = tables::RETAINED_SESSION.get(apply, &key)?;
    let row = row.filter(|row| row.client_id == client);
    if row.is_some() {
        apply.delete(tables::RETAINED_SESSION, &key);
    }
    Ok(row)
}
