//! An OM that does not lead. It serves linearizable reads by read index (Ongaro's dissertation, section 6.4), and sends
//! all other requests to the leader.
//!
//! Reads that arrive while a read-index request is in flight share the next one.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::supervisor;
use ozone_proto::om::ozone_manager_peer_service_client::OzoneManagerPeerServiceClient;
use ozone_proto::om::{OmRequest, OmResponse, ReadIndexRequest, ReadIndexResponse, Standing};
use ozone_raft::RaftError;
use ozone_rpc::channel::Channels;
use ozone_telemetry::metric;
use tokio::sync::{mpsc, oneshot};

use crate::access::identities;
use crate::error::Result;
use crate::leader::grants::LEASE_DURATION;
use crate::replica::Replica;
use crate::request::call::Call;
use crate::request::targets::RequestTargets;
use crate::request::{authorize, encryption, read, xattrs};
use crate::state::message::build_response;

/// Maximum number of reads in one read-index request.
const MAX_BATCH: usize = 256;
/// A read must end within this time, while the leader keeps its directories undelegated. The margin is for clock drift.
const READ_LIMIT: Duration = LEASE_DURATION.saturating_sub(Duration::from_millis(100));
/// Longest wait for the read index to be applied. A member that is catching up refuses, and clients avoid it for a while.
const LAG_LIMIT: Duration = Duration::from_millis(250);

/// A read, and the receiver of its read index. The sender is dropped if the read must go to the leader.
type Waiting = (OmRequest, oneshot::Sender<u64>);

/// Executes requests while this OM has no tenure.
pub(crate) struct Follower {
    replica: Arc<Replica>,
    waiting: mpsc::Sender<Waiting>,
}

impl Follower {
    /// Starts a task that ends when the follower is dropped.
    pub(crate) fn start(replica: Arc<Replica>, channels: Arc<Channels>) -> Self {
        let (waiting, queue) = mpsc::channel(MAX_BATCH);
        supervisor::spawn(
            "read-indexes",
            request_indexes(Arc::downgrade(&replica), channels, queue),
        );
        Self { replica, waiting }
    }

    /// Returns the last change of the identities that this member has applied.
    pub(crate) async fn last_change(&self) -> Result<u64> {
        let row = self.replica.read_cached(|rows| identities::summary(rows));
        Ok(row.await?.changed)
    }

    /// `identities` is the [last change](Self::last_change) before the request was authenticated.
    pub(crate) async fn execute(&self, request: &OmRequest, identities: u64) -> Result<OmResponse> {
        let call = &Call::plan(request)?;
        let (replica, body) = (&*self.replica, call.body);
        let is_allowed = request
            .context
            .as_ref()
            .is_some_and(|context| context.follower_read());
        if !is_allowed || !body.is_follower_read() || replica.group.is_damaged() {
            return Err(replica.not_leader());
        }
        let deadline = replica.now() + READ_LIMIT;
        let index = tokio::select! {
            biased;
            index = self.read_index(request) => index,
            () = replica.clock.sleep(READ_LIMIT) => None,
        };
        let index = index.ok_or_else(|| replica.not_leader())?;
        tokio::select! {
            biased;
            () = replica.group.wait_applied(index) => {}
            () = replica.clock.sleep(LAG_LIMIT) => return Err(RaftError::Timeout(LAG_LIMIT).into()),
        }
        // The leader also records the use of a key.
        if self.last_change().await? != identities
            || authorize::check_key(call, replica).await?.is_some()
        {
            return Err(replica.not_leader());
        }
        authorize::authorize(call, replica).await?;
        let reply = match read::snapshot_of(body, &RequestTargets::of(body)) {
            Some(snapshot) => Box::pin(read::read_snapshot(replica, call, snapshot)).await,
            None => read::read_live(replica, call, Box::new(body.clone())).await,
        };
        if replica.now() > deadline || replica.group.is_damaged() {
            return Err(replica.not_leader());
        }
        metrics::counter!(metric::OM_FOLLOWER_READS).increment(1);
        let mut response = build_response(request, reply);
        xattrs::redact(call, &mut response, replica).await?;
        // The leader may have a key that this member lacks.
        encryption::reveal_response(request, &mut response, replica)
            .await
            .map_err(|_| replica.not_leader())?;
        Ok(response)
    }

    async fn read_index(&self, request: &OmRequest) -> Option<u64> {
        let read = OmRequest {
            // The account of a caller whose rights are checked may need a renewal.
            user_info: request.user_info.clone().filter(|_| {
                let standing = request.leader_context.and_then(|it| it.standing);
                request.leader_context.is_some() && standing != Some(Standing::Anonymous.into())
            }),
            context: request.context.clone(),
            body: request.body.clone(),
            ..Default::default()
        };
        let (sender, index) = oneshot::channel();
        self.waiting.send((read, sender)).await.ok()?;
        index.await.ok()
    }
}

async fn request_indexes(
    replica: std::sync::Weak<Replica>,
    channels: Arc<Channels>,
    mut queue: mpsc::Receiver<Waiting>,
) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let (reads, senders): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
        let Some(replica) = replica.upgrade() else {
            return;
        };
        let mut leadership = replica.group.watch_leadership();
        leadership.mark_unchanged();
        let response = tokio::select! {
            response = ask_leader(&replica, &channels, ReadIndexRequest { reads }) => response,
            () = replica.clock.sleep(READ_LIMIT) => None,
            // The old leader may never answer, and later reads wait behind this batch.
            _ = leadership.changed() => None,
        };
        let Some(response) = response else { continue };
        for (_, sender) in (0..)
            .zip(senders)
            .filter(|(at, _)| !response.refused.contains(at))
        {
            // The read may have been cancelled.
            let _ = sender.send(response.index);
        }
    }
}

async fn ask_leader(
    replica: &Replica,
    channels: &Channels,
    request: ReadIndexRequest,
) -> Option<ReadIndexResponse> {
    let leader = replica
        .group
        .leader()
        .filter(|_| !replica.group.is_leader())?;
    let mut client = OzoneManagerPeerServiceClient::new(channels.get(&leader.address).ok()?);
    Some(client.read_index(request).await.ok()?.into_inner())
}
