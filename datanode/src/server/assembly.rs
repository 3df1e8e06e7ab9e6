//! Builds the components from the bottom up, and starts their tasks.

use std::sync::Arc;

use ozone_blockio::{BlockConfig, Datanodes};
use ozone_common::clock::Clock;
use ozone_common::machine::Machine;
use ozone_common::supervisor;
use ozone_common::worker::Workers;
use ozone_kv::BlockCache;
use ozone_proto::monitor::datanode_monitor_service_server::DatanodeMonitorServiceServer;
use ozone_proto::scm::datanode_peer_service_server::DatanodePeerServiceServer;
use ozone_raft::{ChannelConnect, HostConfig, RaftHost};
use ozone_rpc::channel::Channels;
use ozone_rpc::server::ServerHandle;
use ozone_security::guard::Guard;
use ozone_security::identity::{Role, client_name};
use ozone_security::tls::Transport;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use uuid::Uuid;

use super::{Listeners, blocking};
use crate::error::StartError;
use crate::heartbeat::{Executor, HeartbeatParts, Reporter, Witness};
use crate::join::{DataDirs, Join};
use crate::ops::Dispatcher;
use crate::ops::memory::Memory;
use crate::options::{DatanodeOptions, Settings};
use crate::peer::Peers;
use crate::pipeline::{Pipelines, RowExpiry};
use crate::replication::{Reconstructor, RepairBandwidth, Repairer, Replicator};
use crate::service::{ClientService, PeerService, ProbeService, ShortCircuitService};
use crate::storage::{PipelineStore, Storage};
use crate::tokens::Tokens;
use crate::trigger::Trigger;
use crate::volume::{Owner, VolumeOpener, VolumeSet};
use crate::workers::{DiskBalancer, FootprintMeter, Part, Prober, Scanner, Sweeper, VolumeMonitor};

/// The database of the pipelines, in the directory of the datanode's identity.
const PIPELINE_DB: &str = "pipelines.db";

/// Roles that may send container commands: clients, datanodes that forward chunks, and OMs that pack inline data into
/// blocks.
const BLOCK_CALLERS: &[Role] = &[
    Role::Client,
    Role::Token,
    Role::Mount,
    Role::Gateway,
    Role::Recon,
    Role::Datanode,
    Role::Om,
];

/// The components that several others use. It exists only during startup, and no component sees it.
pub(super) struct Assembly<'a> {
    options: &'a DatanodeOptions,
    settings: &'a Settings,
    transport: &'a Transport,
    workers: Arc<Workers>,
    pub(super) storage: Arc<Storage>,
    pub(super) pipelines: Arc<Pipelines>,
    tokens: Arc<Tokens>,
    peers: Arc<Peers>,
    bandwidth: Arc<RepairBandwidth>,
    replicator: Arc<Replicator>,
    repairer: Repairer,
    reporter: Arc<Reporter>,
    heartbeat: Trigger,
    clock: Arc<dyn Clock>,
    /// Cancelled at shutdown, before the workers stop.
    pub(super) shutdown: CancellationToken,
}

fn channels(options: &DatanodeOptions, transport: &Transport, to: Role) -> Channels {
    Channels::new(options.net.clone(), transport.client.clone()).to(to)
}

impl<'a> Assembly<'a> {
    pub(super) async fn new(
        options: &'a DatanodeOptions,
        settings: &'a Settings,
        transport: &'a Transport,
        workers: Arc<Workers>,
        cache: BlockCache,
        uuid: Uuid,
    ) -> Result<Self, StartError> {
        let (clock, heartbeat) = (options.clock.clone(), Trigger::default());
        let shutdown = workers.shutdown_token().child_token();
        let path = settings.id_dir.join(PIPELINE_DB);
        let store = blocking(move || PipelineStore::open(&path, &cache)).await?;
        let storage = Arc::new(Storage::new(
            uuid,
            settings.container_size,
            store,
            clock.clone(),
        ));
        let tokens = Arc::new(Tokens::new(clock.clone(), transport.clone()));
        let peers = Arc::new(Peers::new(
            Arc::new(channels(options, transport, Role::Datanode)),
            clock.clone(),
            tokens.clone(),
            uuid.to_string(),
        ));
        let host = RaftHost::new(HostConfig {
            node_id: uuid,
            connect: ChannelConnect::new(
                options.net.clone(),
                transport.client.clone(),
                Role::Datanode,
            ),
        })?;
        let pipelines = Arc::new(Pipelines::new(
            host,
            storage.clone(),
            heartbeat.clone(),
            options,
            settings,
            shutdown.clone(),
        ));
        let bandwidth = Arc::new(RepairBandwidth::new(settings.repair_bandwidth));
        let replicator = Arc::new(Replicator::new(
            storage.clone(),
            peers.clone(),
            tokens.clone(),
            bandwidth.clone(),
        ));
        let repairer = Repairer::new(
            storage.clone(),
            pipelines.clone(),
            peers.clone(),
            bandwidth.clone(),
            clock.clone(),
        );
        let reporter = Arc::new(Reporter::new(
            storage.clone(),
            heartbeat.clone(),
            transport.clone(),
            clock.clone(),
            settings.heartbeat,
            options.revision,
        ));
        Ok(Self {
            options,
            settings,
            transport,
            workers,
            storage,
            pipelines,
            tokens,
            peers,
            bandwidth,
            replicator,
            repairer,
            reporter,
            heartbeat,
            clock,
            shutdown,
        })
    }

    /// Returns a [`Join`] that starts the workers of each data directory.
    pub(super) fn build_join(&self, dirs: Arc<DataDirs>, opener: Arc<VolumeOpener>) -> Arc<Join> {
        let (storage, pipelines) = (self.storage.clone(), self.pipelines.clone());
        let (heartbeat, clock) = (self.heartbeat.clone(), self.clock.clone());
        let (scan, workers) = (self.settings.scan, self.workers.clone());
        let on_joined = move |owner: &Owner| {
            for slot in storage.volumes().into_iter().flat_map(VolumeSet::slots) {
                workers.spawn(VolumeMonitor::new(
                    storage.clone(),
                    pipelines.clone(),
                    heartbeat.clone(),
                    clock.clone(),
                    slot.clone(),
                    opener.clone(),
                    owner.clone(),
                ));
                let part = Part::Volume(slot.clone());
                workers.spawn(FootprintMeter::new(part, storage.clone(), clock.clone()));
                if let Some(scan) = scan {
                    workers.spawn(Scanner::new(
                        storage.clone(),
                        clock.clone(),
                        slot.clone(),
                        scan,
                    ));
                }
            }
        };
        Arc::new(Join::new(
            dirs,
            self.storage.clone(),
            self.pipelines.clone(),
            Box::new(on_joined),
        ))
    }

    /// Starts the workers that belong to no single data directory.
    pub(super) fn start_workers(&self) {
        let (workers, settings) = (&self.workers, self.settings);
        self.start_repairer();
        workers.spawn(Prober::new(self.pipelines.clone(), self.peers.clone()));
        workers.spawn(RowExpiry::new(self.pipelines.clone()));
        if settings.data_dirs.len() > 1 {
            workers.spawn(DiskBalancer::new(
                self.storage.clone(),
                self.pipelines.clone(),
                self.replicator.clone(),
                self.clock.clone(),
                settings.balance,
            ));
        }
        workers.spawn(Sweeper::new(self.storage.clone(), self.clock.clone()));
        let logs = vec![
            settings.log_dir.clone(),
            settings.id_dir.join(PIPELINE_DB),
            settings.security_dir.clone(),
        ];
        workers.spawn(FootprintMeter::new(
            Part::Logs(self.options.disk.clone(), logs),
            self.storage.clone(),
            self.clock.clone(),
        ));
    }

    fn start_repairer(&self) {
        let mut requests = self.storage.watch_repairs();
        self.workers.spawn(self.repairer.clone());
        let (workers, shutdown) = (Arc::downgrade(&self.workers), self.shutdown.clone());
        supervisor::spawn("repair requests", async move {
            while let Some(Ok(())) = shutdown.run_until_cancelled(requests.changed()).await
                && let Some(workers) = workers.upgrade()
            {
                workers.wake(Repairer::NAME);
            }
        });
    }

    fn build_dispatcher(&self) -> Arc<Dispatcher> {
        let connect = |role| channels(self.options, self.transport, role);
        let config = BlockConfig {
            rack: self.settings.reader_rack.clone(),
            ..BlockConfig::default()
        };
        Arc::new(Dispatcher::new(
            self.storage.clone(),
            self.pipelines.clone(),
            self.peers.clone(),
            self.tokens.clone(),
            self.clock.clone(),
            Datanodes::new(config, Arc::new(connect(Role::Datanode))),
            connect(Role::Om),
        ))
    }

    /// Starts the gRPC servers for clients and for peers.
    pub(super) fn serve(&self, listeners: Listeners) -> (ServerHandle, ServerHandle) {
        let guard = |roles| Guard::new(&self.transport.cluster_id, roles);
        let commands = ClientService::new(
            self.build_dispatcher(),
            Memory::new(self.settings.data_dirs.len(), Machine::of_process().memory),
            self.tokens.clone(),
            guard(BLOCK_CALLERS),
            self.shutdown.clone(),
        );
        let peers = DatanodePeerServiceServer::new(PeerService::new(
            self.storage.clone(),
            self.replicator.clone(),
            self.tokens.clone(),
            self.bandwidth.clone(),
            self.clock.clone(),
        ))
        .max_decoding_message_size(ozone_rpc::MAX_MESSAGE)
        .max_encoding_message_size(ozone_rpc::MAX_MESSAGE);
        let peers = InterceptedService::new(peers, guard(&[Role::Datanode]));
        let probes = DatanodeMonitorServiceServer::new(ProbeService::new(
            self.storage.clone(),
            self.pipelines.clone(),
            self.reporter.clone(),
            self.clock.clone(),
        ));
        let probes = InterceptedService::new(probes, guard(&[Role::Scm]));
        let raft = self.pipelines.host().service();
        let raft = InterceptedService::new(raft, guard(&[Role::Datanode]));
        (
            listeners
                .client
                .naming_clients(client_name)
                .serve(Routes::new(commands).add_service(probes)),
            listeners
                .peer
                .naming_clients(client_name)
                .serve(Routes::new(peers).add_service(raft)),
        )
    }

    pub(super) fn serve_short_circuit(&self) {
        let service = ShortCircuitService::new(
            self.storage.clone(),
            self.tokens.clone(),
            self.clock.clone(),
            self.shutdown.clone(),
        );
        supervisor::spawn("short-circuit listener", service.serve());
    }

    pub(super) fn heartbeat_parts(&self, join: Arc<Join>, witness: Arc<Witness>) -> HeartbeatParts {
        let executor = Executor::new(
            self.storage.clone(),
            self.pipelines.clone(),
            self.replicator.clone(),
            self.repairer.clone(),
            Reconstructor::new(
                self.storage.clone(),
                self.peers.clone(),
                self.bandwidth.clone(),
            ),
            self.bandwidth.clone(),
            self.clock.clone(),
        );
        HeartbeatParts {
            machine: self.settings.machine.clone(),
            storage: self.storage.clone(),
            pipelines: self.pipelines.clone(),
            tokens: self.tokens.clone(),
            reporter: self.reporter.clone(),
            executor: Arc::new(executor),
            join,
            witness,
            channels: channels(self.options, self.transport, Role::Scm),
            trigger: self.heartbeat.clone(),
            clock: self.clock.clone(),
            rng: self.options.rng.clone(),
            shutdown: self.shutdown.clone(),
        }
    }
}
