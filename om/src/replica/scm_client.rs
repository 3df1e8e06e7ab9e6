//! The OM's client of SCM. Allocates, locates and deletes blocks, and adds the tokens that datanodes require.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ozone_blockio::{Datanodes, copy_ranges};
use ozone_common::cache::Cache;
use ozone_common::clock::Clock;
use ozone_common::request::current_context;
use ozone_common::rng::Rng;
use ozone_model::{Redundancy, Scheme};
use ozone_proto::encryption::Suite;
use ozone_proto::epoch::{WitnessOmRequest, WitnessOmResponse};
use ozone_proto::hdds::block::scm_block_location_protocol_service_client::ScmBlockLocationProtocolServiceClient;
use ozone_proto::hdds::block::scm_block_location_request::Body;
use ozone_proto::hdds::block::scm_block_location_response::Body as Reply;
use ozone_proto::hdds::block::{
    AllocateScmBlockRequestProto, ContainerLocation, DeleteScmKeyBlocksRequestProto,
    GetContainerLocationsRequest, GetContainerLocationsResponse, GetScmInfoRequestProto,
    GetScmInfoResponseProto, KeyBlocks, Purpose, ScmBlockLocationRequest, ScmBlockLocationResponse,
    Status, TrimBlocksRequest, Type, UserInfo,
};
use ozone_proto::hdds::datanode::Reencryption;
use ozone_proto::hdds::{
    BlockId, BlockRanges, ContainerBlockId, DatanodeDetailsProto, ExcludeListProto, Pipeline,
};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockLocation, BlockSource, Extent, StatFsResponse};
use ozone_proto::om::KeyLocation;
use ozone_proto::ranges::to_bounds;
use ozone_proto::scm::GetMembersRequest;
use ozone_proto::scm::discovery_service_client::DiscoveryServiceClient;
use ozone_rpc::channel::{ChannelError, Channels};
use ozone_rpc::failover::{Classify, Failover, FailoverError, Verdict};
use ozone_rpc::trust::describe;
use ozone_security::identity::Role;
use ozone_security::signer::scm_policy;
use parking_lot::Mutex;

use crate::error::{OmError, Result, refuse};
use crate::replica::block_tokens::Tokens;
use crate::replica::cluster_id::Cluster;
use crate::state::principal::Principal;

/// How long a container's location is cached.
const LOCATION_TTL: Duration = Duration::from_secs(30);
/// Number of cached locations at which the older half is evicted.
const MAX_LOCATIONS: usize = 32_768;
/// How long to wait for SCM before falling back to expired cache entries.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// Retry interval while SCM is still collecting container reports.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long the totals for statfs and the number of datanodes are cached.
const SPACE_TTL: Duration = Duration::from_secs(1);
/// The number of datanodes that share the reads of inline data and holes.
const ANY_DATANODES: u32 = 1024;
/// How long the rack of a client is cached, and the size of that cache.
const RACK_TTL: Duration = Duration::from_secs(300);
const RACK_CACHE_BYTES: usize = 4 << 20;
/// Protocol version, as sent by Apache Ozone's clients.
const VERSION: u32 = 3;

/// The failure of one attempt to call SCM.
#[derive(Debug, thiserror::Error)]
enum ScmError {
    #[error(transparent)]
    Address(#[from] ChannelError),
    #[error("{}", describe(.0))]
    Transport(#[from] tonic::Status),
    /// One of several SCMs belongs to another cluster.
    #[error("the SCM at {0} belongs to another cluster: empty its directories and bootstrap it")]
    Foreign(String),
    #[error("{}: {message}", .status.as_str_name())]
    Refused {
        status: Status,
        message: String,
        leader: Option<String>,
    },
}

/// The failure of a call to SCM after all retries.
enum ScmFailure {
    SafeMode(String),
    OtherCluster,
    /// No retry can succeed.
    Invalid(String),
    Other(String),
}

impl From<ScmFailure> for OmError {
    fn from(refusal: ScmFailure) -> Self {
        match refusal {
            ScmFailure::SafeMode(why) => Self::refused(ozone_proto::om::Status::ScmInSafeMode, why),
            ScmFailure::OtherCluster => Self::Scm("SCM belongs to another cluster".to_owned()),
            ScmFailure::Invalid(why) => Self::refused(ozone_proto::om::Status::InvalidRequest, why),
            ScmFailure::Other(why) => Self::Scm(why),
        }
    }
}

impl Classify for ScmError {
    fn verdict(&self) -> Verdict {
        match self {
            Self::Address(_) => Verdict::Fatal,
            Self::Foreign(_) => Verdict::Retry,
            Self::Transport(status) => status.verdict(),
            Self::Refused {
                status: Status::ScmNotLeader,
                leader,
                ..
            } => Verdict::NotLeader(leader.clone()),
            Self::Refused { .. } => Verdict::Fatal,
        }
    }
}

/// The block service of SCM, with caches of locations and free space.
pub struct Blocks {
    channels: Arc<Channels>,
    failover: Failover,
    clock: Arc<dyn Clock>,
    owner: String,
    pub(crate) tokens: Arc<Tokens>,
    cluster: Option<Arc<Cluster>>,
    locations: Mutex<HashMap<u64, (Duration, Pipeline)>>,
    datanodes: Mutex<(Duration, Arc<[DatanodeDetailsProto]>)>,
    space: Mutex<Option<(Duration, StatFsResponse)>>,
    /// By the IP address of a client.
    racks: Cache<String, (Duration, Option<String>)>,
    /// When SCM has last told the number of datanodes, and that number.
    cluster_size: Mutex<(Duration, usize)>,
}

pub struct BlocksOptions {
    pub channels: Arc<Channels>,
    /// `host:port` of SCM's block service.
    pub scm: Vec<String>,
    pub clock: Arc<dyn Clock>,
    pub rng: Arc<dyn Rng>,
    /// The name under which blocks are allocated.
    pub owner: String,
    pub tokens: Arc<Tokens>,
    /// The cluster that SCM must belong to. `None` during initialization, when the OM only fetches the cluster id.
    pub cluster: Option<Arc<Cluster>>,
}

impl Blocks {
    /// Creates the client. It connects to SCM on first use.
    pub fn new(options: BlocksOptions) -> Self {
        let policy = scm_policy(Duration::from_secs(30));
        let BlocksOptions {
            channels,
            scm,
            clock,
            rng,
            owner,
            tokens,
            cluster,
        } = options;
        let failover =
            Failover::new(scm, clock.clone(), rng, policy).with_liveness(channels.clone());
        Self {
            channels,
            failover,
            clock,
            owner,
            tokens,
            cluster,
            locations: Mutex::default(),
            datanodes: Mutex::default(),
            space: Mutex::default(),
            racks: Cache::new(RACK_CACHE_BYTES),
            cluster_size: Mutex::default(),
        }
    }

    /// Verifies SCM's cluster, then sends the request. The request carries the cluster id, so a foreign SCM that has
    /// since taken over the address refuses it.
    async fn send(&self, kind: Type, body: Body) -> Result<Reply> {
        self.check_cluster().await?;
        let cluster = self.cluster.as_ref();
        let id = cluster.map(|cluster| cluster.id().to_owned());
        let sent = self.call(kind, body, id).await;
        if let (Err(ScmFailure::OtherCluster), Some(cluster)) = (&sent, cluster) {
            cluster.verify(&self.scm_info().await?)?;
        }
        Ok(sent?)
    }

    /// Returns the id of this OM's cluster. Empty during initialization.
    pub(crate) fn cluster_id(&self) -> &str {
        self.cluster.as_ref().map_or("", |cluster| cluster.id())
    }

    /// Fails unless SCM belongs to this OM's cluster. Calls SCM only until it has replied once.
    pub async fn check_cluster(&self) -> Result<()> {
        let Some(cluster) = &self.cluster else {
            return Ok(());
        };
        match cluster.verdict() {
            Some(known) => known,
            None => cluster.verify(&self.scm_info().await?),
        }
    }

    /// Calls SCM with failover. `cluster` is the cluster id that SCM must have.
    async fn call(
        &self,
        kind: Type,
        body: Body,
        cluster: Option<String>,
    ) -> Result<Reply, ScmFailure> {
        let request = ScmBlockLocationRequest {
            cmd_type: kind.into(),
            trace_id: current_context(),
            user_info: Some(UserInfo {
                user_name: Some(self.owner.clone()),
                remote_address: None,
            }),
            version: Some(VERSION),
            cluster_id: cluster,
            body: Some(body),
        };
        let attempt = |address: String| self.send_to(address, request.clone());
        let response = self.failover.call(attempt).await;
        response.map_err(|error| match error {
            FailoverError::Refused(ScmError::Refused {
                status: Status::SafeModeException,
                message,
                ..
            }) => ScmFailure::SafeMode(message),
            FailoverError::Refused(ScmError::Refused {
                status: Status::ScmNotInitialized,
                ..
            }) => ScmFailure::OtherCluster,
            FailoverError::Refused(ScmError::Refused {
                status: Status::InvalidBlockSize | Status::UnsupportedOperation,
                message,
                ..
            }) => ScmFailure::Invalid(message),
            other => ScmFailure::Other(other.to_string()),
        })
    }

    async fn send_to(
        &self,
        address: String,
        request: ScmBlockLocationRequest,
    ) -> Result<Reply, ScmError> {
        let channel = self.channels.get(&address)?;
        let mut client = ScmBlockLocationProtocolServiceClient::new(channel)
            .max_decoding_message_size(ozone_rpc::MAX_MESSAGE);
        let response: ScmBlockLocationResponse = client.send(request).await?.into_inner();
        let status = response.status();
        if self.failover.servers().len() > 1 && self.is_foreign(status, response.body.as_ref()) {
            let foreign = ScmError::Foreign(address);
            tracing::warn!("{foreign}");
            return Err(foreign);
        }
        self.tokens
            .refresh_if_older(response.epoch_start_ms())
            .await;
        match (status, response.body) {
            (Status::Ok, Some(reply)) => Ok(reply),
            _ => Err(ScmError::Refused {
                status,
                message: response.message.unwrap_or_default(),
                leader: response.leader_scm_node_id,
            }),
        }
    }

    fn is_foreign(&self, status: Status, reply: Option<&Reply>) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| match reply {
            Some(Reply::GetScmInfoResponse(info)) => info.cluster_id != cluster.id(),
            _ => status == Status::ScmNotInitialized,
        })
    }

    /// Fetches SCM's id and cluster id.
    pub async fn scm_info(&self) -> Result<GetScmInfoResponseProto> {
        let body = Body::GetScmInfoRequest(GetScmInfoRequestProto::default());
        match self.call(Type::GetScmInfo, body, None).await? {
            Reply::GetScmInfoResponse(info) => Ok(info),
            _ => Err(unexpected()),
        }
    }

    /// Whether SCM has confirmed its cluster to this process.
    pub(crate) fn has_answered(&self) -> bool {
        self.cluster
            .as_ref()
            .is_some_and(|cluster| cluster.verdict().is_some())
    }

    /// Reads or replaces SCM's record of the OM service.
    pub(crate) async fn witness(&self, request: WitnessOmRequest) -> Result<WitnessOmResponse> {
        match self
            .send(Type::WitnessOm, Body::WitnessOmRequest(request))
            .await?
        {
            Reply::WitnessOmResponse(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    /// Allocates blocks with write tokens. SCM reserves `size` bytes for each; the token allows up to `longest`.
    /// With erasure coding, the blocks are staged unless `is_striped`.
    pub async fn allocate(
        &self,
        count: u32,
        sizes: (u64, u64),
        redundancy: Redundancy,
        is_striped: bool,
        exclude: Option<ExcludeListProto>,
    ) -> Result<Vec<BlockLocation>> {
        self.allocate_for(
            Purpose::Growth,
            count,
            sizes,
            redundancy,
            is_striped,
            exclude,
        )
        .await
    }

    /// Like [`Self::allocate`]. A `purpose` that frees space can get stripes on full datanodes.
    pub(crate) async fn allocate_for(
        &self,
        purpose: Purpose,
        count: u32,
        (size, longest): (u64, u64),
        redundancy: Redundancy,
        is_striped: bool,
        exclude: Option<ExcludeListProto>,
    ) -> Result<Vec<BlockLocation>> {
        let replication = if is_striped {
            redundancy
        } else {
            redundancy.staged()
        };
        let is_staged = replication != redundancy;
        let request = AllocateScmBlockRequestProto {
            size,
            num_blocks: count,
            r#type: replication.kind().into(),
            factor: Some(replication.factor().into()),
            owner: self.owner.clone(),
            exclude_list: exclude,
            ec_replication_config: replication.ec_config(),
            client: None,
            staged: is_staged.then_some(true),
            purpose: Some(purpose.into()),
        };
        let reply = self
            .send(
                Type::AllocateScmBlock,
                Body::AllocateScmBlockRequest(request),
            )
            .await?;
        let Reply::AllocateScmBlockResponse(found) = reply else {
            return Err(unexpected());
        };
        let mut blocks = Vec::with_capacity(found.blocks.len());
        for block in found.blocks {
            let (Some(id), Some(mut pipeline)) = (block.container_block_id, block.pipeline) else {
                continue;
            };
            let (container, local) = (id.container_id as u64, id.local_id as u64);
            self.cache_location(container, pipeline.clone());
            pipeline.staged_for = redundancy.ec_config().filter(|_| is_staged);
            let token = self
                .tokens
                .write(container, local, longest.max(size), is_staged)?;
            blocks.push(BlockLocation {
                container,
                local,
                pipeline: Some(pipeline),
                token,
            });
        }
        if blocks.is_empty() {
            return Err(OmError::Scm("no block could be allocated".into()));
        }
        Ok(blocks)
    }

    fn cache_location(&self, container: u64, pipeline: Pipeline) {
        let mut locations = self.locations.lock();
        if locations.len() >= MAX_LOCATIONS {
            let mut by_age: Vec<_> = locations.iter().map(|(id, (at, _))| (*at, *id)).collect();
            let median = *by_age.select_nth_unstable(MAX_LOCATIONS / 2).1;
            locations.retain(|id, (at, _)| (*at, *id) >= median);
        }
        locations.insert(container, (self.clock.monotonic(), pipeline));
    }

    /// Returns the locations of the blocks of `extents`, with read tokens. `fresh` forces a request to SCM.
    pub async fn locate(
        &self,
        extents: &[Extent],
        fresh: bool,
        principal: Option<&Principal>,
    ) -> Result<Vec<BlockLocation>> {
        let is_confined = principal.is_some_and(|principal| principal.is_confined);
        let mut blocks: BTreeMap<(u64, u64), Vec<Range<u64>>> = BTreeMap::new();
        for extent in extents {
            if let Some(Source::Block(block)) = &extent.source {
                let readable = blocks.entry((block.container, block.local)).or_default();
                readable.extend(is_confined.then(|| block.stored(extent.length)));
            }
        }
        let containers: BTreeSet<u64> = blocks.keys().map(|b| b.0).collect();
        let pipelines = self.pipelines(containers, fresh).await?;
        blocks
            .into_iter()
            .map(|((container, local), readable)| {
                let token =
                    self.tokens
                        .read(container, local, readable, pipelines.get(&container))?;
                Ok(BlockLocation {
                    container,
                    local,
                    pipeline: pipelines.get(&container).cloned(),
                    token,
                })
            })
            .collect()
    }

    /// Fills in the pipelines of a key's block locations.
    pub async fn complete(&self, keys: &mut [KeyLocation]) -> Result<()> {
        let container = |k: &KeyLocation| k.block_id.container_block_id.container_id as u64;
        let containers = keys.iter().map(container).collect();
        let pipelines = self.pipelines(containers, false).await?;
        for key in keys {
            key.pipeline = pipelines.get(&container(key)).cloned();
        }
        Ok(())
    }

    /// Returns the pipelines of the containers. With `fresh`, the call fails if SCM is unreachable. The cached
    /// locations then remain available to other callers. Only with `fresh`, a lost container has a pipeline without members.
    async fn pipelines(
        &self,
        containers: BTreeSet<u64>,
        fresh: bool,
    ) -> Result<HashMap<u64, Pipeline>> {
        let now = self.clock.monotonic();
        let mut known = HashMap::new();
        let (mut unknown, mut all_cached) = (Vec::new(), true);
        {
            let cache = self.locations.lock();
            for container in containers {
                let cached = cache.get(&container);
                let is_new = |at: Duration| now.saturating_sub(at) < LOCATION_TTL;
                if fresh || !cached.is_some_and(|(at, _)| is_new(*at)) {
                    unknown.push(container as i64);
                }
                all_cached &= cached.is_some();
                known.extend(cached.map(|(_, pipeline)| (container, pipeline.clone())));
            }
        }
        if unknown.is_empty() {
            return Ok(known);
        }
        let fetch = self.find(unknown);
        let found = match all_cached && !fresh {
            false => fetch.await?,
            true => match tokio::time::timeout(REFRESH_TIMEOUT, fetch).await {
                Ok(Ok(found)) => found,
                // Containers rarely move, and a client whose read fails requests fresh locations.
                Ok(Err(_)) | Err(_) => {
                    let old = known.iter();
                    old.for_each(|(id, pipeline)| self.cache_location(*id, pipeline.clone()));
                    return Ok(known);
                }
            },
        };
        // A restarted SCM knows no replicas yet: keep the cached locations in that case.
        for location in found {
            let (container, is_lost) = (location.container_id as u64, location.lost());
            let Some(pipeline) = location.pipeline else {
                if fresh && is_lost {
                    known.insert(container, Pipeline::default());
                } else if let Some(cached) = known.get_mut(&container) {
                    // The replicas may have moved to any datanode that is away.
                    cached.absent_holders = Some(true);
                }
                continue;
            };
            self.cache_location(container, pipeline.clone());
            known.insert(container, pipeline);
        }
        Ok(known)
    }

    /// Like [`Self::pipelines`], but `fresh` falls back to the cache if SCM is unreachable.
    pub(crate) async fn best_pipelines(
        &self,
        containers: BTreeSet<u64>,
        fresh: bool,
    ) -> Result<HashMap<u64, Pipeline>> {
        if fresh
            && let Ok(Ok(mut found)) =
                tokio::time::timeout(REFRESH_TIMEOUT, self.pipelines(containers.clone(), true))
                    .await
        {
            found.retain(|_, pipeline| !pipeline.members.is_empty());
            return Ok(found);
        }
        self.pipelines(containers, false).await
    }

    /// Returns some healthy datanodes, or the last known ones if SCM is unreachable.
    pub(crate) async fn any_datanodes(&self, fresh: bool) -> Result<Arc<[DatanodeDetailsProto]>> {
        let now = self.clock.monotonic();
        let (at, mut known) = self.datanodes.lock().clone();
        if !fresh && !known.is_empty() && now.saturating_sub(at) < LOCATION_TTL {
            return Ok(known);
        }
        if known.is_empty() {
            known = self.find_datanodes().await?;
        } else if let Ok(Ok(found)) =
            tokio::time::timeout(REFRESH_TIMEOUT, self.find_datanodes()).await
        {
            known = found;
        }
        *self.datanodes.lock() = (now, known.clone());
        Ok(known)
    }

    async fn find_datanodes(&self) -> Result<Arc<[DatanodeDetailsProto]>> {
        loop {
            let found = self.locations_of(Vec::new(), Some(ANY_DATANODES)).await?;
            if !found.any_datanodes.is_empty() {
                return Ok(found.any_datanodes.into());
            }
            if !found.awaiting_reports() {
                return Err(OmError::Scm(
                    "no healthy datanode is known: start one".into(),
                ));
            }
            self.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns whether the datanode at `address` answers a probe, or has just done so.
    pub(crate) async fn responds(&self, address: &str) -> bool {
        match self.channels.to(Role::Datanode).liveness(address) {
            Ok(liveness) => liveness.responds().await,
            Err(_) => false,
        }
    }

    /// Fetches the container locations. Retries while some are missing and SCM is still collecting reports.
    async fn find(&self, containers: Vec<i64>) -> Result<Vec<ContainerLocation>> {
        loop {
            let found = self.locations_of(containers.clone(), None).await?;
            let all = found
                .locations
                .iter()
                .all(|location| location.pipeline.is_some());
            if all || !found.awaiting_reports() {
                return Ok(found.locations);
            }
            self.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    async fn locations_of(
        &self,
        container_i_ds: Vec<i64>,
        any_datanodes: Option<u32>,
    ) -> Result<GetContainerLocationsResponse> {
        self.query_locations(GetContainerLocationsRequest {
            container_i_ds,
            any_datanodes,
            client_ip: None,
            list_from: None,
        })
        .await
    }

    /// Returns the rack of the client at `ip`, if SCM knows it and answers soon.
    pub(crate) async fn client_rack(&self, ip: String) -> Option<String> {
        let now = self.clock.monotonic();
        if let Some((_, rack)) = self.racks.get(&ip).filter(|(at, _)| now < *at + RACK_TTL) {
            return rack;
        }
        let request = GetContainerLocationsRequest {
            client_ip: Some(ip.clone()),
            ..Default::default()
        };
        let found = tokio::time::timeout(REFRESH_TIMEOUT, self.query_locations(request)).await;
        let rack = found.ok().and_then(|it| it.ok()?.client_rack);
        let weight = ip.len() + rack.as_ref().map_or(0, String::len);
        self.racks.insert(ip, (now, rack.clone()), weight);
        rack
    }

    /// Returns SCM's present answer, without the cache and without waiting for reports.
    pub(crate) async fn query_locations(
        &self,
        request: GetContainerLocationsRequest,
    ) -> Result<GetContainerLocationsResponse> {
        match self
            .send(
                Type::GetContainerLocations,
                Body::GetContainerLocationsRequest(request),
            )
            .await?
        {
            Reply::GetContainerLocationsResponse(found) => Ok(found),
            _ => Err(unexpected()),
        }
    }

    /// Refuses a scheme that needs more datanodes than the cluster has.
    pub(crate) async fn check_datanodes(&self, scheme: Scheme) -> Result<()> {
        let (now, needed) = (self.clock.monotonic(), scheme.units());
        let (at, mut count) = *self.cluster_size.lock();
        if count < needed || now.saturating_sub(at) >= SPACE_TTL {
            count = self.locations_of(Vec::new(), None).await?.datanodes() as usize;
            *self.cluster_size.lock() = (now, count);
        }
        if count < needed {
            return Err(refuse::invalid(format!(
                "{scheme} needs {needed} datanodes, but the cluster has {count}: add datanodes, or choose another replication"
            )));
        }
        Ok(())
    }

    /// Returns the wall time of SCM's leader.
    pub(crate) async fn scm_time_ms(&self) -> Result<u64> {
        let time = self
            .failover
            .call(|address: String| self.time_of(address))
            .await;
        time.map_err(|error| OmError::Scm(error.to_string()))
    }

    async fn time_of(&self, address: String) -> Result<u64, ScmError> {
        let mut client = DiscoveryServiceClient::new(self.channels.get(&address)?);
        let response = client.get_members(GetMembersRequest::default()).await?;
        Ok(response.into_inner().now_ms)
    }

    /// Returns the number of datanodes, which [`Self::stat_fs`] refreshes.
    pub(crate) fn cluster_size(&self) -> usize {
        self.cluster_size.lock().1
    }

    /// Returns the raw disk space of the cluster, in bytes.
    pub async fn stat_fs(&self) -> Result<StatFsResponse> {
        let now = self.clock.monotonic();
        if let Some((at, space)) = self.space.lock().as_ref()
            && now.saturating_sub(*at) < SPACE_TTL
        {
            return Ok(*space);
        }
        let found = self.locations_of(Vec::new(), None).await?;
        let space = StatFsResponse {
            capacity: found.capacity(),
            used: found.used(),
            available: found.remaining(),
            ..Default::default()
        };
        *self.cluster_size.lock() = (now, found.datanodes() as usize);
        *self.space.lock() = Some((now, space));
        Ok(space)
    }

    /// Makes a datanode concatenate the stored bytes of `extents` in the empty block `target`. See [`copy_ranges`].
    pub async fn copy(
        &self,
        datanodes: &Arc<Datanodes>,
        target: &BlockLocation,
        extents: &[Extent],
        reencryptions: Vec<Reencryption>,
    ) -> Result<BlockSource> {
        let sources = self.locate(extents, true, None).await?;
        let tags = reencryptions
            .iter()
            .map(|it| Suite::Authenticated.stored_length(it.length) - it.length);
        let length = extents.iter().map(|extent| extent.length).chain(tags).sum();
        let token = self.tokens.copy(target.container, target.local, length)?;
        let target = BlockLocation {
            token,
            ..target.clone()
        };
        Ok(copy_ranges(datanodes, &target, &sources, extents, reencryptions).await?)
    }

    /// Hands dead ranges of blocks to SCM. They must be ascending and disjoint. Datanodes free the checksum windows that
    /// lie wholly inside one range.
    pub async fn trim(&self, blocks: &[([u64; 2], Vec<Range<u64>>)]) -> Result<()> {
        let blocks = blocks
            .iter()
            .map(|([container, local], ranges)| BlockRanges {
                block: ContainerBlockId {
                    container_id: *container as i64,
                    local_id: *local as i64,
                },
                bounds: to_bounds(ranges),
            })
            .collect();
        let body = Body::TrimBlocksRequest(TrimBlocksRequest { blocks });
        self.send(Type::TrimBlocks, body).await.map(drop)
    }

    /// Hands blocks to SCM for deletion. Each is `[container, local id]`.
    pub async fn delete(&self, blocks: &[[u64; 2]]) -> Result<()> {
        let ids = blocks
            .iter()
            .map(|[container, local]| BlockId {
                container_block_id: ContainerBlockId {
                    container_id: *container as i64,
                    local_id: *local as i64,
                },
                block_commit_sequence_id: None,
            })
            .collect();
        let key = KeyBlocks {
            key: self.owner.clone(),
            blocks: ids,
            ..Default::default()
        };
        let request = DeleteScmKeyBlocksRequestProto {
            key_blocks: vec![key],
        };
        self.send(
            Type::DeleteScmKeyBlocks,
            Body::DeleteScmKeyBlocksRequest(request),
        )
        .await?;
        Ok(())
    }
}

fn unexpected() -> OmError {
    OmError::Scm("unexpected reply type".into())
}
