//! Erasure-coding schemes, and Apache Ozone's layout of a striped block.
//!
//! The cells of a block go to the data units in turn. A parity unit is as long as the first unit. Nothing is padded on disk.

use std::fmt;
use std::ops::Range;

use ozone_proto::hdds::EcReplicationConfig;

const CODEC: &str = "rs";
const SHAPES: [(u8, u8); 3] = [(3, 2), (6, 3), (10, 4)];
const CELLS_KIB: [u16; 4] = [512, 1024, 2048, 4096];

/// A Reed-Solomon code and a cell size that Ozone supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Scheme {
    data: u8,
    parity: u8,
    cell_kib: u16,
}

/// The number of a unit, from 1: Ozone's `replicaIndex`. Data units come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnitIndex(std::num::NonZeroU8);

impl UnitIndex {
    /// Returns `None` for 0, which marks a whole replica, and for numbers above 255. See also [`Scheme::index`].
    pub fn new(number: u32) -> Option<Self> {
        u8::try_from(number).ok()?.try_into().ok().map(Self)
    }

    fn at(position: u8) -> Self {
        Self(std::num::NonZeroU8::MIN.saturating_add(position))
    }

    /// Returns the number, from 1.
    pub fn get(self) -> u32 {
        self.0.get().into()
    }

    /// Returns the position in a stripe, from 0.
    pub fn position(self) -> usize {
        usize::from(self.0.get()) - 1
    }
}

impl fmt::Display for UnitIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The part of a block's range that lies in one cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CellRange {
    /// The data unit.
    pub unit: UnitIndex,
    /// Offset in the unit, in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
}

impl Scheme {
    /// `rs-3-2-1024k`.
    pub const RS_3_2: Self = Self {
        data: 3,
        parity: 2,
        cell_kib: 1024,
    };

    /// Returns `None` unless Ozone supports these numbers of units, and cells of `cell` bytes.
    pub fn new(data: u32, parity: u32, cell: u32) -> Option<Self> {
        let shape = (data.try_into().ok()?, parity.try_into().ok()?);
        let cell_kib = CELLS_KIB
            .into_iter()
            .find(|&kib| u32::from(kib) << 10 == cell)?;
        SHAPES.contains(&shape).then_some(Self {
            data: shape.0,
            parity: shape.1,
            cell_kib,
        })
    }

    /// Parses Ozone's message. Returns `None` if it is not supported.
    pub fn from_config(config: &EcReplicationConfig) -> Option<Self> {
        Self::new(
            config.data as u32,
            config.parity as u32,
            config.ec_chunk_size as u32,
        )
        .filter(|_| config.codec.eq_ignore_ascii_case(CODEC))
    }

    /// Parses `rs-3-2-1024k` or `RS-3-2-1048576`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let [CODEC, data, parity, cell] = text.splitn(5, '-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let cell = match cell.strip_suffix('k') {
            Some(kib) => kib.parse::<u32>().ok()?.checked_mul(1024)?,
            None => cell.parse().ok()?,
        };
        Self::new(data.parse().ok()?, parity.parse().ok()?, cell)
    }

    /// Returns the number of data units. Any so many units hold all data.
    pub fn data(self) -> usize {
        self.data.into()
    }

    /// Returns the number of parity units.
    pub fn parity(self) -> usize {
        self.parity.into()
    }

    /// Returns the number of all units.
    pub fn units(self) -> usize {
        self.data() + self.parity()
    }

    /// Returns the size of a cell in bytes.
    pub fn cell(self) -> u64 {
        u64::from(self.cell_kib) << 10
    }

    /// Returns the bytes of data in a full stripe.
    pub fn stripe_bytes(self) -> u64 {
        self.cell() * u64::from(self.data)
    }

    /// Returns all units in ascending order.
    pub fn indexes(self) -> impl DoubleEndedIterator<Item = UnitIndex> + ExactSizeIterator + Clone {
        (0..self.data + self.parity).map(UnitIndex::at)
    }

    /// Returns the unit with `number`, if the scheme has it.
    pub fn index(self, number: u32) -> Option<UnitIndex> {
        UnitIndex::new(number).filter(|unit| unit.position() < self.units())
    }

    /// Returns whether `unit` holds parity.
    pub fn is_parity(self, unit: UnitIndex) -> bool {
        unit.position() >= self.data()
    }

    /// Returns the bytes that `unit` stores for a block of `length` bytes.
    pub fn unit_length(self, unit: UnitIndex, length: u64) -> u64 {
        let column = if self.is_parity(unit) {
            0
        } else {
            unit.position() as u64
        };
        let rest = (length % self.stripe_bytes()).saturating_sub(column * self.cell());
        length / self.stripe_bytes() * self.cell() + rest.min(self.cell())
    }

    /// Returns the offset in the block of the byte at `offset` of a data unit. Saturates.
    pub fn block_offset(self, unit: UnitIndex, offset: u64) -> u64 {
        let within = unit.position() as u64 * self.cell() + offset % self.cell();
        (offset / self.cell())
            .saturating_mul(self.stripe_bytes())
            .saturating_add(within)
    }

    /// Splits a range of a block at the bounds of its cells, in ascending order.
    pub fn cells(self, mut range: Range<u64>) -> impl Iterator<Item = CellRange> {
        std::iter::from_fn(move || {
            if range.is_empty() {
                return None;
            }
            let (cell, within) = (range.start / self.cell(), range.start % self.cell());
            let length = (self.cell() - within).min(range.end - range.start);
            range.start += length;
            Some(CellRange {
                unit: UnitIndex::at((cell % u64::from(self.data)) as u8),
                offset: cell / u64::from(self.data) * self.cell() + within,
                length,
            })
        })
    }
}

/// The name in options, such as `rs-3-2-1024k`.
impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{CODEC}-{}-{}-{}k",
            self.data, self.parity, self.cell_kib
        )
    }
}

impl From<Scheme> for EcReplicationConfig {
    fn from(scheme: Scheme) -> Self {
        Self {
            data: scheme.data.into(),
            parity: scheme.parity.into(),
            codec: CODEC.to_ascii_uppercase(),
            ec_chunk_size: scheme.cell() as i32,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn only_the_schemes_of_ozone_parse() {
        for text in ["rs-3-2-1024k", "RS-3-2-1048576"] {
            assert_eq!(Scheme::parse(text), Some(Scheme::RS_3_2));
        }
        for text in [
            "rs-3-2",
            "rs-4-2-1024k",
            "rs-3-2-1024",
            "xor-3-2-1024k",
            "rs-259-2-1024k",
            "rs-3-2-1024k-",
        ] {
            assert_eq!(Scheme::parse(text), None, "{text}");
        }
    }

    #[test]
    fn parity_of_a_partial_stripe_is_as_long_as_its_first_cell() {
        let scheme = Scheme::RS_3_2;
        let lengths = |length| {
            Vec::from_iter(
                scheme
                    .indexes()
                    .map(|unit| scheme.unit_length(unit, length)),
            )
        };
        assert_eq!(lengths(7), [7, 0, 0, 7, 7]);
        assert_eq!(
            lengths(4 * MIB + 7),
            [2 * MIB, MIB + 7, MIB, 2 * MIB, 2 * MIB]
        );
    }

    #[test]
    fn cells_go_to_the_data_units_in_turn() {
        let cells = Scheme::RS_3_2.cells(3 * MIB - 5..4 * MIB + 9);
        let cells = Vec::from_iter(cells.map(|it| (it.unit.get(), it.offset, it.length)));
        assert_eq!(cells, [(3, MIB - 5, 5), (1, MIB, MIB), (2, MIB, 9)]);
    }
}
