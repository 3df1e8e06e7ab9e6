//! Calls to other datanodes: chunk forwarding, data checks before a commit, repair and container replication.

mod forward;
mod link;

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_blockio::fetch_from_peer;
use ozone_common::clock::Clock;
use ozone_common::metric;
use ozone_model::UnitIndex;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto, ContainerCommandResponseProto};
use ozone_proto::scm::SyncBlockRequest;
use ozone_proto::scm::datanode_peer_service_client::DatanodePeerServiceClient;
use ozone_proto::scm::{FetchBlockResponse, ListCommitsRequest, ListCommitsResponse};
use ozone_rpc::channel::Channels;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Request;
use tonic::transport::Channel;

pub(crate) use forward::{Forward, Forwarded};

pub(crate) use ozone_proto::address::{CLIENT_PORT, PEER_PORT};

use self::link::{Link, Reply};
use crate::chunk::Chunk;
use crate::container::{DataStatus, ExpectedData};
use crate::error::{OpError, OpResult};
use crate::tokens::{Tokens, block_of};

pub(crate) const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an unresponsive datanode is excluded from forwarding.
const EXCLUDE_DURATION: Duration = Duration::from_secs(5);

/// The gRPC metadata key that carries the block token.
pub(crate) const TOKEN_METADATA_KEY: &str = "ozone-block-token";

/// Returns `host:port` for a named port of a datanode.
pub(crate) fn address(member: &DatanodeDetailsProto, port: &str) -> OpResult<String> {
    member.address(port).ok_or_else(|| {
        OpError::malformed(format!(
            "datanode {} advertises no {port} port",
            member.uuid()
        ))
    })
}

/// Connections to other datanodes.
pub(crate) struct Peers {
    channels: Channels,
    /// For container copies. Throttled ones fill the window of their connection, and must not hold up writes.
    bulk_channels: Channels,
    links: DashMap<String, Arc<Link>>,
    /// The exclude list: address → expiry in monotonic time.
    excluded: DashMap<String, Duration>,
    /// Until this monotonic time, chunks may take different routes and arrive out of order.
    rerouted_until: Mutex<Duration>,
    clock: Arc<dyn Clock>,
    tokens: Arc<Tokens>,
    /// The owner name in this datanode's tokens.
    own_id: String,
}

impl Peers {
    pub(crate) fn new(
        connect: impl Fn() -> Channels,
        clock: Arc<dyn Clock>,
        tokens: Arc<Tokens>,
        own_id: String,
    ) -> Self {
        Self {
            tokens,
            own_id,
            channels: connect(),
            bulk_channels: connect(),
            links: DashMap::new(),
            excluded: DashMap::new(),
            rerouted_until: Mutex::default(),
            clock,
        }
    }

    /// Returns a client of the peer service at `address`.
    pub(crate) fn client(&self, address: &str) -> OpResult<DatanodePeerServiceClient<Channel>> {
        Self::client_on(&self.channels, address)
    }

    /// Like [`Self::client`], for a container copy.
    pub(crate) fn bulk_client(
        &self,
        address: &str,
    ) -> OpResult<DatanodePeerServiceClient<Channel>> {
        Self::client_on(&self.bulk_channels, address)
    }

    fn client_on(
        channels: &Channels,
        address: &str,
    ) -> OpResult<DatanodePeerServiceClient<Channel>> {
        let channel = channels
            .get(address)
            .map_err(|e| OpError::malformed(e.to_string()))?;
        Ok(DatanodePeerServiceClient::new(channel)
            .max_decoding_message_size(ozone_rpc::MAX_MESSAGE)
            .max_encoding_message_size(ozone_rpc::MAX_MESSAGE))
    }

    /// Builds a request with a peer token for `block`. Local id 0 stands for the whole container.
    pub(crate) fn request<T>(&self, block: (i64, i64), message: T) -> Request<T> {
        let mut request = Request::new(message);
        let token = self
            .tokens
            .peer_token(&self.own_id, block_of(block.0, block.1));
        // The text form of a token is always valid metadata.
        if let Some(token) = token.and_then(|token| token.parse().ok()) {
            request.metadata_mut().insert(TOKEN_METADATA_KEY, token);
        }
        request
    }

    /// Checks whether the datanode at `address` stores the `expected` data. With `sync`, it also fsyncs the data.
    pub(crate) async fn check_data(
        &self,
        address: &str,
        block: (i64, i64),
        expected: &ExpectedData,
        sync: bool,
    ) -> OpResult<DataStatus> {
        let request = SyncBlockRequest {
            container_id: block.0,
            local_id: block.1,
            chunks: expected.chunks.iter().map(Chunk::to_stored).collect(),
            sync,
            committed: expected.committed,
            bcsid: 0,
        };
        self.sync_block(address, request).await
    }

    /// Waits until the datanode at `address` has applied the commit `bcsid`, and checks that the block lacks no data.
    pub(crate) async fn check_commit(
        &self,
        address: &str,
        block: (i64, i64),
        bcsid: u64,
    ) -> OpResult<DataStatus> {
        let request = SyncBlockRequest {
            container_id: block.0,
            local_id: block.1,
            bcsid,
            ..Default::default()
        };
        self.sync_block(address, request).await
    }

    async fn sync_block(&self, address: &str, request: SyncBlockRequest) -> OpResult<DataStatus> {
        let block = (request.container_id, request.local_id);
        let mut client = self.client(address)?;
        let pending = client.sync_block(self.request(block, request));
        let response = tokio::select! {
            biased;
            response = tokio::time::timeout(RPC_TIMEOUT, pending) => response,
            () = self.wait_unresponsive(address, Instant::now()) => {
                return Ok(DataStatus::Missing("liveness probe failed".to_owned()));
            }
        };
        match response {
            Ok(Ok(response)) => {
                let response = response.into_inner();
                Ok(if response.has_data {
                    DataStatus::Present
                } else {
                    DataStatus::Missing(response.reason)
                })
            }
            Ok(Err(status)) => Ok(DataStatus::Missing(status.to_string())),
            Err(_) => Ok(DataStatus::Missing(format!(
                "no response within {RPC_TIMEOUT:?}"
            ))),
        }
    }

    /// Fetches the data of a chunk from the datanode at `address`, without verifying it.
    pub(crate) async fn fetch(
        &self,
        address: &str,
        block: (i64, i64),
        unit: Option<UnitIndex>,
        chunk: &Chunk,
    ) -> OpResult<FetchBlockResponse> {
        let request = ozone_proto::scm::FetchBlockRequest {
            container_id: block.0,
            local_id: block.1,
            offset: chunk.offset,
            length: u64::from(chunk.len),
            unit: unit.map_or(0, |it| it.get().cast_signed()),
        };
        let request = self.request(block, request);
        fetch_from_peer(&self.channels, address, request, RPC_TIMEOUT)
            .await
            .map_err(|error| OpError::internal(error.to_string()))
    }

    /// Fetches a page of the commits of a closed replica from the datanode at `address`.
    pub(crate) async fn list_commits(
        &self,
        address: &str,
        request: ListCommitsRequest,
    ) -> OpResult<ListCommitsResponse> {
        let mut client = self.client(address)?;
        let pending = client.list_commits(self.request((request.container_id, 0), request));
        match tokio::time::timeout(RPC_TIMEOUT, pending).await {
            Ok(Ok(page))
                if page
                    .get_ref()
                    .next
                    .is_some_and(|next| next <= request.start) =>
            {
                Err(OpError::malformed(format!(
                    "{address} repeats a page of commits"
                )))
            }
            Ok(Ok(page)) => Ok(page.into_inner()),
            Ok(Err(status)) => Err(OpError::internal(format!("{address}: {status}"))),
            Err(_) => Err(OpError::internal(format!(
                "{address}: no response within {RPC_TIMEOUT:?}"
            ))),
        }
    }

    /// Runs a client command on `member`. Returns `None` if the member is unreachable or fails its liveness probe.
    pub(crate) async fn command(
        &self,
        member: &DatanodeDetailsProto,
        request: ContainerCommandRequestProto,
    ) -> Option<ContainerCommandResponseProto> {
        let address = member.address(CLIENT_PORT)?;
        tokio::select! {
            biased;
            () = self.wait_unresponsive(&address, Instant::now()) => None,
            response = async { self.send(&address, request).await?.await.ok() } => response,
        }
    }

    async fn send(&self, address: &str, request: ContainerCommandRequestProto) -> Option<Reply> {
        let alive = self
            .links
            .get(address)
            .map(|link| link.clone())
            .filter(|link| link.is_alive());
        let link = match alive {
            Some(link) => link,
            None => {
                let link = Link::open(self.channels.get(address).ok()?);
                self.links.insert(address.to_owned(), link.clone());
                link
            }
        };
        link.send(request).await
    }

    /// Starts the liveness probes of `member` that are due.
    pub(crate) fn probe(&self, member: &DatanodeDetailsProto) {
        for port in [CLIENT_PORT, PEER_PORT] {
            if let Some(address) = member.address(port)
                && let Ok(liveness) = self.channels.liveness(&address)
            {
                liveness.check();
            }
        }
    }

    fn is_unresponsive(&self, address: &str) -> bool {
        let liveness = self.channels.liveness(address);
        liveness.is_ok_and(|liveness| liveness.is_unresponsive())
    }

    /// Resolves when the datanode at `address` fails its liveness probe with a request pending since `sent_at`.
    async fn wait_unresponsive(&self, address: &str, sent_at: Instant) {
        match self.channels.liveness(address) {
            Ok(liveness) => liveness.wait_unresponsive(sent_at).await,
            Err(_) => std::future::pending().await,
        }
    }

    /// Excludes `address` from forwarding: for as long as it fails its liveness probe, or else for a fixed time.
    fn exclude(&self, address: &str, reason: &str) {
        tracing::warn!(
            address,
            reason,
            "cannot forward chunks to a datanode, excluding it temporarily"
        );
        metrics::counter!(metric::DATANODE_FORWARD_FAILURES).increment(1);
        let until = self.clock.monotonic() + EXCLUDE_DURATION;
        *self.rerouted_until.lock() = until;
        if !self.is_unresponsive(address) {
            self.excluded.insert(address.to_owned(), until);
        }
        self.links.remove(address);
    }

    fn is_excluded(&self, address: &str) -> bool {
        let now = self.clock.monotonic();
        self.is_unresponsive(address)
            || self.excluded.get(address).is_some_and(|until| now < *until)
    }

    /// Whether forwarding currently bypasses `member`.
    pub(crate) fn is_member_excluded(&self, member: &DatanodeDetailsProto) -> bool {
        member
            .address(CLIENT_PORT)
            .is_none_or(|address| self.is_excluded(&address))
    }

    fn is_rerouted(&self) -> bool {
        self.clock.monotonic() < *self.rerouted_until.lock()
    }
}
