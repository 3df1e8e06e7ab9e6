//! Release of orphans: unlinked files that are kept for sessions.
//!
//! An orphan is kept for the sessions that have it open, and for those that cache its name and may be about to open it.
//! The latter receive an invalidation, and release the file unless they have opened it.
//!
//! Two kinds of sessions never release an orphan themselves: those whose cache was reset before the invalidation
//! arrived, and those recorded only as a precaution. The leader releases it for them.
//!
//! Suppose that a new leader has heard from none of 10,000 mounts, and A removes a file. Any of them may have it open, but
//! a row for each would stop the OM. So the file gets the one holder [`UNKNOWN_HOLDERS`]. Mount B then announces that it
//! has the file open. When all but a few have announced theirs, the leader hands the file over to B and those few.

use std::collections::BTreeSet;

use ozone_common::ids::SessionId;
use ozone_om_schema::{InodeKey, SessionOrphanKey, SessionScoped};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::DropOrphansRequest;
use ozone_proto::om::om_request::Body;

use crate::error::{Result, unless_refused};
use crate::leader::Leader;
use crate::leader::grants::Notice;
use crate::ops::operation::Proposer;
use crate::state::message::internal_request;
use crate::state::namespace::unlink::UNKNOWN_HOLDERS;
use crate::state::namespace::{locations, unlink};
use crate::store::Store;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of files that one command releases.
const PAGE: usize = 1000;
/// A command that hands files over takes no further one when it names so many holders.
const MAX_HEIRS: usize = 10_000;

/// Finds and releases the orphans of sessions.
pub(crate) struct Orphans<'a> {
    leader: &'a Leader,
    proposer: &'a dyn Proposer,
}

impl<'a> Orphans<'a> {
    pub(crate) fn new(leader: &'a Leader, proposer: &'a dyn Proposer) -> Self {
        Self { leader, proposer }
    }

    /// Returns the object ids of the session's orphans, once their opens are registered.
    ///
    /// An unnamed file is an orphan from its create on. If the session's announcement ran between that command and the
    /// registration of its open, it would release the file.
    pub(crate) async fn of_session(&self, session: u64) -> Result<Vec<u64>> {
        let objects = self.leader.read(move |rows| {
            let held = SessionOrphanKey::of_session(SessionId(session));
            let keys = tables::SESSION_ORPHAN.scan_keys(rows, &held, usize::MAX)?;
            let mut objects: Vec<u64> = keys.iter().map(|key| key.object.0).collect();
            objects.dedup();
            Ok(objects)
        });
        let objects = objects.await?;
        let is_open = |id: &u64| self.leader.open_files.has_open(session, *id);
        if !objects.iter().all(is_open) {
            self.leader.proposals.earlier().await;
        }
        Ok(objects)
    }

    /// Returns the orphans that the session is known to have open.
    pub(crate) async fn open_in(&self, session: u64) -> Result<Vec<u64>> {
        let open = self.leader.open_files.of_session(session, usize::MAX);
        let pairs = open.into_iter();
        let pairs = Vec::from_iter(pairs.flat_map(|id| [(session, id), (UNKNOWN_HOLDERS, id)]));
        let orphaned = self.leader.read(move |rows| orphaned(rows, pairs)).await?;
        Ok(orphaned.into_iter().map(|(_, id)| id).collect())
    }

    /// Replaces [`UNKNOWN_HOLDERS`] in one page of orphans, unless too many mounts have not announced their open files.
    pub(crate) async fn hand_over(&self) -> Result<()> {
        let leader = self.leader;
        let held = leader.read_cached(|rows| {
            let held = SessionOrphanKey::of_session(SessionId(UNKNOWN_HOLDERS));
            tables::SESSION_ORPHAN.scan_keys(rows, &held, PAGE)
        });
        let held = held.await?;
        // With the dormant ones, which may have been awake at the unlink.
        let unannounced = (!held.is_empty()).then(|| leader.open_files.few_unannounced());
        let Some(unannounced) = unannounced.flatten() else {
            return Ok(());
        };
        let (mut pending, mut heirs, mut pairs) = (Vec::new(), Vec::new(), Vec::new());
        let unlinks = held.iter().map(|key| Some(key.object.0));
        for (unlink, mut holders) in unlinks.filter_map(|id| leader.begin_unlink(id, 0)) {
            if pairs.len() >= MAX_HEIRS || holders.sessions.contains(&UNKNOWN_HOLDERS) {
                break;
            }
            holders.sessions.extend(&unannounced);
            pairs.extend(holders.sessions.iter().map(|it| (*it, holders.object_id)));
            pending.push(unlink);
            heirs.push(holders);
        }
        if heirs.is_empty() {
            return Ok(());
        }
        let object_ids = Vec::from_iter(heirs.iter().map(|it| it.object_id));
        let notices = Vec::from_iter(object_ids.iter().copied().map(unlink::notice));
        self.propose(DropOrphansRequest {
            session: UNKNOWN_HOLDERS,
            object_ids,
            heirs,
        })
        .await?;
        drop(pending);
        // Again, because an heir may have released the file before it held it.
        let notified = leader
            .grants
            .announce(notices, 0, |_, _| Some(Notice::Sent));
        let notified = notified.await;
        pairs.retain(|pair| !notified.contains(pair) && leader.open_files.has_announced(pair.0));
        self.release_unopened(pairs).await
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
    /// the object id of each notice. The files are in the `buckets`, or anywhere if there are none.
    ///
    /// A lease does not prove a notice. Suppose that mount A's lookup reads a file just before B replaces it. If A becomes
    /// a leaseholder only after the notices have left, it never learns of the orphan.
    pub(crate) async fn release_unneeded(
        &self,
        (gone, buckets): (&[u64], &[u64]),
        notified: &BTreeSet<(u64, u64)>,
    ) -> Result<()> {
        if gone.is_empty() {
            return Ok(());
        }
        let (opens, files, buckets) = (&self.leader.open_files, gone.to_vec(), buckets.to_vec());
        let kept = self
            .leader
            .read_cached(move |rows| kept_in(rows, &buckets, &files));
        let mut pairs = match kept.await? {
            Some(pairs) => pairs,
            None => {
                let files = gone.to_vec();
                let kept = move |rows: &Store| kept_anywhere(rows, &files);
                self.leader.read(kept).await?
            }
        };
        pairs.retain(|pair| !notified.contains(pair) && !opens.may_have_open(pair.0, pair.1));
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

    async fn drop_orphans(&self, session: u64, object_ids: Vec<u64>) -> Result<()> {
        for page in object_ids.chunks(PAGE) {
            self.propose(DropOrphansRequest {
                session,
                object_ids: page.to_vec(),
                heirs: Vec::new(),
            })
            .await?;
        }
        Ok(())
    }

    /// Bypasses lease revocation, because releasing an orphan invalidates no cached state.
    async fn propose(&self, command: DropOrphansRequest) -> Result<()> {
        let request = internal_request(Body::DropOrphans(command));
        self.proposer.propose_without_revocation(request).await
    }
}

/// Like [`kept_in`], for files in any bucket. Visits only the sessions that have orphans.
fn kept_anywhere(rows: &Store, files: &[u64]) -> Result<Vec<(u64, u64)>> {
    let (mut pairs, mut session) = (Vec::new(), SessionId(0));
    let next = |it| tables::SESSION_ORPHAN.scan_keys(rows, &SessionOrphanKey::after_session(it), 1);
    while let Some(key) = next(session)?.pop() {
        session = key.session();
        let candidates = files.iter().map(|id| (session.0, *id)).collect();
        pairs.extend(orphaned(rows, candidates)?);
    }
    Ok(pairs)
}

/// Returns the (session, object id) pairs in the rows of the orphans `files`, or `None` if their buckets are unknown.
fn kept_in(rows: &impl Rows, buckets: &[u64], files: &[u64]) -> Result<Option<Vec<(u64, u64)>>> {
    let mut pairs = Vec::new();
    for bucket in buckets {
        let location = unless_refused(locations::locate_handle(rows, *bucket))?;
        let Some(volume) = location.and_then(|it| it.dir) else {
            return Ok(None);
        };
        for id in files {
            let key = InodeKey::new(volume.volume(), BucketId(*bucket), ObjectId(*id));
            let orphan = tables::ORPHAN.get(rows, &key)?.unwrap_or_default();
            pairs.extend(orphan.sessions.into_iter().map(|session| (session, *id)));
        }
    }
    Ok((!buckets.is_empty()).then_some(pairs))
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
