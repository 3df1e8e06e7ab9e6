//! The long tests of [`crate::compaction::loans`].

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::compaction::loans::Editor;

#[test]
fn random_edits_deletions_and_moves_change_no_version_and_no_snapshot() {
    let seeds =
        std::env::var("SEED").map_or(0..6, |it| it.parse().map(|it: u64| it..it + 6).unwrap());
    for seed in seeds {
        println!("SEED={seed}");
        let (mut it, mut random) = (Editor::new(seed % 3 > 0), StdRng::seed_from_u64(seed));
        let mut planned = Vec::new();
        for step in 0..200 {
            let (first, count) = (random.random_range(0..170), random.random_range(1..12));
            match random.random_range(0..24) {
                0..5 => it.write(first, count),
                5..8 => it.write_inline(first, random.random()),
                8..10 => it.punch(first, count * count),
                10 => it.resize(first),
                11..14 if it.draft.is_none() && it.published.len() > 1 => {
                    let last = it.published.len() - 1;
                    it.remove(random.random_range(0..2 * last).min(last), count < 3);
                }
                14 if it.snapshots.len() < 3 => it.snapshot(),
                14 => it.rig.delete_snapshot(it.snapshots.pop_first().unwrap().0),
                15..18 => {
                    it.rig.finish(planned);
                    planned = it.rig.prepare();
                }
                _ => it.publish(),
            }
            if step % 10 == 0 {
                it.check();
            }
        }
        it.rig.finish(planned);
        it.finish();
    }
}
