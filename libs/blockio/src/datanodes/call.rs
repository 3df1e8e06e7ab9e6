//! The choice of a block's datanode, and calls with a single response.

use std::sync::Arc;
use std::time::Duration;

use ozone_config::topology::distance;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto as Request, Type};

use super::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::{LocatedBlock, Member};

impl Datanodes {
    /// Sorts near members first, and excluded ones last.
    pub(crate) fn read_cost(&self, member: &Member) -> (bool, Option<usize>) {
        let own = self.config.rack.as_deref();
        (
            self.exclude_list.has_datanode(&member.uuid),
            own.map(|own| distance(own, member.details.network_location())),
        )
    }

    /// Returns the members by [`Self::read_cost`], and rotated by block id to spread the load.
    pub(crate) fn by_preference<'a>(&self, block: &'a LocatedBlock) -> Vec<&'a Member> {
        let members = &block.members;
        let first = (block.local % members.len() as u64) as usize;
        let mut order: Vec<_> = members[first..].iter().chain(&members[..first]).collect();
        order.sort_by_key(|member| self.read_cost(member));
        order
    }

    /// Returns how many of `members`, in the order of their preference, should serve reads: the nearest ones, and the next
    /// ones while those are busy.
    pub(crate) fn near_enough(&self, members: &[&Member]) -> usize {
        let mut count = 0;
        for equals in members.chunk_by(|a, b| self.read_cost(a) == self.read_cost(b)) {
            let (is_excluded, _) = self.read_cost(equals[0]);
            if count > 0 && is_excluded {
                break;
            }
            count += equals.len();
            if count == members.len() || !equals.iter().all(|it| self.read_load.is_busy(it)) {
                break;
            }
        }
        count
    }

    /// Sends a command about `block` to a member, and excludes the member if it does not respond.
    pub(crate) async fn call(
        self: &Arc<Self>,
        block: &LocatedBlock,
        member: &Member,
        (kind, body): (Type, Body),
        timeout: Duration,
    ) -> Result<Reply> {
        let request = Request {
            cmd_type: kind.into(),
            container_id: block.container as i64,
            encoded_token: Some(block.token.clone()),
            body: Some(body),
            ..Default::default()
        };
        let liveness: Vec<_> = block
            .members
            .iter()
            .filter_map(|it| self.streams.liveness(it))
            .collect();
        let mut pending = self.streams.start(member, request, timeout);
        let response = pending.next_unless_stalled(&liveness).await;
        let response = response.inspect_err(|_| self.exclude_datanode(member))?;
        let body = pending.check_result(response)?.body;
        body.ok_or_else(|| BlockError::protocol(pending.address(), "missing response body"))
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::net::TcpNet;
    use ozone_proto::hdds::DatanodeDetailsProto;
    use ozone_rpc::channel::{Channels, ClientIdentity};

    use super::*;
    use crate::config::BlockConfig;

    #[tokio::test]
    async fn a_farther_replica_serves_only_while_the_nearer_ones_are_busy() {
        let channels = Channels::new(TcpNet::shared(), ClientIdentity::Plaintext);
        let config = BlockConfig {
            rack: Some("/a/1".into()),
            ..BlockConfig::default()
        };
        let datanodes = Datanodes::new(config, Arc::new(channels));
        let members = ["/a/1", "/a/2", "/b/1"].map(|rack| Member {
            uuid: rack.to_owned(),
            address: rack.into(),
            details: DatanodeDetailsProto {
                network_location: Some(rack.to_owned()),
                ..Default::default()
            },
            unit: None,
        });
        let near = || datanodes.near_enough(&Vec::from_iter(&members));
        let [slow, waiting] = [(); 2].map(|()| datanodes.read_load.begin(&members[0], 1));
        assert_eq!(near(), 1);
        tokio::time::sleep(crate::datanodes::read_load::BUSY_LATENCY).await;
        drop(slow);
        assert_eq!(near(), 2);
        drop(waiting);
        assert_eq!(near(), 1);
    }
}
