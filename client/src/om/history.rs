//! The newest position of the OM that this client has seen. An OM that has lost it refuses the client (docs/adr/0041).

use ozone_proto::epoch::Position;
use ozone_proto::om::OmResponse;
use tokio::sync::watch;

/// Counts the times that the namespace has gone back for this client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Generation(u64);

/// Notifies only when the generation changes.
#[derive(Debug, Default)]
pub(super) struct History(watch::Sender<(Generation, Position)>);

impl History {
    pub(super) fn current(&self) -> (Generation, Position) {
        *self.0.borrow()
    }

    /// Records the response to a request of the generation `sent`.
    pub(super) fn observe(&self, sent: Generation, response: &OmResponse) {
        let Some(position) = response.position else {
            return;
        };
        self.0.send_if_modified(|(generation, seen)| {
            if *generation != sent {
                return false;
            }
            if response.diverged() {
                tracing::warn!(
                    epoch = position.epoch,
                    "the namespace was restored: sessions and open files are stale"
                );
                (*generation, *seen) = (Generation(sent.0 + 1), position);
                return true;
            }
            // If an epoch has begun during the request, the next one must be refused.
            if *seen == Position::default()
                || (position.epoch == seen.epoch && position.index > seen.index)
            {
                *seen = position;
            }
            false
        });
    }

    pub(super) async fn ended(&self, generation: Generation) {
        // `self` holds the sender.
        let _ = self
            .0
            .subscribe()
            .wait_for(|(current, _)| *current != generation)
            .await;
    }
}
