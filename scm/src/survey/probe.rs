//! Probes datanodes at their data ports, and waits for the heartbeats that follow.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_common::net::Net;
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::monitor::datanode_monitor_service_client::DatanodeMonitorServiceClient;
use ozone_proto::monitor::{ProbeRequest, ProbeResponse};
use ozone_rpc::channel::Channels;
use ozone_rpc::trust::describe;
use ozone_security::identity::Role;
use ozone_security::tls::Transport;
use tokio::time::{Instant, sleep, timeout};

use crate::lock::Mutex;
use crate::node::{CommandKey, Health, Nodes};
use crate::pipeline::Pipeline;

const CONCURRENT_PROBES: usize = 256;
/// For the reply, and again for the heartbeat.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a survey waits for a datanode's search for lost block files.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// How long a further survey may go on waiting for the same search, which on a large datanode outlasts one survey.
const SEARCH_REUSE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why SCM has no current report of a datanode.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeError {
    #[error("it sends no heartbeats")]
    Silent,
    #[error("the call from SCM to its data port fails: {0}")]
    Failed(String),
    #[error("it does not answer SCM at its data port: it is paused or cut off, or a disk hangs")]
    Timeout,
    #[error("it answers at its data port, but its report does not reach SCM")]
    Unreported,
}

/// A passed probe.
#[derive(Debug, Default)]
pub(super) struct Confirmation {
    /// The pipelines that the datanode does not follow.
    pub(super) lagging: Vec<PipelineId>,
    /// The replicas whose deletion SCM has commanded, possibly because of a replica that is lost by now.
    pub(super) deleting: HashSet<ContainerId>,
    /// Its search for lost block files has not ended, so any of its replicas may lack data.
    pub(super) is_searching: bool,
}

pub(super) type Probed = Result<Confirmation, ProbeError>;

/// Obtains current reports from datanodes.
pub(crate) struct Prober {
    clock: Arc<dyn Clock>,
    net: Arc<dyn Net>,
    transport: Transport,
    nodes: Arc<Nodes>,
    /// The number of each search that was still running at the end of a survey, and the time of that survey.
    unfinished_searches: Mutex<HashMap<DatanodeId, (u64, Instant)>>,
}

impl Prober {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        net: &Arc<dyn Net>,
        transport: &Transport,
        nodes: &Arc<Nodes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            net: net.clone(),
            transport: transport.clone(),
            nodes: nodes.clone(),
            unfinished_searches: Mutex::new(HashMap::new()),
        })
    }

    /// Probes `nodes`, each with those of the `pipelines` that it is a member of. Unless the caller `needs_search`, the outcome
    /// says nothing about lost block files.
    pub(super) async fn probe_all(
        &self,
        nodes: BTreeSet<DatanodeId>,
        pipelines: &[Arc<Pipeline>],
        needs_search: bool,
    ) -> Vec<(DatanodeId, Probed)> {
        let mut by_member: HashMap<DatanodeId, Vec<String>> = HashMap::new();
        for pipeline in pipelines {
            for member in &pipeline.members {
                by_member
                    .entry(*member)
                    .or_default()
                    .push(pipeline.id.to_string());
            }
        }
        let probes = stream::iter(nodes).map(|node| {
            let own = by_member.remove(&node).unwrap_or_default();
            async move { (node, self.probe(node, own, needs_search).await) }
        });
        let mut all: Vec<_> = probes.buffer_unordered(CONCURRENT_PROBES).collect().await;
        // Only now are all further deletions based on current reports.
        for (node, outcome) in &mut all {
            let Ok(confirmation) = outcome else { continue };
            for key in self.nodes.pending_commands(*node, self.clock.monotonic()) {
                if let CommandKey::DeleteContainer(id) = key {
                    confirmation.deleting.insert(id);
                }
            }
        }
        all
    }

    /// Makes `nodes` send a heartbeat now, which fetches their commands. Returns those that have not.
    pub(crate) async fn request_heartbeats(&self, nodes: &[DatanodeId]) -> Vec<DatanodeId> {
        let probes = self
            .probe_all(nodes.iter().copied().collect(), &[], false)
            .await;
        probes
            .into_iter()
            .filter_map(|(node, outcome)| outcome.is_err().then_some(node))
            .collect()
    }

    async fn probe(&self, node: DatanodeId, pipelines: Vec<String>, needs_search: bool) -> Probed {
        let details = self.nodes.details(node);
        let address = details
            .and_then(|it| it.address(CLIENT_PORT))
            .unwrap_or_default();
        if self
            .nodes
            .view(node)
            .is_none_or(|view| view.health != Health::Healthy)
        {
            return Err(ProbeError::Silent);
        }
        // A new connection, because an open one hides a certificate that has expired since.
        let channels =
            Channels::new(self.net.clone(), self.transport.client.clone()).to(Role::Datanode);
        let channel = channels
            .get(&address)
            .map_err(|error| ProbeError::Failed(error.to_string()))?;
        let mut client = DatanodeMonitorServiceClient::new(channel);
        let earlier = needs_search.then(|| self.unfinished_searches.lock().remove(&node));
        let earlier = earlier
            .flatten()
            .filter(|(_, at)| at.elapsed() < SEARCH_REUSE);
        let mut request = ProbeRequest {
            datanode_uuid: node.to_string(),
            pipelines,
            search: earlier.map_or(0, |(number, _)| number),
        };
        let deadline = Instant::now() + SEARCH_TIME;
        let response = loop {
            let response = match timeout(TIMEOUT, client.probe(request.clone())).await {
                Ok(Ok(response)) => response.into_inner(),
                Ok(Err(status)) => return Err(ProbeError::Failed(describe(&status))),
                Err(_) => return Err(ProbeError::Timeout),
            };
            // The datanode waits for the search before each reply, so this loop needs no pause.
            request.search = response.unfinished_search;
            if request.search == 0 || !needs_search || Instant::now() >= deadline {
                break response;
            }
        };
        let is_searching = needs_search && request.search != 0;
        if is_searching {
            let search = (request.search, Instant::now());
            self.unfinished_searches.lock().insert(node, search);
        }
        let reported = async {
            while !self.has_reported(node, &response) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(TIMEOUT, reported)
            .await
            .map_err(|_| ProbeError::Unreported)?;
        Ok(Confirmation {
            lagging: response
                .lagging_pipelines
                .iter()
                .filter_map(|id| id.parse().ok())
                .collect(),
            is_searching,
            ..Confirmation::default()
        })
    }

    /// Whether SCM has applied a heartbeat that the datanode collected after the probe.
    fn has_reported(&self, node: DatanodeId, probe: &ProbeResponse) -> bool {
        let Some(sequence) = self.nodes.report_sequence(node) else {
            return false;
        };
        let _applied = sequence.lock();
        self.nodes.last_report(node).is_some_and(|(report, _)| {
            report.started_ms == probe.started_ms
                && report.heartbeat_ticket >= probe.heartbeat_ticket
        })
    }
}
