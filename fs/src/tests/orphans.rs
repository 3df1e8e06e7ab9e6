//! The release of files that other clients have unlinked.

use std::sync::atomic::Ordering;

use super::{Fixture, until};
use crate::coherence::orphans::{CAPACITY, OrphanQueue, OrphanReleaser};

#[tokio::test]
async fn orphans_that_overflow_during_a_create_are_released_by_an_announcement() {
    let Fixture { om, base, .. } = Fixture::new().await;
    let (queue, due) = OrphanQueue::new();
    let create = base.sessions.current().begin_create();
    (1000..).take(2 * CAPACITY).for_each(|id| queue.push(id));
    let releaser = OrphanReleaser::new(&base.inodes, &base.sessions, &base.releases);
    let mut running = Box::pin(releaser.run(due, base.stop.subscribe()));
    let sent = || {
        (
            om.released.lock().len(),
            om.announcements.load(Ordering::Relaxed),
        )
    };
    assert!(futures::poll!(&mut running).is_pending());
    assert_eq!(sent(), (0, 0));
    drop(create);
    tokio::spawn(running);
    until(|| sent() == (CAPACITY, 1)).await;
}
