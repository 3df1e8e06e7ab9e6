//! Cuts a virtual block into chunks, so that the writer's checksums cover most of it.
//!
//! The client composes a file's checksum correctly only if all chunks of a block have the same window, and the first
//! chunk is the only one or has a whole window.

use std::ops::Range;

use ozone_blockio::crc::{multiply, shift};

use crate::chunk::Chunk;

/// The client reads whole windows, and has no other read-ahead.
const MIN_WINDOW: u64 = 64 << 10;
/// The client holds all checksums of a file in memory, so blocks that are mostly holes have larger windows.
const SPARSE_WINDOW: u64 = 1 << 20;
const MAX_WINDOW: u64 = 4 << 20;
/// A block is sparse if its data is less than its length divided by this.
const SPARSE_RATIO: u64 = 16;
/// The lengths of chunks. Each read of the client repeats all checksums of its chunk.
const CHUNK_BYTES: u64 = 4 << 20;
const HOLE_CHUNK_BYTES: u64 = 16 << 20;

/// A range of the block whose checksums are known without its data.
struct Run {
    range: Range<u64>,
    /// A power of two. Only the last window may be shorter.
    window: u64,
    /// Empty for a hole.
    crcs: Vec<u32>,
}

/// A chunk, and its checksums unless they need its data.
pub(super) struct PlannedChunk {
    pub(super) range: Range<u64>,
    pub(super) crcs: Option<Vec<u32>>,
}

/// The known checksums of a block. Short runs are dropped, which bounds the number of chunks.
pub(super) struct Layout {
    length: u64,
    runs: Vec<Run>,
}

impl Layout {
    pub(super) fn new(length: u64) -> Self {
        Self {
            length,
            runs: Vec::new(),
        }
    }

    pub(super) fn is_worth_a_run(&self, length: u64) -> bool {
        length >= MIN_WINDOW.min(self.length)
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.runs.extend(other.runs);
    }

    pub(super) fn add_hole(&mut self, range: Range<u64>) {
        self.add(Run {
            range,
            window: 1,
            crcs: Vec::new(),
        });
    }

    /// Adds the windows of ascending `chunks` that lie wholly in `stored`, a range that appears at `offset`.
    pub(super) fn add_stored(&mut self, offset: u64, stored: Range<u64>, chunks: &[Chunk]) {
        let first = chunks.partition_point(|chunk| chunk.end() <= stored.start);
        let mut run = Run {
            range: 0..0,
            window: 0,
            crcs: Vec::new(),
        };
        for chunk in chunks[first..]
            .iter()
            .take_while(|chunk| chunk.offset < stored.end)
        {
            let window = u64::from(chunk.window);
            for index in chunk.windows_over(&stored) {
                let span = chunk.span(index..index + 1);
                if span.start < stored.start
                    || span.end > stored.end
                    || !MAX_WINDOW.is_multiple_of(window)
                {
                    continue;
                }
                let start = offset + (span.start - stored.start);
                let is_next = run.window == window
                    && run.range.end == start
                    && (start - run.range.start).is_multiple_of(window);
                if !is_next {
                    self.add(std::mem::replace(
                        &mut run,
                        Run {
                            range: start..start,
                            window,
                            crcs: Vec::new(),
                        },
                    ));
                }
                run.range.end += span.end - span.start;
                run.crcs
                    .push(u32::from_be_bytes(chunk.crcs.as_chunks::<4>().0[index]));
            }
        }
        self.add(run);
    }

    fn add(&mut self, run: Run) {
        if self.is_worth_a_run(run.range.end - run.range.start) {
            self.runs.push(run);
        }
    }

    fn window(&self) -> u64 {
        let holes = self.runs.iter().filter(|run| run.crcs.is_empty());
        let data = self.length
            - holes
                .map(|run| run.range.end - run.range.start)
                .sum::<u64>();
        let least = match data {
            0 => MAX_WINDOW,
            _ if data < self.length / SPARSE_RATIO => SPARSE_WINDOW,
            _ => MIN_WINDOW,
        };
        self.runs.iter().map(|run| run.window).fold(least, u64::max)
    }

    /// Returns the window, and chunks that cover the block.
    pub(super) fn into_chunks(mut self) -> (u32, Vec<PlannedChunk>) {
        let window = self.window();
        let unknown =
            |range| split(range, CHUNK_BYTES).map(|range| PlannedChunk { range, crcs: None });
        let (mut chunks, mut at) = (Vec::new(), 0);
        self.runs.sort_unstable_by_key(|run| run.range.start);
        for run in &self.runs {
            let Range { mut start, end } = run.range;
            if start > 0 || end < window.min(self.length) {
                start += window.saturating_sub(start).next_multiple_of(run.window);
            }
            if start < end {
                chunks.extend(unknown(at..start));
                chunks.extend(run.chunks(start, window));
                at = end;
            }
        }
        chunks.extend(unknown(at..self.length));
        (window as u32, chunks)
    }
}

impl Run {
    /// Returns the chunks from `start`, which is the start of one of the run's own windows.
    fn chunks(&self, start: u64, window: u64) -> impl Iterator<Item = PlannedChunk> {
        let is_hole = self.crcs.is_empty();
        let usual = if is_hole { window } else { self.window };
        let usual_shift = shift(usual);
        let shift_by = move |range: &Range<u64>| match range.end - range.start {
            length if length == usual => usual_shift,
            length => shift(length),
        };
        let crc_of = move |range: Range<u64>| {
            if is_hole {
                return !multiply(!0, shift_by(&range));
            }
            split(range, self.window).fold(0, |crc, part| {
                multiply(crc, shift_by(&part))
                    ^ self.crcs[((part.start - self.range.start) / self.window) as usize]
            })
        };
        let step = if is_hole {
            HOLE_CHUNK_BYTES
        } else {
            CHUNK_BYTES
        };
        split(start..self.range.end, step).map(move |range| PlannedChunk {
            crcs: Some(split(range.clone(), window).map(crc_of).collect()),
            range,
        })
    }
}

fn split(range: Range<u64>, step: u64) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range
        .step_by(step as usize)
        .map(move |start| start..end.min(start + step))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ozone_common::checksum::Checksums;
    use ozone_common::rng::{Rng, SeededRng};

    use super::*;

    #[test]
    fn chunks_cover_any_layout_with_the_checksums_of_its_content() {
        let rng = SeededRng::new(1);
        let mut stored = vec![0; 1 << 20];
        rng.fill(&mut stored);
        let chunk = |(start, end, window): (usize, usize, u32)| Chunk {
            offset: start as u64,
            len: (end - start) as u32,
            window,
            crcs: Checksums::compute(&stored[start..end], window)
                .to_be_bytes()
                .concat()
                .into(),
            dead: Bytes::new(),
        };
        let chunks = [
            (0, 100, 512),
            (100, 65_636, 16_384),
            (65_636, 300_000, 16_384),
            (300_000, 400_000, 1000),
            (400_000, 1 << 20, 131_072),
        ]
        .map(chunk);
        let mut reused = 0;
        for _ in 0..300 {
            let lengths: Vec<_> = (0..=rng.below(4))
                .map(|_| 1 + rng.below(500_000 >> rng.below(4)))
                .collect();
            let (mut layout, mut content) = (Layout::new(lengths.iter().sum()), Vec::new());
            for length in lengths {
                let (at, from) = (content.len() as u64, rng.below(3) * rng.below(250_000));
                if rng.below(3) == 0 {
                    layout.add_hole(at..at + length);
                    content.extend(vec![0; length as usize]);
                } else {
                    layout.add_stored(at, from..from + length, &chunks);
                    content.extend_from_slice(&stored[from as usize..][..length as usize]);
                }
            }
            let (window, planned) = layout.into_chunks();
            assert!(planned.len() == 1 || planned[0].range.end >= u64::from(window));
            let mut at = 0;
            for PlannedChunk { range, crcs } in planned {
                assert!(range.start == at && range.end > at);
                if let Some(crcs) = crcs {
                    assert_eq!(
                        crcs,
                        Checksums::compute(&content[at as usize..range.end as usize], window).crcs
                    );
                    reused += 1;
                }
                at = range.end;
            }
            assert_eq!(at, content.len() as u64);
        }
        assert!(reused > 100, "{reused} chunks have known checksums");
    }
}
