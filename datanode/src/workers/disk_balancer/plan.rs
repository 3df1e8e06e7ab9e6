//! Pure function from the utilization of disks to the next move.

use ozone_proto::scm::StorageReport;
use ozone_proto::space::Room;

fn percent(used: u64, attainable: u64) -> f64 {
    100.0 * used as f64 / attainable.max(1) as f64
}

fn percent_with(disk: &StorageReport, added: u64) -> f64 {
    percent(disk.used + added, disk.used + disk.remaining)
}

/// Returns a container and the index of its new disk. `movable` lists the ids and sizes on a disk.
///
/// A move goes from above the average to below it, and one of its ends is more than `threshold` percentage points away.
/// It leaves the target less utilized than the source was, so balancing ends.
pub(super) fn next_move(
    disks: &[StorageReport],
    threshold: f64,
    movable: impl Fn(usize) -> Vec<(i64, u64)>,
) -> Option<(i64, usize)> {
    let average = percent(
        disks.iter().map(|it| it.used).sum(),
        disks.iter().map(|it| it.used + it.remaining).sum(),
    );
    let excess = |disk: &StorageReport| percent_with(disk, 0) - average;
    let mut order: Vec<_> = disks.iter().enumerate().collect();
    order.sort_by(|a, b| excess(a.1).total_cmp(&excess(b.1)));
    let (targets, sources) = order.split_at(order.partition_point(|it| excess(it.1) <= 0.0));
    let mut pairs = sources
        .iter()
        .rev()
        .flat_map(|source| targets.iter().map(move |target| (*source, *target)));
    pairs.find_map(|((from, source), (to, target))| {
        let is_one_disk = !source.filesystem.is_empty() && source.filesystem == target.filesystem;
        if is_one_disk
            || Room::of(target) != Room::Ample
            || excess(source).max(-excess(target)) <= threshold
        {
            return None;
        }
        // The margin covers metadata, which would make a container swing between two equal disks.
        let helps = |bytes: u64| {
            bytes > 0 && percent_with(target, bytes + bytes / 2) < percent_with(source, 0)
        };
        let helpful = movable(from).into_iter().filter(|(_, bytes)| helps(*bytes));
        helpful
            .max_by_key(|(_, bytes)| *bytes)
            .map(|(id, _)| (id, to))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Balances a disk of 1,000 bytes that holds `sizes` with an empty one, and returns the bytes that move.
    fn moved(sizes: &[u64], capacity: u64, filesystem: &str) -> u64 {
        let mut places = vec![0; sizes.len()];
        for _ in 0..100 {
            let on = |disk: usize| -> Vec<(i64, u64)> {
                let all = (0..).zip(sizes.iter().copied());
                all.filter(|(id, _): &(i64, u64)| places[*id as usize] == disk)
                    .collect()
            };
            let disks =
                [(0, 1000, "a"), (1, capacity, filesystem)].map(|(disk, capacity, name)| {
                    let used: u64 = on(disk).iter().map(|it| it.1).sum();
                    StorageReport {
                        capacity,
                        used,
                        remaining: capacity - used,
                        filesystem: name.to_owned(),
                        ..StorageReport::default()
                    }
                });
            match next_move(&disks, 10.0, on) {
                Some((id, to)) => places[id as usize] = to,
                None => return disks[1].used,
            }
        }
        panic!("balancing does not end");
    }

    #[test]
    fn containers_move_until_both_disks_are_within_the_threshold() {
        assert_eq!(moved(&[50; 16], 1000, "b"), 300);
        assert_eq!(moved(&[50; 16], 3000, "b"), 500);
    }

    #[test]
    fn nothing_moves_without_a_gain() {
        assert_eq!(moved(&[50; 16], 1000, "a"), 0);
        assert_eq!(moved(&[600], 1001, "b"), 0);
    }
}
