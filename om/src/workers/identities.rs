//! Keeps the recorded administrators current, ends claimed groups, and tells mounts of changed accounts.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::ops::identity;
use crate::ops::rights::check_access::revoke_all_guards;
use crate::request::runner::Runner;

/// Pacing: a command that changes the administrators tells the leader itself, unless it fails halfway or an OM restarts with others.
const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct IdentityWatch(pub(crate) Arc<Runner>, pub(crate) identity::Lapses);

#[boxed_async]
impl Worker for IdentityWatch {
    fn name(&self) -> String {
        "identities".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.0.leader;
        let round = async {
            tokio::select! {
                biased;
                () = leader.identities.guards_outdated.notified() => revoke_all_guards(leader).await,
                () = leader.clock.sleep(INTERVAL) => {}
            }
            if let Err(error) = self.1.advance(leader, &*self.0).await {
                tracing::debug!(%error, "cannot end claimed groups: the next round retries");
            }
            // Unless the leader itself asks for ACLs, each vote can decide about them. But requests wait for the first renewal.
            let wants_all =
                !leader.host.admins.enforces_acls && leader.identities.first_renewal.initialized();
            if let Err(error) = identity::renew_administrators(leader, &*self.0, wants_all).await {
                tracing::debug!(%error, "cannot renew the administrators: the recorded ones stay");
            }
        };
        gate.run_until_cancelled(round).await;
        Ok(Next::Now)
    }
}
