//! Bounds the memory and the time of connections without a client certificate. gRPC buffers a whole message before a
//! service sees the token in it.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ozone_admission::{Admission, Permit};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The bytes that all connections of a listener may send while they are on probation. Their addresses divide them.
pub(crate) const BUDGET: usize = 512 << 20;
/// The bytes that a connection or a call takes from the budget, which bounds their number too.
const FIXED_COST: usize = 128 << 10;
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// The share of the budget that a connection holds until a service has authorized one of its requests.
#[derive(Debug)]
pub struct Probation {
    budget: Admission,
    held: Mutex<Option<Permit>>,
}

impl Probation {
    /// Cancels `abort` unless the connection passes in time.
    pub(crate) fn begin(
        budget: &Admission,
        address: IpAddr,
        abort: CancellationToken,
    ) -> io::Result<Arc<Self>> {
        let probation = Arc::new(Self {
            budget: budget.clone(),
            held: Mutex::new(Some(budget.empty(&address.to_string()))),
        });
        probation.charge(FIXED_COST)?;
        let watched = Arc::downgrade(&probation);
        tokio::spawn(async move {
            abort
                .run_until_cancelled(tokio::time::sleep(TIME_LIMIT))
                .await;
            if watched
                .upgrade()
                .is_some_and(|probation| probation.held.lock().is_some())
            {
                abort.cancel();
            }
        });
        Ok(probation)
    }

    /// Fails if the part of the address is used up.
    pub(crate) fn charge(&self, bytes: usize) -> io::Result<()> {
        if let Some(held) = self.held.lock().as_mut() {
            let cost = held.cost() + bytes;
            // The pool would count a higher cost as the share.
            if cost > self.budget.share() || !held.resize(cost) {
                self.budget.refuse();
                return Err(io::Error::other(
                    "too many clients have shown neither a certificate nor a token: try again",
                ));
            }
        }
        Ok(())
    }

    /// Counts a new call. Fails if the part of the address is used up.
    pub fn admit_call(&self) -> io::Result<()> {
        self.charge(FIXED_COST)
    }

    /// Lifts the limits, because the client has shown a valid token.
    pub fn pass(&self) {
        self.held.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_connections_of_an_address_share_its_part_until_they_pass_or_end() {
        let budget = crate::admission::pool("test", 8 * FIXED_COST);
        let begin = |host: u8| {
            Probation::begin(&budget, [127, 0, 0, host].into(), CancellationToken::new())
        };
        let (honest, other) = (begin(1).unwrap(), begin(1).unwrap());
        other.charge(5 * FIXED_COST).unwrap();
        begin(1).unwrap_err();
        other.charge(1).unwrap_err();
        begin(2).unwrap();
        honest.pass();
        honest.charge(BUDGET).unwrap();
        other.admit_call().unwrap();
        other.charge(1).unwrap_err();
        drop(other);
        assert_eq!(budget.free(), 8 * FIXED_COST);
    }
}
