//! Joins the CRC-32C of adjacent ranges without their data.

use std::ops::Range;

use ozone_proto::hdds::datanode::ChunkInfo;

/// Multiplies two polynomials modulo that of CRC-32C. The highest bit is the constant term. `crc_fast` can combine
/// checksums too, but rebuilds its operator for each pair.
pub fn multiply(mut left: u32, mut right: u32) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let mut product = 0;
    while left != 0 {
        product ^= right * (left >> 31);
        left <<= 1;
        right = (right >> 1) ^ (POLYNOMIAL * (right & 1));
    }
    product
}

/// Returns the factor that moves a CRC past `bytes` further bytes: x to the power of their bits.
pub fn shift(mut bytes: u64) -> u32 {
    let (mut power, mut square) = (1 << 31, 1 << 23);
    while bytes != 0 {
        if bytes & 1 == 1 {
            power = multiply(power, square);
        }
        (square, bytes) = (multiply(square, square), bytes >> 1);
    }
    power
}

/// Returns the CRC of two adjacent ranges, of which the second has `length` bytes.
pub fn append(first: u32, second: u32, length: u64) -> u32 {
    multiply(first, shift(length)) ^ second
}

/// Returns the first run of whole checksum windows in `wanted`, which may be empty, and its CRC. `chunks` ascend.
pub(crate) fn of_windows(chunks: &[ChunkInfo], wanted: Range<u64>) -> (Range<u64>, u32) {
    let (mut run, mut crc) = (wanted.start..wanted.start, 0);
    for chunk in chunks {
        let window = u64::from(chunk.checksum_data.bytes_per_checksum);
        let (mut start, usual) = (chunk.offset, shift(window));
        for stored in &chunk.checksum_data.checksums {
            let length = window.min(chunk.len - (start - chunk.offset));
            let end = start.saturating_add(length);
            if start >= wanted.start
                && end <= wanted.end
                && (run.is_empty() || run.end == start)
                && let Ok(stored) = <[u8; 4]>::try_from(&stored[..])
            {
                let factor = if length == window {
                    usual
                } else {
                    shift(length)
                };
                crc = multiply(crc, factor) ^ u32::from_be_bytes(stored);
                run = (if run.is_empty() { start } else { run.start })..end;
            }
            start = end;
        }
    }
    (run, crc)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ozone_common::checksum::crc32c;

    use super::*;

    #[test]
    fn whole_windows_up_to_a_gap_join_to_the_crc_of_their_bytes() {
        let data = Vec::from_iter(0..=u8::MAX);
        let chunks = [0..50_usize, 50..120, 150..256].map(|range| {
            let mut chunk = ChunkInfo {
                offset: range.start as u64,
                len: range.len() as u64,
                ..Default::default()
            };
            let stored = |window: &[u8]| Bytes::copy_from_slice(&crc32c(window).to_be_bytes());
            chunk.checksum_data.bytes_per_checksum = 16;
            chunk.checksum_data.checksums = data[range].chunks(16).map(stored).collect();
            chunk
        });
        for (wanted, run) in [
            (0..256, 0..120),
            (5..100, 16..98),
            (119..256, 150..256),
            (3..20, 3..3),
        ] {
            let crc = crc32c(&data[run.start as usize..run.end as usize]);
            assert_eq!(of_windows(&chunks, wanted), (run, crc));
        }
        assert_eq!(
            append(crc32c(&data[..6]), crc32c(&data[6..]), 250),
            crc32c(&data)
        );
    }
}
