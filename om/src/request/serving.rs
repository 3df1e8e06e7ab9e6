//! Hands the runner of the current tenure to requests.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::replica::Replica;
use crate::request::runner::Runner;

/// How long a request waits for an OM that has won an election to begin its tenure.
const TAKE_OVER_WAIT: Duration = Duration::from_millis(500);

/// The runner of the current tenure, if this OM has one.
#[derive(Clone, Default)]
pub(crate) struct Serving(watch::Sender<Option<Arc<Runner>>>);

impl Serving {
    /// Returns `None` also while the tenure is suspended.
    pub(crate) fn runner(&self) -> Option<Arc<Runner>> {
        let runner = self.0.borrow().clone();
        runner.filter(|runner| !runner.leader.tenure.is_interrupted())
    }

    /// Like [`runner`](Self::runner), but waits briefly if a tenure is about to begin.
    pub(crate) async fn runner_soon(&self, replica: &Replica) -> Option<Arc<Runner>> {
        if let Some(runner) = self.runner() {
            return Some(runner);
        }
        if replica.group.is_leader() && replica.group.has_quorum() {
            tokio::select! {
                () = self.wait() => {}
                () = replica.clock.sleep(TAKE_OVER_WAIT) => {}
            }
        }
        self.runner()
    }

    pub(crate) fn set(&self, runner: Arc<Runner>) {
        self.0.send_replace(Some(runner));
    }

    /// Releases the runner, and with it the database.
    pub(crate) fn clear(&self) {
        self.0.send_replace(None);
    }

    /// Waits until this OM serves as the leader.
    pub(crate) async fn wait(&self) {
        // `self` holds the sender.
        let _ = self.0.subscribe().wait_for(Option::is_some).await;
    }
}
