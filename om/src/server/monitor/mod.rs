//! The reports of an OM for Recon and `ozone doctor` (docs/operations/monitoring.md). Nothing here recalls a delegation, writes the log or
//! waits for a mount.

mod keys;
mod metrics;
mod mirrors;
mod space;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use ozone_backup::{Admission, Backups};
use ozone_common::sampler::Sampler;
use ozone_config::topology;
use ozone_disk::version_file::VersionFile;
use ozone_proto::backup::CreateRequest;
use ozone_proto::monitor::load_row::Source;
use ozone_proto::monitor::om_monitor_service_server::{OmMonitorService, OmMonitorServiceServer};
use ozone_proto::monitor::{
    AdministratorKeys, FollowRequest, FollowResponse, GetLoadRequest, GetLoadResponse,
    GetMetricsRequest, GetMetricsResponse, InspectRequest, LeaderReport, OmReport, ReplicaReport,
    StandingRequest, StandingResponse,
};
use ozone_proto::namespace::DirRef;
use ozone_raft::Directories;
use ozone_rpc::server::PeerInfo;
use ozone_security::guard::Guard;
use ozone_security::identity::{Role, SUPERUSER};
use ozone_security::networks::Networks;
use ozone_security::settings::tls_enabled;
use ozone_security::tls::Transport;
use ozone_telemetry::audit::{AuditLog, Event, Pending};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops::admin::clients::mount_reports;
use crate::ops::{identity, webhook};
use crate::replica::Replica;
use crate::request::activity::Activity;
use crate::request::authorize::check_enabled;
use crate::request::serving::Serving;
use crate::server::OmOptions;
use crate::state::content::{block_usage, lost_files};
use crate::state::limits;
use crate::state::reads::paths;
use crate::store::storage_dirs::StorageDirs;
use crate::store::{Store, feed};

/// Bounds the reply that lists the keys of administrators.
const MAX_LISTED_KEYS: usize = 1000;
/// Bounds the buckets whose paths one caller asks for.
const MAX_NAMED_BUCKETS: usize = 4096;
const BACKUP_ROLES: &[Role] = &[Role::Client, Role::Om];

/// The gRPC service for observers.
pub(crate) struct MonitorService {
    replica: Arc<Replica>,
    serving: Serving,
    activity: Arc<Activity>,
    guard: Guard,
    backups: Arc<Backups>,
    audit: Option<AuditLog>,
    transport: Transport,
    cluster_id: String,
    simple_networks: Networks,
    rack: String,
    machine: String,
    directories: Directories,
    /// The parts of the leader's report. Both read the database, and the second scans tables.
    clients: Sampler<LeaderReport>,
    space: Sampler<LeaderReport>,
    metrics: Sampler<GetMetricsResponse>,
    /// The age from which a multipart upload is reported.
    stale_upload_age: Duration,
    max_mirror_lag: Duration,
}

fn unavailable(error: OmError) -> Status {
    Status::unavailable(error.message())
}

#[ozone_macros::boxed_async]
impl OmMonitorService for MonitorService {
    async fn inspect(
        &self,
        request: Request<InspectRequest>,
    ) -> Result<Response<OmReport>, Status> {
        self.admit(&request).await?;
        Ok(Response::new(self.report().await))
    }

    async fn follow(
        &self,
        request: Request<FollowRequest>,
    ) -> Result<Response<FollowResponse>, Status> {
        self.admit(&request).await?;
        // A follower may be behind the reader.
        let runner = self
            .serving
            .runner()
            .ok_or_else(|| ozone_rpc::failover::not_leader(None))?;
        let mut request = request.into_inner();
        let epoch = self.replica.state.position().epoch;
        request.position = request
            .position
            .filter(|_| request.cluster_id == self.cluster_id && request.epoch == epoch);
        let changes = runner
            .leader
            .read(move |store| feed::follow(store, &request))
            .await;
        let cluster_id = self.cluster_id.clone();
        Ok(Response::new(FollowResponse {
            cluster_id,
            epoch,
            ..changes.map_err(unavailable)?
        }))
    }

    async fn list_administrator_keys(
        &self,
        request: Request<InspectRequest>,
    ) -> Result<Response<AdministratorKeys>, Status> {
        self.admit(&request).await?;
        let all = self
            .replica
            .read(|store| keys::by_user(&store.view()))
            .await;
        let mut keys = Vec::new();
        for (user, own) in all.map_err(unavailable)? {
            if self.standing(&user).await.is_ok_and(|it| it.administrator) {
                keys.extend(own);
            }
        }
        keys.truncate(MAX_LISTED_KEYS);
        Ok(Response::new(AdministratorKeys { keys }))
    }

    async fn get_load(
        &self,
        request: Request<GetLoadRequest>,
    ) -> Result<Response<GetLoadResponse>, Status> {
        self.admit(&request).await?;
        let (load, mut roots) = (self.activity.load.report(), request.into_inner().buckets);
        roots.truncate(MAX_NAMED_BUCKETS);
        for row in load.as_ref().map_or(&[][..], |it| &it.rows) {
            if let Some(Source::BucketRoot(root)) = &row.source {
                roots.push(*root);
            }
        }
        let named = self.replica.read(move |store| {
            let rows = &store.view();
            let path = |root: &DirRef| Some((root.bucket_id, paths::directory(rows, root)?));
            let found: HashMap<u64, String> = roots.iter().filter_map(path).collect();
            Ok(found)
        });
        let bucket_paths = named.await.map_err(unavailable)?;
        Ok(Response::new(GetLoadResponse { load, bucket_paths }))
    }

    async fn get_metrics(
        &self,
        request: Request<GetMetricsRequest>,
    ) -> Result<Response<GetMetricsResponse>, Status> {
        self.admit(&request).await?;
        let leader = self.serving.runner().map(|runner| runner.leader.clone());
        let leader = leader.ok_or_else(|| ozone_rpc::failover::not_leader(None))?;
        let busy = request.into_inner().busy_buckets;
        let read = self.read(move |store| metrics::report(&leader, &store.view(), &busy));
        let report = self.metrics.get(read).await.map(Response::new);
        report.ok_or_else(|| Status::unavailable("the OM has not read its buckets yet: try again"))
    }

    async fn get_standing(
        &self,
        request: Request<StandingRequest>,
    ) -> Result<Response<StandingResponse>, Status> {
        self.admit(&request).await?;
        self.standing(&request.get_ref().user)
            .await
            .map(Response::new)
    }
}

#[ozone_macros::boxed_async]
impl Admission for MonitorService {
    fn audit_backup(&self, op: &str, request: &Request<CreateRequest>) -> Option<Pending> {
        let log = self.audit.as_ref()?;
        let caller = Guard::new(&self.cluster_id, BACKUP_ROLES).admit(request);
        let user = caller.ok().flatten().map(|it| match it.role {
            Role::Om => it.common_name(),
            _ => it.id,
        });
        let peer = request.extensions().get::<PeerInfo>();
        Some(log.begin(Event {
            user: user.unwrap_or_default(),
            ip: peer.map(|peer| peer.address.ip()),
            op: op.to_owned(),
            params: serde_json::json!({ "request": format!("{:?}", request.get_ref()) }),
            failure: None,
        }))
    }

    async fn admit_to_backups(&self, request: &Request<()>) -> Result<(), Status> {
        match Guard::new(&self.cluster_id, BACKUP_ROLES).admit(request)? {
            Some(caller) if caller.role == Role::Om => Ok(()),
            _ => self.admit(request).await,
        }
    }
}

impl MonitorService {
    pub(crate) fn new(
        (options, transport): (&OmOptions, Transport),
        (dirs, version): (&StorageDirs, &VersionFile),
        (replica, serving): (&Arc<Replica>, &Serving),
        (activity, backups, audit): (Arc<Activity>, Arc<Backups>, Option<AuditLog>),
    ) -> Result<Self> {
        let expiry = options
            .config
            .get_duration("ozone.om.open.mpu.expire.threshold");
        let simple_networks = if tls_enabled(&options.config).map_err(crate::server::start)? {
            Networks::simple(&options.config).map_err(crate::server::start)?
        } else {
            Networks::default()
        };
        Ok(Self {
            simple_networks,
            rack: topology::stated_rack(&options.config)
                .map_err(crate::server::start)?
                .unwrap_or_default(),
            machine: topology::machine(&options.config).map_err(crate::server::start)?,
            replica: replica.clone(),
            serving: serving.clone(),
            activity,
            backups,
            audit,
            guard: Guard::new(&version.cluster_id, &[Role::Client, Role::Recon]),
            transport,
            cluster_id: version.cluster_id.clone(),
            directories: Directories::new(
                options.disk.clone(),
                vec![dirs.data.clone(), dirs.raft.clone()],
                vec![dirs.data.clone(), dirs.raft.clone(), dirs.metadata.clone()],
            ),
            clients: Sampler::default(),
            space: Sampler::default(),
            metrics: Sampler::default(),
            stale_upload_age: expiry.map_err(crate::server::start)? / 4,
            max_mirror_lag: options
                .config
                .get_duration("ozone.om.mirror.max.lag")
                .map_err(crate::server::start)?,
        })
    }

    /// Returns this service, and that of the backups.
    pub(crate) fn into_routes(self) -> Routes {
        let this = Arc::new(self);
        let routes = Routes::new(OmMonitorServiceServer::from_arc(this.clone()));
        ozone_backup::serve(routes, this.backups.clone(), this)
    }

    /// Admits enabled administrators, and all callers on this host while security is off.
    async fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        match self.guard.admit(request)? {
            Some(caller) if !self.standing(caller.user()).await?.administrator => {
                Err(Status::permission_denied(format!(
                    "user '{}' is not an administrator: see ozone.administrators",
                    caller.id
                )))
            }
            Some(caller) if caller.user() != SUPERUSER => {
                let checked = check_enabled(caller.user(), &self.replica).await;
                checked.map_err(|error| match error.is_refusal() {
                    true => Status::permission_denied(error.message()),
                    false => unavailable(error),
                })
            }
            _ => Ok(()),
        }
    }

    /// Only the leader renews a recorded account. So a follower leaves out the groups that its own host no longer confirms.
    async fn groups_of(&self, user: &str) -> Result<Vec<String>> {
        if let Some(runner) = self.serving.runner() {
            return Ok(identity::current_person(user, &runner.leader, &*runner)
                .await?
                .groups);
        }
        let mut person = self.replica.person(user).await?;
        let own = self
            .replica
            .host
            .users
            .find(user)
            .await?
            .unwrap_or_default();
        for group in person.account.iter().flat_map(|it| &it.groups) {
            if !own.groups.contains(group) {
                person.groups.retain(|it| *it != group.name);
            }
        }
        Ok(person.groups)
    }

    async fn standing(&self, user: &str) -> Result<StandingResponse, Status> {
        limits::check_label(user).map_err(|error| Status::invalid_argument(error.message()))?;
        let admins = self.replica.administrators().await.map_err(unavailable)?;
        let groups = match admins.is_admin(user) {
            true => Vec::new(),
            false => self.groups_of(user).await.map_err(unavailable)?,
        };
        let administrator = admins.is_admin_with(user, &groups);
        let reads_all =
            administrator || !self.replica.enforces_acls() || admins.is_reader(user, &groups);
        Ok(StandingResponse {
            administrator,
            reads_all,
        })
    }

    async fn report(&self) -> OmReport {
        let leading = self
            .serving
            .runner()
            .map(|runner| self.leader_report(runner.leader.clone()));
        let (member, leader) = tokio::join!(
            self.replica.group.report(&self.directories),
            OptionFuture::from(leading)
        );
        let replica = ReplicaReport {
            server: Some(self.transport.report(self.replica.clock.wall_ms())),
            cluster_id: self.cluster_id.clone(),
            simple_networks: self.simple_networks.to_string(),
            rack: self.rack.clone(),
            machine: self.machine.clone(),
            backups: Some(self.backups.report()),
            unavailable_keys: self.replica.keyring.unavailable(),
            locally_wrapped_keys: self.replica.keyring.locally_wrapped(),
            ..member
        };
        OmReport {
            replica: Some(replica),
            interfaces: self.activity.interfaces(),
            leader,
        }
    }

    /// Leaves out a part that fails or hangs: the member must still show as the leader.
    async fn leader_report(&self, leader: Arc<Leader>) -> LeaderReport {
        let (stale_age, now_ms) = (self.stale_upload_age, leader.clock.wall_ms());
        let default_replication = leader.default_replication;
        let activity = self.activity.clone();
        let clients = self.read(move |store| {
            let (rows, now) = (&store.view(), leader.now());
            Ok(LeaderReport {
                mounts: mount_reports(&leader, rows)?,
                evictions: leader.evictions.recent(),
                waits: leader.waits.report(now, rows),
                lifecycle_stall: leader.lifecycle.report(now),
                clock_doubt_ms: leader.expiry.doubt_ms(rows)?,
                overdue_schedules: leader.schedules.report(now),
                webhooks: webhook::reports(&leader, rows)?,
                garbage: Some(block_usage::totals(rows)?),
                lost_files: lost_files::list(rows)?,
                slowest: activity.slowest(now, rows),
                ..LeaderReport::default()
            })
        });
        let max_mirror_lag = self.max_mirror_lag;
        let space = self.read(move |store| {
            let rows = &store.view();
            Ok(LeaderReport {
                quotas: space::quotas(rows)?,
                conversions: space::conversions(rows)?,
                snapshots: space::snapshots(rows, default_replication)?,
                uploads: space::stale_uploads(rows, now_ms, stale_age)?,
                drafts: space::abandoned_drafts(rows)?,
                kept_files: space::dropped_kept_files(rows, now_ms)?,
                mirrors: mirrors::lagging(rows, now_ms, max_mirror_lag)?,
                ..LeaderReport::default()
            })
        });
        let (clients, space) = tokio::join!(self.clients.get(clients), self.space.get(space));
        let LeaderReport {
            quotas,
            conversions,
            snapshots,
            uploads,
            drafts,
            kept_files,
            mirrors,
            ..
        } = space.unwrap_or_default();
        LeaderReport {
            quotas,
            conversions,
            snapshots,
            uploads,
            drafts,
            kept_files,
            mirrors,
            default_replication: default_replication.nodes() as u32,
            default_redundancy: Some(default_replication.into()),
            ..clients.unwrap_or_default()
        }
    }

    fn read<T, F>(&self, query: F) -> impl Future<Output = Option<T>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce(&Store) -> Result<T> + Send + 'static,
    {
        let replica = self.replica.clone();
        async move {
            let read = replica.read(query).await;
            read.inspect_err(|error| tracing::debug!(%error, "a part of the report is left out"))
                .ok()
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
