//! The Reed-Solomon code of Apache Ozone and HDFS: a systematic Cauchy matrix over GF(2^8) with the polynomial 0x11D.

use std::borrow::Cow;

use bytes::Bytes;
use ozone_model::{Scheme, UnitIndex};
use rusty_erasure::{Coder, Matrix};

/// Computes parity and lost cells. It works byte by byte, so a "cell" may be any range that starts at the same offset in
/// each unit. Cells that are shorter than the longest count as padded with zeros.
pub struct Codec {
    scheme: Scheme,
    coder: Coder,
}

impl std::fmt::Debug for Codec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Codec({})", self.scheme)
    }
}

impl Codec {
    /// Selects the fastest instructions of this CPU.
    pub fn new(scheme: Scheme) -> Self {
        match Matrix::cauchy(scheme.data(), scheme.parity()).and_then(rusty_erasure::coder) {
            Ok(coder) => Self { scheme, coder },
            Err(error) => unreachable!("{scheme} has no matrix: {error:?}"),
        }
    }

    /// Returns the parity cells, each as long as the longest data cell. A partial stripe may omit its empty cells.
    ///
    /// # Panics
    /// If there are more cells than data units.
    pub fn encode(&self, data: &[&[u8]]) -> Vec<Bytes> {
        assert!(data.len() <= self.scheme.data(), "too many cells");
        let cell = |position| data.get(position).copied().unwrap_or_default();
        let cells = Vec::from_iter((0..self.scheme.data()).map(cell));
        compute(&cells, self.scheme.parity(), |cells, out| {
            self.coder.encode(cells, out)
        })
    }

    /// Whether the parity of a stripe matches its data, given the [`fold`] of each cell in the order of the units.
    pub fn is_consistent(&self, folds: &[u64]) -> bool {
        let cells = Vec::from_iter(folds.iter().map(|it| it.to_le_bytes()));
        let data = Vec::from_iter(cells.iter().take(self.scheme.data()).map(|it| &it[..]));
        self.encode(&data).concat() == cells[data.len()..].concat()
    }

    /// Returns the cells of the `wanted` units in that order, each as long as the longest known cell.
    ///
    /// # Panics
    /// If fewer than [`Scheme::data`] different units are known, or a unit is not of the scheme.
    pub fn decode(&self, known: &[(UnitIndex, &[u8])], wanted: &[UnitIndex]) -> Vec<Bytes> {
        let cells = Vec::from_iter(known.iter().map(|(_, cell)| *cell));
        let wanted = Vec::from_iter(wanted.iter().map(|unit| unit.position()));
        compute(&cells, wanted.len(), |cells, out| {
            let mut stripe = vec![None; self.scheme.units()];
            for ((unit, _), cell) in known.iter().zip(cells) {
                stripe[unit.position()] = Some(*cell);
            }
            self.coder.recover(&stripe, &wanted, out)
        })
    }
}

/// Returns the XOR of all 7-byte pieces of a cell. The code is linear, so the folds of a stripe are a stripe too. With a width
/// that divides the cell, an error that repeats would cancel itself.
pub fn fold(cell: &[u8]) -> u64 {
    const WIDTH: usize = 7;
    let add = |sum: &mut [u8], data: &[u8]| {
        for piece in data.chunks(sum.len()) {
            sum.iter_mut()
                .zip(piece)
                .for_each(|(sum, byte)| *sum ^= byte);
        }
    };
    let (mut wide, mut sum) = ([0; WIDTH * 128], [0; 8]);
    add(&mut wide, cell);
    add(&mut sum[..WIDTH], &wide);
    u64::from_le_bytes(sum)
}

/// Pads `cells` to one length, and lets `fill` write `count` cells of that length.
fn compute<E: std::fmt::Debug>(
    cells: &[&[u8]],
    count: usize,
    fill: impl FnOnce(&[&[u8]], &mut [&mut [u8]]) -> Result<(), E>,
) -> Vec<Bytes> {
    let length = cells.iter().map(|cell| cell.len()).max().unwrap_or(0);
    let mut padded = Vec::from_iter(cells.iter().copied().map(Cow::from));
    for cell in padded.iter_mut().filter(|cell| cell.len() < length) {
        cell.to_mut().resize(length, 0);
    }
    let mut out = Vec::from_iter((0..count).map(|_| vec![0; length]));
    if length > 0 && count > 0 {
        let cells = Vec::from_iter(padded.iter().map(AsRef::as_ref));
        let filled = fill(
            &cells,
            &mut Vec::from_iter(out.iter_mut().map(Vec::as_mut_slice)),
        );
        assert!(filled.is_ok(), "invalid stripe: {filled:?}");
    }
    out.into_iter().map(Bytes::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Data units, and the parity that hdds-erasurecode 2.2.0 computes for the bytes 11, 48, 85, ... in cells of eight.
    const VECTORS: [(u32, &[u64]); 3] = [
        (3, &[0x3ebc_2646_77d5_13b4, 0xa586_f4c0_2052_fd6d]),
        (
            6,
            &[
                0x28e5_5ce4_0e2a_2307,
                0xc5ca_bba3_266f_a2ea,
                0x8962_9dea_7c3c_93c4,
            ],
        ),
        (
            10,
            &[
                0x33be_ead2_9124_2b31,
                0x5830_abf4_8ad7_935a,
                0xd215_9ae7_7218_bd18,
                0x2c4e_8d1c_ec2f_72e6,
            ],
        ),
    ];

    fn codec(data: u32, parity: &[u64]) -> Codec {
        Codec::new(Scheme::new(data, parity.len() as u32, 1 << 20).unwrap())
    }

    #[test]
    fn parity_equals_that_of_apache_ozone() {
        // Longer cells reach the vector instructions.
        for repeats in [1, 131] {
            for (data, parity) in VECTORS {
                let bytes = Vec::from_iter((0..data * 8).map(|n| (11 + 37 * n) as u8));
                let cells = Vec::from_iter(bytes.chunks(8).map(|cell| cell.repeat(repeats)));
                let cells = Vec::from_iter(cells.iter().map(Vec::as_slice));
                let expected =
                    Vec::from_iter(parity.iter().map(|it| it.to_be_bytes().repeat(repeats)));
                assert_eq!(codec(data, parity).encode(&cells), expected);
            }
        }
    }

    #[test]
    fn every_tolerated_loss_decodes_in_full_and_partial_stripes() {
        const CELL: u32 = 333;
        for (data, parity) in VECTORS {
            let codec = codec(data, parity);
            for length in [1, CELL + 65, CELL * data] {
                let bytes =
                    Vec::from_iter((1..=length).map(|n| (n.wrapping_mul(0x9e37_79b1) >> 24) as u8));
                let mut cells = Vec::from_iter(bytes.chunks(CELL as usize));
                let parity = codec.encode(&cells);
                cells.resize(data as usize, &[]);
                cells.extend(parity.iter().map(AsRef::<[u8]>::as_ref));
                let losses = 1u32..1 << cells.len();
                for loss in losses.filter(|it| it.count_ones() as usize <= parity.len()) {
                    let units = codec.scheme.indexes().rev();
                    let (lost, kept): (Vec<_>, Vec<_>) =
                        units.partition(|it| loss >> it.position() & 1 == 1);
                    let known = Vec::from_iter(kept.iter().map(|it| (*it, cells[it.position()])));
                    for (unit, decoded) in lost.iter().zip(codec.decode(&known, &lost)) {
                        let mut expected = cells[unit.position()].to_vec();
                        expected.resize(cells[0].len(), 0);
                        assert_eq!(decoded, expected, "{codec:?}, loss {loss:b}");
                    }
                }
            }
        }
    }
}
