//! Decides which earlier rounds stay restorable, and when the garbage of a collection can be deleted.

use super::format::{Collection, Manifest, Tree};
use crate::bucket::number_of;
use crate::history;

impl Manifest {
    /// Makes `tree` the last complete round.
    pub(super) fn advance(&mut self, tree: Tree) {
        let rounds = &mut self.earlier;
        rounds.extend(self.complete.take());
        rounds.push(tree);
        history::expire(rounds, self.keep_ms, |it| {
            it.stored_ms.unwrap_or(it.round.created_ms)
        });
        (self.complete, self.pending) = (rounds.pop(), None);
        // The garbage of a collection includes that of all earlier ones.
        self.collections
            .dedup_by_key(|it| rounds_before(&self.earlier, it));
    }

    /// Returns the position of the newest collection whose garbage no round needs.
    pub(super) fn sweepable(&self) -> Option<usize> {
        let mut collections = self.collections.iter();
        collections.position(|it| rounds_before(&self.earlier, it) == 0)
    }
}

fn rounds_before(earlier: &[Tree], collection: &Collection) -> usize {
    earlier.partition_point(|it| number_of(&it.round) < collection.round)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_number_of_rounds_covers_the_period_and_the_last_outlasts_a_pause() {
        let mut manifest = Manifest {
            keep_ms: 1000,
            ..Default::default()
        };
        let mut advance = |now_ms: u64| {
            let mut tree = Tree::default();
            tree.round.created_ms = now_ms;
            manifest.advance(tree);
            Vec::from_iter(manifest.earlier.iter().map(|it| it.round.created_ms))
        };
        for now_ms in 1..3000 {
            assert!(advance(now_ms).len() <= history::MAX_EARLIER_ROUNDS);
        }
        let times = [advance(3000), vec![3000]].concat();
        assert!(times[0] <= 2000 && times[1] > 2000, "{times:?}");
        assert!(times.windows(2).all(|it| it[1] - it[0] <= 25), "{times:?}");
        assert_eq!(advance(9000), [3000]);
    }

    #[test]
    fn a_jump_of_the_clock_expires_no_round() {
        const DAY_MS: u64 = 86_400_000;
        let mut manifest = Manifest {
            keep_ms: 4 * DAY_MS,
            ..Default::default()
        };
        let kept = [1, 2, 3, 43, 44, 45, 46, 47].map(|day| {
            manifest.advance(Tree {
                stored_ms: Some(day * DAY_MS),
                ..Default::default()
            });
            manifest.earlier.len()
        });
        assert_eq!(kept, [0, 1, 2, 3, 4, 5, 5, 4]);
    }

    #[test]
    fn the_clock_of_the_source_expires_no_round() {
        let mut manifest = Manifest {
            keep_ms: 1000,
            ..Default::default()
        };
        for now_ms in 1..=5 {
            let mut tree = Tree::default();
            (tree.round.created_ms, tree.stored_ms) = (now_ms * 5000, Some(now_ms));
            manifest.advance(tree);
        }
        assert_eq!(manifest.earlier.len(), 4);
    }
}
