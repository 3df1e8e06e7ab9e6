//! Bounds the memory and the time of connections without a client certificate. gRPC buffers a whole message before a
//! service sees the token in it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// The bytes that all connections of a listener may send while they are on probation.
pub(crate) const BUDGET: usize = 512 << 20;
/// The bytes that a connection or a call takes from the budget, which bounds their number too.
const FIXED_COST: usize = 128 << 10;
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// The share of the budget that a connection holds until a service has authorized one of its requests.
#[derive(Debug)]
pub struct Probation(Mutex<Option<OwnedSemaphorePermit>>);

fn take(budget: &Arc<Semaphore>, bytes: usize) -> io::Result<OwnedSemaphorePermit> {
    let taken = budget
        .clone()
        .try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
    taken.map_err(|_| {
        io::Error::other("too many clients have shown neither a certificate nor a token: try again")
    })
}

impl Probation {
    /// Cancels `abort` unless the connection passes in time.
    pub(crate) fn begin(
        budget: &Arc<Semaphore>,
        abort: CancellationToken,
    ) -> io::Result<Arc<Self>> {
        let probation = Arc::new(Self(Mutex::new(Some(take(budget, FIXED_COST)?))));
        let watched = Arc::downgrade(&probation);
        tokio::spawn(async move {
            abort
                .run_until_cancelled(tokio::time::sleep(TIME_LIMIT))
                .await;
            if watched
                .upgrade()
                .is_some_and(|probation| probation.0.lock().is_some())
            {
                abort.cancel();
            }
        });
        Ok(probation)
    }

    /// Fails if the budget is used up.
    pub(crate) fn charge(&self, bytes: usize) -> io::Result<()> {
        if let Some(held) = self.0.lock().as_mut() {
            let more = take(held.semaphore(), bytes)?;
            held.merge(more);
        }
        Ok(())
    }

    /// Counts a new call. Fails if the budget is used up.
    pub fn admit_call(&self) -> io::Result<()> {
        self.charge(FIXED_COST)
    }

    /// Lifts the limits, because the client has shown a valid token.
    pub fn pass(&self) {
        self.0.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_share_the_budget_until_they_pass_or_end() {
        let budget = Arc::new(Semaphore::new(2 * FIXED_COST));
        let begin = || Probation::begin(&budget, CancellationToken::new());
        let (honest, other) = (begin().unwrap(), begin().unwrap());
        begin().unwrap_err();
        other.charge(1).unwrap_err();
        honest.pass();
        honest.charge(BUDGET).unwrap();
        other.admit_call().unwrap();
        drop(other);
        assert_eq!(budget.available_permits(), 2 * FIXED_COST);
    }
}
