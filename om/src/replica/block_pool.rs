//! New blocks for Hadoop clients (docs/design/data-path.md).
//!
//! Such a client sends all data of a block to one member of its pipeline, the entry datanode. SCM does not record
//! allocations, so blocks that stay in the pool leak nothing.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::clock::Clock;
use ozone_common::ids::BlockId;
use ozone_config::{Config, ConfigError};
use ozone_model::StoragePolicy;
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::hdds::{
    self, ContainerBlockId, DatanodeDetailsProto, ExcludeListProto, Pipeline, PipelineId,
    PipelineState, ReplicationFactor, ReplicationType,
};
use ozone_proto::namespace::BlockLocation;
use ozone_proto::om::KeyLocation;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::error::{OmError, Result};
use crate::replica::scm_client::Blocks;

/// Blocks in one request to SCM.
const BATCH: u32 = 32;
/// Age at which a block leaves the pool, because its container may have closed.
const MAX_AGE: Duration = Duration::from_secs(2);
/// The client counts the rest of a block in 31 bits.
const MAX_BLOCK_BYTES: u64 = 1 << 30;
/// Number of further pipelines to try if no member of the first is usable.
const MAX_DETOURS: usize = 3;

/// Blocks that SCM has allocated in advance.
pub(crate) struct BlockPool {
    block_bytes: u64,
    /// The space that a block needs in its container. More would strand containers before SCM closes them.
    needed_bytes: u64,
    clock: Arc<dyn Clock>,
    spare: Mutex<Vec<Spare>>,
}

struct Spare {
    policy: StoragePolicy,
    expires: Duration,
    block: BlockLocation,
}

impl BlockPool {
    pub(crate) fn new(config: &Config, clock: Arc<dyn Clock>) -> Result<Self, ConfigError> {
        let block_bytes = config
            .get_size("ozone.scm.block.size")?
            .min(MAX_BLOCK_BYTES);
        let container_bytes = config.get_size("ozone.scm.container.size")?;
        Ok(Self {
            block_bytes,
            needed_bytes: block_bytes.min(container_bytes / 10).max(1),
            clock,
            spare: Mutex::default(),
        })
    }

    /// Returns an empty block with its entry datanode and token. `failed` lists the failures that the writer has seen.
    pub(crate) async fn take(
        &self,
        scm: &Blocks,
        policy: StoragePolicy,
        mut failed: ExcludeListProto,
    ) -> Result<KeyLocation> {
        let mut detours = 0;
        loop {
            let block = self.next(scm, policy, &failed).await?;
            let pipeline = block.pipeline.unwrap_or_default();
            if pipeline.staged_for.is_some() && exclude_silent(scm, &pipeline, &mut failed).await {
                continue;
            }
            let (entry, responds) = choose_entry(scm, &pipeline, &failed)
                .await
                .ok_or_else(no_block)?;
            let failures = failure_counts(&failed)(entry);
            if (!responds || failures > 0) && detours < MAX_DETOURS {
                detours += 1;
                failed.pipeline_ids.push(pipeline.id.clone());
                continue;
            }
            let id = BlockId::new(block.container, block.local);
            let token = scm.tokens.hadoop_write(
                id,
                self.block_bytes,
                pipeline.id.text(),
                pipeline.staged_for.is_some(),
            )?;
            return Ok(KeyLocation {
                block_id: hdds::BlockId {
                    container_block_id: ContainerBlockId {
                        container_id: block.container.cast_signed(),
                        local_id: block.local.cast_signed(),
                    },
                    block_commit_sequence_id: None,
                },
                length: self.block_bytes,
                token: Some(token.to_proto()),
                pipeline: Some(entry_pipeline(entry, failures)),
                ..Default::default()
            });
        }
    }

    async fn next(
        &self,
        scm: &Blocks,
        policy: StoragePolicy,
        failed: &ExcludeListProto,
    ) -> Result<BlockLocation> {
        let has_failed = *failed != ExcludeListProto::default();
        if has_failed {
            self.spare.lock().retain(|it| it.policy != policy);
        } else if let Some(block) = self.pop(policy) {
            return Ok(block);
        }
        let count = if has_failed { 1 } else { BATCH };
        let sizes = (self.needed_bytes, self.block_bytes);
        let mut blocks = scm
            .allocate(count, sizes, policy, false, Some(failed.clone()))
            .await?;
        let block = blocks.pop().ok_or_else(no_block)?;
        let expires = self.clock.monotonic() + MAX_AGE;
        self.spare
            .lock()
            .extend(blocks.into_iter().map(|block| Spare {
                policy,
                expires,
                block,
            }));
        Ok(block)
    }

    fn pop(&self, policy: StoragePolicy) -> Option<BlockLocation> {
        let (now, mut spare) = (self.clock.monotonic(), self.spare.lock());
        spare.retain(|it| now < it.expires);
        let at = spare.iter().rposition(|it| it.policy == policy)?;
        Some(spare.swap_remove(at).block)
    }
}

fn no_block() -> OmError {
    OmError::Scm("no block could be allocated".into())
}

/// Adds the members that do not respond to `failed`, and returns whether any is new there. A staged block needs all
/// members, and the client sees only one.
async fn exclude_silent(scm: &Blocks, pipeline: &Pipeline, failed: &mut ExcludeListProto) -> bool {
    let probes = Vec::from_iter(pipeline.members.iter().map(|it| responds(scm, it)));
    let known = failed.datanodes.len();
    for (member, is_up) in pipeline.members.iter().zip(join_all(probes).await) {
        if !is_up && !failed.datanodes.contains(&member.uuid_text()) {
            failed.datanodes.push(member.uuid_text());
        }
    }
    failed.datanodes.len() > known
}

async fn responds(scm: &Blocks, member: &DatanodeDetailsProto) -> bool {
    match member.address(CLIENT_PORT) {
        Some(address) => scm.responds(&address).await,
        None => false,
    }
}

/// Returns the best member, and whether it responds. The leader needs no relay.
async fn choose_entry<'p>(
    scm: &Blocks,
    pipeline: &'p Pipeline,
    failed: &ExcludeListProto,
) -> Option<(&'p DatanodeDetailsProto, bool)> {
    let mut members: Vec<_> = pipeline.members.iter().collect();
    members.sort_by_key(|member| member.uuid() != pipeline.leader_id());
    // The client blames the container for every error result, although the entry datanode may be at fault.
    let turn = failed.container_ids.len().checked_rem(members.len())?;
    members.rotate_left(turn);
    let failures_of = failure_counts(failed);
    members.sort_by_cached_key(|member| failures_of(member));
    for member in &members {
        if responds(scm, member).await {
            return Some((*member, true));
        }
    }
    members.first().map(|member| (*member, false))
}

/// Returns how often the writer has lost its connection to each datanode.
fn failure_counts(failed: &ExcludeListProto) -> impl Fn(&DatanodeDetailsProto) -> usize + use<> {
    let excluded: HashSet<String> = failed.pipeline_ids.iter().map(PipelineId::text).collect();
    move |member| {
        (0..excluded.len())
            .take_while(|failures| excluded.contains(&entry_id(member, *failures).text()))
            .count()
    }
}

/// The client caches connections and excludes datanodes by pipeline id, so the id stands for one datanode at one address.
/// It changes after each failure: the cached connection fails all calls during its backoff, even if the datanode is back.
fn entry_id(member: &DatanodeDetailsProto, failures: usize) -> PipelineId {
    let name = format!(
        "entry {} {} {failures}",
        member.uuid(),
        member.address(CLIENT_PORT).unwrap_or_default()
    );
    PipelineId {
        id: Some(Uuid::new_v5(&Uuid::NAMESPACE_OID, name.as_bytes()).to_string()),
        uuid128: None,
    }
}

/// Without a version of the datanode, the client uses neither piggybacked nor incremental commits.
fn entry_pipeline(member: &DatanodeDetailsProto, failures: usize) -> Pipeline {
    let mut entry = DatanodeDetailsProto {
        current_version: None,
        ..member.clone()
    };
    entry.ports.retain(|port| port.name == CLIENT_PORT);
    Pipeline {
        id: entry_id(member, failures),
        members: vec![entry],
        state: Some(PipelineState::PipelineOpen.into()),
        r#type: Some(ReplicationType::StandAlone.into()),
        factor: Some(ReplicationFactor::One.into()),
        ..Default::default()
    }
}
