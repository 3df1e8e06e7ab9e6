//! The questions of one pass of the follower to SCM and the datanodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use bytes::Bytes;
use futures::future::join_all;
use ozone_blockio::{BlockError, BlockRange, BlockReader, ContainerReplica, LocatedBlock};
use ozone_common::ids::BlockId;
use ozone_model::{Redundancy, StoragePolicy};
use ozone_proto::fsck::{BlockCheck, BlockState, JOURNAL_BIT};
use ozone_proto::hdds::Pipeline;
use ozone_proto::hdds::block::GetContainerLocationsRequest;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::namespace::{BlockLocation, JournalBlock, MoveRecord, MoveRecords};
use parking_lot::Mutex;
use prost::Message;

use crate::error::Result;
use crate::leader::Leader;
use crate::state::compaction::follow::Holdings;

/// The containers or blocks about which one caller asks at a time.
pub(super) const CONCURRENCY: usize = 16;
/// The local id in a token for a whole container.
const WHOLE_CONTAINER: u64 = 0;

/// Continues after a failure, so that one silent datanode keeps no other file unreadable, and remembers the first.
pub(super) struct Inspector<'a> {
    leader: &'a Leader,
    problem: Mutex<Option<String>>,
}

impl<'a> Inspector<'a> {
    pub(super) fn new(leader: &'a Leader) -> Self {
        Self {
            leader,
            problem: Mutex::default(),
        }
    }

    pub(super) fn tolerate<T>(&self, outcome: Result<T, impl Display>) -> Option<T> {
        if let Err(error) = &outcome {
            self.problem.lock().get_or_insert_with(|| error.to_string());
        }
        outcome.ok()
    }

    /// Returns the first failure.
    pub(super) fn into_problem(self) -> Option<String> {
        self.problem.into_inner()
    }

    /// Returns the blocks of the journal that any replica of any container has.
    pub(super) async fn find_journal(&self) -> Result<BTreeSet<BlockId>> {
        let (mut found, mut list_from) = (BTreeSet::new(), Some(0));
        while list_from.is_some() {
            let request = GetContainerLocationsRequest {
                list_from,
                ..Default::default()
            };
            let page = self.leader.blocks.query_locations(request).await?.locations;
            list_from = page.last().map(|it| it.container_id.cast_unsigned() + 1);
            for some in page.chunks(CONCURRENCY) {
                let mut calls = Vec::new();
                for location in some {
                    if let Some(pipeline) = &location.pipeline
                        && Redundancy::of_pipeline(pipeline).scheme().is_none()
                    {
                        calls
                            .push(self.journal_in(location.container_id.cast_unsigned(), pipeline));
                    }
                }
                for blocks in join_all(calls).await {
                    found.extend(blocks?);
                }
            }
        }
        Ok(found)
    }

    async fn journal_in(&self, container: u64, pipeline: &Pipeline) -> Result<Vec<BlockId>> {
        let replicas = self.replicas(container, pipeline)?;
        let calls = Vec::from_iter(replicas.iter().map(|it| it.stored_blocks_from(JOURNAL_BIT)));
        let locals = self.answers(pipeline, join_all(calls).await).concat();
        Ok(locals
            .into_iter()
            .map(|local| BlockId::new(container, local))
            .collect())
    }

    /// Reads a block of the journal. Returns `None` if no replica is complete, as after a failed write. It then stays
    /// unreferenced, by which fsck notices a damaged one.
    pub(super) async fn read(
        &self,
        block: BlockId,
    ) -> Result<Option<(JournalBlock, Vec<MoveRecord>)>> {
        let Some(pipeline) = self.locate(block).await? else {
            return Ok(None);
        };
        let states = self.states(block, &pipeline).await?;
        let longest = states.iter().map(|(_, it)| (it.intact, it.bcsid)).max();
        let Some((length @ 1.., bcsid)) = longest else {
            return Ok(None);
        };
        let (container, local) = (block.container.0, block.local.0);
        let token = self
            .leader
            .blocks
            .tokens
            .read(container, local, Vec::new(), None)?;
        let location = BlockLocation {
            container,
            local,
            pipeline: Some(pipeline),
            token,
        };
        let range = BlockRange {
            location: LocatedBlock::new(&location)?.into(),
            offset: 0,
            length,
            bcsid,
            secret: None,
        };
        let data = BlockReader::new(self.leader.datanodes.clone())
            .read(&range)
            .await?;
        let Ok(MoveRecords { records }) =
            MoveRecords::decode_length_delimited(Bytes::from(data.concat()))
        else {
            tracing::warn!(%block, "a block of the move log is incomplete");
            return Ok(None);
        };
        let last_move = records.last().map_or(0, |it| it.index);
        Ok(Some((
            JournalBlock {
                container,
                local,
                length,
                last_move,
            },
            records,
        )))
    }

    /// Leaves out the blocks whose containers have no known replica.
    pub(super) async fn holdings(
        &self,
        blocks: BTreeSet<BlockId>,
    ) -> Result<BTreeMap<BlockId, Holdings>> {
        let mut found = BTreeMap::new();
        for block in blocks {
            if let Some(pipeline) = self.locate(block).await? {
                let mut holdings = Holdings::new(StoragePolicy::of_pipeline(&pipeline));
                for (unit, state) in self.states(block, &pipeline).await? {
                    holdings.add(unit, &state);
                }
                found.insert(block, holdings);
            }
        }
        Ok(found)
    }

    async fn locate(&self, block: BlockId) -> Result<Option<Pipeline>> {
        let request = GetContainerLocationsRequest {
            container_i_ds: vec![block.container.0.cast_signed()],
            ..Default::default()
        };
        let mut found = self.leader.blocks.query_locations(request).await?;
        Ok(found.locations.pop().and_then(|it| it.pipeline))
    }

    /// Returns the state of the block on each datanode that answers, with its unit.
    async fn states(&self, block: BlockId, pipeline: &Pipeline) -> Result<Vec<(i32, BlockState)>> {
        let checks = [BlockCheck {
            local: block.local.0,
            ..Default::default()
        }];
        let replicas = self.replicas(block.container.0, pipeline)?;
        let calls = Vec::from_iter(replicas.iter().map(|it| it.check_blocks(&checks)));
        let answers = self.answers(pipeline, join_all(calls).await);
        Ok(answers
            .into_iter()
            .filter_map(|mut it| Some((it.unit, it.blocks.pop()?)))
            .collect())
    }

    fn replicas(&self, container: u64, pipeline: &Pipeline) -> Result<Vec<ContainerReplica>> {
        let token = self
            .leader
            .blocks
            .tokens
            .read(container, WHOLE_CONTAINER, Vec::new(), None)?;
        let replica = |member| {
            ContainerReplica::new(self.leader.datanodes.clone(), member, container, &token)
        };
        Ok(pipeline.members.iter().cloned().map(replica).collect())
    }

    /// The silence of a surplus replica, as on a decommissioned datanode, hides nothing.
    fn answers<T>(&self, pipeline: &Pipeline, mut replies: Vec<Result<T, BlockError>>) -> Vec<T> {
        let is_complete =
            replies.iter().flatten().count() >= Redundancy::of_pipeline(pipeline).nodes();
        replies.retain(|reply| match reply {
            Ok(_) => true,
            // A member of a pipeline creates the container at the first write.
            Err(BlockError::Datanode {
                result: Code::ContainerNotFound,
                ..
            }) => false,
            Err(_) => !is_complete,
        });
        replies
            .into_iter()
            .filter_map(|it| self.tolerate(it))
            .collect()
    }
}
