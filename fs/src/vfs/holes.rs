//! lseek for data and holes.

use nix::errno::Errno;
use nix::libc;

use crate::errno::Result;
use crate::wire::{Extent, GetExtentsResponse};

/// Number of extents per request to the OM.
pub(super) const EXTENTS_PER_REQUEST: u32 = 1000;
/// A shorter gap before an extent counts as data, so that `cp` does not copy a fragmented file in tiny pieces.
const MIN_HOLE: u64 = 4096;

/// Serves SEEK_DATA and SEEK_HOLE in a file of `size` bytes. `extents` requests its map from an offset on.
pub(super) async fn seek<F>(
    size: u64,
    offset: u64,
    whence: i32,
    extents: impl Fn(u64) -> F,
) -> Result<u64>
where
    F: Future<Output = Result<GetExtentsResponse>>,
{
    if offset >= size {
        return Err(Errno::ENXIO.into());
    }
    let data = match whence {
        libc::SEEK_DATA => true,
        libc::SEEK_HOLE => false,
        _ => return Err(Errno::EINVAL.into()),
    };
    let mut at = offset;
    while at < size {
        let page = extents(at).await?;
        let (found, end) = scan(&page.extents, at, data);
        if let Some(found) = found.filter(|found| *found < size) {
            return Ok(found);
        }
        let is_last = !page.more || end == at;
        at = end;
        if is_last {
            break;
        }
    }
    // The rest of the file is a hole.
    match data {
        true => Err(Errno::ENXIO.into()),
        false => Ok(at.min(size)),
    }
}

/// Searches from `at` for data, or for a hole between extents. Also returns the end of the scanned extents.
fn scan(extents: &[Extent], mut at: u64, data: bool) -> (Option<u64>, u64) {
    for extent in extents {
        let end = extent.file_offset.saturating_add(extent.length);
        if end <= at {
            continue;
        }
        let is_hole = extent.file_offset.saturating_sub(at) >= MIN_HOLE;
        if data {
            return (Some(if is_hole { extent.file_offset } else { at }), end);
        }
        if is_hole {
            return (Some(at), end);
        }
        at = end;
    }
    (None, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extents(ranges: &[(u64, u64)]) -> Vec<Extent> {
        let extent = |(from, to): &(u64, u64)| Extent {
            file_offset: *from,
            length: to - from,
            source: None,
        };
        ranges.iter().map(extent).collect()
    }

    #[test]
    fn holes_lie_between_extents_that_do_not_touch() {
        let map = extents(&[(0, 10_000), (10_000, 20_000), (30_000, 40_000)]);
        assert_eq!(scan(&map, 5_000, false), (Some(20_000), 40_000));
        assert_eq!(scan(&map, 25_000, false), (Some(25_000), 40_000));
        assert_eq!(scan(&map[..2], 5_000, false), (None, 20_000));
        assert_eq!(scan(&map[2..], 35_000, false), (None, 40_000));
    }

    #[test]
    fn data_begins_where_an_extent_does() {
        let map = extents(&[(10_000, 20_000), (30_000, 40_000)]);
        assert_eq!(scan(&map, 0, true).0, Some(10_000));
        assert_eq!(scan(&map, 15_000, true).0, Some(15_000));
        assert_eq!(scan(&map, 20_000, true).0, Some(30_000));
        assert_eq!(scan(&map, 40_000, true).0, None);
    }

    #[test]
    fn a_gap_of_less_than_a_page_is_data() {
        let map = extents(&[(10, 20), (30, 40)]);
        assert_eq!(scan(&map, 0, true).0, Some(0));
        assert_eq!(scan(&map, 0, false), (None, 40));
    }
}
