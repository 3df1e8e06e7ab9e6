//! The container commands, one per file, and their dispatcher.
//!
//! Before it has any effect, a command checks the request, then the token, then the container's state.

mod check_blocks;
mod close_container;
mod copy_ranges;
mod create_container;
mod delete_container;
mod echo;
mod gather;
mod get_block;
mod get_committed_block_length;
mod hadoop;
mod list_block;
mod list_stored;
mod measure_block;
pub(crate) mod memory;
mod origin;
mod progress;
mod put_block;
mod read_block;
mod read_chunk;
mod read_container;
mod read_ranges;
mod responses;
mod sequence;
mod write_chunk;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ozone_admission::Permit;
use ozone_blockio::Datanodes;
use ozone_common::clock::Clock;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto, ContainerCommandResponseProto, DatanodeBlockId,
    GetCommittedBlockLengthResponseProto, Result as Code, Type,
};
use ozone_proto::monitor::LoadOrigin;
use ozone_rpc::channel::Channels;
use ozone_rpc::load::Work;
use ozone_telemetry::metric;
use ozone_telemetry::request::proceed;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::gather::Gatherer;
use self::hadoop::read::VirtualBlocks;
use self::hadoop::write::PendingChunks;
pub(crate) use self::origin::Caller;
pub(crate) use self::responses::ResponseSender;
pub(crate) use self::sequence::{Sequencer, Turn};
use crate::container::ContainerSet;
use crate::error::{OpError, OpResult};
use crate::peer::Peers;
use crate::pipeline::{Committer, Pipelines};
use crate::storage::Storage;
use crate::tokens::{Access, Grant, Tokens, block_of};
use crate::volume::Volume;

/// Each copy holds its block in memory. The OM sends two on average, and those may wait for a hung disk elsewhere.
const CONCURRENT_COPIES: usize = 4;

/// The context of one command.
pub(crate) struct Call {
    dispatcher: Arc<Dispatcher>,
    container: i64,
    pipeline: String,
    token: Option<String>,
    caller: Caller,
    claimed_origin: Option<Bytes>,
    /// Set by the first authorization of a block.
    origin: OnceLock<Option<LoadOrigin>>,
    /// The UUID of the datanode that the client has tried first.
    addressee: String,
    /// The response template, without result and body.
    head: ContainerCommandResponseProto,
    responses: ResponseSender,
    /// The memory for the data of the next response.
    reserved: Mutex<Option<Permit>>,
}

impl Call {
    fn containers(&self) -> &ContainerSet {
        self.dispatcher.storage.containers()
    }

    /// Returns the UUID of this datanode.
    fn datanode(&self) -> uuid::Uuid {
        self.dispatcher.storage.datanode()
    }

    /// Fails unless the block is in the request's container and the token grants `access` to the block.
    pub(crate) fn authorize_block(
        &self,
        block: &DatanodeBlockId,
        access: Access,
    ) -> OpResult<Grant> {
        if block.container_id != self.container || block.local_id < 0 || block.container_id < 0 {
            let text = format!(
                "request for container {} names block {}/{}",
                self.container, block.container_id, block.local_id
            );
            return Err(OpError::new(Code::ContainerIdMismatch, text));
        }
        let token = self.token.as_deref();
        let tokens = &self.dispatcher.tokens;
        let grant = tokens.check_block(token, block.container_id, block.local_id, access)?;
        if self.origin.get().is_none() {
            let (signed, claimed) = (grant.origin.as_deref(), self.claimed_origin.as_deref());
            self.origin
                .get_or_init(|| self.caller.origin(signed, claimed));
            self.count(Work::Request);
        }
        Ok(grant)
    }

    /// Counts `work` in the totals of the datanode, and for the origin of the command.
    fn count(&self, work: Work) {
        let traffic = self.dispatcher.storage.traffic();
        match work {
            Work::Request => {}
            Work::Read(bytes) => traffic.count_read(bytes),
            Work::Written(bytes) => traffic.count_written(bytes),
        }
        if let Some(Some(origin)) = self.origin.get() {
            let sources = self.caller.sources(origin);
            traffic.load.count(sources.into_iter().flatten(), work);
        }
    }

    /// Fails unless the token grants `access` to the container.
    pub(crate) fn authorize_container(&self, access: Access) -> OpResult<()> {
        if self.container < 0 {
            return Err(OpError::malformed(format!(
                "invalid container id {}",
                self.container
            )));
        }
        self.dispatcher
            .tokens
            .check_container(self.token.as_deref(), self.container, access)
    }

    /// If a Hadoop writer has sent the command, returns the context in which this datanode writes `block` for it.
    pub(crate) fn with_write_grant(&self, block: &DatanodeBlockId) -> Option<Self> {
        let token = self.token.as_deref().filter(|_| self.pipeline.is_empty())?;
        let (pipeline, token) = self
            .dispatcher
            .tokens
            .exchange(token, block_of(block.container_id, block.local_id))?;
        Some(Self {
            dispatcher: self.dispatcher.clone(),
            container: self.container,
            pipeline,
            token: Some(token),
            caller: self.caller.clone(),
            claimed_origin: self.claimed_origin.clone(),
            origin: OnceLock::new(),
            addressee: String::new(),
            head: ContainerCommandResponseProto::default(),
            // A write in the background must not keep the client's stream open.
            responses: self.responses.detached(),
            reserved: Mutex::default(),
        })
    }

    /// Returns whether the client sends the command here because another datanode has failed it.
    pub(crate) fn is_for_another_datanode(&self) -> bool {
        uuid::Uuid::parse_str(&self.addressee).is_ok_and(|id| id != self.datanode())
    }

    /// Waits for the memory for the data of the next response, as [`ResponseSender::reserve`] does.
    async fn reserve(&self, volume: Option<&Volume>, bytes: u64) -> OpResult<()> {
        *self.reserved.lock() = None;
        let permit = self.responses.reserve(volume, bytes).await?;
        *self.reserved.lock() = Some(permit);
        Ok(())
    }

    /// Sends a non-final part of the response. Returns false if the client has disconnected.
    pub(crate) async fn send_part(&self, body: Response) -> bool {
        let mut part = self.head.clone();
        part.set_result(Code::Success);
        part.body = Some(body);
        let reserved = self.reserved.lock().take();
        self.responses.send(part, reserved).await
    }
}

/// Runs the container commands of all streams.
pub(crate) struct Dispatcher {
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    peers: Arc<Peers>,
    tokens: Arc<Tokens>,
    clock: Arc<dyn Clock>,
    committer: Committer,
    gatherer: Arc<Gatherer>,
    virtual_blocks: VirtualBlocks,
    hadoop_writes: PendingChunks,
    /// One permit for each running copy.
    copies: Semaphore,
}

impl Dispatcher {
    /// Commands read blocks of other datanodes through `datanodes`, and the maps of virtual blocks through `oms`.
    pub(crate) fn new(
        storage: Arc<Storage>,
        pipelines: Arc<Pipelines>,
        peers: Arc<Peers>,
        tokens: Arc<Tokens>,
        clock: Arc<dyn Clock>,
        datanodes: Arc<Datanodes>,
        oms: Channels,
    ) -> Self {
        let gatherer = Arc::new(Gatherer::new(storage.clone(), datanodes));
        Self {
            committer: Committer::new(
                storage.clone(),
                pipelines.clone(),
                peers.clone(),
                clock.clone(),
            ),
            virtual_blocks: VirtualBlocks::new(
                oms,
                storage.clone(),
                gatherer.clone(),
                tokens.clone(),
                clock.clone(),
            ),
            hadoop_writes: PendingChunks::default(),
            copies: Semaphore::new(CONCURRENT_COPIES),
            gatherer,
            storage,
            pipelines,
            peers,
            tokens,
            clock,
        }
    }

    /// Returns the storage id of the disk that holds `container`.
    pub(crate) fn disk_of(&self, container: i64) -> Option<String> {
        let container = self.storage.containers().find(container)?;
        Some(container.volume().storage_id().to_owned())
    }

    /// Executes one command and sends its response.
    pub(crate) async fn handle(
        self: Arc<Self>,
        caller: Caller,
        request: ContainerCommandRequestProto,
        turn: Turn,
        responses: ResponseSender,
    ) {
        let name = name(request.cmd_type);
        let id = request.trace_id.clone();
        let work = execute(name, self, caller, request, (turn, responses));
        proceed(("datanode", name), id.as_deref(), work).await;
    }
}

async fn execute(
    name: &'static str,
    dispatcher: Arc<Dispatcher>,
    caller: Caller,
    mut request: ContainerCommandRequestProto,
    (turn, responses): (Turn, ResponseSender),
) {
    let started = dispatcher.clock.monotonic();
    let head = take_head(&mut request);
    let call = Call {
        dispatcher,
        container: request.container_id,
        pipeline: request.pipeline_id.unwrap_or_default(),
        token: request.encoded_token,
        caller,
        // A slice would keep the whole message in memory.
        claimed_origin: request.origin.take().as_deref().map(Bytes::copy_from_slice),
        origin: OnceLock::new(),
        addressee: request.datanode_uuid,
        head,
        responses,
        reserved: Mutex::default(),
    };
    let outcome = match request.body {
        Some(body) => {
            let is_read = is_read(&body);
            let outcome = tokio::select! {
                biased;
                outcome = run(&call, body, turn) => outcome,
                abandoned = progress::report(&call), if request.report_progress == Some(true) => Err(abandoned),
            };
            match outcome {
                Err(error) if is_read => Err(check_pending_replay(&call, error)),
                outcome => outcome,
            }
        }
        None => Err(OpError::new(
            Code::UnsupportedRequest,
            format!("command {name} is not supported, or has no body"),
        )),
    };
    let took = call.dispatcher.clock.monotonic().saturating_sub(started);
    let mut response = call.head;
    match outcome {
        Ok(body) => {
            tracing::debug!(container = call.container, ?took, "command done");
            response.set_result(Code::Success);
            response.body = Some(body);
        }
        Err(error) => {
            tracing::debug!(container = call.container, ?took, %error, "command failed");
            set_error(&mut response, error);
        }
    }
    record_duration(name, took);
    // The client may have disconnected; the command has taken effect regardless.
    call.responses
        .send(response, call.reserved.into_inner())
        .await;
}

/// Returns the response to a command that does not run.
pub(crate) fn refusal(
    mut request: ContainerCommandRequestProto,
    error: OpError,
) -> ContainerCommandResponseProto {
    let mut response = take_head(&mut request);
    set_error(&mut response, error);
    response
}

fn take_head(request: &mut ContainerCommandRequestProto) -> ContainerCommandResponseProto {
    ContainerCommandResponseProto {
        cmd_type: request.cmd_type,
        trace_id: request.trace_id.take(),
        client_id: request.client_id.take(),
        call_id: request.call_id,
        ..ContainerCommandResponseProto::default()
    }
}

fn record_duration(name: &'static str, took: Duration) {
    metrics::histogram!(metric::DATANODE_REQUEST_SECONDS, "op" => name).record(took.as_secs_f64());
}

fn count_failure(name: &'static str, error: &OpError) {
    let code = error.code.as_str_name();
    metrics::counter!(metric::DATANODE_REQUEST_FAILURES, "op" => name, "code" => code).increment(1);
}

fn set_error(response: &mut ContainerCommandResponseProto, error: OpError) {
    count_failure(name(response.cmd_type), &error);
    response.set_result(error.code);
    response.message = Some(error.message);
    response.leader_uuid = error.leader;
}

pub(crate) fn is_read(body: &Request) -> bool {
    match body {
        Request::GetBlock(_)
        | Request::ReadBlock(_)
        | Request::ReadChunk(_)
        | Request::ReadRanges(_)
        | Request::GetCommittedBlockLength(_)
        | Request::ListBlock(_)
        | Request::ListStored(_)
        | Request::CheckBlocks(_)
        | Request::ReadContainer(_) => true,
        Request::WriteChunk(_)
        | Request::PutBlock(_)
        | Request::CopyRanges(_)
        | Request::MeasureBlock(_)
        | Request::CreateContainer(_)
        | Request::CloseContainer(_)
        | Request::DeleteContainer(_)
        | Request::Echo(_) => false,
    }
}

/// Turns a not-found error into `LOG_NOT_REPLAYED` while a pending log replay could still supply the data.
fn check_pending_replay(call: &Call, error: OpError) -> OpError {
    let not_found = matches!(
        error.code,
        Code::ContainerNotFound | Code::NoSuchBlock | Code::UnknownBcsid | Code::BcsidMismatch
    );
    if !not_found {
        return error;
    }
    let container = call.containers().find(call.container);
    match call
        .dispatcher
        .pipelines
        .check_replayed(container.as_deref())
    {
        Ok(()) => error,
        Err(replaying) => OpError::new(replaying.code, format!("{error}; {}", replaying.message)),
    }
}

fn name(command: i32) -> &'static str {
    Type::try_from(command).map_or("unknown", |command| command.as_str_name())
}

/// Boxes each command, so that none copies a future of the size of the largest.
async fn run(call: &Call, body: Request, turn: Turn) -> OpResult<Response> {
    match body {
        Request::WriteChunk(request) => match call.with_write_grant(&request.block_id) {
            Some(call) => Box::pin(hadoop::write::write_chunk(call, request)).await,
            None => Box::pin(write_chunk::run(call, request, turn)).await,
        },
        Request::PutBlock(request) => match call.with_write_grant(&request.block_data.block_id) {
            Some(granted) => {
                Box::pin(hadoop::write::put_block(
                    &granted,
                    call.token.as_deref(),
                    request,
                ))
                .await
            }
            None => Box::pin(put_block::run(call, request, turn)).await,
        },
        Request::GetBlock(request) => Box::pin(get_block::run(call, request)).await,
        Request::ReadBlock(request) => Box::pin(read_block::run(call, request)).await,
        Request::ReadChunk(request) => Box::pin(read_chunk::run(call, request)).await,
        Request::GetCommittedBlockLength(r) => {
            Box::pin(get_committed_block_length::run(call, r)).await
        }
        Request::ListBlock(request) => Box::pin(list_block::run(call, request)).await,
        Request::ListStored(request) => Box::pin(list_stored::run(call, request)).await,
        Request::CheckBlocks(request) => Box::pin(check_blocks::run(call, request)).await,
        Request::CreateContainer(_) => Box::pin(create_container::run(call)).await,
        Request::ReadContainer(_) => read_container::run(call),
        Request::CloseContainer(_) => Box::pin(close_container::run(call)).await,
        Request::DeleteContainer(request) => Box::pin(delete_container::run(call, request)).await,
        Request::ReadRanges(request) => Box::pin(read_ranges::run(call, request)).await,
        Request::CopyRanges(request) => Box::pin(copy_ranges::run(call, request)).await,
        Request::MeasureBlock(request) => Box::pin(measure_block::run(call, request)).await,
        Request::Echo(request) => Ok(echo::run(call, request)),
    }
}

pub(crate) fn block_id(container: i64, local: i64, bcsid: u64) -> DatanodeBlockId {
    DatanodeBlockId {
        container_id: container,
        local_id: local,
        block_commit_sequence_id: Some(bcsid),
        replica_index: None,
    }
}

pub(crate) fn committed_length(
    container: i64,
    local: i64,
    length: u64,
    bcsid: u64,
) -> GetCommittedBlockLengthResponseProto {
    GetCommittedBlockLengthResponseProto {
        block_id: block_id(container, local, bcsid),
        block_length: i64::try_from(length).unwrap_or(i64::MAX),
    }
}
