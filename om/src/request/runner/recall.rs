//! Waits until the delegations in a request's way are returned, or their holders evicted (docs/adr/0068).

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_proto::om::{OmRequest, Status};

use crate::error::{OmError, Result};
use crate::leader::grants::{AccessGuard, Scope};
use crate::leader::waits::Wait;
use crate::ops;
use crate::ops::operation::WriteOperation;
use crate::request::checks;
use crate::request::runner::{Runner, client_body};

/// Pacing: how often a waiting request reports its holders.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Deadline of one attempt of a native client, which has sent another by then or has gone.
const ATTEMPT_WAIT: Duration = Duration::from_secs(25);
/// Deadlines of the OM's own jobs: for a silent holder, and for any.
const JOB_SILENCE: Duration = Duration::from_secs(2);
const JOB_WAIT: Duration = Duration::from_secs(10);

impl Runner {
    /// Returns when no other session has a delegation that conflicts with the footprint of `guard`. A client's request
    /// never goes on without it, because it must not miss an acknowledged change.
    ///
    /// The OM's own requests evict no one: they fail with `TIMEOUT`, or a snapshot goes without the unsent changes.
    pub(super) async fn recall(&self, request: &OmRequest, guard: &AccessGuard<'_>) -> Result<()> {
        match guard.recall().is_empty() {
            true => Ok(()),
            false => Box::pin(self.await_returns(request, guard)).await,
        }
    }

    async fn await_returns(&self, request: &OmRequest, guard: &AccessGuard<'_>) -> Result<()> {
        let (leader, began) = (&*self.leader, self.leader.now());
        loop {
            let changed = leader.grants.changed();
            let holders: BTreeMap<u64, Scope> = guard.recall().into_iter().collect();
            let waited = leader.now().saturating_sub(began);
            if holders.is_empty() {
                return Ok(());
            }
            if request.context.is_some() {
                if waited >= ATTEMPT_WAIT && !checks::is_from_old_client(request) {
                    let message =
                        "another client has not sent its changes yet: see `ozone client list`";
                    return Err(OmError::refused(Status::Timeout, message));
                }
                for (holder, scope) in holders {
                    if leader.note_rival(holder) || waited >= CHECK_INTERVAL {
                        let wait = Wait {
                            file: if scope.object == 0 {
                                scope.bucket
                            } else {
                                scope.object
                            },
                            waiter: guard.session(),
                            holder,
                            lock_pid: None,
                        };
                        leader.waits.note(wait, leader.now());
                    }
                }
            } else if waited >= JOB_WAIT || holders.keys().all(|it| self.is_silent(*it)) {
                let postponed = self.postpone(request, holders.into_keys());
                client_body(request)?.snapshot_step().ok_or(postponed)?;
                guard.pass();
                return Ok(());
            }
            tokio::select! {
                () = changed => {}
                () = leader.clock.sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    pub(super) fn is_silent(&self, session: u64) -> bool {
        let silence = self.leader.open_files.silence(session, self.leader.now());
        silence.is_some_and(|it| it >= JOB_SILENCE)
    }

    /// Records for the doctor that a request of the OM does not wait for `holders`, and returns its error.
    pub(super) fn postpone(
        &self,
        request: &OmRequest,
        holders: impl Iterator<Item = u64>,
    ) -> OmError {
        let job = request.body.as_ref().map_or("", ops::name);
        for holder in holders {
            self.leader
                .waits
                .note_postponed(holder, job, self.leader.now());
        }
        let message =
            "the work is postponed until a client has sent its changes: see `ozone client list`";
        OmError::refused(Status::Timeout, message)
    }
}
