//! The gRPC service for other datanodes. Every call requires a token signed by a datanode.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::clock::Clock;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::ranges::to_bounds;
use ozone_proto::scm::datanode_peer_service_server::DatanodePeerService;
use ozone_proto::scm::{
    FetchBlockRequest, FetchBlockResponse, ImportContainerPart, ImportContainerResponse,
    ListCommitsRequest, ListCommitsResponse, ListKeptRequest, ListKeptResponse, SyncBlockRequest,
    SyncBlockResponse,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::chunk::{Chunk, MAX_CHUNK};
use crate::container::{Container, DataStatus, ExpectedData, on_container};
use crate::error::{OpError, OpResult};
use crate::peer::{RPC_TIMEOUT, TOKEN_METADATA_KEY};
use crate::replication::{RepairBandwidth, Replicator};
use crate::storage::Storage;
use crate::tokens::{Access, Tokens};
use crate::volume::Lane;

/// Bytes per message of a streamed response.
const PART_BYTES: u64 = 1 << 20;
/// How long a leader's question waits for a commit to be applied here, and the shortest pause between checks.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const APPLY_POLL: Duration = Duration::from_micros(200);
/// Pacing of the checks for a stalled disk.
const STALL_POLL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct PeerService {
    storage: Arc<Storage>,
    replicator: Arc<Replicator>,
    tokens: Arc<Tokens>,
    bandwidth: Arc<RepairBandwidth>,
    clock: Arc<dyn Clock>,
}

impl PeerService {
    pub(crate) fn new(
        storage: Arc<Storage>,
        replicator: Arc<Replicator>,
        tokens: Arc<Tokens>,
        bandwidth: Arc<RepairBandwidth>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            storage,
            replicator,
            tokens,
            bandwidth,
            clock,
        }
    }

    /// Rejects a caller without a peer token for this block.
    // tonic dictates the error type.
    #[allow(clippy::result_large_err)]
    fn authorize<T>(&self, request: &Request<T>, block: (i64, i64)) -> Result<(), Status> {
        let allowed = self
            .tokens
            .check_block(token_of(request), block.0, block.1, Access::Copy);
        allowed.map(drop).map_err(|error| status(&error))
    }

    /// Reports damage in a cell that a reconstruction asks for, so that SCM no longer counts on this unit.
    async fn scan_cell(&self, container: &Arc<Container>, local: i64, offset: u64) -> OpResult<()> {
        let find = move |c: &Container| c.present_chunks(local, offset, offset.saturating_add(1));
        for cell in on_working_disk(container, Lane::Read, find).await? {
            unless_stalled(container, self.storage.verify_chunk(container, local, cell)).await?;
        }
        Ok(())
    }

    async fn check_data(&self, request: &SyncBlockRequest) -> OpResult<DataStatus> {
        let Some(container) = self.storage.containers().find(request.container_id) else {
            return Ok(DataStatus::Missing("container not found".to_owned()));
        };
        let (clock, mut waited) = (&self.clock, Duration::ZERO);
        while container.counters().bcsid < request.bcsid {
            if waited > APPLY_TIMEOUT {
                return Ok(DataStatus::Missing("the commit is not applied".to_owned()));
            }
            let pause = APPLY_POLL.max(waited / 8);
            clock.sleep(pause).await;
            waited += pause;
        }
        let chunks = request.chunks.iter().map(Chunk::from_stored);
        let expected = ExpectedData {
            committed: request.committed,
            chunks: chunks.collect::<OpResult<_>>()?,
        };
        let (local, sync) = (request.local_id, request.sync);
        let lane = if sync { Lane::Sync } else { Lane::Read };
        on_working_disk(&container, lane, move |c| {
            c.check_data(local, &expected, sync)
        })
        .await
    }
}

/// Fails `work` once the container's disk has been stalled for [`RPC_TIMEOUT`]. The calling datanode relies on this,
/// because it cannot tell a long queue from a stall.
async fn unless_stalled<T>(
    container: &Container,
    work: impl Future<Output = OpResult<T>>,
) -> OpResult<T> {
    let (mut work, mut stalled) = (std::pin::pin!(work), Duration::ZERO);
    while stalled < RPC_TIMEOUT {
        match tokio::time::timeout(STALL_POLL, &mut work).await {
            Ok(done) => return done,
            Err(_) if container.volume().is_stalled() => stalled += STALL_POLL,
            Err(_) => stalled = Duration::ZERO,
        }
    }
    Err(OpError::new(Code::IoException, "the disk is stalled"))
}

async fn on_working_disk<T: Send + 'static>(
    container: &Arc<Container>,
    lane: Lane,
    work: impl FnOnce(&Container) -> OpResult<T> + Send + 'static,
) -> OpResult<T> {
    unless_stalled(container, on_container(container, lane, work)).await
}

fn token_of<T>(request: &Request<T>) -> Option<&str> {
    request.metadata().get(TOKEN_METADATA_KEY)?.to_str().ok()
}

fn status(error: &OpError) -> Status {
    match error.code {
        Code::BlockTokenVerificationFailed => Status::permission_denied(error.to_string()),
        _ => Status::failed_precondition(error.to_string()),
    }
}

#[ozone_macros::boxed_async]
impl DatanodePeerService for PeerService {
    async fn sync_block(
        &self,
        request: Request<SyncBlockRequest>,
    ) -> Result<Response<SyncBlockResponse>, Status> {
        let message = request.get_ref();
        self.authorize(&request, (message.container_id, message.local_id))?;
        let data_status = self.check_data(message).await;
        let (holds, reason) = match data_status {
            Ok(DataStatus::Present) => (true, String::new()),
            Ok(DataStatus::Missing(reason)) => (false, reason),
            Err(error) => (false, error.to_string()),
        };
        Ok(Response::new(SyncBlockResponse {
            has_data: holds,
            reason,
        }))
    }

    type FetchBlockStream = ReceiverStream<Result<FetchBlockResponse, Status>>;

    async fn fetch_block(
        &self,
        request: Request<FetchBlockRequest>,
    ) -> Result<Response<Self::FetchBlockStream>, Status> {
        let message = request.get_ref();
        self.authorize(&request, (message.container_id, message.local_id))?;
        let request = request.into_inner();
        if request.length > MAX_CHUNK {
            return Err(Status::invalid_argument(format!(
                "fetch length exceeds the maximum of {MAX_CHUNK} bytes"
            )));
        }
        let container = self
            .storage
            .containers()
            .get_part(request.container_id, request.unit)
            .map_err(|e| status(&e))?;
        if container.unit().is_some() {
            self.bandwidth.acquire(request.length).await;
            self.scan_cell(&container, request.local_id, request.offset)
                .await
                .map_err(|e| status(&e))?;
        }
        let (parts, stream) = mpsc::channel(4);
        tokio::spawn(async move {
            let mut offset = request.offset;
            let end = request.offset.saturating_add(request.length);
            while offset < end {
                let len = PART_BYTES.min(end - offset);
                let read = on_working_disk(&container, Lane::Read, move |c| {
                    let data = Bytes::from(c.raw_bytes(request.local_id, offset, len)?);
                    // Read last, so that they cover every hole in the data.
                    let dead = if offset + len == end {
                        c.dead_ranges(request.local_id, request.offset..end)?
                    } else {
                        Vec::new()
                    };
                    Ok(FetchBlockResponse {
                        data,
                        dead: to_bounds(&dead),
                    })
                });
                let part = read.await;
                let failed = part.is_err();
                if parts.send(part.map_err(|e| status(&e))).await.is_err() || failed {
                    return;
                }
                offset += len;
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn list_commits(
        &self,
        request: Request<ListCommitsRequest>,
    ) -> Result<Response<ListCommitsResponse>, Status> {
        let ListCommitsRequest {
            container_id,
            after_bcsid,
            start,
            unit,
        } = *request.get_ref();
        let page = async {
            self.tokens
                .check_container(token_of(&request), container_id, Access::Copy)?;
            let container = self.storage.containers().get_part(container_id, unit)?;
            on_working_disk(&container, Lane::Read, move |c| {
                c.commits_after(after_bcsid, start)
            })
            .await
        };
        page.await
            .map(Response::new)
            .map_err(|error| status(&error))
    }

    async fn list_kept(
        &self,
        request: Request<ListKeptRequest>,
    ) -> Result<Response<ListKeptResponse>, Status> {
        let id = request.get_ref().container_id;
        let found = async {
            self.tokens
                .check_container(token_of(&request), id, Access::Copy)?;
            self.replicator.find_interrupted(id).await
        };
        let found = found.await.map_err(|error| status(&error))?;
        let lengths = found.into_iter().flat_map(|(_, kept)| kept).collect();
        Ok(Response::new(ListKeptResponse { lengths }))
    }

    async fn import_container(
        &self,
        request: Request<Streaming<ImportContainerPart>>,
    ) -> Result<Response<ImportContainerResponse>, Status> {
        let token = token_of(&request).map(str::to_owned);
        let done = self
            .replicator
            .import_container(token, request.into_inner())
            .await;
        done.map(Response::new).map_err(|error| status(&error))
    }
}
