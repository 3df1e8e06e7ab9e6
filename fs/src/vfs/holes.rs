//! lseek for data and holes.

use nix::errno::Errno;
use ozone_client::data::Run;

use crate::errno::Result;
use crate::vfs::arguments::Seek;

/// A shorter gap before an extent counts as data, so that `cp` does not copy a fragmented file in tiny pieces.
const MIN_HOLE: u64 = 4096;

/// Serves SEEK_DATA and SEEK_HOLE in a file of `size` bytes. `run_at` is that of its reader.
pub(super) async fn seek<F>(
    size: u64,
    offset: u64,
    whence: Seek,
    run_at: impl Fn(u64) -> F,
) -> Result<u64>
where
    F: Future<Output = Result<Option<Run>>>,
{
    if offset >= size {
        return Err(Errno::ENXIO.into());
    }
    let data = whence == Seek::Data;
    // No extent lies between the two.
    let (mut gap, mut at) = (offset, offset);
    while at < size
        && (data || at - gap < MIN_HOLE)
        && let Some(run) = run_at(at).await?
    {
        if !run.is_hole {
            if data {
                return Ok(if at - gap < MIN_HOLE { gap } else { at });
            }
            gap = run.end;
        }
        at = run.end;
    }
    match data {
        true => Err(Errno::ENXIO.into()),
        false => Ok(gap.min(size)),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Seeks in a file of 50,000 bytes, whose holes come in runs of at most 3,000 bytes.
    fn find(extents: &[(u64, u64)], offset: u64, whence: Seek) -> Option<u64> {
        let run_at = |at: u64| {
            let next = extents.iter().find(|(_, end)| *end > at);
            let (start, end) = next.copied().unwrap_or((50_000, 50_000));
            let is_hole = at < start;
            let end = if is_hole { start.min(at + 3000) } else { end };
            std::future::ready(Ok(Some(Run { end, is_hole })))
        };
        let found = seek(50_000, offset, whence, run_at).now_or_never();
        found.unwrap().ok()
    }

    #[test]
    fn holes_lie_between_extents_that_do_not_touch() {
        let map = [(0, 10_000), (10_000, 20_000), (30_000, 40_000)];
        assert_eq!(find(&map, 5_000, Seek::Hole), Some(20_000));
        assert_eq!(find(&map, 25_000, Seek::Hole), Some(25_000));
        assert_eq!(find(&map, 35_000, Seek::Hole), Some(40_000));
        assert_eq!(find(&[(0, 50_000)], 0, Seek::Hole), Some(50_000));
    }

    #[test]
    fn data_begins_where_an_extent_does() {
        let map = [(10_000, 20_000), (30_000, 40_000)];
        assert_eq!(find(&map, 0, Seek::Data), Some(10_000));
        assert_eq!(find(&map, 15_000, Seek::Data), Some(15_000));
        assert_eq!(find(&map, 20_000, Seek::Data), Some(30_000));
        assert_eq!(find(&map, 40_000, Seek::Data), None);
    }

    #[test]
    fn a_gap_of_less_than_a_page_is_data() {
        let map = [(10, 20), (30, 40)];
        assert_eq!(find(&map, 0, Seek::Data), Some(0));
        assert_eq!(find(&map, 0, Seek::Hole), Some(40));
    }
}
