//! The block locations of a file as the client sees them.

use std::ops::Range;
use std::time::Duration;

use ozone_blockio::extents::{end_of, parts};
use ozone_common::ids::BlockId;
use ozone_om_schema::FileId;
use ozone_proto::hdds::{self, ContainerBlockId, Pipeline};
use ozone_proto::namespace::{Extent, InodeRef};
use ozone_proto::om::{KeyInfo, KeyLocation, KeyLocationList};
use ozone_proto::virtual_block::FIRST_CONTAINER;

use super::hosts::Hosts;
use crate::error::Result;
use crate::replica::Replica;
use crate::replica::virtual_blocks::containers;
use crate::server::transport::hadoop::call::Call;
use crate::state::content::file_map;
use crate::state::namespace;
use crate::store::rows::Rows;

/// The length of a virtual block, unless the file would have too many. The first seek fetches all blocks.
const BLOCK_BYTES: u64 = 256 << 20;
pub(super) const MAX_BLOCKS: u64 = 4096;
/// The files of a listing share this many locations.
const MAX_LISTED_BLOCKS: u64 = 16_384;
/// A status reads this many extents for each block of a file, and again for each block that those do not reach.
const EXTENTS_PER_BLOCK: usize = 4;
/// After this time without SCM, a status names no hosts.
const SCM_TIMEOUT: Duration = Duration::from_secs(3);

/// Gives the files of one directory their block locations, without tokens. The hosts are only a hint for schedulers, so
/// a failure leaves them out.
pub(in crate::server::transport::hadoop) async fn add_hosts(
    call: &Call<'_>,
    keys: &mut [&mut KeyInfo],
) {
    let most = (MAX_LISTED_BLOCKS / keys.len().max(1) as u64).clamp(1, MAX_BLOCKS);
    let (mut files, mut queries) = (Vec::new(), Vec::new());
    for key in keys.iter_mut() {
        set_locations(key, Vec::new());
        if key.is_file() && key.data_size > 0 {
            let ranges = block_ranges(key.data_size, most);
            let inode = key.inode.as_ref().and_then(|inode| inode.r#ref.clone());
            queries.push((inode.unwrap_or_default(), ranges.clone()));
            files.push((key, ranges));
        }
    }
    let mut maps = first_extents(call.replica(), queries)
        .await
        .unwrap_or_default();
    maps.resize(files.len(), Vec::new());
    let wanted = maps
        .iter()
        .flat_map(|extents| containers(extents))
        .collect();
    let found = tokio::time::timeout(
        SCM_TIMEOUT,
        call.replica().blocks.best_pipelines(wanted, false),
    )
    .await;
    let hosts = Hosts::new(
        found.ok().and_then(Result::ok).unwrap_or_default(),
        call.address(),
    );
    let id = BlockId::new(FIRST_CONTAINER.cast_unsigned(), 0);
    for ((key, ranges), extents) in files.into_iter().zip(maps) {
        let locate = |Range { start, end }: Range<u64>| {
            location(
                id,
                end - start,
                hosts.pipeline(&parts(&extents, start, end), 0),
            )
        };
        set_locations(key, ranges.into_iter().map(locate).collect());
    }
}

/// Returns for each file at least the first extent in each of its ascending ranges.
async fn first_extents(
    replica: &Replica,
    files: Vec<(InodeRef, Vec<Range<u64>>)>,
) -> Result<Vec<Vec<Extent>>> {
    let Some(dir) = files.first().and_then(|(file, _)| file.dir) else {
        return Ok(Vec::new());
    };
    let is_cheap = matches!(&files[..], [(_, ranges)] if ranges.len() == 1) && dir.snapshot == 0;
    let read = move |rows: &dyn Rows| -> Result<Vec<Vec<Extent>>> {
        let map = |(file, ranges): &(InodeRef, Vec<Range<u64>>)| {
            let row = match namespace::find(&rows, file) {
                Err(error) if error.is_refusal() => return Ok(Vec::new()),
                found => found?.row,
            };
            let id = FileId::of(&dir, &row);
            let limit = row.extents.len().max(ranges.len() * EXTENTS_PER_BLOCK);
            let (mut found, more) = file_map::read(&rows, id, &row, 0, u64::MAX, limit)?;
            let known_end = found.last().filter(|_| more).map_or(u64::MAX, end_of);
            for &Range { start, end } in ranges.iter().filter(|it| it.start >= known_end) {
                found.extend(file_map::read(&rows, id, &row, start, end, EXTENTS_PER_BLOCK)?.0);
            }
            Ok(found)
        };
        files.iter().map(map).collect()
    };
    if is_cheap {
        replica.read_cached(move |rows| read(rows)).await
    } else {
        replica.read_tree(dir, read).await
    }
}

/// Cuts a file into at most `most` blocks. The cuts must not depend on the extents, which compaction changes.
pub(super) fn block_ranges(size: u64, most: u64) -> Vec<Range<u64>> {
    let step = size
        .div_ceil(BLOCK_BYTES)
        .div_ceil(most)
        .max(1)
        .saturating_mul(BLOCK_BYTES);
    (0..size)
        .step_by(step as usize)
        .map(|start| start..size.min(start.saturating_add(step)))
        .collect()
}

pub(super) fn location(id: BlockId, length: u64, pipeline: Pipeline) -> KeyLocation {
    let container_block_id = ContainerBlockId {
        container_id: id.container.0.cast_signed(),
        local_id: id.local.0.cast_signed(),
    };
    KeyLocation {
        block_id: hdds::BlockId {
            container_block_id,
            block_commit_sequence_id: None,
        },
        length,
        pipeline: Some(pipeline),
        ..Default::default()
    }
}

pub(super) fn set_locations(key: &mut KeyInfo, key_locations: Vec<KeyLocation>) {
    key.key_location_list = vec![KeyLocationList {
        version: Some(0),
        key_locations,
        is_multipart_key: None,
    }];
}
