//! Call ids, which make retries idempotent.
//!
//! A call keeps its (client id, call id) across retries, so that the server can reply from its retry cache. The client
//! also sends its lowest pending call id, and the server may evict the replies below it.

use std::collections::BTreeSet;
use std::sync::Arc;

use ozone_common::ids::{CallId, ClientId};
use ozone_common::rng::Rng;
use parking_lot::Mutex;

/// Allocates the call ids of one client.
#[derive(Debug)]
pub struct CallIds {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    client: ClientId,
    /// Lower calls were begun under another client id.
    first: u64,
    next: u64,
    pending: BTreeSet<u64>,
}

impl CallIds {
    /// Generates a new client id. Call ids start at 1.
    pub fn new(rng: &dyn Rng) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                client: ClientId(rng.uuid()),
                first: 1,
                next: 1,
                pending: BTreeSet::new(),
            }),
        })
    }

    pub fn client(&self) -> ClientId {
        self.state.lock().client
    }

    /// Continues the calls of `client`, whose process has ended. All its call ids are below `first`.
    pub fn succeed(&self, client: ClientId, first: u64) {
        let mut state = self.state.lock();
        let first = first.max(state.next);
        (state.client, state.first, state.next) = (client, first, first);
    }

    /// Returns a call of that process again. It lets the server evict no reply.
    pub fn repeat(self: &Arc<Self>, id: CallId) -> Call {
        Call {
            ids: self.clone(),
            client: self.client(),
            id: id.get(),
            is_repeated: true,
        }
    }

    /// Begins a call. It counts as pending until the guard is dropped.
    pub fn begin(self: &Arc<Self>) -> Call {
        let mut state = self.state.lock();
        let id = state.next;
        state.next += 1;
        debug_assert!(state.pending.last() < Some(&id), "call ids must increase");
        state.pending.insert(id);
        Call {
            ids: self.clone(),
            client: state.client,
            id,
            is_repeated: false,
        }
    }

    /// Returns the lowest pending call id, or the next id if no call is pending.
    pub fn lowest_pending(&self) -> CallId {
        let state = self.state.lock();
        let lowest = state.pending.range(state.first..).next();
        CallId(lowest.copied().unwrap_or(state.next))
    }
}

/// An in-flight call.
#[derive(Debug)]
pub struct Call {
    ids: Arc<CallIds>,
    client: ClientId,
    id: u64,
    is_repeated: bool,
}

impl Call {
    pub fn client(&self) -> ClientId {
        self.client
    }

    pub fn id(&self) -> CallId {
        CallId(self.id)
    }

    /// Returns the client's lowest pending call id, which is at most this call's.
    pub fn lowest_pending(&self) -> CallId {
        if self.is_repeated {
            return CallId(0);
        }
        self.ids.lowest_pending().min(self.id())
    }

    /// Returns a short unique id for logs that is stable across retries.
    pub fn request_id(&self) -> String {
        let client = self.client.0.simple().to_string();
        format!("{}-{}", &client[..8], self.id)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.is_repeated {
            return;
        }
        let was_pending = self.ids.state.lock().pending.remove(&self.id);
        debug_assert!(was_pending, "call {} ended twice", self.id);
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::rng::SeededRng;

    use super::*;

    #[test]
    fn lowest_pending_tracks_the_oldest_in_flight_call() {
        let ids = CallIds::new(&SeededRng::new(1));
        assert_eq!(ids.lowest_pending(), CallId(1));
        let first = ids.begin();
        let second = ids.begin();
        assert_eq!((first.id(), second.id()), (CallId(1), CallId(2)));
        assert_eq!(second.lowest_pending(), CallId(1));
        drop(first);
        assert_eq!(second.lowest_pending(), CallId(2));
        drop(second);
        assert_eq!(ids.lowest_pending(), CallId(3));
        assert_eq!(ids.begin().id(), CallId(3));
    }

    #[test]
    fn a_successor_keeps_the_replies_of_its_predecessor_until_its_own_first_call() {
        let predecessor = CallIds::new(&SeededRng::new(1)).client();
        let ids = CallIds::new(&SeededRng::new(2));
        let earlier = ids.begin();
        ids.succeed(predecessor, 100);
        assert_ne!(earlier.client(), predecessor);
        let repeated = ids.repeat(earlier.id());
        assert_eq!(
            (repeated.client(), repeated.lowest_pending()),
            (predecessor, CallId(0))
        );
        drop(repeated);
        let own = ids.begin();
        assert_eq!(
            (own.client(), own.lowest_pending()),
            (predecessor, CallId(100))
        );
    }
}
