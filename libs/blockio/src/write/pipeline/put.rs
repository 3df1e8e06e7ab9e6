//! Commits the chunks of a block: one `PutBlock` at a time, sent to the pipeline's leader.

use ozone_proto::hdds::datanode::container_command_response_proto::Body as ResponseBody;
use ozone_proto::hdds::datanode::{
    CommitRefusal, ContainerCommandResponseProto as Response, GetCommittedBlockLengthResponseProto,
    Result as Code,
};
use std::time::Duration;
use tokio::time::Instant;

use super::{ChunkState, PipelineWriter};
use crate::error::BlockError;
use crate::streams::PendingCall;
use crate::write::block::{Progress, extents, put_threshold};

/// Pacing: a slow stream commits its stored chunks at this interval.
const PUT_INTERVAL: Duration = Duration::from_secs(1);
/// Retry delay while the pipeline's leader is unknown.
const ELECTION_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Pacing: a dead leader that its followers still name after this time may have another address, which only a new block
/// reveals. During a slower election, the writer thus repeats one chunk at this interval.
const ELECTION_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Put {
    pub(super) state: PutState,
    /// Number of chunks that it commits, from the front of `uncommitted`.
    pub(super) chunks: usize,
    search: LeaderSearch,
    /// Leader redirects followed since the last delay.
    pub(super) redirects: usize,
    /// No more chunks are expected, so the datanodes may close the block file.
    pub(super) eof: bool,
}

impl Put {
    fn new(state: PutState, chunks: usize, eof: bool) -> Self {
        Self {
            state,
            chunks,
            search: LeaderSearch::new(Instant::now()),
            redirects: 0,
            eof,
        }
    }
}

#[derive(Debug)]
pub(super) enum PutState {
    InFlight(PendingCall),
    RetryAt(Instant),
}

/// Measures for how long a commit has found no leader.
#[derive(Debug)]
struct LeaderSearch {
    /// The first attempt, or the latest refusal.
    since: Instant,
    total: Duration,
}

impl LeaderSearch {
    fn new(since: Instant) -> Self {
        Self {
            since,
            total: Duration::ZERO,
        }
    }

    /// Records a refusal, and returns the total. A late one has waited in a queue, so only a part of its time counts.
    fn refused(&mut self, now: Instant) -> Duration {
        self.total += (now - self.since).min(ELECTION_TIME);
        self.since = now;
        self.total
    }
}

impl PipelineWriter {
    pub(super) fn put_stored(&mut self, all: bool) {
        if self.put.is_some() {
            return;
        }
        let stored = self
            .uncommitted
            .iter()
            .take_while(|sent| matches!(sent.state, ChunkState::Stored));
        let (chunks, bytes) =
            stored.fold((0, 0), |(n, b), sent| (n + 1, b + sent.chunk.data.len()));
        let complete = chunks == self.uncommitted.len() && (all || self.full);
        // The data after a run is in other blocks, and joins the durable prefix only after this run.
        let pairs = self.uncommitted.iter().zip(self.uncommitted.iter().skip(1));
        let ends_run = pairs
            .take(chunks)
            .any(|(a, b)| b.chunk.seq > a.chunk.seq + 1);
        let is_due = bytes >= put_threshold(&self.datanodes.config)
            || self.batch_began.elapsed() >= PUT_INTERVAL;
        if chunks == 0 || !(complete || ends_run || is_due) {
            return;
        }
        self.batch_began = Instant::now();
        let eof = complete && self.is_last_flush();
        let state = PutState::InFlight(self.start_put(chunks, eof));
        self.put = Some(Put::new(state, chunks, eof));
    }

    /// Predicts whether a flush ends the block. Most blocks have only one. After a second one the block file stays open,
    /// because a datanode that reopens it must fsync its directory again.
    pub(super) fn is_last_flush(&self) -> bool {
        self.full || !self.was_flushed
    }

    /// Handles the refusal of the commit that the first chunk has carried, like that of a `PutBlock`.
    pub(super) fn commit_refused(&mut self, refusal: &CommitRefusal) -> Progress {
        let state = PutState::RetryAt(Instant::now());
        self.put = Some(Put::new(state, 1, self.is_last_flush()));
        match refusal.result() {
            Code::PipelineNotLeader => self.follow_leader(refusal.leader_uuid.as_deref()),
            result => self.put_failed(BlockError::Datanode {
                result,
                message: refusal.message.clone(),
                node: self.location.members[self.leader].address.to_string(),
            }),
        }
    }

    pub(super) fn handle_put_response(&mut self, response: &Response) -> Progress {
        if response.result() == Code::PipelineNotLeader {
            return self.follow_leader(response.leader_uuid.as_deref());
        }
        let Some(ResponseBody::PutBlock(response)) = &response.body else {
            return Progress::Failed(self.protocol("missing response body for PutBlock"));
        };
        let Some(put) = self.put.take() else {
            return Progress::Stored;
        };
        self.committed(put.chunks, &response.committed_block_length)
    }

    /// Records that the leader has committed the first so many `chunks`.
    pub(super) fn committed(
        &mut self,
        chunks: usize,
        committed: &GetCommittedBlockLengthResponseProto,
    ) -> Progress {
        assert!(
            self.uncommitted
                .range(..chunks)
                .all(|sent| matches!(sent.state, ChunkState::Stored)),
            "PutBlock committed a chunk that was not stored"
        );
        self.was_flushed |= chunks == self.uncommitted.len();
        let bcsid = committed.block_id.block_commit_sequence_id();
        let member = &self.location.members[self.leader];
        self.datanodes.exclude_list.remove_datanode(&member.uuid);
        let location = self.location.clone();
        let durable = self.uncommitted.drain(..chunks);
        Progress::Durable(
            durable
                .flat_map(|sent| extents(&location, &sent.chunk, sent.offset, bcsid))
                .collect(),
        )
    }

    pub(super) fn put_failed(&mut self, error: BlockError) -> Progress {
        if !self.fail_over(self.leader, &error) {
            return Progress::Failed(error);
        }
        self.retry_put()
    }

    /// Retries at the suggested leader, or at another member after a delay.
    fn follow_leader(&mut self, leader: Option<&str>) -> Progress {
        let suggested = leader.and_then(|uuid| self.location.index(uuid));
        // Followers keep suggesting a stalled leader until they have elected a new one.
        let suggested = suggested.filter(|index| !self.is_silent(*index));
        let other = self.next_live(self.leader);
        let Some(put) = &mut self.put else {
            return Progress::Stored;
        };
        let searched = put.search.refused(Instant::now());
        if searched > self.datanodes.config.write_timeout {
            self.datanodes
                .exclude_list
                .add_pipeline(&self.location.pipeline);
            let reason = "the pipeline has no leader";
            return Progress::Failed(BlockError::unavailable(self.description(), reason));
        }
        let has_failed_again = put.redirects > 0 && suggested.is_some_and(|index| self.dead[index]);
        if has_failed_again && searched > ELECTION_TIME {
            let reason = "its leader is unreachable";
            return Progress::Failed(BlockError::unavailable(self.description(), reason));
        }
        let known =
            suggested.filter(|index| *index != self.leader && put.redirects < self.dead.len());
        match known {
            Some(index) => {
                put.redirects += 1;
                self.leader = index;
                self.retry_put()
            }
            None => {
                put.redirects = 0;
                self.leader = other;
                put.state = PutState::RetryAt(Instant::now() + ELECTION_RETRY_DELAY);
                Progress::Stored
            }
        }
    }

    pub(super) fn retry_put(&mut self) -> Progress {
        let Some((chunks, eof)) = self.put.as_ref().map(|put| (put.chunks, put.eof)) else {
            return Progress::Stored;
        };
        let pending = self.start_put(chunks, eof);
        if let Some(put) = &mut self.put {
            put.state = PutState::InFlight(pending);
        }
        Progress::Stored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_in_a_queue_does_not_use_up_the_search_for_a_leader() {
        let mut search = LeaderSearch::new(Instant::now());
        let late = Instant::now() + Duration::from_secs(300);
        assert_eq!(search.refused(late), ELECTION_TIME);
        assert_eq!(
            search.refused(late + ELECTION_RETRY_DELAY),
            ELECTION_TIME + ELECTION_RETRY_DELAY
        );
    }
}
