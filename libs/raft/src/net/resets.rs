//! Ends the append streams to a member. openraft purges no entry that an open stream has yet to deliver, so a member
//! that is paused or whose disk hangs would fill the leader's disk.

use std::sync::Arc;

use tokio::sync::watch;

use crate::types::MemberId;

/// Connects the retention of one group's log with its streams.
#[derive(Clone, Default)]
pub(crate) struct StreamResets(Arc<watch::Sender<Vec<MemberId>>>);

impl StreamResets {
    /// Fails the streams to `members` that are open now.
    pub(crate) fn reset(&self, members: Vec<MemberId>) {
        if !members.is_empty() {
            self.0.send_replace(members);
        }
    }

    /// Waits for the next reset of the streams to `member`.
    pub(super) async fn wait(self, member: MemberId) {
        let mut members = self.0.subscribe();
        while members.changed().await.is_ok() {
            if members.borrow_and_update().contains(&member) {
                return;
            }
        }
    }
}
