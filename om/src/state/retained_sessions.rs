//! State that outlives an expired session, for a mount that was only paused (docs/adr/0007).
//!
//! Locks and blocks end with a session. Its reserved object ids and its open files pass to a successor, which waits in
//! `retainedSessionTable` until the same client resumes it or `ozone.om.session.retention` has passed.

use ozone_proto::namespace::{OrphanRow, SessionRow};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::unlink;
use crate::store::rows::Rows;
use crate::tables;

/// Distance between the ids of a session and its successor; above every id that the OM allocates.
const STEP: u64 = 1 << 48;
/// Maximum number of unlinked files that pass to a successor.
pub(crate) const MAX_ORPHANS: usize = 1000;

/// The id under which an expired session resumes; `None` after 65,535 expiries.
pub(crate) fn successor(session: u64) -> Option<u64> {
    session.checked_add(STEP)
}

/// The id that a session had before it first expired.
pub(crate) fn first_id(session: u64) -> u64 {
    session % STEP
}

/// Whether the session is active or retained.
pub(crate) fn exists(rows: &impl Rows, session: u64) -> Result<bool> {
    let key = tables::number_key(&[session]);
    Ok(rows.get_raw(tables::SESSION, &key)?.is_some() || is_retained(rows, session)?)
}

/// Whether the session waits to be resumed.
pub(crate) fn is_retained(rows: &impl Rows, session: u64) -> Result<bool> {
    let key = tables::number_key(&[session]);
    Ok(rows.get_raw(tables::RETAINED_SESSION, &key)?.is_some())
}

/// Creates the successor of a session that is about to end, as a holder of the unlinked files `orphans`.
pub(crate) fn retain(apply: &mut Apply<'_>, session: u64, orphans: &[u64]) -> Result<()> {
    let row: Option<SessionRow> = apply.get(tables::SESSION, &tables::number_key(&[session]))?;
    let (Some(row), Some(id)) = (row, successor(session)) else {
        return Ok(());
    };
    let row = SessionRow {
        id,
        created_ms: apply.time_ms(),
        locks: 0,
        ..row
    };
    apply.put(tables::RETAINED_SESSION, &tables::number_key(&[id]), &row);
    let mut files = Vec::new();
    for object in orphans {
        files.extend(unlink::session_orphans(apply, session, *object)?);
    }
    for file in files {
        let held = unlink::session_orphan_key(session, file);
        if let Some(key) = apply.get_raw(tables::SESSION_ORPHAN, &held)?
            && let Some(mut orphan) = apply.get::<OrphanRow>(tables::ORPHAN, &key)?
        {
            orphan.sessions.push(id);
            apply.put(tables::ORPHAN, &key, &orphan);
            let held = unlink::session_orphan_key(id, file);
            apply.put_raw(tables::SESSION_ORPHAN, &held, key);
        }
    }
    Ok(())
}

/// Removes and returns the successor of `expired`, if one is retained for `client`.
pub(crate) fn resume(
    apply: &mut Apply<'_>,
    expired: u64,
    client: &[u8],
) -> Result<Option<SessionRow>> {
    let Some(id) = successor(expired) else {
        return Ok(None);
    };
    let key = tables::number_key(&[id]);
    let row = apply.get::<SessionRow>(tables::RETAINED_SESSION, &key)?;
    let row = row.filter(|row| row.client_id == client);
    if row.is_some() {
        apply.delete(tables::RETAINED_SESSION, &key);
    }
    Ok(row)
}
