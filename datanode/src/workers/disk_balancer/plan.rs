//! Pure function from the utilization of disks to the next move.

use ozone_model::DiskClass;
use ozone_proto::scm::StorageReport;
use ozone_proto::space::Room;

fn percent(used: u64, attainable: u64) -> f64 {
    100.0 * used as f64 / attainable.max(1) as f64
}

fn percent_with(disk: &StorageReport, added: u64) -> f64 {
    percent(disk.used + added, disk.used + disk.remaining)
}

fn average_percent<'a>(disks: impl Iterator<Item = &'a StorageReport> + Clone) -> f64 {
    percent(
        disks.clone().map(|it| it.used).sum(),
        disks.map(|it| it.used + it.remaining).sum(),
    )
}

/// Returns the bytes that must move until each disk is within `threshold` percentage points of the average of its class.
pub(super) fn bytes_beyond(disks: &[StorageReport], threshold: f64) -> u64 {
    let of_class = |class: DiskClass| {
        let own = disks.iter().filter(|it| it.ssd == class.is_ssd());
        let average = average_percent(own.clone());
        let (mut surplus, mut lack) = (0.0_f64, 0.0_f64);
        for disk in own {
            let excess = percent_with(disk, 0) - average;
            let point = (disk.used + disk.remaining) as f64 / 100.0;
            surplus += (excess - threshold).max(0.0) * point;
            lack += (-excess - threshold).max(0.0) * point;
        }
        surplus.max(lack).round() as u64
    };
    DiskClass::ALL.into_iter().map(of_class).sum()
}

/// The id, the bytes and the class of a container.
pub(super) type Movable = (i64, u64, DiskClass);

/// Returns a container and the index of its new disk. `movable` lists the containers on a disk.
pub(super) fn next_move(
    disks: &[StorageReport],
    threshold: f64,
    movable: impl Fn(usize) -> Vec<Movable>,
) -> Option<(i64, usize)> {
    DiskClass::ALL.into_iter().find_map(|class| {
        let (own, others): (Vec<_>, Vec<_>) = disks
            .iter()
            .enumerate()
            .partition(|it| it.1.ssd == class.is_ssd());
        let (to, best) = *own.iter().max_by_key(|it| it.1.remaining)?;
        // With this room left, no write spills because of the return.
        let fits = |bytes: u64| {
            let remaining = best.remaining.saturating_sub(bytes.saturating_mul(2));
            Room::of(&StorageReport {
                remaining,
                ..best.clone()
            }) == Room::Ample
        };
        let mut spilled = others.iter().flat_map(|it| movable(it.0));
        let returning = spilled
            .find(|it| it.2 == class && fits(it.1))
            .map(|it| (it.0, to));
        returning.or_else(|| balancing_move(own, threshold, &movable))
    })
}

/// Balances the disks of one class, which come with their indexes.
///
/// A move goes from above the average to below it, and one of its ends is more than `threshold` percentage points away.
/// It leaves the target less utilized than the source was, so balancing ends.
fn balancing_move(
    mut order: Vec<(usize, &StorageReport)>,
    threshold: f64,
    movable: impl Fn(usize) -> Vec<Movable>,
) -> Option<(i64, usize)> {
    let average = average_percent(order.iter().map(|it| it.1));
    let excess = |disk: &StorageReport| percent_with(disk, 0) - average;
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
        let helpful = movable(from).into_iter().filter(|it| helps(it.1));
        helpful.max_by_key(|it| it.1).map(|it| (it.0, to))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Balances a disk of 1,000 bytes that holds `sizes` with an empty one, and returns the bytes that move.
    fn moved(sizes: &[u64], capacity: u64, filesystem: &str) -> u64 {
        let mut places = vec![0; sizes.len()];
        for _ in 0..100 {
            let on = |disk: usize| -> Vec<Movable> {
                let all = (0..)
                    .zip(sizes)
                    .map(|(id, bytes)| (id, *bytes, DiskClass::Disk));
                all.filter(|it: &Movable| places[it.0 as usize] == disk)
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
    fn a_container_changes_its_class_of_disks_only_to_return_to_its_own() {
        let next = |ssd_used: u64, class| {
            let disks = [(800, false), (ssd_used, true)].map(|(used, ssd)| StorageReport {
                capacity: 1000,
                used,
                remaining: 1000 - used,
                ssd,
                ..StorageReport::default()
            });
            next_move(&disks, 10.0, |disk| {
                Vec::from_iter((disk == 0).then_some((7, 50, class)))
            })
        };
        assert_eq!(next(0, DiskClass::Disk), None);
        assert_eq!(next(0, DiskClass::Ssd), Some((7, 1)));
        assert_eq!(next(850, DiskClass::Ssd), None);
    }

    #[test]
    fn the_estimate_counts_the_bytes_beyond_the_threshold_in_each_class() {
        let estimate = |disks: [(u64, u64, bool); 2]| {
            let disks = disks.map(|(used, remaining, ssd)| StorageReport {
                used,
                remaining,
                ssd,
                ..StorageReport::default()
            });
            bytes_beyond(&disks, 10.0)
        };
        assert_eq!(estimate([(800, 200, false), (0, 1000, false)]), 300);
        assert_eq!(estimate([(800, 200, false), (0, 3000, false)]), 500);
        assert_eq!(estimate([(500, 500, false), (300, 700, false)]), 0);
        assert_eq!(estimate([(800, 200, false), (0, 1000, true)]), 0);
    }

    #[test]
    fn nothing_moves_without_a_gain() {
        assert_eq!(moved(&[50; 16], 1000, "a"), 0);
        assert_eq!(moved(&[600], 1001, "b"), 0);
    }
}
