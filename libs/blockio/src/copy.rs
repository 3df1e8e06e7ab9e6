//! Makes a datanode copy ranges of blocks into a new block, so that the data does not pass through the caller.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    CopyRange, CopyRangesRequest, CopySource, DatanodeBlockId, Reencryption, Result as Code, Type,
};
use ozone_proto::namespace::{BlockLocation, BlockSource, Extent, extent::Source};

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::LocatedBlock;

/// Maximum length of a copy. The datanode holds it in memory.
pub const MAX_COPY_BYTES: u64 = 64 << 20;
/// Maximum number of ranges in a copy.
pub const MAX_COPY_RANGES: usize = 65_536;
/// Maximum number of blocks that a copy reads.
pub const MAX_COPY_SOURCES: usize = 4096;
/// The timeout of a copy, in write timeouts.
const TIMEOUT_FACTOR: u32 = 6;
/// With this many datanodes excluded, a failed copy excludes no further one that still answers.
const MAX_SUSPECTS: usize = 2;

/// Concatenates the stored bytes of `extents` in the empty block `target`, and makes them durable on a quorum. The token
/// of `target` must allow copies. After an error, the caller must retry with a new block.
///
/// The least busy member of `target` executes the copy, and among equals the one that has most of the bytes.
pub async fn copy_ranges(
    datanodes: &Arc<Datanodes>,
    target: &BlockLocation,
    sources: &[BlockLocation],
    extents: &[Extent],
    reencryptions: Vec<Reencryption>,
) -> Result<BlockSource> {
    let reencrypts = !reencryptions.is_empty();
    let block = LocatedBlock::new(target)?;
    let (sources, ranges) = describe(sources, extents)?;
    let held = bytes_by_datanode(&sources, &ranges);
    let mut members = datanodes.by_preference(&block);
    members.sort_by_cached_key(|it| {
        (
            datanodes.exclude_list.has_datanode(&it.uuid),
            datanodes.read_load.outstanding(it),
            Reverse(held.get(&it.uuid).copied()),
        )
    });
    let length = ranges.iter().map(|range| range.length).sum();
    let _outstanding = datanodes.read_load.begin(members[0], length);
    let body = Body::CopyRanges(CopyRangesRequest {
        block_id: block.id(0),
        pipeline: target.pipeline.clone().unwrap_or_default(),
        sources,
        ranges,
        reencryptions,
        bytes_per_checksum: datanodes.config.bytes_per_checksum,
    });
    let timeout = datanodes.config.write_timeout * TIMEOUT_FACTOR;
    match datanodes
        .call(&block, members[0], (Type::CopyRanges, body), timeout)
        .await
    {
        Ok(Reply::CopyRanges(copied)) if reencrypts && !copied.reencrypted() => {
            datanodes.exclude_datanode(members[0]);
            Err(BlockError::protocol(
                "datanode",
                "it cannot encrypt a copy: upgrade it",
            ))
        }
        Ok(Reply::CopyRanges(copied)) => Ok(BlockSource {
            bcsid: copied.bcsid,
            ..block.source()
        }),
        Ok(_) => Err(BlockError::protocol(
            "datanode",
            "wrong response body for CopyRanges",
        )),
        Err(error) => {
            if block.scheme.is_some() && !datanodes.find_down(&block.members).await.is_empty() {
                datanodes.exclude_while_down(&block.members);
            } else if should_avoid_executor(datanodes, &error) {
                datanodes.exclude_datanode(members[0]);
            }
            Err(error)
        }
    }
}

/// The executor of a failed copy may be cut off from the sources. But one unreadable source fails many concurrent copies,
/// and their exclusions would leave too few datanodes for a stripe.
fn should_avoid_executor(datanodes: &Datanodes, error: &BlockError) -> bool {
    let is_closed = matches!(
        error,
        BlockError::Datanode {
            result: Code::ContainerNotOpen | Code::ClosedContainerIo,
            ..
        }
    );
    let excluded = datanodes.exclude_list.list().unwrap_or_default();
    !is_closed && BTreeSet::from_iter(excluded.datanodes).len() < MAX_SUSPECTS
}

fn describe(
    locations: &[BlockLocation],
    extents: &[Extent],
) -> Result<(Vec<CopySource>, Vec<CopyRange>)> {
    let indexes: HashMap<_, usize> = locations
        .iter()
        .map(|it| (it.container, it.local))
        .zip(0..)
        .collect();
    let source = |location: &BlockLocation| CopySource {
        block_id: DatanodeBlockId {
            container_id: location.container as i64,
            local_id: location.local as i64,
            ..Default::default()
        },
        pipeline: location.pipeline.clone(),
        token: location.token.clone(),
    };
    let mut sources: Vec<_> = locations.iter().map(source).collect();
    let mut ranges = Vec::with_capacity(extents.len());
    let unlocated = || BlockError::protocol("OM", "an extent of a copy has no located block");
    for extent in extents {
        let Some(Source::Block(block)) = &extent.source else {
            return Err(unlocated());
        };
        let index = *indexes
            .get(&(block.container, block.local))
            .ok_or_else(unlocated)?;
        let bcsid = &mut sources[index].block_id.block_commit_sequence_id;
        *bcsid = Some(block.bcsid).max(*bcsid);
        ranges.push(CopyRange {
            source: index as u32,
            offset: block.offset,
            length: extent.length,
        });
    }
    Ok((sources, ranges))
}

/// Returns the bytes that each datanode can read from its own disks, by UUID.
fn bytes_by_datanode(sources: &[CopySource], ranges: &[CopyRange]) -> HashMap<String, u64> {
    let mut bytes = vec![0u64; sources.len()];
    for range in ranges {
        bytes[range.source as usize] += range.length;
    }
    let mut held = HashMap::new();
    for (source, bytes) in sources.iter().zip(bytes) {
        for member in source.pipeline.iter().flat_map(|it| &it.members) {
            *held.entry(member.uuid_text()).or_default() += bytes;
        }
    }
    held
}
