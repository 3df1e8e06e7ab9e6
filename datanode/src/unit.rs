//! One unit of a striped container, and the cells that it holds. Each cell is stored as one chunk.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use ozone_common::checksum::{Checksums, crc32c};
use ozone_model::{Scheme, UnitIndex};
use ozone_proto::hdds::EcReplicationConfig;
use ozone_proto::hdds::datanode::{Result as Code, Stripes};
use ozone_proto::ranges::{from_sorted_bounds, to_bounds};

use crate::chunk::{Chunk, MIN_WINDOW, join};
use crate::error::{OpError, OpResult};

/// The dead ranges that a block remembers. Beyond that it forgets the shortest, whose space only a rewrite frees.
const MAX_DEAD_RANGES: usize = 8192;

/// The part of each stripe that a container stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unit {
    pub scheme: Scheme,
    pub index: UnitIndex,
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unit {} of {}", self.index, self.scheme)
    }
}

impl Unit {
    /// Fails unless the scheme is supported and has the unit `number`.
    pub fn parse(scheme: Option<&EcReplicationConfig>, number: u32) -> OpResult<Self> {
        let unit = scheme
            .and_then(Scheme::from_config)
            .and_then(|scheme| scheme.index(number).map(|index| Self { scheme, index }));
        unit.ok_or_else(|| OpError::malformed(format!("invalid unit {number} of {scheme:?}")))
    }

    /// Returns the bytes that this unit stores of a block.
    pub(crate) fn length(self, stripes: &Stripes) -> u64 {
        self.scheme.unit_length(self.index, stripes.block_group_len)
    }

    /// Checks the invariants that the other methods rely on.
    pub(crate) fn validate(self, stripes: &Stripes) -> OpResult<()> {
        let count = stripes.block_group_len.div_ceil(self.scheme.stripe_bytes());
        let cells = count * self.scheme.units() as u64;
        if stripes.cell_checksums.len() as u64 == cells
            && stripes.bytes_per_checksum >= MIN_WINDOW
            && from_sorted_bounds(&stripes.dead).is_some()
        {
            return Ok(());
        }
        Err(OpError::malformed(format!(
            "a striped block of {} bytes needs {cells} cell checksums, windows of at least {MIN_WINDOW} bytes \
             and ascending dead ranges",
            stripes.block_group_len
        )))
    }

    /// Returns the cell at `offset` of the unit with zeros for its checksums, or `None` if it is empty.
    pub(crate) fn blank_cell(self, stripes: &Stripes, offset: u64) -> Option<Chunk> {
        let len = self
            .length(stripes)
            .saturating_sub(offset)
            .min(self.scheme.cell()) as u32;
        let window = stripes.bytes_per_checksum;
        (len > 0).then(|| Chunk {
            offset,
            len,
            window,
            crcs: vec![0; len.div_ceil(window) as usize * 4].into(),
            dead: Bytes::new(),
        })
    }

    /// Returns all cells like [`Self::blank_cell`].
    pub(crate) fn blank_cells(self, stripes: &Stripes) -> Vec<Chunk> {
        (0..)
            .map_while(|stripe: u64| self.blank_cell(stripes, stripe * self.scheme.cell()))
            .collect()
    }

    /// Fails unless `chunk` is a whole cell of this unit, with the checksums that its writer has recorded.
    pub(crate) fn check_cell(self, stripes: &Stripes, chunk: &Chunk) -> OpResult<()> {
        let Chunk {
            offset,
            len,
            window,
            ..
        } = *chunk;
        let blank = self.blank_cell(stripes, offset);
        if !offset.is_multiple_of(self.scheme.cell())
            || blank.is_none_or(|it| (it.len, it.window) != (len, window))
        {
            let text = format!("the chunk of {len} bytes at {offset} is not a cell of {self}");
            return Err(OpError::malformed(text));
        }
        let cell =
            (offset / self.scheme.cell()) as usize * self.scheme.units() + self.index.position();
        if stripes.cell_checksums.get(cell) != Some(&crc32c(&chunk.crcs)) {
            let text =
                format!("the cell at {offset} of {self} differs from the one that was written");
            return Err(OpError::new(Code::ChecksumMismatch, text));
        }
        Ok(())
    }

    /// Returns the chunk of the cell at `offset`, if `data` is what its writer has sent.
    pub(crate) fn verify_cell(
        self,
        stripes: &Stripes,
        offset: u64,
        data: &[u8],
    ) -> OpResult<Chunk> {
        let window = stripes.bytes_per_checksum;
        let chunk = Chunk {
            offset,
            len: data.len() as u32,
            window,
            crcs: Checksums::compute(data, window)
                .to_be_bytes()
                .concat()
                .into(),
            dead: Bytes::new(),
        };
        self.check_cell(stripes, &chunk).map(|()| chunk)
    }

    /// Returns the ranges of this unit whose stripes are wholly dead. Any other cell may be needed to decode live data.
    pub(crate) fn dead_cells(self, stripes: &Stripes) -> Vec<Range<u64>> {
        let (stripe, cell) = (self.scheme.stripe_bytes(), self.scheme.cell());
        let cells = trimmed_ranges(stripes).into_iter().map(|dead| {
            let end = if dead.end >= stripes.block_group_len {
                self.length(stripes)
            } else {
                dead.end / stripe * cell
            };
            dead.start.div_ceil(stripe) * cell..end
        });
        cells.filter(|it| !it.is_empty()).collect()
    }
}

/// Returns the dead logical ranges of a block.
pub(crate) fn trimmed_ranges(stripes: &Stripes) -> Vec<Range<u64>> {
    from_sorted_bounds(&stripes.dead).unwrap_or_default()
}

/// Adds to the dead logical ranges of a block.
pub(crate) fn add_trimmed(stripes: &mut Stripes, ranges: &[Range<u64>]) {
    let mut all = trimmed_ranges(stripes);
    all.extend_from_slice(ranges);
    all.sort_by_key(|it| it.start);
    let mut all = join(all.into_iter());
    if all.len() > MAX_DEAD_RANGES {
        // The last stripe can be short, so the last range always stays.
        let last = all.pop();
        all.sort_by_key(|it| std::cmp::Reverse(it.end - it.start));
        all.truncate(MAX_DEAD_RANGES - 1);
        all.sort_by_key(|it| it.start);
        all.extend(last);
    }
    stripes.dead = to_bounds(&all);
}
