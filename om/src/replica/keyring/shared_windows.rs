//! Keeps a confined reader from the bytes that only share a window with its file (docs/design/security.md).
//!
//! Example: a user copies ten bytes of a private file into a public one. A reader of the copy has the secret, and needs the
//! whole window to verify its tag. The OM therefore reads that window, and sends the ten bytes as inline data.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::future::join_all;
use ozone_blockio::{BlockError, BlockRange, BlockReader, LocatedBlock, inline_extents};
use ozone_common::ids::BlockId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockLocation, Extent, GetExtentsResponse};

use crate::error::Result;
use crate::replica::Replica;
use crate::state::content::extents::{clip, in_block};

/// A page of a map ends after so many reads.
const MAX_READS: usize = 64;

fn exclusive(extent: &Extent) -> Range<u64> {
    extent
        .framing()
        .exclusive(extent.source_offset(), extent.length)
}

/// Whether a reader of the extent needs a window of a block that has other content too.
pub(crate) fn shares_window(extent: &Extent) -> bool {
    in_block(extent).is_some() && exclusive(extent) != (0..extent.length)
}

/// Separates the parts in shared windows from the rest.
fn split(extent: Extent) -> Vec<Extent> {
    if !shares_window(&extent) {
        return vec![extent];
    }
    let Range { start, end } = exclusive(&extent);
    let cuts = [0, start, end, extent.length].map(|at| extent.file_offset + at);
    cuts.windows(2)
        .filter_map(|it| clip(&extent, it[0], it[1]))
        .collect()
}

impl Replica {
    /// Replaces the parts of a revealed `map` in shared windows with their content, and takes those windows out of the tokens.
    pub(crate) async fn hide_shared_windows(&self, map: &mut GetExtentsResponse) -> Result<()> {
        map.neighbours
            .retain(|file| !file.extents.iter().any(shares_window));
        let mut reads = 0;
        for part in std::mem::take(&mut map.extents).into_iter().flat_map(split) {
            reads += usize::from(shares_window(&part));
            if reads > MAX_READS {
                map.more = true;
                break;
            }
            map.extents.push(part);
        }
        let shared = map.extents.iter_mut().filter(|it| shares_window(it));
        let reads = Vec::from_iter(shared.map(|it| self.make_inline(it, &map.locations)));
        join_all(reads).await;

        let mut readable = BTreeMap::<BlockId, Vec<_>>::new();
        let all = map
            .extents
            .iter()
            .chain(map.neighbours.iter().flat_map(|it| &it.extents));
        for (block, range) in all.filter(|it| !shares_window(it)).filter_map(in_block) {
            readable.entry(block).or_default().push(range);
        }
        for mut location in std::mem::take(&mut map.locations) {
            let (container, local) = (location.container, location.local);
            if let Some(ranges) = readable.remove(&BlockId::new(container, local)) {
                location.token = self.blocks.tokens.read(
                    container,
                    local,
                    ranges,
                    location.pipeline.as_ref(),
                )?;
                map.locations.push(location);
            }
        }
        Ok(())
    }

    /// A failure affects only the readers of this extent. Without a source they fail, and without a token they ask again.
    async fn make_inline(&self, extent: &mut Extent, locations: &[BlockLocation]) {
        let Some(Source::Block(block)) = extent.source else {
            return;
        };
        let Some(location) = locations
            .iter()
            .find(|it| (it.container, it.local) == (block.container, block.local))
        else {
            return;
        };
        let read = async {
            let range = BlockRange {
                location: LocatedBlock::new(location)?.into(),
                offset: block.offset,
                length: extent.length,
                bcsid: block.bcsid,
                secret: block.secret,
            };
            BlockReader::new(self.datanodes.clone()).read(&range).await
        };
        match read.await {
            Ok(content) => {
                let inline = inline_extents(vec![(0, content.concat().into())]).pop();
                extent.source = inline.and_then(|it| it.source);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read a shared window for a client");
                extent
                    .source
                    .take_if(|_| matches!(error, BlockError::Lost { .. }));
            }
        }
    }
}
