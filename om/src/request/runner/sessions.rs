//! What becomes of silent sessions.

use std::time::Duration;

use ozone_proto::namespace::{CloseSessionRequest, UpdateSessionRequest};
use ozone_proto::om::om_request::Body;

use super::Runner;
use crate::error::{Result, unless_refused};
use crate::ops::operation::Proposer;
use crate::ops::session::eviction::{Cause, evict};
use crate::ops::session::orphans::Orphans;
use crate::ops::session::{delegations, lifecycle};

/// Pacing: how often the row of a dormant session is updated during the retention time.
const DORMANCY_RECORDS: u32 = 100;

impl Runner {
    /// Ends the silent sessions of gateways and commands, and those from before a restore. That of a mount
    /// ends for a rival, or after `retention`. The previous call was at least `interval` ago.
    ///
    /// A failover or a lost quorum restarts all silences. Dormancy adds up instead, or daily failovers would keep the
    /// session of a dead host for ever.
    pub async fn expire_sessions(&self, retention: Duration, interval: Duration) -> Result<()> {
        let (leader, open_files) = (&*self.leader, &self.leader.open_files);
        for session in leader.take_evictions() {
            unless_refused(evict(leader, self, session, Cause::Rival).await)?;
        }
        let lease = Duration::from_millis(lifecycle::LEASE_MS);
        for (session, silence) in open_files.silent(
            leader.now(),
            lease.min(retention).min(leader.eviction_timeout),
        ) {
            if leader.grants.is_resting(session) {
                continue;
            }
            if !open_files.has_leases(session) || open_files.is_stale(session) {
                if silence > lease {
                    self.expire(session).await?;
                }
            } else if silence.max(open_files.add_dormancy(session, interval)) > retention {
                unless_refused(evict(leader, self, session, Cause::Retention).await)?;
            } else if silence > leader.eviction_timeout && open_files.set_dormant(session) {
                // Otherwise a dead mount would keep all removed files that it had cached.
                leader.grants.forget_expired(session);
                let orphans = Orphans::new(leader, self);
                if open_files.has_announced(session) {
                    orphans
                        .drop_unopened(session, orphans.of_session(session).await?)
                        .await?;
                }
            }
        }
        for (session, dormancy) in open_files.take_dormancies(retention / DORMANCY_RECORDS) {
            let command = UpdateSessionRequest {
                session,
                dormant_ms: Some(dormancy.as_millis() as u64),
                ..Default::default()
            };
            delegations::propose(self, command).await?;
        }
        leader.grants.enforce_budget();
        Orphans::new(leader, self).hand_over().await?;
        delegations::clear_records(leader, self).await
    }

    async fn expire(&self, session: u64) -> Result<()> {
        tracing::info!(session, "session is silent: expiring it");
        let request = CloseSessionRequest {
            session,
            expired: true,
            resumable: None,
        };
        self.propose_checked(Body::CloseSession(request)).await?;
        self.leader.session_closed(session);
        Ok(())
    }
}
