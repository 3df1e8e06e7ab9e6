//! Chain replication of chunks: each member forwards a chunk to the next member while writing it locally.
//!
//! An unreachable member is skipped, so the chunk still reaches the members downstream. The result lists the members
//! that stored the chunk.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_blockio::PendingCall;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    ChunkInfo, ContainerCommandRequestProto, ContainerCommandResponseProto, DatanodeBlockId,
    Result as Code, Type, WriteChunkRequestProto,
};
use tokio::time::Instant;

use super::{CLIENT_PORT, RPC_TIMEOUT, address};
use crate::peer::Peers;

/// Delay before resending a chunk that arrived out of order.
const RESEND_DELAY: Duration = Duration::from_millis(20);

/// A chunk to forward.
pub(crate) struct Forward {
    pub(crate) peers: Arc<Peers>,
    pub(crate) container: i64,
    pub(crate) pipeline: String,
    pub(crate) token: Option<String>,
    pub(crate) block: DatanodeBlockId,
    pub(crate) chunk: ChunkInfo,
    pub(crate) data: Bytes,
    pub(crate) uncached: Option<bool>,
    pub(crate) flush: Option<bool>,
    /// Number of members upstream of the receiver, including this datanode.
    pub(crate) upstream: u32,
}

/// A forwarded chunk that awaits its response. `to` is `None` if no member was reachable.
pub(crate) struct PendingForward {
    forward: Forward,
    to: Option<(String, PendingCall)>,
    rest: Vec<DatanodeDetailsProto>,
}

/// The outcome of a chunk on the downstream members.
#[derive(Default)]
pub(crate) struct Forwarded {
    /// The UUIDs of those that have stored it.
    pub(crate) stored: Vec<String>,
    /// The number of those whose disk is full.
    pub(crate) full: u32,
    /// One of those in `stored` has not confirmed an fsync.
    pub(crate) has_unflushed: bool,
}

impl Forward {
    /// Queues the chunk for the first reachable member. Chunks arrive in call order.
    pub(crate) fn start(self, members: Vec<DatanodeDetailsProto>) -> PendingForward {
        let mut rest = members;
        while !rest.is_empty() {
            let member = rest.remove(0);
            let Ok(address) = address(&member, CLIENT_PORT) else {
                continue;
            };
            if self.peers.is_excluded(&address) {
                continue;
            }
            let request = self.request(&member, rest.clone());
            let call = self.peers.send(&address, request);
            return PendingForward {
                forward: self,
                to: Some((address, call)),
                rest,
            };
        }
        PendingForward {
            forward: self,
            to: None,
            rest: Vec::new(),
        }
    }

    /// Waits for the response to a request sent at `sent_at`. The error is the reason why none arrived.
    async fn response(
        &self,
        address: &str,
        mut call: PendingCall,
        sent_at: Instant,
    ) -> Result<ContainerCommandResponseProto, String> {
        tokio::select! {
            biased;
            response = call.response() => response.map_err(|error| error.to_string()),
            () = self.peers.wait_unresponsive(address, sent_at) => Err("liveness probe failed".to_owned()),
        }
    }

    /// Probes the members further down while a response is late, so that their failures are not found one after another.
    async fn probe(
        &self,
        members: &[DatanodeDetailsProto],
        sent_at: Instant,
    ) -> std::convert::Infallible {
        for address in members
            .iter()
            .filter_map(|it| address(it, CLIENT_PORT).ok())
        {
            self.peers.wait_unresponsive(&address, sent_at).await;
        }
        std::future::pending().await
    }

    fn request(
        &self,
        member: &DatanodeDetailsProto,
        forward: Vec<DatanodeDetailsProto>,
    ) -> ContainerCommandRequestProto {
        ContainerCommandRequestProto {
            cmd_type: Type::WriteChunk.into(),
            container_id: self.container,
            datanode_uuid: member.uuid().to_owned(),
            pipeline_id: Some(self.pipeline.clone()),
            encoded_token: self.token.clone(),
            body: Some(Request::WriteChunk(WriteChunkRequestProto {
                block_id: self.block,
                chunk_data: Some(self.chunk.clone()),
                data: Some(self.data.clone()),
                forward,
                upstream: Some(self.upstream),
                uncached: self.uncached,
                flush: self.flush,
                ..WriteChunkRequestProto::default()
            })),
            ..ContainerCommandRequestProto::default()
        }
    }
}

impl PendingForward {
    /// Waits for the downstream members.
    pub(crate) async fn outcome(self) -> Forwarded {
        let mut outcome = Forwarded::default();
        let (mut sent, mut sent_at) = (self, Instant::now());
        // Resends have a budget of time, which begins after the chunk's wait in the queues.
        let mut refused_at = None;
        while let Some((address, reply)) = sent.to {
            let PendingForward { forward, rest, .. } = sent;
            let response = tokio::select! {
                biased;
                response = forward.response(&address, reply, sent_at) => response,
                never = forward.probe(&rest, sent_at) => match never {},
            };
            match response {
                Ok(response) => {
                    if let (Some(Response::WriteChunk(write)), Code::Success) =
                        (&response.body, response.result())
                    {
                        outcome.stored.clone_from(&write.stored);
                        outcome.has_unflushed = !write.flushed();
                        outcome.full = outcome.full.saturating_add(write.full_members());
                        return outcome;
                    }
                    outcome.full += u32::from(response.result() == Code::DiskOutOfSpace);
                    if is_out_of_order(&forward, &response, sent_at)
                        && refused_at.get_or_insert_with(Instant::now).elapsed() < RPC_TIMEOUT
                    {
                        tokio::time::sleep(RESEND_DELAY).await;
                        let again = resend(&forward, &address, &rest);
                        let to = Some((address, again));
                        sent = PendingForward { forward, to, rest };
                        sent_at = Instant::now();
                        continue;
                    }
                    let message = response.message();
                    tracing::info!(
                        address,
                        message,
                        "a pipeline member rejected a forwarded chunk"
                    );
                }
                Err(reason) => forward.peers.exclude(&address, &reason),
            }
            // The members after the failed member may not have the chunk, so send it to them directly.
            sent = forward.start(rest);
            (sent_at, refused_at) = (Instant::now(), None);
        }
        outcome
    }
}

/// Whether to retry a chunk that arrived out of order. After a member fails, new chunks take another route and can
/// overtake resent chunks.
fn is_out_of_order(
    forward: &Forward,
    response: &ContainerCommandResponseProto,
    sent_at: Instant,
) -> bool {
    response.result() == Code::ChunkFileInconsistency
        && forward.peers.was_rerouted_within(sent_at.elapsed())
}

fn resend(forward: &Forward, address: &str, rest: &[DatanodeDetailsProto]) -> PendingCall {
    // The receiver ignores the UUID; the address identifies it.
    let request = forward.request(&DatanodeDetailsProto::default(), rest.to_vec());
    forward.peers.send(address, request)
}
