//! The bins of a distribution of file sizes, as in Apache Ozone's Recon. The first ends at 1 KB and each further one at
//! twice that. The last has no end.

pub const BINS: usize = 41;
const FIRST_END: u64 = 1 << 10;

/// Returns the bin of a size in bytes.
pub fn bin_of(size: u64) -> usize {
    let doublings = (size / FIRST_END).checked_ilog2();
    doublings.map_or(0, |it| it as usize + 1).min(BINS - 1)
}

/// Returns the first size after a bin.
pub fn end_of(bin: usize) -> u64 {
    FIRST_END << bin
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bin_includes_its_start_and_excludes_its_end() {
        let sizes = [0, 1023, 1024, 2047, 2048, 1 << 20, u64::MAX];
        assert_eq!(sizes.map(bin_of), [0, 0, 1, 1, 2, 11, BINS - 1]);
    }
}
