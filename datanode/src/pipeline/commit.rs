//! The commit protocol: the leader confirms that a quorum stores the data, then proposes the log entry that makes it
//! visible. Staged data must survive the loss of two members, so it needs all three for both steps.
//!
//! Example: a client has sent two chunks of a block to A, B and C, and sends `PutBlock` to the leader A. A and B
//! confirm their fsyncs, and C is slow. A proposes the length and the checksums, and responds after it has applied that
//! entry. If C lacks a chunk when it applies the entry, it fetches the chunk from A or B.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use ozone_common::clock::Clock;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::pipeline_entry::Command as Entry;
use ozone_proto::scm::{CommitBlock, CommitClose, CommitReply, PipelineEntry};
use ozone_raft::RaftError;
use prost::Message;

use super::machine::ENTRY_VERSION;
use super::{Member, Pipeline, Pipelines};
use crate::chunk::Chunk;
use crate::container::{Committed, Container, DataStatus, ExpectedData, State, on_container};
use crate::error::{OpError, OpResult};
use crate::peer::Peers;
use crate::rows::BlockRow;
use crate::storage::Storage;
use crate::volume::{Lane, run_blocking};

/// A client's request to commit a block.
#[derive(Debug, Clone)]
pub(crate) struct Proposal {
    pub(crate) pipeline: String,
    pub(crate) container: i64,
    pub(crate) local: i64,
    pub(crate) size: u64,
    pub(crate) flags: i64,
    /// All chunks of the block, or those since its last commit.
    pub(crate) chunks: Vec<Chunk>,
    /// Whether a quorum must fsync the data before the response.
    pub(crate) sync: bool,
    /// The UUIDs of the datanodes that have confirmed to this one that they have fsynced the block with `chunks`.
    pub(crate) flushed: Vec<String>,
    /// Whether all members must hold the data and the commit before the response.
    pub(crate) is_staged: bool,
    pub(crate) eof: bool,
}

impl Pipeline {
    /// Returns the number of members that must store the data of a commit.
    pub(crate) fn commit_quorum(&self, is_staged: bool) -> usize {
        if is_staged {
            self.members.len()
        } else {
            self.quorum()
        }
    }
}

/// Commits blocks in the pipelines that this datanode leads.
pub(crate) struct Committer {
    pub(super) storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    pub(super) peers: Arc<Peers>,
    pub(super) clock: Arc<dyn Clock>,
}

impl Committer {
    pub(crate) fn new(
        storage: Arc<Storage>,
        pipelines: Arc<Pipelines>,
        peers: Arc<Peers>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            storage,
            pipelines,
            peers,
            clock,
        }
    }

    /// Commits a block through its pipeline's log. Fails with `PIPELINE_NOT_LEADER` on a follower.
    pub(crate) async fn commit_block(&self, proposal: Proposal) -> OpResult<Committed> {
        let container = self.container_of(&proposal).await?;
        let pipeline = match proposal.pipeline.is_empty() {
            true => self.pipelines.get(&container.pipeline_id())?,
            false => self.pipelines.get(&proposal.pipeline)?,
        };
        if pipeline.id.to_string() != container.pipeline_id() {
            // A higher sequence id from another log would make the container skip commits from its own log.
            let text = format!(
                "container {} is not written by pipeline {}",
                proposal.container, pipeline.id
            );
            return Err(OpError::new(Code::InvalidContainerState, text));
        }
        if let Some(reason) = pipeline.fault() {
            // This member will never lead again. The client must switch pipelines, and SCM closes this pipeline.
            let text = format!("pipeline {} has stopped: {reason}", pipeline.id);
            return Err(OpError::new(Code::PipelineNotFound, text));
        }
        if !pipeline.group.is_leader() {
            return Err(not_leader(pipeline.group.leader()));
        }
        match container.state() {
            State::Open | State::Closing => {}
            state => {
                let text = format!("container {} is {}", proposal.container, state.name());
                return Err(OpError::new(Code::ContainerNotOpen, text));
            }
        }
        let commit = pin!(self.commit_as_leader(&pipeline, &container, &proposal));
        let committed = self
            .transfer_if_stalled(&pipeline, proposal.container, commit)
            .await?;
        if proposal.is_staged {
            let others = pipeline
                .members
                .iter()
                .filter(|it| it.uuid != self.storage.datanode());
            let checks =
                others.map(|member| self.await_applied(member, &proposal, committed.bcsid));
            try_join_all(Vec::from_iter(checks)).await?;
        }
        Ok(committed)
    }

    /// Waits until `member` can serve a commit without the others.
    async fn await_applied(
        &self,
        member: &Member,
        proposal: &Proposal,
        bcsid: u64,
    ) -> OpResult<()> {
        let block = (proposal.container, proposal.local);
        match self
            .peers
            .check_commit(&member.address, block, bcsid)
            .await?
        {
            DataStatus::Present => Ok(()),
            DataStatus::Missing(reason) => {
                let text = format!(
                    "staged block {}/{} is not committed on {}: {reason}",
                    block.0, block.1, member.uuid
                );
                Err(OpError::new(Code::IoException, text))
            }
        }
    }

    async fn commit_as_leader(
        &self,
        pipeline: &Pipeline,
        container: &Arc<Container>,
        proposal: &Proposal,
    ) -> OpResult<Committed> {
        let (local, size) = (proposal.local, proposal.size);
        let chunks = proposal.chunks.clone();
        let (new, row) = on_container(container, Lane::Read, move |container| {
            Ok((
                container.new_chunks(local, size, &chunks)?,
                container.block(local)?,
            ))
        })
        .await?;
        if row.is_some_and(BlockRow::is_finalized) {
            return Err(super::measure::finalized(proposal.container, local));
        }
        let expected = ExpectedData {
            committed: row.map_or(0, |row| row.size),
            chunks: new.clone(),
        };
        let replicas = self
            .await_quorum(pipeline, container, proposal, &expected)
            .await?;
        if let (Some(row), true) = (row, new.is_empty()) {
            if proposal.eof {
                on_container(container, Lane::Read, move |container| {
                    container.finish_block(local);
                    Ok(())
                })
                .await?;
            }
            return Ok(Committed {
                length: row.size,
                bcsid: row.bcsid,
                incomplete: false,
                late: false,
            });
        }
        let staged = if proposal.is_staged {
            BlockRow::STAGED
        } else {
            0
        };
        let entry = Entry::CommitBlock(CommitBlock {
            container_id: proposal.container,
            local_id: local,
            size,
            flags: (proposal.flags & !(BlockRow::FINALIZED | BlockRow::STAGED)) | staged,
            chunks: new.iter().map(Chunk::to_stored).collect(),
            replicas,
            eof: proposal.eof,
        });
        let reply = self
            .transfer_if_slow(pipeline, pin!(propose(pipeline, entry)))
            .await?;
        Ok(Committed {
            length: reply.length,
            bcsid: reply.bcsid,
            incomplete: false,
            late: false,
        })
    }

    async fn container_of(&self, proposal: &Proposal) -> OpResult<Arc<Container>> {
        if let Some(container) = self.storage.containers().find(proposal.container) {
            return Ok(container);
        }
        // The leader may have been bypassed by every chunk so far.
        let pipeline = self.pipelines.get(&proposal.pipeline)?;
        if !pipeline.group.is_leader() {
            return Err(not_leader(pipeline.group.leader()));
        }
        let (shared, id, name) = (
            self.storage.clone(),
            proposal.container,
            proposal.pipeline.clone(),
        );
        let created = run_blocking(move || shared.get_or_create_container(id, &name, 0));
        let created = self
            .transfer_if_stalled(&pipeline, id, self.transfer_if_slow(&pipeline, created))
            .await;
        created.map_err(|error| match error.code {
            Code::IoException | Code::DiskOutOfSpace => self.transfer_after(&pipeline, error),
            _ => error,
        })
    }

    /// Waits until a quorum stores the data, and returns the UUIDs of these members.
    async fn await_quorum(
        &self,
        pipeline: &Pipeline,
        container: &Arc<Container>,
        proposal: &Proposal,
        expected: &ExpectedData,
    ) -> OpResult<Vec<String>> {
        let needed = pipeline.commit_quorum(proposal.is_staged);
        let members = pipeline.members.iter().map(|it| it.uuid.to_string());
        let flushed = Vec::from_iter(members.filter(|it| proposal.flushed.contains(it)));
        if flushed.len() >= needed {
            return Ok(flushed);
        }
        let mut checks: FuturesUnordered<_> = pipeline
            .members
            .iter()
            .map(|member| async move {
                (
                    member,
                    self.check_member(member, container, proposal, expected)
                        .await,
                )
            })
            .collect();
        let mut have = Vec::new();
        let mut incomplete = Vec::new();
        while let Some((member, data_status)) = checks.next().await {
            match data_status {
                Ok(DataStatus::Present) => have.push(member.uuid.to_string()),
                Ok(DataStatus::Missing(reason)) => {
                    incomplete.push(format!("{}: {reason}", member.uuid))
                }
                Err(error) => incomplete.push(format!("{}: {error}", member.uuid)),
            }
            if have.len() >= needed {
                return Ok(have);
            }
        }
        let text = format!(
            "the bytes of block {}/{} are on {} of {} members, {needed} are needed: {}",
            proposal.container,
            proposal.local,
            have.len(),
            pipeline.members.len(),
            incomplete.join("; ")
        );
        Err(OpError::new(Code::IoException, text))
    }

    async fn check_member(
        &self,
        member: &Member,
        container: &Arc<Container>,
        proposal: &Proposal,
        expected: &ExpectedData,
    ) -> OpResult<DataStatus> {
        let (local, sync) = (proposal.local, proposal.sync);
        if member.uuid != self.storage.datanode() {
            return self
                .peers
                .check_data(&member.address, (proposal.container, local), expected, sync)
                .await;
        }
        let expected = expected.clone();
        let lane = if sync { Lane::Sync } else { Lane::Read };
        on_container(container, lane, move |container| {
            container.check_data(local, &expected, sync)
        })
        .await
    }
}

/// Closes a container at the same log position on every member.
pub(crate) async fn close_in_log(pipeline: &Pipeline, container: i64) -> OpResult<()> {
    let entry = Entry::CommitClose(CommitClose {
        container_id: container,
    });
    propose(pipeline, entry).await.map(drop)
}

pub(super) async fn propose(pipeline: &Pipeline, command: Entry) -> OpResult<CommitReply> {
    let entry = PipelineEntry {
        version: ENTRY_VERSION,
        command: Some(command),
    };
    let reply = pipeline
        .group
        .propose(Bytes::from(entry.encode_to_vec()))
        .await;
    let reply = reply.map_err(|error| propose_error(pipeline, error))?;
    let reply = CommitReply::decode(reply)
        .map_err(|error| OpError::internal(format!("cannot decode the commit reply: {error}")))?;
    let code = i32::try_from(reply.result)
        .ok()
        .and_then(|code| Code::try_from(code).ok());
    match code {
        Some(Code::Success) => Ok(reply),
        Some(code) => Err(OpError::new(code, reply.message)),
        None => Err(OpError::internal(reply.message)),
    }
}

pub(super) fn propose_error(pipeline: &Pipeline, error: RaftError) -> OpError {
    match error {
        RaftError::NotLeader { leader } | RaftError::LeaderChanged { leader } => not_leader(leader),
        RaftError::ShuttingDown => OpError::new(
            Code::PipelineNotFound,
            format!("pipeline {} is closing", pipeline.id),
        ),
        other => OpError::new(
            Code::IoException,
            format!("pipeline {}: {other}", pipeline.id),
        ),
    }
}

pub(super) fn not_leader(leader: Option<ozone_raft::Peer>) -> OpError {
    let text = match &leader {
        Some(peer) => format!("datanode {} leads this pipeline", peer.id),
        None => "this datanode is not the pipeline leader, and the leader is unknown".to_owned(),
    };
    let leader = leader.map(|peer| peer.id.to_string());
    OpError {
        code: Code::PipelineNotLeader,
        message: text,
        leader,
    }
}
