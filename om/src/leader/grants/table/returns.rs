//! The leases that sessions return, and their ages.

use std::time::Duration;

use ozone_model::grants::Caps;

use super::Table;

/// The kind of object whose lease a session has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Returned {
    ClosedFile,
    /// The kernel caches its pages without a lease, so the grant stays.
    OpenFile,
    /// It leaves a trace, because an offer finds the sessions that cache its files only through it.
    Directory,
}

/// The number of the session's next notice when it last got a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    Lease(u64),
    Trace(u64),
}

impl Table {
    /// Like [`add_cache`](Self::add_cache), for a lease that the session can return.
    pub(crate) fn add_lease(&mut self, session: u64, object: u64, sequence: u64) -> bool {
        let grant = self.add(session, object, Caps::CACHE);
        let renewed = grant.map(|it| (it.sequence, it.leased) = (sequence, sequence));
        renewed.is_some()
    }

    /// Ends a lease, unless the session has got it again after its reply `number`.
    pub(crate) fn take_back(&mut self, session: u64, object: u64, number: u64, kind: Returned) {
        let grant = self.grant(session, object);
        let Some(grant) = grant.filter(|it| it.sequence <= number) else {
            return;
        };
        match kind {
            Returned::ClosedFile => self.forget(session, object, number),
            Returned::OpenFile => grant.leased = 0,
            Returned::Directory if !grant.writes() => {
                let sequence = grant.sequence;
                self.grants.remove(&(object, session));
                self.traces.insert((object, session), sequence);
            }
            Returned::Directory => {}
        }
    }

    pub(crate) fn age(&self, session: u64, object: u64) -> Option<Age> {
        match self.grants.get(&(object, session)) {
            Some(grant) => (grant.leased > 0).then_some(Age::Lease(grant.leased)),
            None => self.traces.get(&(object, session)).copied().map(Age::Trace),
        }
    }

    /// Returns the number of all grants and traces, and that of the sessions.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.grants.len() + self.traces.len(), self.sessions.len())
    }

    /// Returns each session with the number of its grants and traces.
    pub(crate) fn counts(&self) -> Vec<(u64, usize)> {
        let all = self.sessions.iter();
        all.map(|(id, it)| (*id, it.objects.len())).collect()
    }

    /// Returns whether the session may be asked for leases now. If so, the next time is after `pause`.
    pub(crate) fn begin_ask(&mut self, session: u64, now: Duration, pause: Duration) -> bool {
        let due = self.sessions.get_mut(&session);
        let due = due.filter(|it| it.next_ask <= now);
        due.map(|it| it.next_ask = now + pause).is_some()
    }
}
