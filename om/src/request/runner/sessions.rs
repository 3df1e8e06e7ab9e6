//! The expiry of sessions.

use ozone_proto::namespace::{CloseSessionRequest, ResumableState};
use ozone_proto::om::om_request::Body;

use super::Runner;
use crate::error::Result;
use crate::ops;
use crate::ops::operation::Proposer;
use crate::ops::session::orphans::Orphans;
use crate::state::message::internal_request;
use crate::state::retained_sessions;

impl Runner {
    /// Expires the sessions that have been silent, or have ignored a lock recall, for too long.
    pub async fn expire_sessions(&self) -> Result<()> {
        let lease = std::time::Duration::from_millis(ops::session::lifecycle::LEASE_MS);
        let mut sessions = self.leader.open_files.silent(self.leader.now(), lease);
        sessions.extend(self.leader.locks.take_overdue(self.leader.now()));
        sessions.sort_unstable();
        sessions.dedup();
        for session in sessions {
            tracing::info!(session, "session is silent: expiring it");
            let mut orphans = Orphans::new(&self.leader, self).of_session(session).await?;
            orphans.retain(|object| self.leader.open_files.has_open(session, *object));
            orphans.truncate(retained_sessions::MAX_ORPHANS);
            let may_resume = !self.leader.open_files.only_downloads(session);
            let body = Body::CloseSession(CloseSessionRequest {
                session,
                expired: true,
                resumable: may_resume.then_some(ResumableState { orphans }),
            });
            self.propose(internal_request(body)).await?;
            if let Some(successor) = retained_sessions::successor(session).filter(|_| may_resume) {
                self.leader.open_files.copy_to_successor(session, successor);
                self.leader
                    .delegations
                    .session_ended(session, Some(successor));
            }
            self.leader.session_closed(session);
        }
        Ok(())
    }
}
