//! Repeats a change that only an open file, or the quota reservations of mounts or of the purge, keep from applying.
//!
//! The request holds no guard between its executions, so it delays neither opens nor delegations.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ozone_proto::om::{OmResponse, Status};

use super::Runner;
use super::recall::is_job;
use crate::error::Result;
use crate::leader::pending::PendingGuard;
use crate::request::call::Call;
use crate::state::usage::limits::PURGE_SESSION;

/// Deadline: how long a change waits for the report of a close.
const CLOSE_WAIT: Duration = Duration::from_secs(3);
/// Pacing: the shortest pause between its attempts.
const CLOSE_POLL: Duration = Duration::from_millis(30);
/// Deadline: how long a change waits for mounts that use their reservations. A silent one is waited for, or evicted.
const QUOTA_WAIT: Duration = Duration::from_secs(15);
/// The pause between its attempts. After a recall it starts with the shorter one, and doubles.
const QUOTA_POLL: Duration = Duration::from_millis(250);
const RECALL_POLL: Duration = Duration::from_millis(30);

/// The waits of one request so far.
#[derive(Default)]
pub(super) struct Repeats<'a> {
    /// The first of the latest consecutive refusals because of an open file.
    open_since: Option<Duration>,
    quota_deadline: Option<Duration>,
    /// The next pause, once reservations have been recalled.
    quota_poll: Option<Duration>,
    reservation_pause: Option<PendingGuard<'a, u64>>,
}

impl Runner {
    /// Returns the pause before the next execution, or `None` if `response` is final.
    pub(super) async fn pause_before_repeat<'a>(
        &'a self,
        call: &Call<'_>,
        response: &mut OmResponse,
        repeats: &mut Repeats<'a>,
    ) -> Result<Option<Duration>> {
        // The kernel reports a close after close(2) has returned, so the next command of a script can overtake that report.
        if response.awaits_close.take().is_some() {
            let now = self.leader.now();
            let waited = now.saturating_sub(*repeats.open_since.get_or_insert(now));
            if waited < CLOSE_WAIT {
                return Ok(Some(CLOSE_POLL.max(waited / 4)));
            }
        }
        repeats.open_since = None;
        if response.status() != Status::QuotaReserved {
            return Ok(None);
        }
        Box::pin(self.pause_for_quota(call, response, repeats)).await
    }

    /// A change that lacks quota recalls idle reservations. A move out of a scope recalls those in use too.
    async fn pause_for_quota<'a>(
        &'a self,
        call: &Call<'_>,
        response: &mut OmResponse,
        repeats: &mut Repeats<'a>,
    ) -> Result<Option<Duration>> {
        let leader = &self.leader;
        let (now, recall) = (leader.now(), response.reservation_recall.take());
        let holders = recall.iter().flat_map(|it| &it.sessions).copied();
        let awaits_purge = holders.clone().any(|it| it == PURGE_SESSION);
        if awaits_purge {
            leader.purge_due.store(true, Ordering::Relaxed);
        }
        for holder in holders.filter(|it| leader.open_files.has_leases(*it) && self.is_silent(*it))
        {
            if is_job(call.request) {
                return Err(self.postpone(call.request, [holder].into_iter()));
            }
            leader.note_rival(holder);
            repeats.quota_deadline = None;
        }
        if now >= *repeats.quota_deadline.get_or_insert(now + QUOTA_WAIT) {
            // Only the end of the purge shows whether the change fits, so the client must ask again.
            response.set_status(match awaits_purge {
                true => Status::Busy,
                false => Status::QuotaExceeded,
            });
            return Ok(None);
        }
        if let Some(recall) = recall {
            if !recall.only_waits && repeats.reservation_pause.is_none() {
                repeats.reservation_pause = Some(leader.reservation_pauses.begin(recall.bucket));
                repeats.quota_poll = Some(RECALL_POLL);
            }
            self.recall_reservations(call, recall).await?;
        }
        let pause = repeats.quota_poll.unwrap_or(QUOTA_POLL);
        repeats.quota_poll = Some(QUOTA_POLL.min(pause * 2));
        Ok(Some(pause))
    }
}
