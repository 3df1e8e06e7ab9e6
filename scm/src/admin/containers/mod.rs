//! Changes containers and pipelines for an administrator.

mod abandon;

use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::ids::PipelineId;
use ozone_model::Redundancy;
use ozone_proto::hdds::{self, EcReplicationConfig};
use ozone_proto::scm as wire;

use super::Catalog;
use crate::block::Allocator;
use crate::block::allocate::BlockRequest;
use crate::cluster::{ClusterMap, PipelinePlanner};
use crate::config::settings::Settings;
use crate::container::id_to_wire;
use crate::container::replicas::Replicas;
use crate::error::ScmError;
use crate::log::Log;
use crate::pipeline::PipelineState;
use crate::pipeline::create::Limits;
use crate::replication::ReplicaChanges;
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::state::ops::{
    ClosePipeline, Command, DeactivatePipeline, OpenPipeline, SetReplicationManager,
};
use crate::state::rows::{redundancy_from, uuid_bytes, uuid_from};
use crate::work::WorkQueue;

/// Maximum length of a container's owner, in bytes.
const MAX_OWNER: usize = 255;

fn replication(factor: i32, scheme: Option<&EcReplicationConfig>) -> Result<Redundancy, ScmError> {
    redundancy_from(factor, scheme).ok_or_else(|| ScmError::Unsupported {
        requested: format!("factor {factor}"),
    })
}

/// The changes of `ozone admin container`, `pipeline` and `replicationmanager`.
pub(crate) struct ContainerAdmin {
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    replicas: Arc<Replicas>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    planner: Arc<PipelinePlanner>,
    safemode: Arc<SafeMode>,
    changes: Arc<ReplicaChanges>,
    allocator: Arc<Allocator>,
    catalog: Arc<Catalog>,
}

impl ContainerAdmin {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        replicas: &Arc<Replicas>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        planner: &Arc<PipelinePlanner>,
        safemode: &Arc<SafeMode>,
        changes: &Arc<ReplicaChanges>,
        allocator: &Arc<Allocator>,
        catalog: &Arc<Catalog>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            replicas: replicas.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            planner: planner.clone(),
            safemode: safemode.clone(),
            changes: changes.clone(),
            allocator: allocator.clone(),
            catalog: catalog.clone(),
        })
    }

    pub(crate) async fn create_requested_container(
        &self,
        request: &wire::CreateContainerRequest,
    ) -> Result<wire::GetContainerResponse, ScmError> {
        if let Some(reason) = self.safemode.reason() {
            return Err(ScmError::SafeMode { reason });
        }
        if request.owner.len() > MAX_OWNER {
            return Err(ScmError::BadRequest(format!(
                "the owner has over {MAX_OWNER} bytes"
            )));
        }
        let replication = replication(request.factor, request.scheme.as_ref())?;
        if replication.scheme().is_some() {
            let (_, id) = self
                .allocator
                .add_pipeline_for(&BlockRequest::without_blocks(replication, &request.owner))
                .await?;
            return self.catalog.describe_container(id_to_wire(id));
        }
        let pipeline = self
            .store
            .open_pipelines(replication.into())
            .pop()
            .ok_or_else(|| {
                ScmError::Refused(format!(
                    "no {replication} pipeline is open: see `ozone admin pipeline list`"
                ))
            })?;
        let id = self
            .allocator
            .create_container(pipeline.id, &request.owner)
            .await?;
        self.catalog.describe_container(id_to_wire(id))
    }

    /// Creates a pipeline that the coordinator has not: within the limits, it creates all but the optional single ones.
    pub(crate) async fn create_pipeline(
        &self,
        request: &wire::CreatePipelineRequest,
    ) -> Result<hdds::Pipeline, ScmError> {
        let replication = replication(request.factor, request.scheme.as_ref())?;
        if replication.scheme().is_some() {
            if let Some(reason) = self.safemode.reason() {
                return Err(ScmError::SafeMode { reason });
            }
            let (pipeline, _) = self
                .allocator
                .add_pipeline_for(&BlockRequest::without_blocks(replication, "OZONE"))
                .await?;
            return Ok(self.catalog.describe_pipeline(&pipeline));
        }
        let mut possible = self
            .planner
            .plan_pipelines(
                &self
                    .planner
                    .pipeline_candidates(&self.planner.map(), |_| false)[0],
                Limits {
                    ones: true,
                    ..self.settings.pipelines
                },
            )
            .into_iter();
        let refusal = || {
            ScmError::Refused(format!(
                "Cannot create pipeline {replication}: all healthy datanodes have their maximum number of pipelines"
            ))
        };
        let add = possible
            .find(|add| add.factor == request.factor)
            .ok_or_else(refusal)?;
        let id = uuid_from(&add.id);
        self.log.propose(Command::AddPipeline(add)).await?;
        self.work_queue.request_pass();
        let pipeline = id.and_then(|id| self.store.model().pipeline(id).cloned());
        Ok(self
            .catalog
            .describe_pipeline(&*pipeline.ok_or_else(refusal)?))
    }

    pub(crate) async fn set_pipeline_state(
        &self,
        request: &wire::SetPipelineStateRequest,
    ) -> Result<wire::AdminDone, ScmError> {
        let name = &request.pipeline_id;
        let found = name
            .parse::<PipelineId>()
            .ok()
            .and_then(|id| self.store.model().pipeline(id).cloned());
        let pipeline =
            found.ok_or_else(|| ScmError::NotFound(format!("pipeline {name} does not exist")))?;
        let (id, at_ms) = (uuid_bytes(pipeline.id), self.clock.wall_ms());
        let command = match request.state() {
            PipelineState::PipelineClosed => Command::ClosePipeline(ClosePipeline { id, at_ms }),
            PipelineState::PipelineDormant => {
                Command::DeactivatePipeline(DeactivatePipeline { id })
            }
            PipelineState::PipelineOpen if pipeline.state != PipelineState::PipelineAllocated => {
                Command::OpenPipeline(OpenPipeline { id })
            }
            _ => {
                return Err(ScmError::Refused(format!(
                    "pipeline {name} opens once its members report it"
                )));
            }
        };
        self.log.propose(command).await?;
        let closing: Vec<_> = self.store.model().in_transition().collect();
        self.work_queue.mark(closing);
        self.work_queue.wait_for_pass().await;
        Ok(wire::AdminDone {})
    }

    pub(crate) async fn close_container(&self, id: i64) -> Result<(), ScmError> {
        let id = self.catalog.known_container(id)?.id;
        self.work_queue.request_close(id);
        self.work_queue.wait_for_pass().await;
        Ok(())
    }

    pub(crate) async fn set_replication_manager(
        &self,
        stopped: bool,
    ) -> Result<wire::AdminDone, ScmError> {
        let set = Command::SetReplicationManager(SetReplicationManager { stopped });
        self.log.propose(set).await?;
        tracing::warn!(
            stopped,
            "an administrator has started or stopped the replication manager"
        );
        self.work_queue.request_replication_sweep();
        Ok(wire::AdminDone {})
    }
}
