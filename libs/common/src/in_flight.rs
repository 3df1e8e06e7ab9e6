//! Operations in flight, and a wait for those that began earlier. Later ones never prolong it.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// The operations of one kind. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct InFlight(watch::Sender<State>);

/// The operations are numbered in the order of their start.
#[derive(Debug, Default)]
struct State {
    in_flight: BTreeSet<u64>,
    next: u64,
}

/// Marks an operation as in flight until it is dropped.
#[must_use]
#[derive(Debug)]
pub struct InFlightGuard {
    operations: InFlight,
    number: u64,
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let remove = |state: &mut State| state.in_flight.remove(&self.number);
        self.operations.0.send_if_modified(remove);
    }
}

impl InFlight {
    /// Begins an operation.
    pub fn begin(&self) -> InFlightGuard {
        let mut number = 0;
        self.0.send_modify(|state| {
            number = state.next;
            state.in_flight.insert(number);
            state.next += 1;
        });
        let operations = self.clone();
        InFlightGuard { operations, number }
    }

    /// Returns a future that waits for the operations that are in flight now.
    pub fn earlier(&self) -> impl Future<Output = ()> + use<> {
        let (later, mut state) = (self.0.borrow().next, self.0.subscribe());
        let have_ended = move |it: &State| it.in_flight.first().is_none_or(|it| *it >= later);
        // It fails only when no guard is left.
        async move { drop(state.wait_for(have_ended).await) }
    }

    /// Whether no operation is in flight.
    pub fn is_empty(&self) -> bool {
        self.0.borrow().in_flight.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Waker};

    use super::*;

    fn is_ready(wait: Pin<&mut impl Future<Output = ()>>) -> bool {
        wait.poll(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    }

    #[test]
    fn the_wait_is_for_earlier_operations_but_not_for_later_ones() {
        let operations = InFlight::default();
        assert!(is_ready(pin!(operations.earlier())));
        let (first, second) = (operations.begin(), operations.begin());
        let mut ended = pin!(operations.earlier());
        let _later = operations.begin();
        assert!(!is_ready(ended.as_mut()));
        drop(second);
        assert!(!is_ready(ended.as_mut()));
        drop(first);
        assert!(is_ready(ended));
    }
}
