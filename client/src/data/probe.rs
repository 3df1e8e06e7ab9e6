//! Checks that committed data can still be read.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use ozone_model::Redundancy;
use ozone_proto::namespace::Inode;
use ozone_proto::namespace::extent::Source;

use super::{Data, DataEnv};
use crate::Result;
use crate::namespace::location_of;

/// Pacing: data that is younger, or was confirmed more recently, relies on the acknowledgements of the datanodes.
pub const CONFIRM_AFTER: Duration = Duration::from_secs(3);
/// Reads in flight.
pub(super) const CONCURRENCY: usize = 16;

impl Data {
    /// Reads a byte of each block that holds some of the `bytes` of `file`, and fails like that read. Of a striped block it reads
    /// one from each data unit, because one unit can outlive its stripe.
    pub async fn probe(&self, file: Inode, mut bytes: Range<u64>) -> Result<()> {
        let scheme = file
            .row
            .as_ref()
            .and_then(|row| Redundancy::of_row(row.replication).scheme());
        let (stripe, cell) = scheme.map_or((1, 1), |it| (it.stripe_bytes(), it.cell() as usize));
        let (location, mut blocks) = (location_of(&file)?.clone(), BTreeSet::new());
        // The disk cache would hide a loss.
        let env = Arc::new(DataEnv {
            pages: None,
            ..DataEnv::clone(&self.env)
        });
        let reader = &Self {
            env,
            ..self.clone()
        }
        .reader(file);
        while !bytes.is_empty() {
            let page = self
                .namespace
                .get_extents(location.clone(), bytes.start, bytes.end - bytes.start, 0)
                .await?;
            bytes.start = page
                .extents
                .last()
                .filter(|_| page.more)
                .map_or(bytes.end, |it| it.file_offset + it.length);
            let mut offsets = Vec::new();
            for extent in &page.extents {
                if matches!(&extent.source, Some(Source::Block(it)) if blocks.insert((it.container, it.local)))
                {
                    let end = extent.file_offset + extent.length;
                    offsets.extend((end - extent.length.min(stripe)..end).step_by(cell));
                }
            }
            stream::iter(offsets)
                .map(Ok)
                .try_for_each_concurrent(CONCURRENCY, |at| async move {
                    reader.read(at, 1).await.map(drop)
                })
                .await?;
        }
        Ok(())
    }
}
