//! The status, and the report that Recon and `ozone doctor` read.

use std::collections::HashMap;
use std::sync::Arc;

use ozone_backup::Backups;
use ozone_common::clock::Clock;
use ozone_common::ids::DatanodeId;
use ozone_common::sampler::Sampler;
use ozone_proto::monitor::ReplicaReport;
use ozone_proto::scm::{DatanodeUsage, ScmReport, StatusResponse};
use ozone_raft::Directories;
use ozone_security::tls::Transport;

use super::{Catalog, DatanodeAdmin};
use crate::balancer::Balancer;
use crate::cluster::ClusterMap;
use crate::config::settings::{Settings, millis};
use crate::config::storage_dirs::Identity;
use crate::container::LifeCycleState;
use crate::container::id_map::IdSet;
use crate::container::replicas::Replicas;
use crate::epoch::Epochs;
use crate::log::Log;
use crate::node::{Health, Nodes};
use crate::replication::{Triage, health_of};
use crate::safemode::SafeMode;
use crate::state::machine::Store;

/// Describes this SCM and, on the leader, the cluster.
pub(crate) struct Reporter {
    identity: Arc<Identity>,
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    transport: Transport,
    backups: Arc<Backups>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    cluster: Arc<ClusterMap>,
    epochs: Arc<Epochs>,
    safemode: Arc<SafeMode>,
    triage: Arc<Triage>,
    balancer: Arc<Balancer>,
    catalog: Arc<Catalog>,
    datanodes: Arc<DatanodeAdmin>,
    directories: Directories,
    /// The parts of the report that visit all containers.
    scans: Sampler<ScmReport>,
}

impl Reporter {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        identity: &Arc<Identity>,
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        transport: &Transport,
        backups: &Arc<Backups>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        cluster: &Arc<ClusterMap>,
        epochs: &Arc<Epochs>,
        safemode: &Arc<SafeMode>,
        triage: &Arc<Triage>,
        balancer: &Arc<Balancer>,
        catalog: &Arc<Catalog>,
        datanodes: &Arc<DatanodeAdmin>,
        directories: Directories,
    ) -> Arc<Self> {
        Arc::new(Self {
            identity: identity.clone(),
            settings: settings.clone(),
            clock: clock.clone(),
            transport: transport.clone(),
            backups: backups.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            cluster: cluster.clone(),
            epochs: epochs.clone(),
            safemode: safemode.clone(),
            triage: triage.clone(),
            balancer: balancer.clone(),
            catalog: catalog.clone(),
            datanodes: datanodes.clone(),
            directories,
            scans: Sampler::default(),
        })
    }

    pub(crate) async fn status(&self) -> StatusResponse {
        let mut status = self.status_without_containers();
        let settled = self
            .triage
            .for_each_notable(IdSet::default(), |container| match container.state {
                LifeCycleState::Open => status.open_containers += 1,
                LifeCycleState::Closed | LifeCycleState::QuasiClosed => {
                    status.closed_containers += 1
                }
                _ => {}
            })
            .await;
        status.closed_containers += settled as u32;
        status
    }

    /// Returns the bytes by which the open containers of each datanode can still grow.
    fn committed_space(&self) -> HashMap<DatanodeId, u64> {
        let open: Vec<_> = {
            let model = self.store.model();
            let ids = model
                .pipelines()
                .flat_map(|it| model.open_containers(it.id));
            ids.filter_map(|id| model.container(id)).collect()
        };
        let mut committed = HashMap::<_, u64>::new();
        for container in &open {
            let room = self
                .settings
                .container_size
                .saturating_sub(self.replicas.used_bytes(container));
            for member in &container.members {
                let sum = committed.entry(*member).or_default();
                *sum = sum.saturating_add(room);
            }
        }
        committed
    }

    fn status_without_containers(&self) -> StatusResponse {
        let (pipelines, pending): (Vec<_>, _) = {
            let model = self.store.model();
            (model.pipelines().cloned().collect(), model.deleted().blocks)
        };
        let replication_stopped = self.store.model().services().replication_stopped;
        let committed = self.committed_space();
        let removed = self.cluster.removed_datanodes();
        let datanodes = self
            .nodes
            .status()
            .into_iter()
            .filter(|(id, node)| node.health != Health::Dead || !removed.contains(id))
            .map(|(id, node)| DatanodeUsage {
                datanode: Some(
                    self.cluster
                        .with_operational_state(id, node.details.as_ref().clone()),
                ),
                health: node.health.to_string(),
                storage: node.storage,
                machine: node.machine,
                silent_ms: millis(self.clock.monotonic().saturating_sub(node.last_heartbeat)),
                heard: node.heard,
                clock_offset_ms: node.clock_offset_ms,
                report: node.report,
                committed: committed.get(&id).copied().unwrap_or(0),
                container_count: u32::try_from(self.replicas.count_of(id)).unwrap_or(u32::MAX),
            });
        let epoch = self.store.model().epoch().number;
        let suspension = self
            .epochs
            .dispute()
            .or_else(|| self.store.model().suspension().cloned());
        let safe_mode_manual = self.store.model().safe_mode().entered;
        StatusResponse {
            leader: self.log.serving_term().is_some(),
            safe_mode: self.safemode.is_on(),
            safe_mode_manual,
            epoch,
            suspension,
            safe_mode_reason: self.safemode.reason().unwrap_or_default(),
            cluster_id: self.identity.cluster_id.clone(),
            datanodes: datanodes.collect(),
            pipelines: pipelines
                .iter()
                .map(|p| self.catalog.describe_pipeline(p))
                .collect(),
            pending_deleted_blocks: pending,
            open_containers: 0,
            closed_containers: 0,
            replication_stopped,
        }
    }

    /// `containers` is absent from a leader's report until a scan has ended.
    pub(crate) async fn report(self: &Arc<Self>) -> ScmReport {
        let member = self.log.group().report(&self.directories).await;
        let replica = Some(ReplicaReport {
            server: Some(self.transport.report(self.clock.wall_ms())),
            cluster_id: self.identity.cluster_id.clone(),
            backups: Some(self.backups.report()),
            rack: self.settings.rack.clone(),
            machine: self.settings.machine.clone(),
            ..member
        });
        if self.log.serving_term().is_none() {
            return ScmReport {
                replica,
                ..ScmReport::default()
            };
        }
        let scanned = self.scans.get(self.clone().scan()).await;
        let settings = super::settings::current(&self.settings, &self.store);
        let placement_limits = self.cluster.rules().to_wire();
        ScmReport {
            replica,
            placement_limits,
            status: Some(self.status_without_containers()),
            settings,
            balancer: Some(self.balancer.balancer_status()),
            dead_interval_ms: millis(self.settings.health_timeouts.dead),
            open_containers: self.open_containers_by_pipeline().collect(),
            ..scanned.unwrap_or_default()
        }
    }

    async fn scan(self: Arc<Self>) -> Option<ScmReport> {
        let min_replication = self.cluster.min_replication().nodes() as u32;
        Some(ScmReport {
            min_replication,
            containers: Some(self.catalog.container_report(health_of).await),
            drains: self.datanodes.all_drain_progress().await.datanodes,
            blocked: self
                .datanodes
                .blocked_drains()
                .await
                .iter()
                .map(DatanodeId::to_string)
                .collect(),
            ..ScmReport::default()
        })
    }

    fn open_containers_by_pipeline(&self) -> impl Iterator<Item = (String, u32)> {
        let model = self.store.model();
        let count = |id| u32::try_from(model.open_containers(id).count()).unwrap_or(u32::MAX);
        let counts = model
            .pipelines()
            .map(|pipeline| (pipeline.id.to_string(), count(pipeline.id)));
        counts.collect::<Vec<_>>().into_iter()
    }
}
