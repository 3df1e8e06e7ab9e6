//! Disk space accounting.

use std::collections::HashMap;

use crate::scm::StorageReport;

/// A disk is full below this many free bytes, the default size of a block, or below a twentieth of a small disk.
const FULL_BELOW_BYTES: u64 = 256 << 20;

/// Whether a disk can take new data. The level in the middle keeps placement from oscillating.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// Writes move to other disks, if there are any.
    Full,
    /// Writes continue, but none move here.
    Low,
    Ample,
}

impl Room {
    /// Classifies a disk.
    pub fn of(disk: &StorageReport) -> Self {
        let limit = (disk.capacity / 20).min(FULL_BELOW_BYTES);
        if disk.failed || disk.drain.is_some() || disk.remaining <= limit {
            Self::Full
        } else if disk.remaining <= 2 * limit {
            Self::Low
        } else {
            Self::Ample
        }
    }
}

/// Disk space of one or more datanodes, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    pub capacity: u64,
    /// Used by containers.
    pub used: u64,
    pub remaining: u64,
    /// Free, but left unused.
    pub reserved: u64,
}

/// Saturates.
impl std::ops::Add for Space {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            capacity: self.capacity.saturating_add(other.capacity),
            used: self.used.saturating_add(other.used),
            remaining: self.remaining.saturating_add(other.remaining),
            reserved: self.reserved.saturating_add(other.reserved),
        }
    }
}

impl Space {
    /// Returns the bytes that containers can fill. Utilization is their used share.
    pub fn attainable(self) -> u64 {
        self.used.saturating_add(self.remaining)
    }

    /// Sums the disks that have not failed. A filesystem shared by several volumes or datanodes counts once.
    /// Of a draining disk, only the data counts.
    pub fn of<'a>(disks: impl Iterator<Item = &'a StorageReport>) -> Self {
        let mut sum = Self::default();
        let mut seen: HashMap<&str, u64> = HashMap::new();
        for disk in disks.filter(|disk| !disk.failed) {
            sum.used = sum.used.saturating_add(disk.used);
            if disk.drain.is_some() {
                continue;
            }
            let shared = disk.filesystem.as_str();
            match seen.get_mut(shared).filter(|_| !shared.is_empty()) {
                // Reports of the same filesystem are taken at different times. Use the lowest value.
                Some(remaining) => *remaining = disk.remaining.min(*remaining),
                None => {
                    sum.capacity = sum.capacity.saturating_add(disk.capacity);
                    sum.reserved = sum.reserved.saturating_add(disk.reserved);
                    if shared.is_empty() {
                        sum.remaining = sum.remaining.saturating_add(disk.remaining);
                    } else {
                        seen.insert(shared, disk.remaining);
                    }
                }
            }
        }
        let shared = seen.into_values();
        sum.remaining = shared.fold(sum.remaining, u64::saturating_add);
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(filesystem: &str, remaining: u64) -> StorageReport {
        StorageReport {
            capacity: 1000,
            used: 10,
            remaining,
            filesystem: filesystem.to_owned(),
            ..StorageReport::default()
        }
    }

    #[test]
    fn shared_filesystem_counts_once() {
        let disks = [
            on("a", 300),
            on("b", 50),
            on("a", 290),
            on("a", 295),
            on("", 1),
            on("", 2),
        ];
        let expected = Space {
            capacity: 4000,
            used: 60,
            remaining: 343,
            reserved: 0,
        };
        assert_eq!(Space::of(disks.iter()), expected);
    }
}
