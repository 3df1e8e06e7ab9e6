//! The known faults of the running kernel, by its release. An unknown release counts as faulty.

use std::ops::RangeInclusive;

/// The major and the minor number of a release of Linux.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Release(Option<(u32, u32)>);

impl Release {
    pub(crate) fn running() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default())
    }

    fn parse(text: &str) -> Self {
        let words = text.split(|c: char| !c.is_ascii_digit());
        let mut numbers = words.map_while(|it| it.parse().ok());
        Self(numbers.next().zip(numbers.next()))
    }

    fn may_be_in(self, releases: RangeInclusive<(u32, u32)>) -> bool {
        self.0.is_none_or(|it| releases.contains(&it))
    }

    /// Whether `INVAL_ENTRY` can leave negative entries (commit c9ba789dad15, reverted by c12bbaf7c2d1).
    pub(crate) fn keeps_negative_entries(self) -> bool {
        self.may_be_in((6, 19)..=(7, 1))
    }

    /// Whether the write-back of a mapped page can clear a cached write that extends it
    /// (tests/upstream/fuse-write-back-clears-a-write.sh). Linux 6.18 does, and 7.3 does not. Before 6.16, FUSE wrote back a copy of the page.
    pub(crate) fn clears_cached_writes(self) -> bool {
        self.may_be_in((6, 16)..=(7, 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_has_its_releases() {
        for (text, keeps_entries, clears_writes) in [
            ("5.15.0-91-generic", false, false),
            ("6.18.3\n", false, true),
            ("6.19.0", true, true),
            ("7.1.9-arch1", true, true),
            ("7.2-rc1", false, true),
            ("7.3.0", false, false),
            ("", true, true),
        ] {
            let release = Release::parse(text);
            let faults = (
                release.keeps_negative_entries(),
                release.clears_cached_writes(),
            );
            assert_eq!(faults, (keeps_entries, clears_writes), "{text}");
        }
    }
}
