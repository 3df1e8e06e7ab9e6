//! Finds the failed members of a write that needs all of them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_rpc::liveness::PROBE_AFTER;
use tokio::time::{sleep, timeout};

use super::Datanodes;
use crate::error::BlockError;
use crate::location::Member;

/// Interval between probes of a datanode that refuses connections.
const RETURN_PROBE_INTERVAL: Duration = Duration::from_secs(1);

impl Datanodes {
    /// Resolves with the index of a member that is stalled or refuses connections. Race it against a reply.
    pub(crate) async fn first_down(&self, members: &[Member]) -> (usize, BlockError) {
        loop {
            sleep(PROBE_AFTER).await;
            let probes = Vec::from_iter(members.iter().map(|member| self.responds(member)));
            if let Some(index) = join_all(probes).await.iter().position(|is_up| !is_up) {
                let what = format!("datanode {}", members[index].address);
                let reason = "no response to liveness probes";
                return (index, BlockError::unavailable(what, reason));
            }
        }
    }

    async fn responds(&self, member: &Member) -> bool {
        match self.streams.liveness(member) {
            Some(liveness) => liveness.responds().await,
            None => false,
        }
    }

    /// Probes the members, and excludes those that are down only until they return. Otherwise a rolling restart would
    /// leave too few for a write.
    pub(crate) fn exclude_while_down(self: &Arc<Self>, members: &[Member]) {
        for member in members {
            self.suspect_datanode(member);
            let Some(liveness) = self.streams.liveness(member) else {
                continue;
            };
            let (datanodes, uuid) = (self.clone(), member.uuid.clone());
            tokio::spawn(timeout(self.config.exclude_ttl, async move {
                // The probe before the failure counts for this long.
                if liveness.responds().await {
                    sleep(PROBE_AFTER).await;
                }
                if liveness.responds().await || liveness.is_unresponsive() {
                    return;
                }
                datanodes.exclude_list.add_datanode(&uuid);
                while !liveness.responds().await {
                    sleep(RETURN_PROBE_INTERVAL).await;
                }
                datanodes.exclude_list.remove_datanode(&uuid);
            }));
        }
    }
}
