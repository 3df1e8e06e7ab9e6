//! Chooses the datanodes that serve a virtual block. Any can, but one that stores the data saves a hop.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use futures::future::join_all;
use ozone_config::topology::distance;
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::hdds::{
    DatanodeDetailsProto, Pipeline, PipelineId, PipelineState, ReplicationType,
};
use ozone_proto::namespace::Extent;
use ozone_proto::namespace::extent::Source;
use uuid::Uuid;

use crate::replica::scm_client::Blocks;
use crate::replica::virtual_blocks::{containers, digest};

const MEMBERS: usize = 3;
/// An open probes all its spares.
const SPARES: usize = 8;

/// The candidates for the blocks of one reply.
pub(super) struct Hosts {
    pipelines: HashMap<u64, Pipeline>,
    /// For blocks without stored data.
    spares: Vec<DatanodeDetailsProto>,
    /// The addresses that have not answered a probe.
    silent: BTreeSet<String>,
    client: String,
    client_rack: Option<String>,
}

impl Hosts {
    /// `pipelines` are by container.
    pub(super) fn new(pipelines: HashMap<u64, Pipeline>, client: IpAddr) -> Self {
        Self {
            pipelines,
            spares: Vec::new(),
            silent: BTreeSet::new(),
            client_rack: None,
            client: client.to_canonical().to_string(),
        }
    }

    /// Returns whether a known datanode stores any of `extents`.
    pub(super) fn hold(&self, extents: &[Extent]) -> bool {
        containers(extents)
            .iter()
            .any(|id| self.pipelines.contains_key(id))
    }

    /// Chooses a few of the `healthy` datanodes by the id of the file, which spreads the load.
    pub(super) fn add_spares(&mut self, healthy: &[DatanodeDetailsProto], file: u64) {
        let first = digest(&file.to_be_bytes()).checked_rem(healthy.len() as u128);
        let (before, after) = healthy.split_at(first.unwrap_or(0) as usize);
        self.spares = after.iter().chain(before).take(SPARES).cloned().collect();
    }

    /// Finds the dead and paused datanodes, for which the client would wait in each read. Requests share their probes.
    pub(super) async fn probe(&mut self, blocks: &Blocks) {
        let addresses = self.addresses();
        let probes: Vec<_> = addresses
            .iter()
            .map(|address| blocks.responds(address))
            .collect();
        let outcomes = join_all(probes).await;
        self.silent = addresses
            .into_iter()
            .zip(outcomes)
            .filter_map(|(address, responds)| (!responds).then_some(address))
            .collect();
    }

    /// Looks up the client's rack, if the datanodes are in several.
    pub(super) async fn locate_client(&mut self, blocks: &Blocks) {
        if self.spans_racks() {
            self.client_rack = blocks.client_rack(self.client.clone()).await;
        }
    }

    fn spans_racks(&self) -> bool {
        let mut pairs = self.pipelines.values().flat_map(|it| it.members.windows(2));
        pairs.any(|pair| pair[0].network_location != pair[1].network_location)
    }

    fn addresses(&self) -> BTreeSet<String> {
        let members = self
            .pipelines
            .values()
            .flat_map(|pipeline| &pipeline.members);
        members
            .chain(self.spares.iter())
            .filter_map(|node| node.address(CLIENT_PORT))
            .collect()
    }

    /// Returns the best datanodes for a block, in the order in which the client tries them. `turn` spreads the load.
    pub(super) fn pipeline(&self, extents: &[Extent], turn: u64) -> Pipeline {
        let mut stored: BTreeMap<u64, u64> = BTreeMap::new();
        for extent in extents {
            if let Some(Source::Block(block)) = &extent.source {
                *stored.entry(block.container).or_default() += extent.length;
            }
        }
        let mut holders = BTreeMap::new();
        for (container, bytes) in stored {
            for node in self
                .pipelines
                .get(&container)
                .into_iter()
                .flat_map(|it| &it.members)
            {
                holders.entry(node.uuid_text()).or_insert((node, 0_u64)).1 += bytes;
            }
        }
        let mut nodes: Vec<_> = holders.into_values().collect();
        if nodes.is_empty() {
            nodes.extend(self.spares.iter().map(|node| (node, 0)));
        }
        let first = turn.checked_rem(nodes.len() as u64).unwrap_or(0);
        nodes.rotate_left(first as usize);
        nodes.sort_by_cached_key(|(node, bytes)| {
            let is_silent = node
                .address(CLIENT_PORT)
                .is_none_or(|address| self.silent.contains(&address));
            let levels = self
                .client_rack
                .as_deref()
                .map(|own| distance(own, node.network_location()));
            (
                is_silent,
                Reverse(*bytes),
                node.ip_address != self.client,
                levels,
            )
        });
        pipeline_of(
            nodes
                .iter()
                .take(MEMBERS)
                .map(|(node, _)| member(node))
                .collect(),
        )
    }
}

/// Omits the version, so that the client sends only GetBlock and ReadChunk.
fn member(node: &DatanodeDetailsProto) -> DatanodeDetailsProto {
    DatanodeDetailsProto {
        uuid: Some(node.uuid_text()),
        ip_address: node.ip_address.clone(),
        host_name: node.host_name.clone(),
        ports: node
            .ports
            .iter()
            .filter(|port| port.name == CLIENT_PORT)
            .cloned()
            .collect(),
        ..Default::default()
    }
}

/// The client caches members by the pipeline's id, so the id follows from their order and addresses.
fn pipeline_of(members: Vec<DatanodeDetailsProto>) -> Pipeline {
    let mut pipeline = Pipeline {
        members,
        state: Some(PipelineState::PipelineOpen.into()),
        r#type: Some(ReplicationType::StandAlone.into()),
        ..Default::default()
    };
    let id = Uuid::from_u128(digest(&prost::Message::encode_to_vec(&pipeline)));
    pipeline.id = PipelineId {
        id: Some(id.to_string()),
        uuid128: None,
    };
    pipeline
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::BlockSource;

    use super::*;

    #[test]
    fn the_holder_in_the_rack_of_the_client_comes_first_in_every_turn() {
        let node = |rack: &str| DatanodeDetailsProto {
            uuid: Some(rack.to_owned()),
            network_location: Some(rack.to_owned()),
            ..Default::default()
        };
        let pipeline = pipeline_of(["/a", "/b", "/c"].map(node).into());
        let mut hosts = Hosts::new(HashMap::from([(0, pipeline)]), IpAddr::from([10, 0, 0, 1]));
        assert!(hosts.spans_racks());
        hosts.client_rack = Some("/b".to_owned());
        let extents = [Extent {
            source: Some(Source::Block(BlockSource::default())),
            ..Default::default()
        }];
        for turn in 0..3 {
            assert_eq!(hosts.pipeline(&extents, turn).members[0].uuid(), "/b");
        }
    }
}
