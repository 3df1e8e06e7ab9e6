//! Fake datanodes that keep their state in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::scm_datanode_service_client::ScmDatanodeServiceClient;
use ozone_proto::scm::{
    Command, CommandStatus, ContainerReplica, HeartbeatRequest, HeartbeatResponse, PipelineAction,
    PipelineReport, RegisterRequest, RegisterResponse, ReplicaState, SecretKey, StorageReport,
};
use ozone_scm::{LAYOUT_VERSION, ScmServer};
use tonic::transport::Channel;
use uuid::Uuid;

use crate::support::server::{TIMEOUT, channel};

/// A datanode without disks.
pub(crate) struct FakeDatanode {
    pub(crate) uuid: Uuid,
    pub(crate) containers: BTreeMap<i64, ContainerReplica>,
    pub(crate) pipelines: BTreeMap<String, PipelineReport>,
    pub(crate) deleted: BTreeSet<(i64, i64)>,
    pub(crate) keys: Vec<SecretKey>,
    /// If set, commands are neither executed nor acknowledged.
    pub(crate) ignore_commands: bool,
    /// If set, copies of containers are reported as failed.
    pub(crate) fail_copies: bool,
    /// The number of trim commands that it defers before it completes one.
    pub(crate) deferrals: usize,
    /// If set, pipelines have no quorum, so replicas become quasi-closed.
    pub(crate) no_quorum: bool,
    /// Containers that each heartbeat requests to close.
    pub(crate) to_close: Vec<i64>,
    /// The disks that each heartbeat reports.
    pub(crate) disks: Vec<StorageReport>,
    /// All received commands.
    pub(crate) received: Vec<Body>,
    pub(crate) sent: u64,
    incarnation: u64,
    cluster: (String, i64),
    keys_version: u64,
    command_status: Vec<CommandStatus>,
    actions: Vec<PipelineAction>,
    client: ScmDatanodeServiceClient<Channel>,
}

impl FakeDatanode {
    pub(crate) async fn new(server: &ScmServer, n: u128) -> Self {
        Self::over(channel(server.addresses().datanode).await, n)
    }

    pub(crate) fn over(channel: Channel, n: u128) -> Self {
        Self {
            uuid: Uuid::from_u128(n),
            containers: BTreeMap::new(),
            pipelines: BTreeMap::new(),
            deleted: BTreeSet::new(),
            keys: Vec::new(),
            ignore_commands: false,
            fail_copies: false,
            deferrals: 0,
            no_quorum: false,
            to_close: Vec::new(),
            disks: Vec::new(),
            received: Vec::new(),
            sent: 0,
            incarnation: 1,
            cluster: (String::new(), 0),
            keys_version: 0,
            command_status: Vec::new(),
            actions: Vec::new(),
            client: ScmDatanodeServiceClient::new(channel),
        }
    }

    /// Registers with a restarted SCM.
    pub(crate) async fn reconnect(&mut self, server: &ScmServer) {
        self.client = ScmDatanodeServiceClient::new(channel(server.addresses().datanode).await);
        self.command_status.clear();
        self.register().await;
    }

    pub(crate) fn registration(&self) -> RegisterRequest {
        RegisterRequest {
            machine: String::new(),
            datanode: Some(DatanodeDetailsProto {
                uuid: Some(self.uuid.to_string()),
                ip_address: "127.0.0.1".to_owned(),
                host_name: "localhost".to_owned(),
                ..DatanodeDetailsProto::default()
            }),
            cluster_id: self.cluster.0.clone(),
            c_time: self.cluster.1,
            layout_version: LAYOUT_VERSION,
            max_layout_version: LAYOUT_VERSION,
            storage: vec![StorageReport {
                storage_uuid: self.uuid.to_string(),
                capacity: 10 << 30,
                remaining: 10 << 30,
                ..StorageReport::default()
            }],
            containers: self.containers.values().cloned().collect(),
            pipelines: self.pipelines.values().cloned().collect(),
            incarnation: self.incarnation,
            sequence: self.sent + 1,
            witnessed: None,
        }
    }

    pub(crate) async fn send(&self, request: RegisterRequest) -> RegisterResponse {
        self.try_send(request).await.unwrap()
    }

    pub(crate) async fn try_send(
        &self,
        request: RegisterRequest,
    ) -> Result<RegisterResponse, tonic::Status> {
        self.client
            .clone()
            .register(request)
            .await
            .map(tonic::Response::into_inner)
    }

    pub(crate) async fn register(&mut self) -> RegisterResponse {
        let response = self.send(self.registration()).await;
        self.sent += 1;
        assert!(response.accepted, "{}", response.error);
        self.cluster = (response.cluster_id.clone(), response.c_time);
        self.keys = response.secret_keys.clone();
        response
    }

    /// Sends a heartbeat and executes the commands in the response.
    pub(crate) async fn heartbeat(&mut self) -> HeartbeatResponse {
        self.sent += 1;
        self.heartbeat_numbered(self.sent).await
    }

    /// Like [`Self::heartbeat`], with the given sequence number.
    pub(crate) async fn heartbeat_numbered(&mut self, number: u64) -> HeartbeatResponse {
        let request = HeartbeatRequest {
            report: None,
            datanode_uuid: self.uuid.to_string(),
            cluster_id: self.cluster.0.clone(),
            storage: self.disks.clone(),
            full_report: true,
            containers: self.containers.values().cloned().collect(),
            pipelines: self.pipelines.values().cloned().collect(),
            command_status: std::mem::take(&mut self.command_status),
            pipeline_actions: std::mem::take(&mut self.actions),
            close_containers: self.to_close.clone(),
            known_secret_keys_version: self.keys_version,
            incarnation: self.incarnation,
            sequence: number,
            witnessed: None,
        };
        let response = self.client.heartbeat(request).await.unwrap().into_inner();
        assert!(
            !response.reregister,
            "unexpected reregister for {}",
            self.uuid
        );
        if response.secret_keys_version != self.keys_version {
            self.keys_version = response.secret_keys_version;
            self.keys = response.secret_keys.clone();
        }
        for command in response.commands.clone() {
            self.execute(command);
        }
        response
    }

    pub(crate) fn request_close(&mut self, pipeline: &str) {
        self.actions.push(PipelineAction {
            pipeline_id: pipeline.to_owned(),
            reason: "log disk failed".to_owned(),
            can_wait: false,
        });
    }

    /// Simulates a client that writes blocks to a container.
    pub(crate) fn write(&mut self, container: i64, blocks: u64, used_bytes: u64) {
        self.containers.insert(
            container,
            ContainerReplica {
                container_id: container,
                state: ReplicaState::ReplicaOpen as i32,
                used_bytes,
                block_count: blocks,
                bcsid: blocks,
                ..ContainerReplica::default()
            },
        );
    }

    fn execute(&mut self, command: Command) {
        let body = command.body.unwrap();
        self.received.push(body.clone());
        if self.ignore_commands {
            return;
        }
        let mut done = CommandStatus {
            id: command.id,
            success: !(self.fail_copies && matches!(body, Body::ReplicateContainer(_))),
            ..CommandStatus::default()
        };
        match body {
            Body::CreatePipeline(create) => {
                let pipeline = create.pipeline.unwrap();
                let leader = pipeline.members[0].uuid.clone().unwrap();
                let places = pipeline.member_addresses();
                let id = pipeline.id.id.unwrap();
                let report = PipelineReport {
                    pipeline_id: id.clone(),
                    is_leader: leader == self.uuid.to_string(),
                    has_leader: true,
                    leader_uuid: leader,
                    member_addresses: places,
                    log_full: false,
                };
                self.pipelines.insert(id, report);
            }
            Body::ClosePipeline(close) => {
                self.pipelines.remove(&close.pipeline_id);
            }
            Body::CloseContainer(close) => {
                let led = self.pipelines.contains_key(&close.pipeline_id) && !self.no_quorum;
                if let Some(replica) = self.containers.get_mut(&close.container_id) {
                    replica.state = match close.force || led {
                        true => ReplicaState::ReplicaClosed as i32,
                        false => ReplicaState::ReplicaQuasiClosed as i32,
                    };
                }
            }
            Body::DeleteBlocks(delete) => {
                for tx in delete.transactions {
                    let blocks = tx.local_ids.iter().map(|local| (tx.container_id, *local));
                    self.deleted.extend(blocks);
                    done.deleted_transactions.push(tx.tx_id);
                }
            }
            Body::TrimBlocks(trim) if self.deferrals > 0 => {
                self.deferrals -= 1;
                done.deferred_transactions
                    .extend(trim.transactions.iter().map(|it| it.tx_id));
            }
            Body::TrimBlocks(trim) => {
                done.deleted_transactions
                    .extend(trim.transactions.iter().map(|it| it.tx_id));
            }
            Body::DeleteContainer(delete) => {
                self.containers.remove(&delete.container_id);
            }
            // The test makes the copy, because a fake datanode does not know its peers.
            Body::ReplicateContainer(_)
            | Body::ReconcileContainer(_)
            | Body::DrainDisk(_)
            | Body::ReconstructUnit(_) => {}
            Body::CreateUnit(_) => panic!("a fake datanode stores no units"),
        }
        self.command_status.push(done);
    }
}

/// Sends heartbeats from all datanodes until `attempt` returns a value.
pub(crate) async fn heartbeat_until<T, F: Future<Output = Option<T>>>(
    what: &str,
    datanodes: &mut [FakeDatanode],
    mut attempt: impl FnMut() -> F,
) -> T {
    let found = async {
        loop {
            for datanode in datanodes.iter_mut() {
                datanode.heartbeat().await;
            }
            if let Some(found) = attempt().await {
                return found;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, found)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}

/// Counts the datanodes that hold the container.
pub(crate) fn holders(datanodes: &[FakeDatanode], container: i64) -> usize {
    let held = |datanode: &&FakeDatanode| datanode.containers.contains_key(&container);
    datanodes.iter().filter(held).count()
}
