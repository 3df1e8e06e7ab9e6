//! Records when each member has last heard from this leader, for the leader's lease.
//!
//! openraft's own record can be too recent. It matches replies by log id, so it takes the reply to an entry also for that
//! to a later empty append, which may never arrive (`drain_acked`, corrected in 0.10.2).

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::MemberId;

/// By member, the sending time of the last append that it has acknowledged.
#[derive(Clone)]
pub(crate) struct Contacts {
    me: MemberId,
    lease: Duration,
    last: Arc<Mutex<HashMap<MemberId, Instant>>>,
}

impl Contacts {
    pub(crate) fn new(me: MemberId, lease: Duration) -> Self {
        Self {
            me,
            lease,
            last: Arc::default(),
        }
    }

    /// Whether a majority of `voters` has acknowledged an append that was sent less than a lease before `time`.
    pub(crate) fn has_lease(&self, voters: &BTreeSet<MemberId>, time: Instant) -> bool {
        let last = self.last.lock();
        let follows = |id: &&MemberId| {
            **id == self.me || last.get(*id).is_some_and(|sent| time < *sent + self.lease)
        };
        voters.iter().filter(follows).count() > voters.len() / 2
    }

    /// Begins a stream of appends to `member`.
    pub(super) fn stream(&self, member: MemberId) -> Arc<AppendTimes> {
        Arc::new(AppendTimes {
            contacts: self.clone(),
            member,
            unanswered: Mutex::default(),
        })
    }
}

/// The sending times of one stream. Its member answers each append once, in order.
pub(super) struct AppendTimes {
    contacts: Contacts,
    member: MemberId,
    unanswered: Mutex<VecDeque<Instant>>,
}

impl AppendTimes {
    pub(super) fn sent(&self) {
        self.unanswered.lock().push_back(Instant::now());
    }

    pub(super) fn acknowledged(&self) {
        let Some(sent) = self.unanswered.lock().pop_front() else {
            return;
        };
        let mut contacts = self.contacts.last.lock();
        let last = contacts.entry(self.member).or_insert(sent);
        *last = sent.max(*last);
    }
}
