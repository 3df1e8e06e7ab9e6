//! The newest position of the OM that this client has seen. An OM that has lost it refuses the client (docs/design/raft.md).

use std::sync::atomic::{AtomicU64, Ordering};

use ozone_proto::epoch::Position;
use ozone_proto::om::OmResponse;
use tokio::sync::watch;

/// Counts the times that the namespace has gone back for this client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Generation(u64);

/// The newest tenure that the client has seen, and the highest index in it.
#[derive(Debug, Default)]
struct Seen {
    generation: Generation,
    epoch: u64,
    tenure: u64,
    index: AtomicU64,
}

impl Seen {
    fn new(generation: Generation, position: Position) -> Self {
        Self {
            generation,
            epoch: position.epoch,
            tenure: position.tenure,
            index: position.index.into(),
        }
    }

    fn position(&self) -> Position {
        Position {
            epoch: self.epoch,
            tenure: self.tenure,
            index: self.index.load(Ordering::Relaxed),
        }
    }

    /// Records a position of the same tenure. Returns false for any other.
    fn advance(&self, sent: Generation, position: Position) -> bool {
        let is_same =
            (sent, position.epoch, position.tenure) == (self.generation, self.epoch, self.tenure);
        if is_same {
            self.index.fetch_max(position.index, Ordering::Relaxed);
        }
        is_same
    }
}

/// Notifies only when the generation changes.
#[derive(Debug, Default)]
pub(super) struct History(watch::Sender<Seen>);

impl History {
    pub(super) fn current(&self) -> (Generation, Position) {
        let seen = self.0.borrow();
        (seen.generation, seen.position())
    }

    /// Records the response to a request of the generation `sent`.
    pub(super) fn observe(&self, sent: Generation, response: &OmResponse) {
        let Some(position) = response.position else {
            return;
        };
        if !response.diverged() && self.0.borrow().advance(sent, position) {
            return;
        }
        self.0.send_if_modified(|seen| {
            if seen.generation != sent {
                return false;
            }
            if response.diverged() {
                tracing::warn!(
                    epoch = position.epoch,
                    "the namespace was restored: sessions and open files are stale"
                );
                *seen = Seen::new(Generation(sent.0 + 1), position);
                return true;
            }
            // If an epoch has begun during the request, the next one must be refused.
            let known = seen.position();
            if known == Position::default()
                || (position.epoch == known.epoch && position.index > known.index)
            {
                *seen = Seen::new(sent, position);
            }
            false
        });
    }

    pub(super) async fn ended(&self, generation: Generation) {
        // `self` holds the sender.
        let _ = self
            .0
            .subscribe()
            .wait_for(|seen| seen.generation != generation)
            .await;
    }
}
