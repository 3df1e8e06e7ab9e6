//! Containers, their health and their files.

use serde::Serialize;
use utoipa::ToSchema;

/// A container as SCM knows it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Container {
    #[serde(rename = "ContainerID")]
    pub(crate) container_id: i64,
    /// The references of files to its blocks.
    #[serde(rename = "NumberOfKeys")]
    pub(crate) number_of_keys: i64,
    pub(crate) state: &'static str,
    pub(crate) used_bytes: u64,
    pub(crate) expected_replica_count: i64,
    /// The copies or units that a read needs.
    pub(crate) min_replica_count: i64,
    pub(crate) actual_replica_count: Option<u32>,
    pub(crate) replicas: Vec<Replica>,
}

/// One page of all containers.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContainerPage {
    /// Of this page.
    pub(crate) total_count: usize,
    /// The parameter `prevKey` for the next page.
    pub(crate) prev_key: i64,
    pub(crate) containers: Vec<Container>,
}

/// Apache Ozone's envelope of a page.
#[derive(Serialize, ToSchema)]
pub(crate) struct Containers {
    pub(crate) data: ContainerPage,
}

/// A copy of a container.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replica {
    pub(crate) container_id: i64,
    pub(crate) datanode_uuid: String,
    pub(crate) datanode_host: String,
    /// `host:port` for clients.
    pub(crate) datanode_address: Option<String>,
    pub(crate) last_bcs_id: u64,
    /// The unit of a striped container, or 0.
    pub(crate) replica_index: u32,
    pub(crate) state: &'static str,
}

/// A container whose copies need attention.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UnhealthyContainer {
    #[serde(rename = "containerID")]
    pub(crate) container_id: i64,
    pub(crate) container_state: String,
    pub(crate) expected_replica_count: i64,
    /// The copies or units that a read needs.
    pub(crate) min_replica_count: i64,
    pub(crate) actual_replica_count: i64,
    pub(crate) replica_delta_count: i64,
    pub(crate) reason: String,
    pub(crate) keys: i64,
    #[serde(rename = "pipelineID")]
    pub(crate) pipeline_id: Option<String>,
    pub(crate) replicas: Vec<Replica>,
}

/// One page of the missing containers.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MissingContainers {
    /// Of this page.
    pub(crate) total_count: usize,
    pub(crate) containers: Vec<UnhealthyContainer>,
}

/// One page of the unhealthy containers, with the counts of the cluster.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UnhealthyContainers {
    pub(crate) missing_count: u64,
    pub(crate) under_replicated_count: u64,
    pub(crate) over_replicated_count: u64,
    pub(crate) mis_replicated_count: u64,
    /// The parameter `minContainerId` for the next page.
    pub(crate) last_key: Option<i64>,
    pub(crate) containers: Vec<UnhealthyContainer>,
}

/// A container that only the OM or only SCM uses.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mismatch {
    pub(crate) container_id: u64,
    pub(crate) number_of_keys: i64,
    pub(crate) pipelines: Vec<String>,
    /// `OM` or `SCM`.
    pub(crate) exists_at: &'static str,
}

/// One page of mismatches.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mismatches {
    /// The parameter `prevKey` for the next page.
    pub(crate) last_key: Option<u64>,
    pub(crate) container_discrepancy_info: Vec<Mismatch>,
}

/// The id of a block.
#[derive(Serialize, ToSchema)]
pub(crate) struct Block {
    #[serde(rename = "containerID")]
    pub(crate) container_id: u64,
    #[serde(rename = "localID")]
    pub(crate) local_id: u64,
}

/// The blocks of the only version of a key.
#[derive(Serialize, ToSchema)]
pub(crate) struct BlocksByVersion {
    #[serde(rename = "0")]
    pub(crate) first: Vec<Block>,
}

/// A file with blocks in a container.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ContainerKey {
    pub(crate) volume: String,
    pub(crate) bucket: String,
    pub(crate) key: String,
    pub(crate) complete_path: String,
    pub(crate) data_size: u64,
    pub(crate) versions: [u64; 1],
    pub(crate) blocks: BlocksByVersion,
    pub(crate) creation_time: u64,
    pub(crate) modification_time: u64,
}

/// One page of the files in a container.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContainerKeys {
    /// All references of files to the container.
    pub(crate) total_count: i64,
    /// The parameter `prevKey` for the next page.
    pub(crate) last_key: Option<String>,
    pub(crate) keys: Vec<ContainerKey>,
}
