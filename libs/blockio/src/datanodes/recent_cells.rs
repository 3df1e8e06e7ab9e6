//! Shares the reads of cells in a degraded block. A sequential reader needs each surviving cell for itself, and once
//! more for each lost cell of its stripe.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ozone_model::CellRange;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::location::LocatedBlock;

/// The largest stripe has 40 MiB.
const CAPACITY_BYTES: u64 = 48 << 20;
/// Shorter reads are not shared, which bounds the number of entries.
const MIN_BYTES: u64 = 64 << 10;

/// The latest reads, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RecentCells(Mutex<VecDeque<Entry>>);

#[derive(Debug)]
struct Entry {
    /// Compared by address, so that only reads with one token share data.
    block: Weak<LocatedBlock>,
    cell: CellRange,
    data: Arc<OnceCell<Bytes>>,
}

impl RecentCells {
    /// Returns the slot for the data of `cell`, which the first caller fills.
    pub(crate) fn slot(&self, block: &Arc<LocatedBlock>, cell: CellRange) -> Arc<OnceCell<Bytes>> {
        if cell.length < MIN_BYTES {
            return Arc::default();
        }
        let (mut entries, block) = (self.0.lock(), Arc::downgrade(block));
        if let Some(entry) = entries
            .iter()
            .rfind(|it| it.cell == cell && it.block.ptr_eq(&block))
        {
            return entry.data.clone();
        }
        let mut bytes = cell.length + entries.iter().map(|it| it.cell.length).sum::<u64>();
        entries.retain(|entry| {
            let stays = bytes <= CAPACITY_BYTES && entry.block.strong_count() > 0;
            bytes -= if stays { 0 } else { entry.cell.length };
            stays
        });
        let data = Arc::new(OnceCell::new());
        entries.push_back(Entry {
            block,
            cell,
            data: data.clone(),
        });
        data
    }
}
