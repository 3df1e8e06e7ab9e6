//! Release of orphans: unlinked files that are kept for sessions.
//!
//! An orphan is kept for the sessions that have it open, and for those that cache its name and may be about to open it.
//! The latter receive an invalidation, and release the file unless they have opened it.
//!
//! Two kinds of sessions never release an orphan themselves: those whose cache was reset before the invalidation
//! arrived, and those recorded only as a precaution. The leader releases it for them.

use std::collections::BTreeSet;

use ozone_common::ids::SessionId;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::DropOrphansRequest;
use ozone_proto::om::om_request::Body;
use ozone_tables::{SessionOrphanKey, SessionScoped};

use crate::error::Result;
use crate::leader::Leader;
use crate::ops::operation::Proposer;
use crate::state::message::internal_request;
use crate::state::namespace::unlink;
use crate::store::Store;
use crate::tables;

/// Maximum number of files that one command releases.
const PAGE: usize = 1000;

/// Finds and releases the orphans of sessions.
pub(crate) struct Orphans<'a> {
    leader: &'a Leader,
    proposer: &'a dyn Proposer,
}

impl<'a> Orphans<'a> {
    pub(crate) fn new(leader: &'a Leader, proposer: &'a dyn Proposer) -> Self {
        Self { leader, proposer }
    }

    /// Returns the object ids of the session's orphans.
    pub(crate) async fn of_session(&self, session: u64) -> Result<Vec<u64>> {
        self.leader
            .read(move |rows| {
                let held = SessionOrphanKey::of_session(SessionId(session));
                let keys = tables::SESSION_ORPHAN.scan_keys(rows, &held, usize::MAX)?;
                let mut objects: Vec<u64> = keys.iter().map(|key| key.object.0).collect();
                objects.dedup();
                Ok(objects)
            })
            .await
    }

    /// Releases those of the files that are orphans of the session.
    pub(crate) async fn release(&self, session: u64, object_ids: Vec<u64>) -> Result<()> {
        let pairs = object_ids.into_iter().map(|id| (session, id)).collect();
        let orphaned = self.leader.read(move |rows| orphaned(rows, pairs)).await?;
        let object_ids = orphaned.into_iter().map(|(_, id)| id).collect();
        self.drop_orphans(session, object_ids).await
    }

    /// Releases the orphans that the session does not have open. After a cache reset, it no longer knows their names.
    pub(crate) async fn drop_unopened(&self, session: u64, mut orphans: Vec<u64>) -> Result<()> {
        // An open that this check misses must not succeed before the file is gone.
        let _pending: Vec<_> = orphans
            .iter()
            .map(|id| self.leader.pending_unlinks.begin(*id))
            .collect();
        orphans.retain(|id| !self.leader.open_files.may_have_open(session, *id));
        self.drop_orphans(session, orphans).await
    }

    /// Releases new orphans for the sessions that have neither an open handle nor a notice. `notified` has the session and
    /// the object id of each notice.
    ///
    /// A lease does not prove a notice. Suppose that mount A's lookup reads a file just before B replaces it. If A becomes
    /// a leaseholder only after the notices have left, it never learns of the orphan.
    pub(crate) async fn release_unneeded(
        &self,
        gone: &[u64],
        notified: &BTreeSet<(u64, u64)>,
    ) -> Result<()> {
        let mut pairs = Vec::new();
        for id in gone {
            let sessions_without = self.leader.open_files.sessions_without(*id).into_iter();
            pairs.extend(sessions_without.map(|session| (session, *id)));
        }
        pairs.retain(|pair| !notified.contains(pair));
        self.release_unopened(pairs).await
    }

    /// Releases each (session, object id) that is an orphan of the session, and not open.
    pub(crate) async fn release_unopened(&self, pairs: Vec<(u64, u64)>) -> Result<()> {
        if pairs.is_empty() {
            return Ok(());
        }
        for (session, id) in self.leader.read(move |rows| orphaned(rows, pairs)).await? {
            self.drop_unopened(session, vec![id]).await?;
        }
        Ok(())
    }

    /// Bypasses lease revocation, because releasing an orphan invalidates no cached state.
    async fn drop_orphans(&self, session: u64, object_ids: Vec<u64>) -> Result<()> {
        for page in object_ids.chunks(PAGE) {
            let body = Body::DropOrphans(DropOrphansRequest {
                session,
                object_ids: page.to_vec(),
            });
            self.proposer
                .propose_without_revocation(internal_request(body))
                .await?;
        }
        Ok(())
    }
}

/// Returns the (session, object id) pairs in which the file is an orphan of the session.
fn orphaned(rows: &Store, pairs: Vec<(u64, u64)>) -> Result<Vec<(u64, u64)>> {
    let mut orphaned = Vec::new();
    for (session, id) in pairs {
        if !unlink::session_orphans(rows, session, ObjectId(id))?.is_empty() {
            orphaned.push((session, id));
        }
    }
    Ok(orphaned)
}
