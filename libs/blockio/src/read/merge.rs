//! Merges adjacent ranges of a block into one read.
//!
//! A read never spans a gap: its bytes may be trimmed, or outside the caller's token.

use crate::location::BlockRange;

/// Longer reads would delay the first of their ranges, and gain little.
const MAX_BYTES: u64 = 1 << 20;

/// Returns the reads that cover the stored `ranges`, and for each range the index of its read.
pub(super) fn merge(ranges: &[BlockRange]) -> (Vec<BlockRange>, Vec<usize>) {
    let block = |range: &BlockRange| (range.location.container, range.location.local);
    let mut sorted: Vec<_> = ranges.iter().enumerate().collect();
    sorted.sort_by_key(|(_, range)| (block(range), range.offset));
    let (mut reads, mut indexes) = (Vec::<BlockRange>::new(), vec![0; ranges.len()]);
    for (index, range) in sorted {
        let adjacent = reads.last_mut().filter(|read| {
            block(read) == block(range)
                && read.offset + read.length == range.offset
                && read.length + range.length <= MAX_BYTES
                && read.location.token == range.location.token
        });
        if let Some(read) = adjacent {
            read.length += range.length;
            read.bcsid = read.bcsid.max(range.bcsid);
        } else {
            reads.push(range.clone());
        }
        indexes[index] = reads.len() - 1;
    }
    (reads, indexes)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::location::LocatedBlock;

    #[test]
    fn only_adjacent_ranges_with_one_token_share_a_read() {
        let range = |(local, token, offset, length): (u64, &str, u64, u64)| BlockRange {
            location: Arc::new(LocatedBlock {
                scheme: None,
                staged_for: None,
                has_absent_holders: false,
                container: 1,
                local,
                pipeline: String::new(),
                token: token.to_owned(),
                members: Vec::new(),
            }),
            offset,
            length,
            bcsid: offset,
            secret: None,
        };
        let ranges = [
            (1, "a", 10, 5),
            (1, "a", 0, 10),
            (1, "a", 16, 4),
            (1, "b", 20, 5),
            (2, "b", 25, 5),
            (2, "b", 30, MAX_BYTES),
        ];
        let (reads, indexes) = merge(&ranges.map(range));
        assert_eq!(indexes, [0, 0, 1, 2, 3, 4]);
        assert_eq!(
            (reads[0].offset, reads[0].length, reads[0].bcsid),
            (0, 15, 10)
        );
    }
}
