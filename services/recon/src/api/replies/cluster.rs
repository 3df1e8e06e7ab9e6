//! The cluster's totals, datanodes, pipelines and Recon's tasks.

use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::Storage;

/// Space on datanodes.
#[derive(Serialize, ToSchema)]
pub(crate) struct StorageReport {
    pub(crate) capacity: u64,
    pub(crate) used: u64,
    pub(crate) remaining: u64,
    /// Always 0.
    pub(crate) committed: u64,
    pub(crate) reserved: u64,
}

/// The totals of the cluster.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterState {
    pub(crate) pipelines: usize,
    pub(crate) total_datanodes: usize,
    pub(crate) healthy_datanodes: usize,
    pub(crate) storage_report: StorageReport,
    pub(crate) containers: u64,
    pub(crate) missing_containers: u64,
    pub(crate) open_containers: u64,
    pub(crate) deleted_containers: u64,
    pub(crate) volumes: usize,
    pub(crate) buckets: usize,
    pub(crate) keys: i64,
    pub(crate) keys_pending_deletion: i64,
    pub(crate) deleted_dirs: i64,
    pub(crate) scm_service_id: Option<String>,
    pub(crate) om_service_id: Option<String>,
}

/// A pipeline of a datanode.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DatanodePipeline {
    #[serde(rename = "pipelineID")]
    pub(crate) pipeline_id: String,
    pub(crate) replication_type: &'static str,
    pub(crate) replication_factor: String,
    pub(crate) leader_node: Option<String>,
}

/// A disk of a datanode.
#[derive(Serialize, ToSchema)]
pub(crate) struct Disk {
    pub(crate) location: String,
    /// Null unless the disk has failed.
    pub(crate) failure: Option<String>,
    pub(crate) stalled: bool,
    pub(crate) storage: Storage,
}

/// A datanode as SCM knows it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DatanodeInfo {
    pub(crate) uuid: String,
    pub(crate) hostname: String,
    /// `HEALTHY`, `STALE` or `DEAD`.
    pub(crate) state: String,
    pub(crate) op_state: &'static str,
    pub(crate) last_heartbeat: u64,
    pub(crate) storage_report: StorageReport,
    pub(crate) pipelines: Vec<DatanodePipeline>,
    pub(crate) containers: u32,
    pub(crate) open_containers: u32,
    pub(crate) leader_count: usize,
    pub(crate) version: Option<String>,
    pub(crate) setup_time: u64,
    pub(crate) revision: String,
    pub(crate) layout_version: u32,
    pub(crate) network_location: Option<String>,
    /// For clients. Apache Ozone lacks this field, `silent`, `probeFailure` and `disks`.
    pub(crate) address: String,
    /// Whether a heartbeat is overdue.
    pub(crate) silent: bool,
    pub(crate) probe_failure: Option<String>,
    pub(crate) disks: Vec<Disk>,
}

/// All datanodes.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Datanodes {
    pub(crate) total_count: usize,
    pub(crate) datanodes: Vec<DatanodeInfo>,
}

/// A datanode of a pipeline.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PipelineMember {
    pub(crate) uuid: String,
    pub(crate) host_name: String,
    pub(crate) ip_address: String,
    pub(crate) address: Option<String>,
}

/// A pipeline as SCM knows it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PipelineInfo {
    pub(crate) pipeline_id: String,
    pub(crate) status: &'static str,
    pub(crate) leader_node: Option<String>,
    pub(crate) datanodes: Vec<PipelineMember>,
    /// Its age in ms.
    pub(crate) duration: u64,
    pub(crate) replication_type: &'static str,
    pub(crate) replication_factor: String,
    /// Only the open ones.
    pub(crate) containers: u32,
}

/// All pipelines.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pipelines {
    pub(crate) total_count: usize,
    pub(crate) pipelines: Vec<PipelineInfo>,
}

/// The state of a task of Recon, under Apache Ozone's name.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TaskStatus {
    pub(crate) task_name: String,
    pub(crate) last_updated_timestamp: u64,
    pub(crate) last_updated_seq_number: u64,
    /// 1 or 0.
    pub(crate) is_current_task_running: u8,
    /// -1 after a failure, otherwise 0.
    pub(crate) last_task_run_status: i8,
}
