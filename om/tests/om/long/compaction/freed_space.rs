//! The long tests of [`crate::compaction::freed_space`].

use crate::compaction::rig::Rig;

use crate::compaction::freed_space::delete_as_predicted;

#[test]
fn random_histories_free_the_predicted_bytes() {
    let (mut random, mut freed) = (1_u64, 0);
    let mut below = |limit: u64| {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (random >> 33) % limit
    };
    for _ in 0..3 {
        let (mut rig, mut snapshots) = (Rig::new(), Vec::new());
        let files = ["a", "b", "c"].map(|name| rig.create(name));
        for _ in 0..50 {
            let (n, from) = (below(3) as usize, below(16));
            match below(8) {
                0..4 => _ = rig.write(&files[n], from..=from + below(12)),
                4 => rig.punch(&files[n], from..=from + below(12)),
                5 => rig.copy(&files[n], &files[(n + 1) % 3]),
                _ => snapshots.push(rig.snapshot()),
            }
        }
        while !snapshots.is_empty() {
            let index = snapshots.swap_remove(below(snapshots.len() as u64) as usize);
            freed += delete_as_predicted(&mut rig, index);
        }
    }
    assert!(freed > 0);
}
