//! Simulated datanodes. Each has its own connection, and reports as a real one does. A copy takes no time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::monitor::DatanodeReport;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::scm_datanode_service_client::ScmDatanodeServiceClient;
use ozone_proto::scm::{
    Command, CommandStatus, ContainerReplica, HeartbeatRequest, PipelineReport, RegisterRequest,
    ReplicaState, StorageReport,
};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

const DISKS: usize = 16;
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const FULL_REPORT_INTERVAL: Duration = Duration::from_secs(3600);

pub(crate) fn full_replica() -> ContainerReplica {
    ContainerReplica {
        state: ReplicaState::ReplicaClosed.into(),
        used_bytes: 5 << 30,
        block_count: 5_000,
        bcsid: 100_000,
        delete_transaction_id: 50_000_000,
        original: true,
        ..ContainerReplica::default()
    }
}

pub(crate) fn replica((container_id, pipeline): (i64, PipelineId)) -> ContainerReplica {
    ContainerReplica {
        container_id,
        pipeline_id: pipeline.to_string(),
        ..full_replica()
    }
}

fn uuid(n: usize) -> String {
    format!("00000000-0000-4000-8000-{n:012x}")
}

pub(crate) fn number(id: DatanodeId) -> usize {
    id.0.as_u128() as u32 as usize
}

#[derive(Default)]
pub(crate) struct Datanode {
    /// The closed containers, in id order.
    pub(crate) closed: Vec<(i64, PipelineId)>,
    /// The containers that were open at the start. They grow until SCM closes them.
    pub(crate) written: Vec<ContainerReplica>,
    /// The containers of its copy commands, in order.
    pub(crate) orders: Vec<i64>,
    pub(crate) is_dead: bool,
    pub(crate) changed: Vec<ContainerReplica>,
    pub(crate) pipelines: BTreeMap<String, PipelineReport>,
    statuses: Vec<CommandStatus>,
}

impl Datanode {
    fn report(&mut self, is_full: bool, commit: u64) -> Vec<ContainerReplica> {
        for open in self
            .written
            .iter_mut()
            .filter(|it| it.state() == ReplicaState::ReplicaOpen)
        {
            (open.bcsid, open.used_bytes) = (commit, commit);
        }
        let mut report = std::mem::take(&mut self.changed);
        report.extend(self.written.iter().cloned());
        if is_full {
            report.extend(self.closed.iter().copied().map(replica));
        }
        report
    }
}

pub(crate) struct Fleet {
    nodes: Vec<(Mutex<Datanode>, Notify)>,
    interval: Duration,
    started: Instant,
}

#[derive(Default)]
struct Session {
    /// The id and creation time.
    cluster: (String, i64),
    is_registered: bool,
    sequence: u64,
    keys_version: u64,
    full_report_at: Option<Instant>,
}

impl Fleet {
    pub(crate) fn start(scm: &str, size: usize, interval: Duration) -> Arc<Self> {
        let nodes = (0..size).map(|_| Default::default()).collect();
        let fleet = Arc::new(Self {
            nodes,
            interval,
            started: Instant::now(),
        });
        let endpoint = Channel::from_shared(format!("http://{scm}"))
            .unwrap()
            .timeout(RPC_TIMEOUT);
        for n in 0..size {
            tokio::spawn(fleet.clone().run(n, endpoint.connect_lazy()));
        }
        fleet
    }

    pub(crate) fn node(&self, n: usize) -> MutexGuard<'_, Datanode> {
        self.nodes[n].0.lock().unwrap()
    }

    /// Returns the orders of each datanode that has had any.
    pub(crate) fn orders(&self) -> Vec<Vec<i64>> {
        let all = (0..self.nodes.len()).map(|n| self.node(n).orders.clone());
        all.filter(|it| !it.is_empty()).collect()
    }

    /// Spreads the datanodes evenly over a period.
    fn phase(&self, n: usize, period: Duration) -> Duration {
        period * (n + 1) as u32 / self.nodes.len() as u32
    }

    async fn run(self: Arc<Self>, n: usize, channel: Channel) {
        let (mut session, mut pause) = (Session::default(), self.phase(n, self.interval));
        loop {
            sleep(MIN_INTERVAL).await;
            let _ = timeout(
                pause.saturating_sub(MIN_INTERVAL),
                self.nodes[n].1.notified(),
            )
            .await;
            if self.node(n).is_dead {
                return;
            }
            pause = self
                .exchange(n, &mut session, &channel)
                .await
                .unwrap_or(RETRY_DELAY);
        }
    }

    /// Registers if needed, and sends a heartbeat. Returns the time until the next.
    async fn exchange(
        &self,
        n: usize,
        session: &mut Session,
        channel: &Channel,
    ) -> Option<Duration> {
        let mut client = ScmDatanodeServiceClient::new(channel.clone());
        let commit = self.started.elapsed().as_secs() + 1;
        let pipelines: Vec<_> = self.node(n).pipelines.values().cloned().collect();
        session.sequence += 2;
        if !session.is_registered {
            let request = RegisterRequest {
                datanode: Some(DatanodeDetailsProto {
                    uuid: Some(uuid(n)),
                    ip_address: "127.0.0.1".to_owned(),
                    host_name: format!("datanode-{n}"),
                    ..DatanodeDetailsProto::default()
                }),
                cluster_id: session.cluster.0.clone(),
                c_time: session.cluster.1,
                layout_version: ozone_scm::LAYOUT_VERSION,
                max_layout_version: u32::MAX,
                storage: disks(n),
                containers: self.node(n).report(true, commit),
                pipelines: pipelines.clone(),
                incarnation: 1,
                sequence: session.sequence - 1,
                ..RegisterRequest::default()
            };
            let response = client.register(request).await.ok()?.into_inner();
            assert!(response.accepted, "{}", response.error);
            session.cluster = (response.cluster_id, response.c_time);
            session.is_registered = true;
        }
        let full_report = session.full_report_at.is_none_or(|at| at <= Instant::now());
        let command_status = std::mem::take(&mut self.node(n).statuses);
        let changed = self.node(n).changed.clone();
        let request = HeartbeatRequest {
            datanode_uuid: uuid(n),
            cluster_id: session.cluster.0.clone(),
            storage: disks(n),
            full_report,
            containers: self.node(n).report(full_report, commit),
            pipelines,
            command_status,
            known_secret_keys_version: session.keys_version,
            report: Some(DatanodeReport::default()),
            incarnation: 1,
            sequence: session.sequence,
            ..HeartbeatRequest::default()
        };
        let response = client.heartbeat(request).await;
        let response = response
            .inspect_err(|_| self.node(n).changed.extend(changed))
            .ok()?
            .into_inner();
        if full_report {
            let first = session
                .full_report_at
                .is_none()
                .then(|| self.phase(n, FULL_REPORT_INTERVAL));
            session.full_report_at = Some(Instant::now() + first.unwrap_or(FULL_REPORT_INTERVAL));
        }
        session.keys_version = response.secret_keys_version;
        session.is_registered = !response.reregister;
        for command in response.commands {
            self.execute(n, command);
        }
        Some(match response.next_heartbeat_ms {
            _ if response.reregister => Duration::ZERO,
            0 => self.interval,
            ms => self.interval.min(Duration::from_millis(ms)),
        })
    }

    fn execute(&self, n: usize, command: Command) {
        let mut node = self.node(n);
        node.statuses.push(CommandStatus {
            id: command.id,
            success: true,
            ..CommandStatus::default()
        });
        self.nodes[n].1.notify_one();
        match command.body.unwrap() {
            Body::CreatePipeline(create) => {
                let pipeline = create.pipeline.unwrap();
                let leader = pipeline.members[0].uuid();
                let report = PipelineReport {
                    pipeline_id: pipeline.id.id().to_owned(),
                    is_leader: leader == uuid(n),
                    has_leader: true,
                    leader_uuid: leader.to_owned(),
                    member_addresses: pipeline.member_addresses(),
                    log_full: false,
                };
                node.pipelines.insert(report.pipeline_id.clone(), report);
            }
            Body::ClosePipeline(close) => drop(node.pipelines.remove(&close.pipeline_id)),
            Body::CloseContainer(close) => {
                if let Some(at) = node
                    .written
                    .iter()
                    .position(|it| it.container_id == close.container_id)
                {
                    let pipeline = node.written.remove(at).pipeline_id.parse().unwrap();
                    drop(node);
                    self.add(n, (close.container_id, pipeline));
                }
            }
            Body::ReplicateContainer(copy) => {
                node.orders.push(copy.container_id);
                let container = node.closed[node
                    .closed
                    .binary_search_by_key(&copy.container_id, |it| it.0)
                    .unwrap()];
                drop(node);
                self.add(
                    number(copy.target.unwrap().uuid().parse().unwrap()),
                    container,
                );
            }
            Body::DeleteContainer(delete) => {
                node.closed.retain(|it| it.0 != delete.container_id);
                node.changed.push(ContainerReplica {
                    container_id: delete.container_id,
                    state: ReplicaState::ReplicaDeleted.into(),
                    ..ContainerReplica::default()
                });
            }
            _ => {}
        }
    }

    fn add(&self, n: usize, container: (i64, PipelineId)) {
        let mut node = self.node(n);
        if let Err(at) = node.closed.binary_search(&container) {
            node.closed.insert(at, container);
        }
        node.changed.push(replica(container));
        self.nodes[n].1.notify_one();
    }
}

fn disks(n: usize) -> Vec<StorageReport> {
    let disk = |disk| StorageReport {
        storage_uuid: format!("{}-{disk}", uuid(n)),
        location: format!("/data/{disk}"),
        filesystem: format!("{n}-{disk}"),
        capacity: 16 << 40,
        used: 12 << 40,
        remaining: 4 << 40,
        ..StorageReport::default()
    };
    (0..DISKS).map(disk).collect()
}
