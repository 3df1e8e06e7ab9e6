//! The OM's client of SCM. Allocates, locates and deletes blocks, and adds the tokens that datanodes require.

mod allocation;
mod deletion;
mod locations;
mod space;
mod transport;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::cache::Cache;
use ozone_common::clock::Clock;
use ozone_common::rng::Rng;
use ozone_proto::epoch::{WitnessOmRequest, WitnessOmResponse};
use ozone_proto::hdds::block::Type;
use ozone_proto::hdds::block::scm_block_location_request::Body;
use ozone_proto::hdds::block::scm_block_location_response::Body as Reply;
use ozone_proto::hdds::{DatanodeDetailsProto, Pipeline};
use ozone_rpc::channel::Channels;
use ozone_rpc::failover::Failover;
use ozone_security::signer::scm_policy;
use parking_lot::Mutex;

use self::locations::RACK_CACHE_BYTES;
use self::space::ClusterSpace;
use crate::error::{OmError, Result};
use crate::replica::block_tokens::Tokens;
use crate::replica::cluster_id::Cluster;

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
    space: Mutex<Option<(Duration, Arc<ClusterSpace>)>>,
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
}

fn unexpected() -> OmError {
    OmError::Scm("unexpected reply type".into())
}
