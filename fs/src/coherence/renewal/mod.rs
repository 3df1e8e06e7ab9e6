//! Renewal of leases. The kernel may cache names and attributes while the leases of the mount are valid. The OM revokes
//! them before it proposes another client's change, and the mount acknowledges after it has invalidated its caches. The
//! mount acknowledges the recall of a bucket after it has sent its write-back queue.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ozone_client::{ClientError, Session};
use ozone_common::clock::Clock;
use tokio::sync::watch;

use crate::cache::inode::Inode;
use crate::cache::leases::RequestEpoch;
use crate::errno::Result;
use crate::vfs::Vfs;
use crate::wire::{self, RenewLeasesResponse};

/// Delay before a failed renewal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Interval and maximum total duration of renewals during a recall or an invalidation. A lease lasts one second.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_RENEWAL_TIME: Duration = Duration::from_secs(10);

/// Marks a change in progress during which the kernel locks the directory, or a page of the file. Invalidations of that
/// inode can block until it ends.
pub(crate) struct ChangeGuard(Arc<Inode>);

impl ChangeGuard {
    pub(crate) fn new(dir: &Arc<Inode>) -> Self {
        dir.changing.fetch_add(1, Ordering::AcqRel);
        Self(dir.clone())
    }
}

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        self.0.changing.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Updates `dir` from the reply to a change of its entries that was sent at `issued`. Invalidates `dir` if the request
/// failed or the reply lacks its row.
pub(crate) fn update_parent<T>(
    dir: &Inode,
    mut reply: Result<T>,
    issued: RequestEpoch,
    parent: impl FnOnce(&mut T) -> Option<wire::Inode>,
) -> Result<T> {
    match reply.as_mut().ok().and_then(parent) {
        Some(parent) => dir.update_from_change(parent, issued),
        None => dir.invalidate(),
    }
    reply
}

impl Vfs {
    /// Handles the invalidations and bucket recalls in the reply to a renewal that acknowledged changes up to `seen`.
    async fn handle_renewal(&self, renewal: &RenewLeasesResponse, session: &Session, seen: u64) {
        self.end_contention(&renewal.delegated_buckets);
        self.invalidate_renewing(&renewal.invalidations, session, seen)
            .await;
        let kept: &[u64] = if renewal.invalidate_all {
            &[]
        } else {
            &renewal.delegated_buckets
        };
        // Must precede the cache reset: only the cache shows the queued changes.
        let return_delegations = self.return_delegations(self.write_back.delegated_except(kept));
        let renew = || self.renew_while_busy(session, seen);
        with_renewals(&*self.clock, return_delegations, renew).await;
        let quota_notices = self.handle_quota_notices(&renewal.invalidations);
        with_renewals(&*self.clock, quota_notices, renew).await;
        if renewal.invalidate_all {
            self.quotas.forget(None);
            self.leases.invalidate_all();
            let dropping = async {
                // Names and attributes in the kernel expire with the leases. Pages do not.
                self.clock.sleep(self.leases.remaining()).await;
                self.invalidate_open_files().await;
            };
            // Reads lock their pages, and a new leader holds them until the other mounts have flushed.
            let reporting = async {
                if let Err(error) = session.report_flushed(seen, renewal.seq).await {
                    tracing::debug!(%error, "cannot report the flush: reads wait for the end of the reset");
                }
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = with_renewals(&*self.clock, dropping, renew) => {}
                () = reporting => {}
            }
        }
        if renewal.invalidations.is_empty() {
            return;
        }
        with_renewals(
            &*self.clock,
            self.invalidate_changed_pages(&renewal.invalidations),
            renew,
        )
        .await;
        let gone = renewal
            .invalidations
            .iter()
            .filter(|change| change.unlinked);
        let releasing = self.release_unlinked(gone.map(|change| change.object_id).collect());
        with_renewals(&*self.clock, releasing, renew).await;
    }

    /// Tells a new leader when the old leases have expired, and never returns. The buffered changes of other mounts wait
    /// for that, while this mount's reset may wait for its own.
    async fn report_lapse(&self, session: &Session, seen: u64, reset: u64) {
        self.clock.sleep(self.leases.remaining()).await;
        if let Err(error) = session.report_lapsed(seen, reset).await {
            tracing::debug!(%error, "cannot report the end of the leases: other mounts wait for a full period");
        }
        std::future::pending().await
    }

    /// Invalidates names and attributes, and renews the leases if that takes long.
    async fn invalidate_renewing(&self, changes: &[wire::Change], session: &Session, seen: u64) {
        let renew = || async { drop(self.extend(session, seen, 0).await) };
        with_renewals(&*self.clock, self.invalidate(changes), renew).await;
    }

    /// Renews the leases while the mount works on the changes after `seen`. Carries out revocations meanwhile, because
    /// that work may wait for a change that waits for them.
    async fn renew_while_busy(&self, session: &Session, seen: u64) {
        let mut revoked = 0;
        while let Some(mut renewal) = self.extend(session, seen, revoked).await {
            renewal.invalidations.retain(|change| change.revoke);
            if renewal.invalidations.is_empty() {
                return;
            }
            self.invalidate_renewing(&renewal.invalidations, session, seen)
                .await;
            revoked = renewal.seq;
        }
    }

    /// Renews the leases without requesting delegations. Returns `None` on failure or if the OM demands a cache reset.
    async fn extend(
        &self,
        session: &Session,
        seen: u64,
        revoked: u64,
    ) -> Option<RenewLeasesResponse> {
        let sent = self.leases.now();
        let renewal = session.acknowledge_revocations(seen, revoked).await;
        let renewal = renewal.inspect_err(|error| tracing::debug!(%error, "cannot renew leases"));
        let renewal = renewal.ok().inspect(|_| self.leases.replied());
        let renewal = renewal.filter(|renewal| !renewal.invalidate_all)?;
        self.leases.renewed(sent + lifetime(&renewal));
        Some(renewal)
    }

    /// Releases unlinked inodes that the OM keeps in case this mount was about to open them. Those that are open by
    /// then stay until they are closed.
    async fn release_unlinked(&self, gone: Vec<u64>) {
        let mut unknown = Vec::new();
        for id in gone {
            match self.inodes.peek(id) {
                Some(inode) => {
                    inode.mark_open_at_om();
                    // The send fails only at shutdown, when closing the session releases everything.
                    let _ = self.releases.send(inode);
                }
                // Released when it is closed.
                None if self.tables.holds_open(id) => {}
                None => unknown.push(id),
            }
        }
        if unknown.is_empty() {
            return;
        }
        let session = self.current_session();
        if let Err(error) = self.namespace.release(session.id(), unknown).await {
            tracing::debug!(%error, "removed files are held until the session ends");
        }
    }
}

/// Returns the lease duration: 5 % shorter than the OM's, in case this host's clock is slower.
fn lifetime(renewal: &RenewLeasesResponse) -> Duration {
    Duration::from_millis(renewal.lease_ms - renewal.lease_ms / 20)
}

/// Runs `work`, which may outlast a lease, and renews the leases meanwhile. Renewals stop after [`MAX_RENEWAL_TIME`],
/// so that a stuck mount cannot block other clients indefinitely.
async fn with_renewals<R: Future<Output = ()>>(
    clock: &dyn Clock,
    work: impl Future<Output = ()>,
    renew: impl Fn() -> R,
) {
    let until = clock.monotonic() + MAX_RENEWAL_TIME;
    let renewing = async {
        loop {
            clock.sleep(RENEWAL_INTERVAL).await;
            if clock.monotonic() > until {
                return std::future::pending::<()>().await;
            }
            renew().await;
        }
    };
    tokio::select! {
        biased;
        () = work => {}
        () = renewing => {}
    }
}

/// Renews the mount's leases and handles invalidations, until `stop`.
pub(crate) async fn renewal_loop(vfs: Arc<Vfs>, mut stop: watch::Receiver<bool>) {
    let (mut seen, mut session_id) = (0, 0);
    // Whether the last reply demanded a cache reset. Pages read during the reset are dropped again: they may come from
    // a cached row, or exceed the number of reads that the OM tracks.
    let mut was_reset = false;
    loop {
        let session = vfs.current_session();
        if session.id() != session_id {
            (seen, session_id) = (0, session.id());
        }
        let sent = vfs.leases.now();
        let reply = tokio::select! {
            reply = session.renew_leases(seen, vfs.write_back.wanted()) => reply,
            _ = stop.changed() => return,
        };
        match reply {
            Ok(renewal) => {
                vfs.leases.replied();
                vfs.resetting
                    .fetch_or(renewal.invalidate_all, Ordering::AcqRel);
                vfs.recall_locks(&renewal.invalidations);
                vfs.handle_recalls(&renewal.invalidations, session_id);
                let renew = || vfs.renew_while_busy(&session, seen);
                if renewal.invalidate_all {
                    // A new leader learns of the open files before its grace period ends: they may buffer writes.
                    with_renewals(&*vfs.clock, vfs.probe_session(), renew).await;
                }
                tokio::select! {
                    biased;
                    () = vfs.handle_renewal(&renewal, &session, seen) => {}
                    () = vfs.report_lapse(&session, seen, renewal.seq), if renewal.invalidate_all => {}
                }
                vfs.leases.renewed(sent + lifetime(&renewal));
                if was_reset && !renewal.invalidate_all {
                    with_renewals(&*vfs.clock, vfs.invalidate_open_files(), renew).await;
                }
                was_reset = renewal.invalidate_all;
                vfs.resetting.store(was_reset, Ordering::Release);
                with_renewals(&*vfs.clock, vfs.sync_backing_files(), renew).await;
                if !renewal.invalidate_all && vfs.current_session().id() == session_id {
                    vfs.write_back.add_delegations(&renewal.delegated_buckets);
                }
                seen = renewal.seq;
            }
            Err(ClientError::SessionExpired) => {
                vfs.leases.replied();
                vfs.leases.invalidate_all();
                seen = 0;
                if let Err(error) = vfs.session().await {
                    tracing::warn!(%error, "cannot open a new session with the OM: retrying");
                }
                vfs.clock.sleep(RETRY_DELAY).await;
            }
            Err(error) => {
                tracing::debug!(%error, "cannot renew leases: caching stops when they expire");
                vfs.clock.sleep(RETRY_DELAY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
