//! Follows this SCM's role in the Raft group.

use std::sync::Arc;

use ozone_raft::MemberRole;

use crate::scm::Scm;

/// Serves during each tenure as the leader, until the group stops.
pub(crate) async fn track(scm: Arc<Scm>) {
    let catching_up = async {
        scm.log.catch_up().await;
        scm.request_pass();
    };
    tokio::join!(catching_up, serve_tenures(&scm));
}

async fn serve_tenures(scm: &Arc<Scm>) {
    while let Ok(tenure) = scm.log.group().next_tenure().await {
        let tenure = Arc::new(tenure);
        tracing::info!(term = tenure.term(), "became the leader");
        scm.deletions.reset();
        scm.nodes.begin_term(scm.clock.monotonic());
        let is_new_cluster = scm.store.model().datanodes().next().is_none();
        scm.epochs
            .begin_tenure(&tenure, scm.rng.u64(), is_new_cluster);
        scm.log.set_tenure(Some(tenure.clone()));
        let warm = scm.clone();
        // Prefetch local ids, so that the first allocation does not wait for Raft.
        tokio::spawn(async move {
            if let Err(error) = warm.refill_ids().await {
                tracing::debug!(%error, "cannot prefetch local ids");
            }
        });
        scm.request_pass();
        scm.resume_workers();
        tenure.ended().await;
        tracing::info!("lost leadership");
        scm.log.set_tenure(None);
        scm.request_pass();
    }
}

impl Scm {
    /// Returns this SCM's role, or `None` until it has joined the group.
    pub(crate) fn role(&self) -> Option<MemberRole> {
        let mut members = self.log.group().members().into_iter();
        let own = members.find(|member| member.id == self.identity.scm_id);
        own.map(|member| member.role)
    }

    /// Whether this SCM serves as the leader, or follows a leader with a vote and a good replica.
    pub(crate) fn is_ready(&self) -> bool {
        let group = self.log.group();
        let follows = self.role() == Some(MemberRole::Follower) && group.leader().is_some();
        self.log.serving_term().is_some()
            || (follows && self.log.has_caught_up() && !group.is_damaged())
    }
}
