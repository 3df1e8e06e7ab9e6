//! Recalled files whose data their holder has not sent yet (docs/design/caching.md).

use std::sync::Arc;
use std::time::Duration;

use ozone_model::Redundancy;
use ozone_model::grants::Caps;
use ozone_proto::namespace::{ReturnDelegationRequest, ReturnDelegationResponse, StalledFile};

use super::{Phase, Table};
use crate::leader::grants::footprint::Scope;

/// A waiting request repeats its note, and a holder its report, within this time.
const CURRENT_FOR: Duration = Duration::from_secs(3);

/// The effect of one session's unsent writes on the row of a file.
#[derive(Debug)]
pub(crate) struct UnsentWrites {
    pub(crate) holder: u64,
    pub(crate) file: StalledFile,
    /// When the OM has learnt of them, in ms since the epoch.
    pub(crate) arrival_ms: u64,
}

/// The state of a delegation whose holder has reported unsent writes.
pub(super) struct Stall {
    writes: Arc<UnsentWrites>,
    /// Whether the row has changed since the holder has seen it.
    is_outdated: bool,
    /// When the last report came, and for how long no datanode had answered the holder by then.
    silence: (Duration, Duration),
    /// When a client has last waited for the data.
    rival: Option<Duration>,
    is_forfeited: bool,
}

/// A stalled file for which a client waits, and whose holder reaches no datanode.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Blockage {
    pub(crate) holder: u64,
    pub(crate) object: u64,
    pub(crate) redundancy: Redundancy,
    /// For how long no datanode has answered the holder.
    pub(crate) silence: Duration,
}

impl Table {
    /// Records the stalled files of a session, at the monotonic time `now`.
    pub(crate) fn report_stalls(
        &mut self,
        request: &ReturnDelegationRequest,
        now: Duration,
        wall_ms: u64,
    ) -> ReturnDelegationResponse {
        let (holder, mut response) = (request.session, ReturnDelegationResponse::default());
        for file in &request.stalled {
            let Some(grant) = self.grant(holder, file.object_id) else {
                continue;
            };
            let is_file = grant.caps.contains(Caps::BUFFER_DATA);
            let recalled = grant.delegation.as_deref_mut();
            let Some(delegation) =
                recalled.filter(|it| is_file && it.phase == Phase::Recalled(request.number))
            else {
                continue;
            };
            let (scope, earlier) = (
                Scope::new(delegation.bucket, file.object_id),
                delegation.stall.take(),
            );
            let same = earlier.as_ref().filter(|it| it.writes.file == *file);
            let new = || UnsentWrites {
                holder,
                file: *file,
                arrival_ms: wall_ms,
            };
            let stall = delegation.stall.insert(Box::new(Stall {
                writes: same.map_or_else(|| Arc::new(new()), |it| it.writes.clone()),
                is_outdated: same.is_some_and(|it| it.is_outdated),
                silence: (now, Duration::from_millis(request.silence_ms)),
                rival: earlier.as_ref().and_then(|it| it.rival),
                is_forfeited: false,
            }));
            if stall.is_outdated {
                response.outdated.push(file.object_id);
            }
            if earlier.is_some_and(|it| it.is_forfeited) {
                response.forfeited.push(file.object_id);
            }
            // The holder has sent all changes but the data.
            if grant.caps.contains(Caps::BUFFER_ATTRS) {
                self.remove(holder, file.object_id, Caps::BUFFER_ATTRS);
                let event = self.tick();
                self.users_of(scope).ended = event;
            }
        }
        response
    }

    /// Returns the holder's current report of the file.
    pub(crate) fn unsent_writes(&mut self, holder: u64, object: u64) -> Option<Arc<UnsentWrites>> {
        let stall = self.stall(holder, object).filter(|it| !it.is_outdated)?;
        Some(stall.writes.clone())
    }

    /// Records that the row is not the one to which `writes` apply.
    pub(crate) fn outdate(&mut self, writes: &Arc<UnsentWrites>) {
        if let Some(stall) = self.stall(writes.holder, writes.file.object_id) {
            stall.is_outdated |= Arc::ptr_eq(&stall.writes, writes);
        }
    }

    /// Whether the holder of a stalled file reaches no datanode.
    pub(crate) fn is_cut_off(&mut self, holder: u64, object: u64) -> bool {
        let stall = self.stall(holder, object);
        stall.is_some_and(|it| !it.silence.1.is_zero())
    }

    /// Records that a client waits for the data of a stalled file.
    pub(crate) fn note_rival(&mut self, holder: u64, object: u64, now: Duration) {
        if let Some(stall) = self.stall(holder, object) {
            stall.rival = Some(now);
            self.awaited_stalls.insert((holder, object));
        }
    }

    pub(crate) fn blockages(&mut self, now: Duration) -> Vec<Blockage> {
        let mut found = Vec::new();
        for (holder, object) in std::mem::take(&mut self.awaited_stalls) {
            let is_current = |time: Duration| now < time + CURRENT_FOR;
            let stall = self.stall(holder, object);
            let Some(stall) = stall.filter(|it| it.rival.is_some_and(is_current)) else {
                continue;
            };
            let (reported, silence) = stall.silence;
            if is_current(reported) && !silence.is_zero() {
                found.push(Blockage {
                    holder,
                    object,
                    redundancy: Redundancy::of_row(stall.writes.file.replication),
                    silence,
                });
            }
            self.awaited_stalls.insert((holder, object));
        }
        found
    }

    /// Has the reply to the holder's next report demand that it drops the unsent writes.
    pub(crate) fn forfeit(&mut self, holder: u64, object: u64) {
        if let Some(stall) = self.stall(holder, object) {
            stall.is_forfeited = true;
        }
    }

    fn stall(&mut self, holder: u64, object: u64) -> Option<&mut Stall> {
        self.delegation(holder, object)?.stall.as_deref_mut()
    }
}
