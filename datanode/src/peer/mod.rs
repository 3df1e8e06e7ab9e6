//! Calls to other datanodes: chunk forwarding, data checks before a commit, repair and container replication.

mod forward;

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_blockio::{PendingCall, Streams, fetch_from_peer};
use ozone_common::clock::Clock;
use ozone_model::UnitIndex;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto, ContainerCommandResponseProto};
use ozone_proto::scm::SyncBlockRequest;
use ozone_proto::scm::datanode_peer_service_client::DatanodePeerServiceClient;
use ozone_proto::scm::{FetchBlockResponse, ListCommitsRequest, ListCommitsResponse};
use ozone_rpc::channel::{Channels, DataConnection};
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Request;
use tonic::transport::Channel;

pub(crate) use forward::{Forward, Forwarded};

pub(crate) use ozone_proto::address::{CLIENT_PORT, PEER_PORT};

use crate::chunk::Chunk;
use crate::container::{DataStatus, ExpectedData};
use crate::error::{OpError, OpResult};
use crate::tokens::{Tokens, block_of};

/// Deadline: the time without progress after which a call between datanodes fails.
pub(crate) const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// Deadline: the longest wait at a datanode whose links and disks work. It ends a hang that no watchdog notices.
pub(crate) const MAX_QUEUE_TIME: Duration = Duration::from_secs(600);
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

/// Returns a client of the peer service behind `channel`.
pub(crate) fn client_on(channel: Channel) -> DatanodePeerServiceClient<Channel> {
    DatanodePeerServiceClient::new(channel)
        .max_decoding_message_size(ozone_rpc::MAX_MESSAGE)
        .max_encoding_message_size(ozone_rpc::MAX_MESSAGE)
}

/// Connections to other datanodes.
pub(crate) struct Peers {
    channels: Arc<Channels>,
    streams: Streams,
    /// The connections on which repairs fetch chunks, by address.
    repairs: DashMap<String, Arc<DataConnection>>,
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
        channels: Arc<Channels>,
        clock: Arc<dyn Clock>,
        tokens: Arc<Tokens>,
        own_id: String,
    ) -> Self {
        Self {
            tokens,
            own_id,
            streams: Streams::new(channels.clone()),
            channels,
            repairs: DashMap::new(),
            excluded: DashMap::new(),
            rerouted_until: Mutex::default(),
            clock,
        }
    }

    /// Returns a client of the peer service at `address`.
    pub(crate) fn client(&self, address: &str) -> OpResult<DatanodePeerServiceClient<Channel>> {
        let channel = self.channels.get(address);
        channel
            .map(client_on)
            .map_err(|e| OpError::malformed(e.to_string()))
    }

    /// Returns a new connection to `address`, so that its data delays no probe and no commit.
    pub(crate) fn data_connection(&self, address: &str) -> OpResult<DataConnection> {
        let connection = self.channels.data_connection(address);
        connection.map_err(|e| OpError::malformed(e.to_string()))
    }

    /// Waits for a call of the peer service, which fails it if its disk stalls. Gives up on a datanode that is
    /// unresponsive after `grace`.
    async fn await_peer<T, E: std::fmt::Display>(
        &self,
        address: &str,
        grace: Duration,
        call: impl Future<Output = Result<T, E>>,
    ) -> OpResult<T> {
        let sent_at = Instant::now();
        let silent = async {
            if !grace.is_zero() {
                tokio::time::sleep(grace).await;
            }
            self.wait_unresponsive(address, sent_at).await;
        };
        let outcome = tokio::select! {
            biased;
            outcome = call => outcome.map_err(|error| error.to_string()),
            () = silent => Err("liveness probe failed".to_owned()),
            () = tokio::time::sleep(MAX_QUEUE_TIME) => Err(format!("no response within {MAX_QUEUE_TIME:?}")),
        };
        outcome.map_err(|reason| OpError::internal(format!("{address}: {reason}")))
    }

    /// Waits until requests can be signed. A call that serves a verified token or a command of SCM has the keys already.
    pub(crate) async fn wait_for_keys(&self) {
        self.tokens.wait_for_keys().await;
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
        let response = self.await_peer(address, Duration::ZERO, pending).await;
        Ok(match response.map(tonic::Response::into_inner) {
            Ok(response) if response.has_data => DataStatus::Present,
            Ok(response) => DataStatus::Missing(response.reason),
            Err(error) => DataStatus::Missing(error.message),
        })
    }

    fn repair_connection(&self, address: &str) -> OpResult<Arc<DataConnection>> {
        let entry = self.repairs.entry(address.to_owned());
        let connection =
            entry.or_try_insert_with(|| self.data_connection(address).map(Arc::new))?;
        Ok(connection.clone())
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
        let connection = self.repair_connection(address)?;
        let pending = fetch_from_peer(&connection, address, request);
        self.await_peer(address, RPC_TIMEOUT, pending).await
    }

    /// Fetches a page of the commits of a closed replica from the datanode at `address`.
    pub(crate) async fn list_commits(
        &self,
        address: &str,
        request: ListCommitsRequest,
    ) -> OpResult<ListCommitsResponse> {
        let connection = self.repair_connection(address)?;
        let mut client = client_on(connection.channel());
        let pending = client.list_commits(self.request((request.container_id, 0), request));
        let page = self
            .await_peer(address, RPC_TIMEOUT, pending)
            .await?
            .into_inner();
        if page.next.is_some_and(|next| next <= request.start) {
            return Err(OpError::malformed(format!(
                "{address} repeats a page of commits"
            )));
        }
        Ok(page)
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
            response = async { self.send(&address, request).response().await.ok() } => response,
        }
    }

    fn send(&self, address: &str, request: ContainerCommandRequestProto) -> PendingCall {
        self.streams.send(address.into(), request, RPC_TIMEOUT)
    }

    /// Starts the liveness probes of `member` that are due.
    pub(crate) fn probe(&self, member: &DatanodeDetailsProto) {
        for port in [CLIENT_PORT, PEER_PORT] {
            if let Some(address) = member.address(port)
                && let Ok(liveness) = self.channels.liveness(&address)
            {
                liveness.expect_full_links();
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

    fn was_rerouted_within(&self, period: Duration) -> bool {
        self.clock.monotonic().saturating_sub(period) < *self.rerouted_until.lock()
    }
}
