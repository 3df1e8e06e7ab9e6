//! Decides which data of an erasure-coded file is striped directly. The rest is staged.

use std::collections::VecDeque;

use ozone_model::{Redundancy, Scheme};

use crate::write::chunk_builder::Chunk;

/// A partial stripe may add one part in so many to the space of its block. Nothing reclaims that space, whereas
/// conversion packs staged data into full stripes.
const WASTE_DIVISOR: u64 = 20;

/// What to do with the oldest unsent chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// So many chunks are the cells of one stripe.
    Stripe(usize),
    /// Further writes may complete a stripe.
    Hold,
    /// The first chunk goes to a replicated block.
    Stage,
}

/// `striped` is the length of the striped block that accepts more data, or 0.
pub(super) fn route(
    queue: &VecDeque<Chunk>,
    scheme: Scheme,
    striped: u64,
    is_flush: bool,
) -> Route {
    let (mut cells, mut bytes, mut end) = (0, 0, None);
    for chunk in queue.iter().take(scheme.data()) {
        let [run] = chunk.runs[..] else {
            return Route::Stage;
        };
        let is_next = end.is_none_or(|end| end == run.file_offset);
        let stored = chunk.data.len() as u64;
        if !is_next || stored > scheme.cell() || bytes != cells as u64 * scheme.cell() {
            return Route::Stage;
        }
        cells += 1;
        bytes += stored;
        end = Some(run.file_offset + run.length);
    }
    if bytes == scheme.stripe_bytes() {
        Route::Stripe(cells)
    } else if !is_flush && cells == queue.len() {
        Route::Hold
    } else if striped > 0 && is_compact(scheme, striped + bytes) {
        Route::Stripe(cells)
    } else {
        Route::Stage
    }
}

fn is_compact(scheme: Scheme, length: u64) -> bool {
    let units = scheme.indexes().map(|it| scheme.unit_length(it, length));
    let nominal = Redundancy::ErasureCoded(scheme).stored_bytes(length);
    units.sum::<u64>() <= nominal + nominal / WASTE_DIVISOR
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::chunk_builder::ChunkBuilder;

    /// Offsets and lengths are in quarters of a cell.
    fn route_of(writes: &[(u64, usize)], stripes: u64, is_flush: bool) -> Route {
        let mut builder = ChunkBuilder::default();
        let queue = writes.iter().map(|(offset, length)| {
            builder.push(offset << 18, vec![0; length << 18].into());
            builder.build(0, 1 << 20)
        });
        route(
            &queue.collect(),
            Scheme::RS_3_2,
            stripes * (3 << 20),
            is_flush,
        )
    }

    #[test]
    fn only_contiguous_cells_form_a_stripe() {
        assert_eq!(
            route_of(&[(1, 4), (5, 4), (9, 4), (0, 1)], 0, false),
            Route::Stripe(3)
        );
        assert_eq!(route_of(&[(1, 4), (5, 4)], 0, false), Route::Hold);
        assert_eq!(route_of(&[(0, 4), (8, 4)], 0, false), Route::Stage);
        assert_eq!(route_of(&[(0, 2), (2, 4)], 99, true), Route::Stage);
        assert_eq!(route_of(&[(0, 12)], 0, true), Route::Stage);
        assert_eq!(
            route_of(&[(0, 4), (4, 4), (8, 1), (9, 4)], 0, false),
            Route::Stage
        );
    }

    #[test]
    fn a_flush_ends_a_block_with_a_partial_stripe_if_that_wastes_little() {
        assert_eq!(route_of(&[(0, 4), (4, 4)], 2, true), Route::Stripe(2));
        assert_eq!(route_of(&[(0, 4)], 5, true), Route::Stripe(1));
        assert_eq!(route_of(&[(0, 4)], 1, true), Route::Stage);
        assert_eq!(route_of(&[(0, 1)], 0, true), Route::Stage);
    }
}
