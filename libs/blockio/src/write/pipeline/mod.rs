//! Writes one block to its pipeline.
//!
//! Chunks go to one member, which forwards them. `PutBlock` goes to the pipeline's leader and commits them: they are
//! then durable on a quorum. The client keeps each chunk in memory until then. When a member fails, the write continues
//! through another one as long as a quorum remains. Otherwise the block is abandoned, and the file writer sends its
//! uncommitted chunks to a new block. The quorum of a staged block is all members.
//!
//! A flush of a single chunk needs no `PutBlock`: the chunk goes to the leader, and carries its commit (docs/design/data-path.md).

mod put;
mod requests;

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as ResponseBody;
use ozone_proto::hdds::datanode::{
    ChunkCommit, ContainerCommandResponseProto as Response, Result as Code,
};
use ozone_rpc::liveness::Liveness;
use tokio::time::Instant;

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::{LocatedBlock, Member};
use crate::streams::PendingCall;
use crate::write::block::{Abandoned, OpenBlock, Progress, is_seal_due};
use crate::write::chunk_builder::Chunk;
use put::{Put, PutState};

#[derive(Debug)]
pub(super) struct PipelineWriter {
    datanodes: Arc<Datanodes>,
    location: Arc<LocatedBlock>,
    /// Members that failed, by index.
    dead: Vec<bool>,
    /// Liveness of the members, by index. Empty if any member has an invalid address.
    liveness: Vec<Arc<Liveness>>,
    /// Indexes of the members that receive `WriteChunk` and `PutBlock`.
    writer: usize,
    leader: usize,
    length: u64,
    opened: Instant,
    uncommitted: VecDeque<SentChunk>,
    put: Option<Put>,
    /// The start of the latest `PutBlock`, or of the first chunk after a complete commit.
    batch_began: Instant,
    /// The latest reply, or the latest chunk that found no request in flight.
    active: Instant,
    /// The block accepts no more chunks.
    full: bool,
    /// A commit has left no chunk uncommitted.
    was_flushed: bool,
    /// At least one member misses writes.
    degraded: bool,
    /// The datanodes keep even the start of the block out of their page caches.
    uncached: bool,
}

#[derive(Debug)]
struct SentChunk {
    chunk: Chunk,
    offset: u64,
    state: ChunkState,
}

#[derive(Debug)]
enum ChunkState {
    Sending {
        call: PendingCall,
        /// A reply that has arrived during a `PutBlock`. It is handled afterwards, so that a failure does not waste the commit.
        early_reply: Option<Box<Result<Response>>>,
    },
    Stored,
}

impl ChunkState {
    fn sending(call: PendingCall) -> Self {
        Self::Sending {
            call,
            early_reply: None,
        }
    }

    fn awaits_reply(&self) -> bool {
        matches!(self, Self::Sending { call, early_reply: None } if !call.is_answered())
    }
}

enum Reply {
    Chunk(usize, Result<Response>),
    Put(Result<Response>),
    Early,
    Retry,
}

impl Put {
    /// Cancel safe.
    async fn reply(&mut self, members: &[Arc<Liveness>]) -> Reply {
        match &mut self.state {
            PutState::InFlight(pending) => {
                let response = pending.next_unless_stalled(members).await;
                Reply::Put(response.and_then(|response| match response.result() {
                    Code::PipelineNotLeader => Ok(response),
                    _ => pending.check_result(response),
                }))
            }
            PutState::RetryAt(at) => {
                tokio::time::sleep_until(*at).await;
                Reply::Retry
            }
        }
    }
}

/// Keeps the next reply for one of the `chunks`, which lets the writer send another. Cancel safe.
async fn receive_early(chunks: &mut VecDeque<SentChunk>) {
    for sent in chunks {
        if let ChunkState::Sending { call, early_reply } = &mut sent.state
            && early_reply.is_none()
        {
            *early_reply = Some(Box::new(call.response().await));
            return;
        }
    }
    std::future::pending().await
}

impl PipelineWriter {
    pub(super) fn new(datanodes: Arc<Datanodes>, location: Arc<LocatedBlock>) -> Self {
        let excluded = |member: &Member| datanodes.exclude_list.has_datanode(&member.uuid);
        let excluded: Vec<bool> = location.members.iter().map(excluded).collect();
        let degraded = excluded.contains(&true);
        let liveness = location.members.iter();
        let liveness = liveness.map(|member| datanodes.streams.liveness(member));
        let liveness: Vec<_> = liveness.collect::<Option<_>>().unwrap_or_default();
        let responsive = || {
            let all = (0..liveness.len()).filter(|index| !liveness[*index].is_unresponsive());
            all.min_by_key(|index| {
                datanodes
                    .exclude_list
                    .expiry_of(&location.members[*index].uuid)
            })
        };
        let first = excluded.iter().position(|excluded| !excluded);
        let first = first.or_else(responsive).unwrap_or(0);
        Self {
            dead: vec![false; location.members.len()],
            liveness,
            writer: first,
            leader: first,
            length: 0,
            opened: Instant::now(),
            uncommitted: VecDeque::new(),
            put: None,
            batch_began: Instant::now(),
            active: Instant::now(),
            full: false,
            was_flushed: false,
            degraded,
            uncached: false,
            datanodes,
            location,
        }
    }

    pub(super) fn with_uncached(self, uncached: bool) -> Self {
        Self { uncached, ..self }
    }

    /// Returns the block offset of the next chunk, or `None` if the block is sealed.
    pub(super) fn next_offset(&self) -> Option<u64> {
        (!self.full).then_some(self.length)
    }

    pub(super) fn has_capacity(&self, bytes: usize) -> bool {
        !self.full && self.length + bytes as u64 <= self.datanodes.config.max_block_size
    }

    /// Returns the member whose reply is next. `None` for a staged block, which fails as soon as any member is down.
    pub(super) fn awaited_member(&self) -> Option<Arc<Liveness>> {
        let index = if self.put.is_some() {
            self.leader
        } else {
            self.writer
        };
        let member = self.liveness.get(index).cloned();
        member.filter(|_| self.location.staged_for.is_none())
    }

    /// Returns since when the block has waited for its next reply.
    pub(super) fn waiting_since(&self) -> Instant {
        self.active.max(self.batch_began)
    }

    /// Returns the bytes of the chunks that have no reply yet.
    pub(super) fn unstored_bytes(&self) -> usize {
        let unstored = self.uncommitted.iter().filter(|it| it.state.awaits_reply());
        unstored.map(|it| it.chunk.data.len()).sum()
    }

    /// Stops accepting chunks.
    pub(super) fn seal(&mut self) {
        self.full = true;
    }

    /// Whether a new block may reach more members, because a member has just failed, has recovered or has moved.
    pub(super) fn take_degraded(&mut self) -> bool {
        let members = self.location.members.iter().zip(&self.dead);
        let mut dead = members.filter(|(_, dead)| **dead);
        let is_back =
            dead.any(|(member, _)| !self.datanodes.exclude_list.has_datanode(&member.uuid));
        std::mem::take(&mut self.degraded)
            || is_back
            || self.datanodes.exclude_list.is_outdated(&self.location)
    }

    /// Sends the next chunk. With `ends_flush`, its commit is due at once.
    pub(super) fn send(&mut self, chunk: Chunk, ends_flush: bool) {
        let offset = self.length;
        debug_assert!(!self.full, "chunk sent to a sealed block");
        assert!(
            self.uncommitted
                .back()
                .is_none_or(|last| last.offset + last.chunk.data.len() as u64 == offset),
            "chunks of a block are not contiguous"
        );
        self.length += chunk.data.len() as u64;
        if self.uncommitted.is_empty() {
            self.batch_began = Instant::now();
        }
        if !self.is_waiting() {
            self.active = Instant::now();
        }
        let commits = ends_flush && self.uncommitted.is_empty() && !self.dead[self.leader];
        let commit = commits.then(|| {
            // No chunk is in flight, so the new route reorders none.
            self.writer = self.leader;
            ChunkCommit {
                eof: Some(self.is_last_flush()),
            }
        });
        let state = ChunkState::sending(self.start_chunk(&chunk, offset, commit));
        self.uncommitted.push_back(SentChunk {
            chunk,
            offset,
            state,
        });
    }

    /// Like [`step`](Self::step), but fails as soon as any member is down.
    async fn step_with_all_members(&mut self) -> Progress {
        let (datanodes, location) = (self.datanodes.clone(), self.location.clone());
        let progress = tokio::select! {
            biased;
            progress = self.step() => progress,
            (member, error) = datanodes.first_down(&location.members) => {
                self.fail_over(member, &error);
                Progress::Failed(error)
            }
        };
        if matches!(progress, Progress::Failed(_)) {
            datanodes.exclude_while_down(&location.members);
        }
        progress
    }

    /// Waits for the next reply and handles it. Cancel safe.
    async fn step(&mut self) -> Progress {
        let reply = self.reply().await;
        self.active = Instant::now();
        match reply {
            Reply::Chunk(index, Ok(response)) => self.chunk_stored(index, &response),
            Reply::Chunk(_, Err(error)) => self.chunk_failed(error),
            Reply::Put(Ok(response)) => self.handle_put_response(&response),
            Reply::Put(Err(error)) => self.put_failed(error),
            Reply::Early => Progress::Stored,
            Reply::Retry => self.retry_put(),
        }
    }

    /// Whether a quorum needs a member that is stalled.
    pub(super) fn is_stalled(&self) -> bool {
        let members = || 0..self.dead.len();
        let silent = members().filter(|index| self.is_silent(*index)).count();
        let live = members()
            .filter(|index| !self.dead[*index] && !self.is_silent(*index))
            .count();
        (live + 1..=live + silent).contains(&self.location.quorum())
    }

    fn is_silent(&self, member: usize) -> bool {
        let liveness = self.liveness.get(member);
        liveness.is_some_and(|liveness| liveness.is_unresponsive())
    }

    async fn reply(&mut self) -> Reply {
        if let Some(put) = &mut self.put {
            return tokio::select! {
                biased;
                reply = put.reply(&self.liveness) => reply,
                () = receive_early(&mut self.uncommitted) => Reply::Early,
            };
        }
        for (index, sent) in self.uncommitted.iter_mut().enumerate() {
            if let ChunkState::Sending { call, early_reply } = &mut sent.state {
                let response = match early_reply.take() {
                    Some(response) => *response,
                    None => call.next_unless_stalled(&self.liveness).await,
                };
                let response = response.and_then(|response| call.check_result(response));
                return Reply::Chunk(index, response);
            }
        }
        std::future::pending().await
    }

    fn chunk_stored(&mut self, index: usize, response: &Response) -> Progress {
        let Some(ResponseBody::WriteChunk(response)) = &response.body else {
            return Progress::Failed(self.protocol("missing response body for WriteChunk"));
        };
        let members = &self.location.members;
        let stored = |uuid: &str| response.stored.iter().any(|stored| stored == uuid);
        let missing: Vec<&str> = match members.len() {
            1 => Vec::new(),
            _ => members
                .iter()
                .map(|m| m.uuid.as_str())
                .filter(|uuid| !stored(uuid))
                .collect(),
        };
        let enough = members.len() - missing.len() >= self.location.quorum();
        let reason = format!("chunk not stored on {}", missing.join(", "));
        for index in missing.iter().filter_map(|uuid| self.location.index(uuid)) {
            // Do not extend the exclusion of a member that was skipped: it is tried again when its entry expires.
            if !std::mem::replace(&mut self.dead[index], true) {
                self.datanodes.exclude_datanode(&members[index]);
                self.degraded = true;
            }
        }
        if !enough && response.full_members() as usize > members.len() - self.location.quorum() {
            return Progress::Failed(BlockError::Datanode {
                result: Code::DiskOutOfSpace,
                message: format!("{reason}: no space left; delete data or add disks"),
                node: members[self.writer].address.to_string(),
            });
        }
        if !enough {
            // The receiver may be the one that is cut off. As the latest failure, it is tried last for the next block.
            // For staged data, avoiding the other members is enough, and keeps the receiver available for stripes.
            if self.location.staged_for.is_none() {
                self.datanodes
                    .exclude_list
                    .add_datanode(&members[self.writer].uuid);
            }
            return Progress::Failed(BlockError::unavailable(self.description(), reason));
        }
        self.uncommitted[index].state = ChunkState::Stored;
        // Bypass a member that forwards chunks without storing them, as soon as this cannot reorder chunks.
        if self.dead[self.writer] && !self.is_waiting() {
            self.writer = self.next_live(self.writer);
        }
        match (&response.committed_block_length, &response.refusal) {
            (Some(committed), _) if index == 0 => self.committed(1, committed),
            (_, Some(refusal)) if index == 0 => self.commit_refused(refusal),
            _ => Progress::Stored,
        }
    }

    fn chunk_failed(&mut self, error: BlockError) -> Progress {
        if !self.fail_over(self.writer, &error) {
            return Progress::Failed(error);
        }
        // Resend the in-flight chunks through another member.
        let mut bytes = 0;
        for index in 0..self.uncommitted.len() {
            let sent = &self.uncommitted[index];
            if matches!(sent.state, ChunkState::Sending { .. }) {
                bytes += sent.chunk.data.len();
                let pending = self.start_chunk(&sent.chunk, sent.offset, None);
                self.uncommitted[index].state = ChunkState::sending(pending);
            }
        }
        Progress::Resent(bytes)
    }

    /// Handles the failure of a member. Returns whether the write can continue through the others.
    fn fail_over(&mut self, member: usize, error: &BlockError) -> bool {
        let failed = &self.location.members[member];
        if let BlockError::Datanode { result, .. } = error {
            match result {
                Code::PipelineNotFound => self
                    .datanodes
                    .exclude_list
                    .add_pipeline(&self.location.pipeline),
                // The leader found no quorum, which is not its own failure.
                Code::IoException if (0..self.dead.len()).any(|index| self.is_silent(index)) => {}
                // Any member may have caused it.
                Code::IoException if self.location.staged_for.is_some() && self.put.is_some() => {
                    self.datanodes
                        .exclude_list
                        .add_pipeline(&self.location.pipeline)
                }
                // The next block comes with a new token.
                Code::BlockTokenVerificationFailed => {}
                Code::DiskOutOfSpace | Code::IoException => self.datanodes.exclude_datanode(failed),
                _ => self
                    .datanodes
                    .exclude_list
                    .add_container(self.location.container),
            }
            return false;
        }
        if !self.dead[member] {
            tracing::warn!(block = self.location.name(), node = %failed.address, %error, "datanode failed");
        }
        self.datanodes.exclude_datanode(failed);
        self.dead[member] = true;
        self.degraded = true;
        let live = self.dead.iter().filter(|dead| !**dead).count();
        if live < self.location.quorum() {
            return false;
        }
        if self.dead[self.writer] {
            self.writer = self.next_live(self.writer);
        }
        if self.dead[self.leader] {
            self.leader = self.next_live(self.leader);
        }
        true
    }

    fn next_live(&self, after: usize) -> usize {
        let count = self.dead.len();
        let mut others = (1..=count).map(|step| (after + step) % count);
        others.find(|index| !self.dead[*index]).unwrap_or(after)
    }

    fn description(&self) -> String {
        format!(
            "pipeline {} of block {}",
            self.location.pipeline,
            self.location.name()
        )
    }

    fn protocol(&self, what: &str) -> BlockError {
        BlockError::protocol(self.description(), what)
    }
}

impl OpenBlock for PipelineWriter {
    fn location(&self) -> &Arc<LocatedBlock> {
        &self.location
    }

    fn uncommitted_bytes(&self) -> usize {
        self.uncommitted
            .iter()
            .map(|sent| sent.chunk.data.len())
            .sum()
    }

    fn first_uncommitted(&self) -> Option<u64> {
        self.uncommitted.iter().map(|sent| sent.chunk.seq).min()
    }

    fn is_finished(&self) -> bool {
        self.full && self.uncommitted.is_empty() && self.put.is_none()
    }

    fn is_waiting(&self) -> bool {
        self.put.is_some()
            || self
                .uncommitted
                .iter()
                .any(|s| !matches!(s.state, ChunkState::Stored))
    }

    fn length(&self) -> u64 {
        self.length
    }

    fn seal_if_due(&mut self, is_scattered: bool) {
        self.full |= is_seal_due(
            &self.datanodes.config,
            self.length,
            self.opened,
            is_scattered,
        );
    }

    fn put_if_due(&mut self, all: bool) {
        self.put_stored(all);
    }

    fn progress(&mut self) -> BoxFuture<'_, Progress> {
        match self.location.staged_for {
            Some(_) => Box::pin(self.step_with_all_members()),
            None => Box::pin(self.step()),
        }
    }

    fn abandon(&mut self) -> Abandoned {
        Abandoned {
            chunks: self.uncommitted.drain(..).map(|sent| sent.chunk).collect(),
            members: self.liveness.clone(),
            is_stalled: self.is_stalled(),
            has_failed_member: self.dead.contains(&true),
        }
    }
}
