//! The cluster's state, datanodes, pipelines and Recon's own tasks, in the form of Apache Ozone's Recon.

use std::collections::HashMap;

use ozone_model::Redundancy;
use ozone_proto::hdds::{DatanodeDetailsProto, Pipeline, PipelineState};
use ozone_proto::scm::StatusResponse;

use super::replies::cluster::{
    ClusterState, DatanodeInfo, DatanodePipeline, Datanodes, Disk, PipelineInfo, PipelineMember,
    Pipelines, StorageReport, TaskStatus,
};
use super::{ApiError, Call, Result};
use crate::cluster::{Datanode, Observation, Service, Storage};
use crate::namespace_copy::{Node, Total};

/// The lifecycle states of containers that exist.
const EXISTING: [&str; 6] = [
    "OPEN",
    "CLOSING",
    "QUASI_CLOSED",
    "CLOSED",
    "DELETING",
    "RECOVERING",
];
/// Ozone's tasks that read the OM's changes. One loop does the work of all.
const OM_TASKS: [&str; 6] = [
    "OmDeltaRequest",
    "NSSummaryTask",
    "ContainerKeyMapperTaskFSO",
    "ContainerKeyMapperTaskOBS",
    "FileSizeCountTask",
    "OmTableInsightTask",
];

pub(super) fn status(seen: &Observation) -> Result<&StatusResponse> {
    seen.status()
        .ok_or_else(|| ApiError::unavailable("no SCM leads: `ozone doctor` tells why"))
}

fn storage_report(storage: Storage) -> StorageReport {
    // No space is set aside for open containers.
    StorageReport {
        capacity: storage.capacity,
        used: storage.blocks,
        remaining: storage.free,
        committed: 0,
        reserved: storage.reserved,
    }
}

pub(super) async fn state(call: Call) -> Result<ClusterState> {
    let seen = call.seen();
    let status = status(&seen)?;
    let (volumes, buckets, usage, deleted, deleted_directories) = call
        .read(|view| {
            let deleted: i64 = view
                .totals(|bucket| Total::Deleted { bucket })?
                .iter()
                .map(|(_, sum)| sum.names)
                .sum();
            let directories = view.total(Total::DeletedDirectories)?.names;
            Ok((
                view.volumes()?.len(),
                view.buckets(&Node::Root)?.len(),
                view.usage(&Node::Root)?,
                deleted,
                directories,
            ))
        })
        .await?;
    let service_id = |key| call.app.config.get(key).filter(|id| !id.is_empty());
    Ok(ClusterState {
        pipelines: status.pipelines.len(),
        total_datanodes: status.datanodes.len(),
        healthy_datanodes: status
            .datanodes
            .iter()
            .filter(|node| node.health == "HEALTHY")
            .count(),
        storage_report: storage_report(seen.storage()),
        containers: EXISTING
            .map(|state| seen.container_count(state))
            .iter()
            .sum::<u64>(),
        missing_containers: seen.container_count("MISSING"),
        open_containers: seen.container_count("OPEN"),
        deleted_containers: seen.container_count("DELETED"),
        volumes,
        buckets,
        keys: usage.names - usage.directories,
        keys_pending_deletion: deleted,
        deleted_dirs: deleted_directories,
        scm_service_id: service_id("ozone.scm.service.ids").map(str::to_owned),
        om_service_id: service_id("ozone.om.service.ids").map(str::to_owned),
    })
}

fn leader_host(pipeline: &Pipeline) -> Option<&str> {
    let leader = pipeline
        .members
        .iter()
        .find(|member| member.uuid() == pipeline.leader_id())?;
    Some(&leader.host_name)
}

fn open_containers(seen: &Observation, pipeline: &Pipeline) -> u32 {
    seen.scm()
        .and_then(|scm| scm.open_containers.get(&pipeline.id.text()))
        .map_or(0, |count| *count)
}

fn datanode(seen: &Observation, pipelines: &[&Pipeline], node: Datanode<'_>) -> DatanodeInfo {
    let (details, report) = (
        node.0.datanode.clone().unwrap_or_default(),
        node.0.report.clone().unwrap_or_default(),
    );
    let own = pipelines.iter().copied();
    let pipeline = |pipeline: &Pipeline| DatanodePipeline {
        pipeline_id: pipeline.id.text(),
        replication_type: pipeline.r#type().as_str_name(),
        replication_factor: Redundancy::of_pipeline(pipeline).name(),
        leader_node: leader_host(pipeline).map(str::to_owned),
    };
    let disk = |disk: &ozone_proto::scm::StorageReport| Disk {
        location: disk.location.clone(),
        failure: (disk.failed || !disk.failure.is_empty()).then(|| disk.failure.clone()),
        stalled: report.stalled.contains(&disk.location),
        storage: Storage::of(std::iter::once(disk), 0),
    };
    DatanodeInfo {
        uuid: node.uuid().to_owned(),
        hostname: details.host_name,
        state: node.0.health.clone(),
        op_state: node.state().as_str_name(),
        last_heartbeat: seen.scms.at_ms.saturating_sub(node.0.silent_ms),
        storage_report: storage_report(Storage::of(node.0.storage.iter(), 0)),
        pipelines: own.clone().map(pipeline).collect(),
        containers: node.0.container_count,
        open_containers: own
            .clone()
            .map(|pipeline| open_containers(seen, pipeline))
            .sum::<u32>(),
        leader_count: own
            .filter(|pipeline| pipeline.leader_id() == node.uuid())
            .count(),
        version: report.server.map(|server| server.version),
        setup_time: report.started_ms,
        revision: report.revision,
        layout_version: report.layout_version,
        network_location: details.network_location,
        address: node.address(),
        silent: node.is_silent(),
        probe_failure: seen.probe_failure(node).map(str::to_owned),
        disks: node.0.storage.iter().map(disk).collect(),
    }
}

pub(super) async fn datanodes(call: Call) -> Result<Datanodes> {
    let seen = call.seen();
    let mut by_member = HashMap::<&str, Vec<&Pipeline>>::new();
    for pipeline in &status(&seen)?.pipelines {
        for member in &pipeline.members {
            by_member.entry(member.uuid()).or_default().push(pipeline);
        }
    }
    let describe = |node: Datanode<'_>| {
        datanode(
            &seen,
            by_member.get(node.uuid()).map_or(&[], Vec::as_slice),
            node,
        )
    };
    let all: Vec<_> = seen.datanodes().map(describe).collect();
    Ok(Datanodes {
        total_count: all.len(),
        datanodes: all,
    })
}

pub(super) async fn pipelines(call: Call) -> Result<Pipelines> {
    let seen = call.seen();
    let member = |member: &DatanodeDetailsProto| {
        let address = member.address(ozone_proto::address::CLIENT_PORT);
        PipelineMember {
            uuid: member.uuid().to_owned(),
            host_name: member.host_name.clone(),
            ip_address: member.ip_address.clone(),
            address,
        }
    };
    let pipeline = |pipeline: &Pipeline| PipelineInfo {
        pipeline_id: pipeline.id.text(),
        status: state_name(pipeline.state()),
        leader_node: leader_host(pipeline).map(str::to_owned),
        datanodes: pipeline.members.iter().map(member).collect(),
        duration: seen
            .scms
            .at_ms
            .saturating_sub(pipeline.creation_time_stamp()),
        replication_type: pipeline.r#type().as_str_name(),
        replication_factor: Redundancy::of_pipeline(pipeline).name(),
        containers: open_containers(&seen, pipeline),
    };
    let all: Vec<_> = status(&seen)?.pipelines.iter().map(pipeline).collect();
    Ok(Pipelines {
        total_count: all.len(),
        pipelines: all,
    })
}

fn state_name(state: PipelineState) -> &'static str {
    state.as_str_name().trim_start_matches("PIPELINE_")
}

pub(super) async fn task_status(call: Call) -> Result<Vec<TaskStatus>> {
    let (seen, copy) = (call.seen(), call.app.recon.copy_status());
    let task = |name: &str, (at_ms, number): (u64, u64), (is_running, has_failed): (bool, bool)| {
        TaskStatus {
            task_name: name.to_owned(),
            last_updated_timestamp: at_ms,
            last_updated_seq_number: number,
            is_current_task_running: u8::from(is_running),
            last_task_run_status: -i8::from(has_failed),
        }
    };
    let (position, has_failed) = (copy.next.position(), copy.error.is_some());
    let of_om = OM_TASKS.map(|name| {
        task(
            name,
            (copy.current_at_ms, position),
            (copy.is_comparing(), has_failed),
        )
    });
    let copy = task(
        "OmSnapshotRequest",
        (copy.copied_at_ms, position),
        (!copy.is_complete(), has_failed),
    );
    let of_scm = ["ContainerHealthTask", "PipelineSyncTask"].map(|name| {
        task(
            name,
            (seen.scms.at_ms, 0),
            (false, seen.leader(Service::Scm).is_none()),
        )
    });
    Ok(of_om.into_iter().chain([copy]).chain(of_scm).collect())
}

/// Returns whether the copy now has all changes that the OM has acknowledged.
pub(super) async fn synchronize(call: Call) -> Result<bool> {
    call.app.recon.catch_up().await;
    Ok(call.app.recon.copy_status().error.is_none())
}
