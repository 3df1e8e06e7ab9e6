//! Orders the requests of one stream that write the same block. All other requests run concurrently.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

/// Assigns turns in arrival order.
#[derive(Debug, Default)]
pub(crate) struct Sequencer {
    queues: BTreeMap<(i64, i64), BlockQueue>,
}

#[derive(Debug, Default)]
struct BlockQueue {
    last_turn: Option<oneshot::Receiver<()>>,
    unfinished: Vec<oneshot::Receiver<()>>,
}

/// A request's position in the queue of its block. Dropping the turn unblocks the next request.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    before: Option<oneshot::Receiver<()>>,
    all_before: Vec<oneshot::Receiver<()>>,
    next: Option<oneshot::Sender<()>>,
    /// Signals the completion of the request when dropped.
    _finished: Option<oneshot::Sender<()>>,
}

impl Sequencer {
    /// Returns the turn of the next request for a block. A `barrier` can wait for all earlier requests to complete.
    pub(crate) fn enter(&mut self, container: i64, local: i64, barrier: bool) -> Turn {
        let queue = self.queues.entry((container, local)).or_default();
        let (next, next_waits) = oneshot::channel();
        let (finished, completion) = oneshot::channel();
        let before = queue.last_turn.replace(next_waits);
        let all_before = match barrier {
            true => std::mem::take(&mut queue.unfinished),
            false => Vec::new(),
        };
        queue.unfinished.retain_mut(is_pending);
        queue.unfinished.push(completion);
        Turn {
            before,
            all_before,
            next: Some(next),
            _finished: Some(finished),
        }
    }

    /// Removes the queue of a block unless it has running requests.
    pub(crate) fn prune(&mut self, container: i64, local: i64) {
        let Some(queue) = self.queues.get_mut(&(container, local)) else {
            return;
        };
        queue.unfinished.retain_mut(is_pending);
        if queue.unfinished.is_empty() {
            self.queues.remove(&(container, local));
        }
    }
}

fn is_pending(completion: &mut oneshot::Receiver<()>) -> bool {
    matches!(
        completion.try_recv(),
        Err(oneshot::error::TryRecvError::Empty)
    )
}

impl Turn {
    /// Waits until the previous request has finished its ordered section.
    pub(crate) async fn wait(&mut self) {
        if let Some(before) = self.before.take() {
            // The channel signals by closing, so the error is expected.
            let _ = before.await;
        }
    }

    /// Waits until all earlier requests have completed.
    pub(crate) async fn wait_for_all(&mut self) {
        self.wait().await;
        for completion in std::mem::take(&mut self.all_before) {
            let _ = completion.await;
        }
    }

    /// Ends the ordered section and unblocks the next request.
    pub(crate) fn release(&mut self) {
        self.next.take();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn requests_are_ordered_per_block() {
        let mut sequencer = Sequencer::default();
        let mut first = sequencer.enter(1, 1, false);
        let mut second = sequencer.enter(1, 1, false);
        let mut other = sequencer.enter(1, 2, false);
        assert!(first.wait().now_or_never().is_some());
        assert!(other.wait().now_or_never().is_some());
        let mut waits = Box::pin(second.wait());
        assert!(waits.as_mut().now_or_never().is_none());
        first.release();
        waits.await;
    }

    #[tokio::test]
    async fn a_barrier_waits_for_all_earlier_requests() {
        let mut sequencer = Sequencer::default();
        let mut first = sequencer.enter(1, 1, false);
        let mut second = sequencer.enter(1, 1, false);
        let mut commit = sequencer.enter(1, 1, true);
        first.release();
        second.release();
        assert!(commit.wait().now_or_never().is_some());
        let mut waits = Box::pin(commit.wait_for_all());
        drop(second);
        assert!(waits.as_mut().now_or_never().is_none());
        drop(first);
        waits.await;
    }

    #[test]
    fn idle_queues_are_pruned() {
        let mut sequencer = Sequencer::default();
        drop(sequencer.enter(1, 1, false));
        let _open = sequencer.enter(1, 2, false);
        sequencer.prune(1, 1);
        sequencer.prune(1, 2);
        assert_eq!(sequencer.queues.len(), 1);
    }
}
