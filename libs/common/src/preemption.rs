//! The points at which a simulation delays a thread or a request, as a busy machine would.
//!
//! In a simulation, running takes no time, so nothing else separates a check from the act that follows it. Without a
//! [`Preemptor`], a point costs one load.

use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};

static PREEMPTOR: OnceLock<&'static dyn Preemptor> = OnceLock::new();

/// Decides on the delays.
pub trait Preemptor: Sync {
    /// May block the calling thread.
    fn suspend_thread(&self);

    /// Whether a request for `op` gives up its turn although it could continue. If so, `waker` is woken later.
    fn defers_request(&self, op: &'static str, waker: &Waker) -> bool;
}

/// Activates all points of this process. Later calls have no effect.
pub fn install(preemptor: &'static dyn Preemptor) {
    PREEMPTOR.get_or_init(|| preemptor);
}

/// May suspend this thread. The caller must hold no lock in a `static`, because simulated processes share those.
#[inline]
pub fn point() {
    if let Some(preemptor) = PREEMPTOR.get() {
        preemptor.suspend_thread();
    }
}

/// Polls the `work` of a request, unless it is deferred.
pub fn poll<F: Future>(
    op: &'static str,
    work: Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<F::Output> {
    match PREEMPTOR.get() {
        Some(preemptor) if preemptor.defers_request(op, context.waker()) => Poll::Pending,
        _ => work.poll(context),
    }
}
