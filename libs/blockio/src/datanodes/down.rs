//! Finds the failed members of a write.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::supervisor;
use ozone_proto::namespace::BlockLocation;
use ozone_rpc::liveness::PROBE_AFTER;
use tokio::time::{sleep, timeout};

use super::Datanodes;
use crate::error::BlockError;
use crate::location::{LocatedBlock, Member};

/// Interval between probes of a datanode that refuses connections.
const RETURN_PROBE_INTERVAL: Duration = Duration::from_secs(1);

impl Datanodes {
    /// Resolves with the index of a member that is stalled or refuses connections. Race it against a reply.
    pub(crate) async fn first_down(&self, members: &[Member]) -> (usize, BlockError) {
        loop {
            sleep(PROBE_AFTER).await;
            if let Some(&index) = self.find_down(members).await.first() {
                let what = format!("datanode {}", members[index].address);
                let reason = "no response to liveness probes";
                return (index, BlockError::unavailable(what, reason));
            }
        }
    }

    /// Probes the members once, and returns the indexes of those that are down.
    pub(crate) async fn find_down(&self, members: &[Member]) -> Vec<usize> {
        let probes = Vec::from_iter(members.iter().map(|member| self.responds(member)));
        let is_up = join_all(probes).await;
        Vec::from_iter((0..members.len()).filter(|index| !is_up[*index]))
    }

    /// Probes the members of a block once, and returns whether all answer.
    pub async fn all_respond(&self, location: &BlockLocation) -> bool {
        let Ok(block) = LocatedBlock::new(location) else {
            return false;
        };
        self.find_down(&block.members).await.is_empty()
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
            let is_probed = self
                .probed
                .lock()
                .insert(member.address.clone(), true)
                .is_some();
            if is_probed {
                continue;
            }
            let (datanodes, member) = (self.clone(), member.clone());
            supervisor::spawn("datanode-probe", async move {
                while datanodes.take_probe(&member) {
                    let _ = timeout(datanodes.config.exclude_ttl, datanodes.probe(&member)).await;
                }
            });
        }
    }

    /// Returns whether a probe is due. If not, the next failure starts a new task.
    fn take_probe(&self, member: &Member) -> bool {
        let mut probed = self.probed.lock();
        let is_due = probed.get_mut(&member.address).is_some_and(std::mem::take);
        if !is_due {
            probed.remove(&member.address);
        }
        is_due
    }

    async fn probe(&self, member: &Member) {
        let Some(liveness) = self.streams.liveness(member) else {
            return;
        };
        // The probe before the failure counts for this long.
        if liveness.responds().await {
            sleep(PROBE_AFTER).await;
        }
        if liveness.responds().await || liveness.is_unresponsive() {
            return;
        }
        self.exclude_list.add_datanode(&member.uuid);
        while !liveness.responds().await {
            sleep(RETURN_PROBE_INTERVAL).await;
        }
        self.exclude_list.remove_datanode(&member.uuid);
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::net::TcpNet;
    use ozone_rpc::channel::{Channels, ClientIdentity};

    use super::*;
    use crate::config::BlockConfig;

    #[tokio::test]
    async fn the_failed_writes_to_a_datanode_share_one_task() {
        let channels = Channels::new(TcpNet::shared(), ClientIdentity::Plaintext);
        let datanodes = Datanodes::new(BlockConfig::default(), Arc::new(channels));
        let members = [Member {
            uuid: "down".to_owned(),
            address: "127.0.0.1:1".into(),
            details: Default::default(),
            unit: None,
        }];
        for _ in 0..100 {
            datanodes.exclude_while_down(&members);
        }
        assert_eq!(Arc::strong_count(&datanodes), 2);
        while !datanodes.exclude_list.has_datanode("down") {
            tokio::task::yield_now().await;
        }
    }
}
