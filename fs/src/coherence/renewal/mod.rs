//! Renewal of leases. The kernel may cache names and attributes while the leases of the mount are valid. The OM revokes
//! them before it proposes another client's change, and the mount acknowledges after it has invalidated its caches. The
//! mount returns a recalled delegation after it has sent the changes that it has buffered under it.

pub(crate) mod open_files;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ozone_client::{ClientError, Session};
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use tokio::sync::watch;

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::coherence::orphans::OrphanQueue;
use crate::coherence::page_lease::PageLease;
use crate::coherence::recalls::Recalls;
use crate::coherence::returns::{Returns, revokes_snapshot_names};
use crate::coherence::revoke::{Revoker, Verdict};
use crate::kernel::entries::Entries;
use crate::kernel::fences::Fences;
use crate::kernel::invalidator::Invalidator;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::wire::RenewLeasesResponse;
use crate::write_back::quotas::Quotas;

/// Delay before a failed renewal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Pacing of the renewals during a long invalidation. A lease lasts one second.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
/// Pacing: a mount without calls and open files for this long rests, and takes no lease until the next call.
const REST_DELAY: Duration = Duration::from_secs(30);

/// Renews the leases, and dispatches the notices in the OM's replies.
pub(crate) struct LeaseRenewer {
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    requests: Arc<Requests>,
    sessions: Arc<Sessions>,
    quotas: Arc<Quotas>,
    invalidator: Arc<Invalidator>,
    entries: Arc<Entries>,
    fences: Arc<Fences>,
    revoker: Arc<Revoker>,
    recalls: Arc<Recalls>,
    orphans: OrphanQueue,
    pages: PageLease,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl LeaseRenewer {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        requests: &Arc<Requests>,
        sessions: &Arc<Sessions>,
        quotas: &Arc<Quotas>,
        invalidator: &Arc<Invalidator>,
        entries: &Arc<Entries>,
        fences: &Arc<Fences>,
        revoker: &Arc<Revoker>,
        recalls: &Arc<Recalls>,
        orphans: OrphanQueue,
        pages: PageLease,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leases: leases.clone(),
            inodes: inodes.clone(),
            requests: requests.clone(),
            sessions: sessions.clone(),
            quotas: quotas.clone(),
            invalidator: invalidator.clone(),
            entries: entries.clone(),
            fences: fences.clone(),
            revoker: revoker.clone(),
            recalls: recalls.clone(),
            orphans,
            pages,
            clock: clock.clone(),
        })
    }

    /// Renews the mount's leases and handles invalidations, until `stop`.
    pub(crate) async fn run(self: Arc<Self>, stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            () = self.renew(stop) => {}
            () = self.pages.run() => {}
        }
    }

    async fn renew(&self, mut stop: watch::Receiver<bool>) {
        self.recalls.resume();
        let (mut seen, mut session_id) = (0, 0);
        // Whether the last reply demanded a cache reset. Pages read during the reset are checked again: they may come
        // from a cached row, or exceed the number of reads that the OM tracks.
        let mut was_reset = false;
        let mut returns = Returns::new(
            &self.leases,
            &self.inodes,
            &self.revoker,
            &self.fences,
            &self.clock,
        );
        let (mut returned, mut used) = (Vec::new(), self.clock.monotonic());
        loop {
            let session = self.sessions.current();
            if session.id() != session_id {
                (seen, session_id) = (0, session.id());
                returns.clear();
                returned.clear();
            }
            if returned.is_empty() {
                returned = returns.take_due();
            }
            let is_resting = self.is_idle(&mut used) && returns.is_empty() && !was_reset;
            let sent = self.leases.now();
            let reply = tokio::select! {
                reply = session.return_and_renew(seen, returned.clone(), is_resting) => reply,
                () = self.leases.wait_for_use(), if is_resting => continue,
                _ = stop.changed() => return,
            };
            match reply {
                Ok(renewal) => {
                    returned.clear();
                    if renewal.invalidate_all {
                        tracing::debug!(seen, seq = renewal.seq, "the OM demands a cache reset");
                        returns.clear();
                    } else if renewal.lease_ms == 0 && !is_resting {
                        tracing::debug!(seen, seq = renewal.seq, "the mount has missed notices");
                    }
                    self.note_bucket_changes(&renewal);
                    self.recalls.handle(&renewal.recalls, &session);
                    let renew = || self.renew_while_busy(&session, seen);
                    if renewal.invalidate_all {
                        // Unless a create is in flight, a new leader learns of the open files before its grace period ends.
                        with_renewals(&*self.clock, self.sessions.probe(), renew).await;
                    }
                    tokio::select! {
                        biased;
                        () = self.handle_renewal(&renewal, &session, seen) => {}
                        () = self.report_lapse(&session, seen, renewal.seq), if renewal.invalidate_all => {}
                    }
                    self.leases.renewed(sent + lifetime(&renewal));
                    if was_reset && !renewal.invalidate_all {
                        with_renewals(&*self.clock, self.revalidate_open_files(), renew).await;
                    }
                    with_renewals(&*self.clock, returns.collect(&renewal), renew).await;
                    was_reset = renewal.invalidate_all;
                    seen = renewal.seq;
                }
                Err(ClientError::SessionExpired) => {
                    self.leases.invalidate_all();
                    seen = 0;
                    // Marks the session as expired.
                    self.sessions.probe().await;
                    if let Err(error) = self.sessions.ensure_open().await {
                        tracing::warn!(%error, "cannot open a new session with the OM: retrying");
                    }
                    self.clock.sleep(RETRY_DELAY).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot renew leases: caching stops when they expire");
                    self.clock.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Carries out the notices that concern no single inode. Must precede their acknowledgement.
    fn note_bucket_changes(&self, renewal: &RenewLeasesResponse) {
        for notice in renewal.invalidations.iter().filter(|it| it.encrypts) {
            self.sessions
                .namespace()
                .record_encryption(notice.object_id);
        }
        if renewal.invalidations.iter().any(|it| it.rules) {
            self.leases.invalidate_guards();
        }
        if revokes_snapshot_names(renewal) {
            self.leases.invalidate_snapshot_names();
        }
    }

    /// Whether the mount has had no call and no open file for [`REST_DELAY`]. `used` is the last time with one.
    fn is_idle(&self, used: &mut Duration) -> bool {
        let now = self.clock.monotonic();
        // Pages and mappings of open files are used without a call, and no change would wait for their invalidation.
        let has_open_file = || self.inodes.any(Inode::is_open_or_opening);
        if self.leases.take_use() || (now >= *used + REST_DELAY && has_open_file()) {
            *used = now;
        }
        now >= *used + REST_DELAY
    }

    /// Handles the invalidations in the reply to a renewal that acknowledged changes up to `seen`.
    async fn handle_renewal(
        &self,
        renewal: &RenewLeasesResponse,
        session: &Arc<Session>,
        seen: u64,
    ) {
        self.entries.expire_contention();
        self.invalidate_renewing(renewal, session, seen).await;
        let renew = || self.renew_while_busy(session, seen);
        if renewal.invalidate_all {
            with_renewals(&*self.clock, self.recalls.give_up_directories(), renew).await;
        }
        for notice in renewal.invalidations.iter().filter(|change| change.quota) {
            self.quotas.forget(Some(notice.object_id));
        }
        if renewal.invalidate_all {
            self.quotas.forget(None);
            // The same leader keeps the delegations of files through a reset.
            let is_same_leader = seen != 0 && renewal.recalls.iter().all(|it| !it.is_inherited);
            let known = self.recalls.known_files().filter(|_| is_same_leader);
            let known = Vec::from_iter(known);
            with_renewals(&*self.clock, self.revoker.invalidate_all(), renew).await;
            self.recalls.confirm(known, self.leases.request_epoch());
            for recall in renewal.recalls.iter().filter(|it| it.is_inherited) {
                self.recalls.reclaim(recall.number, session);
            }
            let dropping = async {
                // Names and attributes in the kernel expire with the leases. Pages do not.
                self.clock.sleep(self.leases.remaining()).await;
                self.revalidate_open_files().await;
            };
            with_renewals(&*self.clock, dropping, renew).await;
        }
        if renewal.invalidations.is_empty() {
            return;
        }
        with_renewals(
            &*self.clock,
            self.invalidator
                .invalidate_changed_pages(&renewal.invalidations),
            renew,
        )
        .await;
        for change in renewal.invalidations.iter().filter(|it| it.unlinked) {
            self.orphans.push(change.object_id);
        }
    }

    async fn revalidate_open_files(&self) {
        let files = self.inodes.open();
        open_files::revalidate(files, &self.requests, &self.invalidator, &*self.clock).await;
    }

    /// Tells a new leader when the old leases have expired, and never returns. The buffered changes of other mounts
    /// wait for that, while this mount's reset may wait for its own.
    async fn report_lapse(&self, session: &Session, seen: u64, reset: u64) {
        self.clock.sleep(self.leases.remaining()).await;
        if let Err(error) = session.report_lapsed(seen, reset).await {
            tracing::debug!(%error, "cannot report the end of the leases: other mounts wait for a full period");
        }
        std::future::pending().await
    }

    /// Invalidates names and attributes, and renews the leases if that takes long.
    async fn invalidate_renewing(
        &self,
        renewal: &RenewLeasesResponse,
        session: &Arc<Session>,
        seen: u64,
    ) {
        let renew = || async { drop(self.extend(session, seen, 0).await) };
        let invalidation = async {
            if self.revoker.invalidate(&renewal.invalidations).await == Verdict::Declined {
                session.decline_offers(renewal.seq);
            }
        };
        with_renewals(&*self.clock, invalidation, renew).await;
    }

    /// Renews the leases while the mount works on the changes after `seen`. Carries out revocations and
    /// recalls meanwhile, because that work may wait for a request that waits for them.
    async fn renew_while_busy(&self, session: &Arc<Session>, seen: u64) {
        let mut revoked = 0;
        while let Some(mut renewal) = self.extend(session, seen, revoked).await {
            renewal.invalidations.retain(|change| change.revoke);
            if renewal.invalidations.is_empty() {
                return;
            }
            self.note_bucket_changes(&renewal);
            self.invalidate_renewing(&renewal, session, seen).await;
            revoked = renewal.seq;
        }
    }

    /// Renews the leases, and starts the recalls. Returns `None` on failure or if the OM demands a cache reset.
    async fn extend(
        &self,
        session: &Arc<Session>,
        seen: u64,
        revoked: u64,
    ) -> Option<RenewLeasesResponse> {
        let sent = self.leases.now();
        let renewal = session.acknowledge_revocations(seen, revoked).await;
        let renewal = renewal.inspect_err(|error| tracing::debug!(%error, "cannot renew leases"));
        let renewal = renewal
            .ok()
            .inspect(|it| self.recalls.handle(&it.recalls, session));
        let renewal = renewal.filter(|renewal| !renewal.invalidate_all)?;
        self.leases.renewed(sent + lifetime(&renewal));
        Some(renewal)
    }
}

/// Returns the lease duration: 5 % shorter than the OM's, in case this host's clock is slower.
fn lifetime(renewal: &RenewLeasesResponse) -> Duration {
    Duration::from_millis(renewal.lease_ms - renewal.lease_ms / 20)
}

/// Runs `work`, which may outlast a lease, and renews the leases meanwhile. They also bring the recalls. The OM stops
/// extending the leases of a mount that is stuck.
async fn with_renewals<R: Future<Output = ()>>(
    clock: &dyn Clock,
    work: impl Future<Output = ()>,
    renew: impl Fn() -> R,
) {
    let renewing = async {
        loop {
            clock.sleep(RENEWAL_INTERVAL).await;
            renew().await;
        }
    };
    tokio::select! {
        biased;
        () = work => {}
        () = renewing => {}
    }
}

#[cfg(test)]
mod tests;
