//! Brings the rows of containers from earlier epochs into line with the reports of the datanodes.

use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, PipelineId};
use ozone_model::Redundancy;
use uuid::Uuid;

use crate::cluster::ClusterMap;
use crate::config::settings::Settings;
use crate::container::LifeCycleState;
use crate::container::replicas::{Replica, Replicas};
use crate::node::{Health, Nodes, OperationalState};
use crate::pipeline::id::replication_of;
use crate::state::machine::Store;
use crate::state::ops::{AdoptContainer, Command};
use crate::state::rows::uuid_bytes;
use crate::work::WorkQueue;

/// Finds the containers that lack a row or a holder, and the rows that lack a container.
pub(crate) struct Adoption {
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
}

impl Adoption {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            clock: clock.clone(),
            store: store.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
        })
    }

    /// Makes the coordinator visit every reported container that may need adoption.
    pub(crate) fn mark_adoptable(&self) {
        let epoch = ContainerId(self.store.model().epoch().number);
        if epoch.get() == 0 {
            return;
        }
        for node in self.nodes.views() {
            let held = self.replicas.containers_of(node.id);
            self.work_queue.mark(held.range(..epoch).copied());
        }
    }

    /// Returns the command that records the unknown replicas of a container from an earlier epoch, if there are any.
    pub(crate) fn command_for(&self, id: ContainerId) -> Option<Command> {
        let model = self.store.model();
        if !model.predates_epoch(id) {
            return None;
        }
        let (known, mut replicas) = (model.container(id), self.replicas.reported(id));
        let known = known.as_deref();
        let recorded = known.map(|row| row.pipeline).filter(|it| !it.0.is_nil());
        let pipeline = recorded.or_else(|| replicas.iter().find_map(|it| it.pipeline));
        replicas.retain(|it| pipeline.is_none_or(|pipeline| !it.is_foreign_to(pipeline)));
        let is_recorded = |it: &Replica| {
            known.is_some_and(|row| {
                row.members.contains(&it.node) || (!it.original && row.copies.contains(&it.node))
            })
        };
        if replicas.iter().all(is_recorded) {
            return None;
        }
        let holders = |original: bool| -> Vec<Vec<u8>> {
            let new = replicas
                .iter()
                .filter(|it| it.original == original && !is_recorded(it));
            new.map(|it| uuid_bytes(it.node)).collect()
        };
        // A container may have gained replicas since it was written.
        let is_replicated = replicas.len() >= Redundancy::THREE.nodes()
            || replicas.iter().filter(|it| it.original).count() > 1;
        let scheme = replicas.iter().find_map(|it| it.scheme);
        let replication = scheme
            .map(Redundancy::ErasureCoded)
            .or(is_replicated.then_some(Redundancy::THREE))
            .or_else(|| pipeline.and_then(replication_of))
            .or_else(|| known.map(|row| row.replication))
            .or_else(|| Some(model.pipeline(pipeline?)?.replication))
            .unwrap_or(self.settings.default_replication.staged());
        Some(Command::AdoptContainer(AdoptContainer {
            id: id.get(),
            pipeline: uuid_bytes(pipeline.unwrap_or(PipelineId(Uuid::nil()))),
            factor: replication.factor() as i32,
            scheme: replication.ec_config(),
            members: holders(true),
            copies: holders(false),
            blocks: replicas.iter().map(|it| it.blocks).max().unwrap_or(0),
            at_ms: self.clock.wall_ms(),
        }))
    }

    /// Returns the containers of earlier epochs that no datanode has, or is about to report. SCM may have deleted them
    /// in the time that it has lost.
    pub(crate) async fn vanished_containers(&self) -> Vec<u64> {
        let mut awaited = self.cluster.node_views();
        awaited.retain(|node| {
            node.health != Health::Dead
                && node.state != OperationalState::Decommissioned
                && !(node.registered && self.nodes.has_all_disks(node.id))
        });
        let (epoch, mut vanished) = (self.store.model().epoch().number, Vec::new());
        self.store
            .for_each_container(|container| {
                if container.id.get() < epoch
                    && container.state != LifeCycleState::Deleted
                    && self.replicas.reported(container.id).is_empty()
                    && !awaited.iter().any(|node| container.may_be_on(node.id))
                {
                    vanished.push(container.id.get());
                }
            })
            .await;
        vanished
    }
}
