//! Waits until the delegations in a request's way are returned, or their holders evicted (docs/design/caching.md).

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_model::grants::ALL_BYTES;
use ozone_proto::om::{OmRequest, Status};

use crate::error::{OmError, Result};
use crate::leader::grants::{AccessGuard, Scope};
use crate::leader::waits::Wait;
use crate::ops;
use crate::ops::operation::ContentAccess;
use crate::request::call::Call;
use crate::request::runner::Runner;
use crate::state::message::is_from_hadoop_client;

/// Pacing: how often a waiting request reports its holders.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Deadline of one attempt of a native client, which has sent another by then or has gone.
const ATTEMPT_WAIT: Duration = Duration::from_secs(25);
/// Deadlines of background jobs: for a silent holder, and for any.
const JOB_SILENCE: Duration = Duration::from_secs(2);
const JOB_WAIT: Duration = Duration::from_secs(10);

/// Whether the request is the OM's own, or periodic work of a client.
pub(super) fn is_job(request: &OmRequest) -> bool {
    request.context.as_ref().is_none_or(|it| it.background())
}

impl Runner {
    /// Returns when no other session has a delegation that conflicts with the footprint of `guard`. A client's request
    /// never goes on without it, because it must not miss an acknowledged change.
    ///
    /// Background jobs evict no one: they fail with `TIMEOUT`, or a snapshot goes without the unsent changes.
    pub(super) async fn recall(&self, request: &OmRequest, guard: &AccessGuard<'_>) -> Result<()> {
        match guard.recall().is_empty() {
            true => Ok(()),
            false => Box::pin(self.await_returns(request, guard)).await,
        }
    }

    async fn await_returns(&self, request: &OmRequest, guard: &AccessGuard<'_>) -> Result<()> {
        let (leader, began) = (&*self.leader, self.leader.now());
        let call = &Call::plan(request)?;
        let may_pass = is_job(request) && call.verb.may_omit_unsent_changes;
        if may_pass {
            // Once it has passed a silent mount, it can no longer recall the writes of the others.
            guard.cover_all(&ALL_BYTES);
        }
        loop {
            let changed = leader.grants.changed();
            let delegations = guard.recall();
            let holders: BTreeMap<u64, Scope> = delegations.iter().copied().collect();
            let waited = leader.now().saturating_sub(began);
            if holders.is_empty() {
                return Ok(());
            }
            if !is_job(request) {
                if waited >= ATTEMPT_WAIT && !is_from_hadoop_client(request) {
                    let message =
                        "another client has not sent its changes yet: see `ozone client list`";
                    return Err(OmError::refused(Status::Timeout, message));
                }
                let evicts = holders.keys().any(|it| leader.is_overdue(*it));
                let cut_off = match call.plan.content {
                    // It waits only for the next report.
                    Some(ContentAccess::Sizes) => Vec::new(),
                    _ => leader.grants.cut_off_among(&delegations),
                };
                if evicts || !cut_off.is_empty() {
                    self.check_rival(call).await?;
                }
                leader.grants.note_stall_rival(&cut_off);
                for (holder, scope) in holders {
                    if (evicts && leader.note_rival(holder)) || waited >= CHECK_INTERVAL {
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
                if !may_pass {
                    return Err(postponed);
                }
                guard.pass();
                return Ok(());
            }
            tokio::select! {
                () = changed => {}
                () = leader.clock.sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Refuses a caller that would lack the right after the eviction, so that a stranger costs no mount its changes.
    async fn check_rival(&self, call: &Call<'_>) -> Result<()> {
        match self.check_early(call, &[]).await {
            // For example, the name may be among the unsent changes.
            Err(error) if error.is_refusal() && error.status() != Status::PermissionDenied => {
                Ok(())
            }
            outcome => outcome.map(drop),
        }
    }

    pub(super) fn is_silent(&self, session: u64) -> bool {
        let silence = self.leader.open_files.silence(session, self.leader.now());
        silence.is_some_and(|it| it >= JOB_SILENCE) && !self.leader.grants.is_resting(session)
    }

    /// Records for the doctor that a job does not wait for `holders`, and returns its error.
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
