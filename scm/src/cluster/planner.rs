//! Plans Raft pipelines, for the coordinator and for administrators.

use std::collections::HashSet;
use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::ids::DatanodeId;
use ozone_common::rng::Rng;
use ozone_model::DiskClass;
use ozone_placement::Map;

use super::ClusterMap;
use crate::pipeline::Pipeline;
use crate::pipeline::create::{Candidates, Limits, NewPipeline, plan};
use crate::state::machine::Store;
use crate::state::ops::AddPipeline;
use crate::state::rows::uuid_bytes;

/// Turns the current datanodes into commands that add pipelines. It proposes nothing.
pub(crate) struct PipelinePlanner {
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    store: Arc<Store>,
    cluster: Arc<ClusterMap>,
}

impl PipelinePlanner {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        rng: &Arc<dyn Rng>,
        store: &Arc<Store>,
        cluster: &Arc<ClusterMap>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            rng: rng.clone(),
            store: store.clone(),
            cluster: cluster.clone(),
        })
    }

    /// Returns the datanodes that new pipelines may use, for each class that needs pipelines. The first request for SSD
    /// creates a pipeline of that class, and others then follow.
    pub(crate) fn pipeline_candidates(
        &self,
        map: &Arc<Map>,
        lags: impl Fn(DatanodeId) -> bool,
    ) -> Vec<Candidates> {
        let mut nodes = self.cluster.node_views();
        let model = self.store.model();
        // `AddPipeline` accepts only datanodes whose registration is persisted.
        nodes.retain(|node| node.is_writable() && model.datanode(node.id).is_some());
        let uses_ssd = model.raft_pipelines().any(|it| it.class().is_ssd());
        drop(model);
        nodes.sort_by_key(|node| std::cmp::Reverse(node.remaining));
        let ids = Vec::from_iter(nodes.iter().map(|node| node.id));
        let silent =
            HashSet::from_iter(ids.iter().copied().filter(|id| self.cluster.is_silent(*id)));
        let classes = DiskClass::ALL
            .into_iter()
            .filter(|it| uses_ssd || !it.is_ssd());
        classes
            .map(|class| Candidates::new(map, class, ids.clone(), silent.clone(), &lags))
            .collect()
    }

    pub(crate) fn map(&self) -> Arc<Map> {
        self.cluster.map()
    }

    pub(crate) fn add_pipeline(&self, new: &NewPipeline) -> AddPipeline {
        AddPipeline {
            id: uuid_bytes(crate::pipeline::id::generate(&*self.rng, new.policy)),
            factor: new.policy.redundancy.factor() as i32,
            members: new.members.iter().map(|m| uuid_bytes(*m)).collect(),
            suggested_leader: uuid_bytes(new.leader),
            at_ms: self.clock.wall_ms(),
            ..AddPipeline::default()
        }
    }

    /// Returns the pipelines that `limits` allow in addition to the existing ones.
    pub(crate) fn plan_pipelines(
        &self,
        candidates: &Candidates,
        limits: Limits,
    ) -> Vec<AddPipeline> {
        let pipelines = self.alive_pipelines();
        plan(candidates, &pipelines, limits, &*self.rng)
            .iter()
            .map(|new| self.add_pipeline(new))
            .collect()
    }

    /// Returns the Raft pipelines that are not closed.
    pub(crate) fn alive_pipelines(&self) -> Vec<Arc<Pipeline>> {
        let model = self.store.model();
        model
            .raft_pipelines()
            .filter(|it| it.is_alive())
            .cloned()
            .collect()
    }
}
