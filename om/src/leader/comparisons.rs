//! The comparisons of replicas that clients have requested. One can outlast any RPC timeout, so the client polls for it.

use std::collections::VecDeque;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use ozone_raft::Comparison;
use parking_lot::Mutex;

/// Number of comparisons whose results are kept.
const MAX_RESULTS: usize = 16;

/// Yields the comparison, or the text of its error.
type Pending = Shared<BoxFuture<'static, Result<Comparison, String>>>;

/// Recent comparisons, by the id that their client chose.
#[derive(Default)]
pub(crate) struct Comparisons(Mutex<VecDeque<(u64, Pending)>>);

impl Comparisons {
    /// Returns the comparison `id`, and starts `compare` in a task if there is none yet.
    pub(crate) fn get_or_start(
        &self,
        id: u64,
        compare: impl Future<Output = ozone_raft::Result<Comparison>> + Send + 'static,
    ) -> Pending {
        let mut recent = self.0.lock();
        if let Some((_, earlier)) = recent.iter().find(|(known, _)| *known == id) {
            return earlier.clone();
        }
        let task = tokio::spawn(compare)
            .map(|done| done.map_err(|e| e.to_string())?.map_err(|e| e.to_string()));
        let pending = task.boxed().shared();
        recent.push_front((id, pending.clone()));
        recent.truncate(MAX_RESULTS);
        pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_abandoned_comparison_keeps_its_result() {
        let comparisons = Comparisons::default();
        let at = async |index| {
            Ok(Comparison {
                index,
                ..Comparison::default()
            })
        };
        drop(comparisons.get_or_start(1, at(10)));
        assert_eq!(comparisons.get_or_start(1, at(11)).await.unwrap().index, 10);
        assert_eq!(comparisons.get_or_start(2, at(20)).await.unwrap().index, 20);
    }
}
