use std::sync::atomic::{AtomicU32, Ordering};

use futures::poll;
use ozone_common::clock::ManualClock;
use tokio::sync::oneshot;

use super::*;

#[tokio::test]
async fn slow_work_renews_leases_until_it_ends() {
    let clock = ManualClock::new(0);
    let (sent, sending) = oneshot::channel::<()>();
    let renewals = AtomicU32::new(0);
    let work = async {
        let _ = sending.await;
    };
    let renew = || async {
        renewals.fetch_add(1, Ordering::Relaxed);
    };
    let mut returning = Box::pin(with_renewals(&clock, work, renew));
    for round in 0..100 {
        assert!(poll!(&mut returning).is_pending());
        assert_eq!(renewals.load(Ordering::Relaxed), round);
        clock.advance(RENEWAL_INTERVAL);
    }
    sent.send(()).unwrap();
    returning.await;
}

#[tokio::test]
async fn fast_work_needs_no_renewal() {
    let clock = ManualClock::new(0);
    let renew = || async { panic!("a renewal") };
    let mut returning = Box::pin(with_renewals(&clock, async {}, renew));
    assert!(poll!(&mut returning).is_ready());
}
