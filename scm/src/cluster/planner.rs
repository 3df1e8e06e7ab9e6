//! Plans Raft pipelines, for the coordinator and for administrators.

use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::ids::DatanodeId;
use ozone_common::rng::Rng;
use ozone_proto::space::Room;

use super::ClusterMap;
use crate::node::Nodes;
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
    nodes: Arc<Nodes>,
    cluster: Arc<ClusterMap>,
}

impl PipelinePlanner {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        rng: &Arc<dyn Rng>,
        store: &Arc<Store>,
        nodes: &Arc<Nodes>,
        cluster: &Arc<ClusterMap>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            rng: rng.clone(),
            store: store.clone(),
            nodes: nodes.clone(),
            cluster: cluster.clone(),
        })
    }

    /// Returns the datanodes that new pipelines may use.
    pub(crate) fn pipeline_candidates(&self, lags: impl Fn(DatanodeId) -> bool) -> Candidates {
        let views = self.cluster.node_views();
        let mut nodes = views.clone();
        let model = self.store.model();
        // `AddPipeline` accepts only datanodes whose registration is persisted.
        nodes.retain(|node| node.is_writable() && model.datanode(node.id).is_some());
        drop(model);
        nodes.sort_by_key(|node| std::cmp::Reverse(node.remaining));
        let ids = nodes.iter().map(|node| node.id);
        let silent = ids
            .clone()
            .filter(|id| self.cluster.is_silent(*id))
            .collect();
        Candidates::new(ids, |id| self.nodes.room(id) == Room::Ample && !lags(id))
            .with_silent(silent)
            .in_racks(views)
    }

    pub(crate) fn add_pipeline(&self, new: &NewPipeline) -> AddPipeline {
        AddPipeline {
            id: uuid_bytes(crate::pipeline::id::generate(&*self.rng, new.replication)),
            factor: new.replication.factor() as i32,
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
        let model = self.store.model();
        let alive = model
            .raft_pipelines()
            .map(AsRef::as_ref)
            .filter(|p: &&Pipeline| p.is_alive());
        plan(candidates, alive, limits)
            .into_iter()
            .map(|new| self.add_pipeline(&new))
            .collect()
    }
}
