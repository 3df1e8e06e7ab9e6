//! The requests in flight that open a new file at the OM. The client learns its id only from the reply.
//!
//! Suppose that mount A creates a file, and the reply is lost with the leader. If A told the next leader its open files now,
//! the new one would be missing. B could remove it for good, and A's retry would still succeed from the retry cache. So an
//! announcement waits for the creates that began before A heard from that leader, and no other leader accepts it.

use std::collections::BTreeSet;

use tokio::sync::watch;

#[derive(Debug, Clone, Default)]
pub(super) struct Creates(watch::Sender<State>);

/// The creates are numbered in the order of their start.
#[derive(Debug, Default)]
struct State {
    in_flight: BTreeSet<u64>,
    next: u64,
}

/// Marks a create as in flight until it is dropped.
#[must_use]
#[derive(Debug)]
pub struct CreateGuard {
    creates: Creates,
    number: u64,
}

impl Drop for CreateGuard {
    fn drop(&mut self) {
        let remove = |state: &mut State| state.in_flight.remove(&self.number);
        self.creates.0.send_if_modified(remove);
    }
}

impl Creates {
    pub(super) fn begin(&self) -> CreateGuard {
        let mut number = 0;
        self.0.send_modify(|state| {
            number = state.next;
            state.in_flight.insert(number);
            state.next += 1;
        });
        let creates = self.clone();
        CreateGuard { creates, number }
    }

    /// Returns a future that waits for the creates that are in flight now.
    pub(super) fn earlier(&self) -> impl Future<Output = ()> + use<> {
        let (later, mut state) = (self.0.borrow().next, self.0.subscribe());
        let have_ended = move |it: &State| it.in_flight.first().is_none_or(|it| *it >= later);
        // It fails only when no guard is left.
        async move { drop(state.wait_for(have_ended).await) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().in_flight.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_wait_is_for_earlier_creates_but_not_for_later_ones() {
        let creates = Creates::default();
        assert!(creates.earlier().now_or_never().is_some());
        let (first, second) = (creates.begin(), creates.begin());
        let mut ended = Box::pin(creates.earlier());
        let _later = creates.begin();
        assert!(ended.as_mut().now_or_never().is_none());
        drop(second);
        assert!(ended.as_mut().now_or_never().is_none());
        drop(first);
        assert!(ended.now_or_never().is_some());
    }
}
