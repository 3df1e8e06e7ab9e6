//! Builds the components from the bottom up. Only startup sees these groups: each component gets the parts that it names.

use std::sync::Arc;
use std::time::Duration;

use ozone_backup::{Backups, EpochRequest};
use ozone_common::clock::Clock;
use ozone_common::net::Net;
use ozone_common::rng::Rng;
use ozone_common::worker::Workers;
use ozone_raft::Group;
use ozone_rpc::channel::Channels;
use ozone_security::identity::Role;
use ozone_security::live::LiveCredentials;
use ozone_security::tls::Transport;

use super::{StartupState, backups};
use crate::authority::transport::{CertificateRenewal, OwnCertificate};
use crate::authority::{
    Authorities, Authority, AuthorityUpkeep, CertificateRecords, Issuer, JoinTokens, Revocations,
    RootRotation,
};
use crate::balancer::{Balancer, BalancerWorker};
use crate::block::Allocator;
use crate::cluster::{ClusterMap, PipelinePlanner};
use crate::config::options::ScmOptions;
use crate::config::settings::Settings;
use crate::config::storage_dirs::Identity;
use crate::container::replicas::Replicas;
use crate::coordinator::Coordinator;
use crate::deleted_blocks::{BlockDeletion, Deletions};
use crate::epoch::{Adoption, Epochs};
use crate::error::StartError;
use crate::log::Log;
use crate::node::uptime::Uptime;
use crate::node::{Invitations, Nodes};
use crate::pipeline::reports::PipelineReports;
use crate::replication::drain::Drains;
use crate::replication::{Moves, ReplicaChanges, Replicator, Triage};
use crate::safemode::SafeMode;
use crate::server::leadership::Leadership;
use crate::state::machine::Store;
use crate::survey::{Prober, Surveys};
use crate::work::WorkQueue;

/// A health check that is later than this indicates that SCM was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);

/// The replicated state, the reports of datanodes, and the queue of work.
pub(super) struct Base {
    pub(super) identity: Arc<Identity>,
    pub(super) settings: Arc<Settings>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) rng: Arc<dyn Rng>,
    pub(super) net: Arc<dyn Net>,
    pub(super) transport: Transport,
    /// Connections to the other SCMs.
    pub(super) channels: Arc<Channels>,
    pub(super) workers: Arc<Workers>,
    pub(super) backups: Arc<Backups>,
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<Log>,
    pub(super) nodes: Arc<Nodes>,
    pub(super) invitations: Arc<Invitations>,
    pub(super) replicas: Arc<Replicas>,
    pub(super) reports: Arc<PipelineReports>,
    pub(super) work_queue: Arc<WorkQueue>,
    pub(super) cluster: Arc<ClusterMap>,
    pub(super) planner: Arc<PipelinePlanner>,
}

impl Base {
    pub(super) fn new(
        options: &ScmOptions,
        opened: &StartupState,
        group: Arc<Group>,
        transport: Transport,
    ) -> Result<Self, StartError> {
        let (clock, rng, net) = (
            options.clock.clone(),
            options.rng.clone(),
            options.net.clone(),
        );
        let identity = Arc::new(opened.identity.clone());
        let (settings, store) = (Arc::new(opened.settings.clone()), opened.store.clone());
        // Random, so that the ids differ from those of earlier runs even if the clock has jumped.
        let first_command = (rng.u64() >> 2).cast_signed();
        let uptime = Uptime::new(
            clock.monotonic(),
            settings.health_interval + PAUSE_THRESHOLD,
        );
        let nodes = Arc::new(Nodes::new(settings.health_timeouts, first_command, uptime));
        let workers = Arc::new(Workers::new(clock.clone()));
        let backups = backups::open(
            options,
            (&opened.identity, &opened.layout),
            (group.clone(), store.clone()),
            &workers,
        )?;
        let reports = Arc::default();
        let work_queue = WorkQueue::new(&clock, &workers);
        let cluster = ClusterMap::new(&settings, &clock, &store, &nodes, &reports);
        let planner = PipelinePlanner::new(&clock, &rng, &store, &cluster);
        Ok(Self {
            channels: Arc::new(Channels::new(net.clone(), transport.client.clone()).to(Role::Scm)),
            log: Arc::new(Log::new(group, identity.scm_id, clock.wall_ms())),
            invitations: Arc::default(),
            replicas: Arc::default(),
            identity,
            settings,
            clock,
            rng,
            net,
            transport,
            workers,
            backups,
            store,
            nodes,
            reports,
            work_queue,
            cluster,
            planner,
        })
    }
}

/// The certificate authority.
pub(super) struct Ca {
    pub(super) authorities: Arc<Authorities>,
    pub(super) records: Arc<CertificateRecords>,
    pub(super) revocations: Arc<Revocations>,
    pub(super) issuer: Arc<Issuer>,
    pub(super) tokens: Arc<JoinTokens>,
    pub(super) rotation: Arc<RootRotation>,
}

impl Ca {
    pub(super) fn new(base: &Base, loaded: Option<Authority>) -> Self {
        let authorities = Authorities::new(loaded);
        let records = CertificateRecords::new(&base.clock, &base.store, &base.log, &authorities);
        let revocations =
            Revocations::new(&base.clock, &base.store, &base.log, &authorities, &records);
        let issuer = Issuer::new(
            &base.identity,
            &base.clock,
            &base.channels,
            &base.store,
            &base.log,
            &authorities,
            &revocations,
        );
        let tokens = JoinTokens::new(
            &base.clock,
            &base.store,
            &base.log,
            &authorities,
            &records,
            &revocations,
            &issuer,
        );
        let rotation = RootRotation::new(
            &base.identity,
            &base.clock,
            &base.store,
            &base.log,
            &authorities,
            &records,
            &revocations,
            &issuer,
        );
        Self {
            authorities,
            records,
            revocations,
            issuer,
            tokens,
            rotation,
        }
    }

    /// Starts the workers that an SCM with TLS needs.
    pub(super) fn start_workers(
        &self,
        base: &Base,
        options: &ScmOptions,
        own: OwnCertificate,
        live: Arc<LiveCredentials>,
    ) -> Result<(), StartError> {
        let grace = options
            .config
            .get_duration("hdds.x509.renew.grace.duration")?;
        base.workers.spawn(AuthorityUpkeep::new(
            &base.identity,
            &base.transport,
            &base.store,
            &base.log,
            &self.authorities,
            &self.records,
            &self.revocations,
            &self.rotation,
            options,
        ));
        base.workers.spawn(CertificateRenewal::new(
            &base.identity,
            &self.authorities,
            &self.revocations,
            own,
            live,
            grace,
        ));
        Ok(())
    }
}

/// The components that allocate, repair, move and delete data.
pub(super) struct Storage {
    pub(super) epochs: Arc<Epochs>,
    pub(super) adoption: Arc<Adoption>,
    pub(super) safemode: Arc<SafeMode>,
    pub(super) moves: Arc<Moves>,
    pub(super) changes: Arc<ReplicaChanges>,
    pub(super) triage: Arc<Triage>,
    pub(super) drains: Arc<Drains>,
    pub(super) deletions: Arc<Deletions>,
    pub(super) surveys: Arc<Surveys>,
    pub(super) allocator: Arc<Allocator>,
    pub(super) balancer: Arc<Balancer>,
}

impl Storage {
    #[expect(clippy::too_many_lines, reason = "a list of constructors")]
    pub(super) fn new(base: &Base, request: EpochRequest) -> Self {
        let epochs = Epochs::new(
            &base.identity,
            &base.settings,
            &base.clock,
            &base.rng,
            &base.store,
            &base.log,
            &base.nodes,
            &base.work_queue,
            &base.cluster,
            request,
        );
        let adoption = Adoption::new(
            &base.settings,
            &base.clock,
            &base.store,
            &base.nodes,
            &base.replicas,
            &base.work_queue,
            &base.cluster,
        );
        let safemode = SafeMode::new(
            &base.settings,
            &base.store,
            &base.log,
            &base.nodes,
            &base.replicas,
            &base.reports,
            &base.work_queue,
            &epochs,
        );
        let moves = Arc::default();
        let changes = ReplicaChanges::new(
            &base.settings,
            &base.store,
            &base.replicas,
            &base.work_queue,
            &safemode,
        );
        let triage = Triage::new(&base.store, &base.replicas, &base.cluster);
        let drains = Drains::new(
            &base.clock,
            &base.store,
            &base.log,
            &base.nodes,
            &base.replicas,
            &base.work_queue,
            &base.cluster,
            &triage,
        );
        let deletions = Deletions::new(
            &base.store,
            &base.log,
            &base.work_queue,
            &epochs,
            &adoption,
            &safemode,
        );
        let prober = Prober::new(&base.clock, &base.net, &base.transport, &base.nodes);
        let surveys = Surveys::new(
            &base.clock,
            &base.store,
            &base.log,
            &base.replicas,
            &base.cluster,
            &triage,
            &prober,
        );
        let allocator = Allocator::new(
            &base.settings,
            &base.clock,
            &base.rng,
            &base.store,
            &base.log,
            &base.nodes,
            &base.invitations,
            &base.replicas,
            &base.work_queue,
            &base.cluster,
            &epochs,
            &safemode,
            &prober,
        );
        let balancer = Balancer::new(
            &base.clock,
            &base.store,
            &base.log,
            &base.replicas,
            &base.work_queue,
            &base.cluster,
            &moves,
        );
        Self {
            epochs,
            adoption,
            safemode,
            moves,
            changes,
            triage,
            drains,
            deletions,
            surveys,
            allocator,
            balancer,
        }
    }

    pub(super) fn leadership(&self, base: &Base) -> Leadership {
        Leadership::new(
            &base.clock,
            &base.rng,
            &base.store,
            &base.log,
            &base.nodes,
            &base.work_queue,
            &self.epochs,
            &self.deletions,
            &self.allocator,
        )
    }

    pub(super) fn start_workers(&self, base: &Base) {
        base.workers.spawn(Coordinator::new(
            &base.settings,
            &base.clock,
            &base.rng,
            &base.store,
            &base.log,
            &base.nodes,
            &base.replicas,
            &base.reports,
            &base.work_queue,
            &base.cluster,
            &base.planner,
            &self.epochs,
            &self.adoption,
            &self.safemode,
            &self.changes,
        ));
        base.workers.spawn(BlockDeletion::new(
            &base.settings,
            &base.clock,
            &base.store,
            &base.log,
            &base.nodes,
            &base.replicas,
            &self.epochs,
            &self.safemode,
            &self.moves,
            &self.deletions,
        ));
        base.workers.spawn(Replicator::new(
            &base.settings,
            &base.clock,
            &base.store,
            &base.log,
            &base.nodes,
            &base.replicas,
            &base.reports,
            &base.work_queue,
            &base.cluster,
            &self.epochs,
            &self.safemode,
            &self.moves,
            &self.triage,
            &self.drains,
        ));
        base.workers
            .spawn(ozone_backup::Schedule(base.backups.clone()));
        base.workers.spawn(BalancerWorker::new(
            &base.clock,
            &base.store,
            &base.log,
            &base.work_queue,
            &base.cluster,
            &self.safemode,
            &self.moves,
            &self.balancer,
            base.settings.balancer_delay,
        ));
    }
}
