//! Lets the next entry carry the commit index. openraft announces each commit in an append of its own, which doubles the
//! messages of a sequential client. Only a follower's apply waits for that announcement, and no acknowledgement does.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::types::Types;

type Append = AppendEntriesRequest<Types>;

/// Delays the empty appends of one group.
#[derive(Clone)]
pub(crate) struct CommitDelay {
    limit: Duration,
    /// The highest index that a read on a follower has waited for.
    awaited: Arc<watch::Sender<Option<u64>>>,
}

impl CommitDelay {
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            awaited: Arc::default(),
        }
    }

    /// Announces the commit of `index` without delay.
    pub(crate) fn expedite(&self, index: u64) {
        self.awaited
            .send_modify(|awaited| *awaited = (*awaited).max(Some(index)));
    }

    /// Drops each empty append that another append follows in time.
    pub(super) fn coalesce(
        self,
        appends: impl Stream<Item = Append> + Send + Unpin + 'static,
    ) -> impl Stream<Item = Append> + Send + 'static {
        stream::unfold(
            (self, appends.fuse(), None),
            |(delay, mut appends, announced)| async move {
                let mut append = appends.next().await?;
                if append.entries.is_empty() && !delay.limit.is_zero() {
                    tokio::select! {
                        biased;
                        next = appends.next() => append = next.unwrap_or(append),
                        () = delay.wait(announced) => {}
                    }
                }
                let announced = append.leader_commit.map(|id| id.index());
                Some((append, (delay, appends, announced)))
            },
        )
    }

    async fn wait(&self, announced: Option<u64>) {
        let mut awaited = self.awaited.subscribe();
        let needed = awaited.wait_for(|awaited| *awaited > announced);
        let _ = tokio::time::timeout(self.limit, needed).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::channel::mpsc::unbounded;
    use openraft::EntryPayload;
    use uuid::Uuid;

    use super::*;
    use crate::types::{Entry, MemberId, Vote};
    use crate::wire;

    fn append(commit: u64, entry: Option<u64>) -> Append {
        let id = |index| wire::read_log_id(wire::LogId { term: 1, index });
        let entry = entry.map(|index| Entry {
            log_id: id(index),
            payload: EntryPayload::Blank,
        });
        Append {
            vote: Vote::new_committed(1, MemberId(Uuid::nil())),
            prev_log_id: Some(id(commit)),
            entries: entry.into_iter().collect(),
            leader_commit: Some(id(commit)),
        }
    }

    #[tokio::test]
    async fn a_commit_waits_for_the_next_entry_or_for_a_reader() {
        let (delay, (input, appends)) = (CommitDelay::new(Duration::from_secs(3600)), unbounded());
        let mut output = delay.clone().coalesce(appends).boxed();
        let mut sent = || {
            output
                .next()
                .now_or_never()
                .flatten()
                .map(|it| it.entries.len())
        };
        input.unbounded_send(append(1, None)).unwrap();
        assert_eq!(sent(), None);
        input.unbounded_send(append(1, Some(2))).unwrap();
        assert_eq!((sent(), sent()), (Some(1), None));
        input.unbounded_send(append(2, None)).unwrap();
        delay.expedite(1);
        assert_eq!(sent(), None, "the follower knows that commit");
        delay.expedite(2);
        assert_eq!(sent(), Some(0));
    }

    #[tokio::test]
    async fn the_last_commit_is_announced_alone() {
        let appends = stream::iter([append(1, None)]).chain(stream::pending());
        let mut output = CommitDelay::new(Duration::from_millis(1))
            .coalesce(appends)
            .boxed();
        assert!(output.next().await.is_some());
    }
}
