//! Ends retained sessions that no client has resumed in time ([`crate::state::retained_sessions`]).

use std::sync::Arc;
use std::time::Duration;

use ozone_common::ids::SessionId;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_proto::namespace::{CloseSessionRequest, SessionRow};
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use super::expired_rows::ExpiredRows;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::tables;

/// Longest pause between two scans.
const INTERVAL: Duration = Duration::from_secs(60);

/// Ends retained sessions after the retention time.
pub struct RetainedSessions {
    pub runner: Arc<Runner>,
    /// Time from the expiry of a session to the release of its files.
    pub retention: Duration,
}

#[boxed_async]
impl Worker for RetainedSessions {
    fn name(&self) -> String {
        "retained-sessions".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        let expired = |row: &SessionRow| row.created_ms;
        let mut old = ExpiredRows::new(leader, tables::RETAINED_SESSION, self.retention, expired);
        while let Some(keys) = old.next(gate).await? {
            for SessionId(session) in keys {
                let body = Body::CloseSession(CloseSessionRequest {
                    session,
                    expired: true,
                    resumable: None,
                });
                self.runner.propose_checked(body).await?;
                leader.session_closed(session);
            }
        }
        Ok(Next::After(self.retention.min(INTERVAL)))
    }
}
