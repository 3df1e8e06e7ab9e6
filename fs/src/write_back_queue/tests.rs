use std::task::Poll;

use futures::{FutureExt, poll};
use nix::errno::Errno;
use ozone_admission::SHARED_PERIOD;
use ozone_common::clock::ManualClock;
use tokio::sync::oneshot;

use super::*;
use crate::cache::inode::table::InodeTable;
use crate::cache::inode::{Inode, ROOT};
use crate::wire;

const DIR: u64 = 7;
const CALLER: Caller = Caller {
    uid: 1,
    gid: 1,
    pid: None,
    is_guarded: false,
};

struct Fixture {
    clock: Arc<ManualClock>,
    inode: Arc<Inode>,
    write_back: WriteBackQueue,
}

/// Returns a queue that holds the delegation of `DIR`, with leases valid for a minute.
fn fixture() -> Fixture {
    let clock = Arc::new(ManualClock::new(0));
    let leases = Arc::new(Leases::new(clock.clone()));
    leases.renewed(Duration::from_secs(60));
    let inodes = InodeTable::new(
        wire::InodeRow::default(),
        leases.clone(),
        Default::default(),
    );
    let write_back = WriteBackQueue::new(clock.clone(), leases, Default::default());
    write_back.add_delegation(DIR, inodes.request_epoch());
    Fixture {
        clock,
        inode: inodes.get(ROOT).unwrap(),
        write_back,
    }
}

impl Fixture {
    fn part(&self, uid: u32) -> Part {
        let change = wire::batch_part::Change::SetAttr(wire::SetAttrRequest::default());
        let caller = Some(Caller { uid, ..CALLER });
        Part {
            bytes: 100,
            ..Part::new(
                caller,
                self.inode.clone(),
                change,
                0,
                &self.write_back.leases,
            )
        }
    }

    fn add(&self, uid: u32) -> bool {
        let part = self.part(uid);
        let added = self.write_back.defer(DIR, |queue| {
            queue.push(part);
            Some(())
        });
        added.is_some()
    }
}

#[tokio::test]
async fn drain_waits_for_all_earlier_changes() {
    let fixture = fixture();
    assert!(fixture.write_back.drain().await.is_ok());
    assert!(fixture.add(1) && fixture.add(1));
    assert!(
        fixture.write_back.take().1.is_empty(),
        "no change is due yet"
    );
    let mut settled = Box::pin(fixture.write_back.drain());
    assert!(poll!(&mut settled).is_pending());
    assert!(fixture.add(1));
    assert_eq!(fixture.write_back.take().1.len(), 2);
    assert!(poll!(&mut settled).is_pending());
    fixture.write_back.complete_batch();
    assert!(matches!(poll!(&mut settled), Poll::Ready(Ok(()))));
    assert!(!fixture.write_back.is_empty());
}

#[tokio::test]
async fn the_queue_stays_short_while_users_share_it() {
    let fixture = fixture();
    let queue = &fixture.write_back;
    let flood = || (0..2 * SHARED_PARTS).all(|_| fixture.add(1));
    assert!(flood() && poll!(Box::pin(queue.wait_for_room())).is_ready());
    // The second user alone changes nothing: the first may have finished.
    assert!(fixture.add(2) && poll!(Box::pin(queue.wait_for_room())).is_ready());
    assert!(fixture.add(1));
    let mut room = Box::pin(queue.wait_for_room());
    assert!(poll!(&mut room).is_pending());
    assert_eq!(queue.take().1.len() as u64, 2 * SHARED_PARTS);
    assert!(flood());
    queue.complete_batch();
    assert!(poll!(&mut room).is_ready());
    assert!(poll!(Box::pin(queue.wait_for_room())).is_pending());
    fixture.clock.advance(SHARED_PERIOD);
    assert!(poll!(Box::pin(queue.wait_for_room())).is_ready());
}

#[tokio::test]
async fn a_flood_gets_the_short_queue_at_the_second_recent_change_of_a_user_that_waits_for_each() {
    let fixture = fixture();
    let queue = &fixture.write_back;
    let is_short_after_a_change = || {
        assert!((0..2 * SHARED_PARTS).all(|_| fixture.add(1)) && fixture.add(2));
        let is_short = queue.wait_for_room().now_or_never().is_none();
        queue.send_aged(Duration::ZERO);
        while !queue.take().1.is_empty() {
            queue.complete_batch();
        }
        is_short
    };
    assert!(!is_short_after_a_change());
    fixture.clock.advance(SHARED_PERIOD);
    assert!(!is_short_after_a_change());
    assert!(is_short_after_a_change());
}

#[tokio::test]
async fn consecutive_users_keep_the_long_queue() {
    let fixture = fixture();
    let queue = &fixture.write_back;
    assert!(fixture.add(1));
    for uid in [2, 1, 2] {
        assert!((0..2 * SHARED_PARTS).all(|_| fixture.add(uid)));
        assert!(poll!(Box::pin(queue.wait_for_room())).is_ready());
        queue.send_aged(Duration::ZERO);
        while !queue.take().1.is_empty() {
            queue.complete_batch();
        }
    }
}

#[tokio::test]
async fn the_rest_of_a_batch_is_sent_next_and_is_still_awaited() {
    let fixture = fixture();
    assert!(fixture.add(1) && fixture.add(1) && fixture.add(1));
    let mut settled = Box::pin(fixture.write_back.drain());
    assert!(poll!(&mut settled).is_pending());
    let rest = fixture.write_back.take().1.split_off(1);
    assert!(fixture.add(2));
    fixture.write_back.requeue_rest(rest);
    fixture.write_back.complete_batch();
    assert!(poll!(&mut settled).is_pending());
    assert_eq!(fixture.write_back.take().1.len(), 2);
    fixture.write_back.complete_batch();
    assert!(matches!(poll!(&mut settled), Poll::Ready(Ok(()))));
}

#[tokio::test]
async fn a_returning_delegation_accepts_only_content() {
    let fixture = fixture();
    let queue = &fixture.write_back;
    let accepts_content = || queue.add(true, |queue| Some(queue.holds(DIR))).unwrap();
    queue.begin_return(None);
    assert!(!fixture.add(1) && accepts_content());
    queue.finish_return(&[DIR]).await.unwrap();
    assert!(!accepts_content());
}

#[tokio::test]
async fn a_return_waits_only_for_the_changes_of_its_directory() {
    let fixture = fixture();
    let queue = &fixture.write_back;
    assert!(queue.add_delegation(DIR + 1, queue.leases.request_epoch()) && fixture.add(1));
    let clean = queue.begin_return(Some(&[DIR + 1]));
    assert!(poll!(Box::pin(queue.finish_return(&clean))).is_ready());
    assert!(queue.take().1.is_empty() && fixture.add(1));
    let dirty = queue.begin_return(Some(&[DIR]));
    assert!(poll!(Box::pin(queue.finish_return(&dirty))).is_pending());
    assert_eq!(queue.take().1.len(), 2);
}

#[test]
fn a_grant_is_void_after_a_recall_and_nothing_is_queued_behind_expired_changes() {
    let fixture = fixture();
    let queue = &fixture.write_back;
    let issued = queue.leases.request_epoch();
    queue.begin_return(Some(&[DIR + 1]));
    assert!(!queue.add_delegation(DIR + 1, issued) && fixture.add(1));
    queue.session_expired(false);
    assert!(queue.add_delegation(DIR, queue.leases.request_epoch()) && !fixture.add(1));
    assert!(queue.has_expired(&queue.take().1[0]));
    queue.complete_batch();
    assert!(fixture.add(1) && !queue.has_expired(&fixture.part(1)));
}

#[tokio::test]
async fn expired_leases_prevent_queueing() {
    let fixture = fixture();
    fixture.clock.advance(Duration::from_secs(60));
    assert!(!fixture.add(1));
}

#[tokio::test]
async fn old_changes_become_due_without_a_waiter() {
    let fixture = fixture();
    assert!(fixture.add(1));
    fixture.write_back.send_aged(Duration::from_secs(1));
    assert!(fixture.write_back.take().1.is_empty());
    fixture.clock.advance(Duration::from_secs(1));
    fixture.write_back.send_aged(Duration::from_secs(1));
    assert_eq!(fixture.write_back.take().1.len(), 1);
}

#[tokio::test]
async fn batches_keep_order_and_do_not_mix_users() {
    let fixture = fixture();
    for uid in [1, 1, 2, 1] {
        assert!(fixture.add(uid));
    }
    fixture.write_back.send_aged(Duration::ZERO);
    let taken = || fixture.write_back.take();
    let counts: Vec<_> = std::iter::repeat_with(taken)
        .take(3)
        .map(|(caller, parts)| (caller.unwrap().uid, parts.len()))
        .collect();
    assert_eq!(counts, [(1, 2), (2, 1), (1, 1)]);
}

#[tokio::test]
async fn a_failed_batch_stays_queued_and_fails_its_waiters() {
    let fixture = fixture();
    assert!(fixture.add(1));
    let (sender, mut reply) = oneshot::channel();
    let part = Part {
        reply: Some(sender),
        ..fixture.part(1)
    };
    fixture.write_back.defer(DIR, |queue| {
        queue.push(part);
        Some(())
    });
    let mut settled = Box::pin(fixture.write_back.drain());
    assert!(poll!(&mut settled).is_pending());
    let (_, parts) = fixture.write_back.take();
    assert!(fixture.add(1));
    fixture.write_back.requeue_failed(parts, Errno::EIO.into());
    assert!(settled.await.is_err_and(|error| error.is(Errno::EIO)));
    assert!(reply.try_recv().unwrap().is_err());
    fixture.write_back.send_aged(Duration::ZERO);
    assert_eq!(fixture.write_back.take().1.len(), 3);
    fixture.write_back.complete_batch();
    assert!(fixture.write_back.drain().await.is_ok());
}

#[tokio::test]
async fn memory_is_bounded() {
    let fixture = fixture();
    let added = (0..2 * MAX_PARTS).filter(|_| fixture.add(1)).count();
    assert_eq!(added, MAX_PARTS);
    assert_eq!(fixture.write_back.take().1.len(), BATCH_PARTS);
    assert!(fixture.add(1));
}

#[test]
fn nothing_is_queued_until_cancelled_parts_are_rolled_back() {
    let fixture = fixture();
    let mut dependent = fixture.part(1);
    dependent.replaced = Some(fixture.inode.clone());
    let queued = fixture.write_back.defer(DIR, |queue| {
        queue.push(dependent);
        Some(())
    });
    assert!(queued.is_some() && fixture.add(1));
    fixture.write_back.cancel_dependent_parts();
    assert!(!fixture.add(1));
    let (_, batch) = fixture.write_back.take();
    assert!(matches!(&batch[..], [part] if part.cancelled));
    fixture.write_back.complete_batch();
    assert!(fixture.add(1));
}

#[tokio::test]
async fn an_urgent_change_waits_briefly_for_a_batch_to_share() {
    let fixture = fixture();
    let queue = &fixture.write_back;
    for _ in 0..2 {
        assert!(fixture.add(1));
        QueueGuard {
            state: &mut queue.state.lock(),
            ledger: &queue.ledger,
            session: 0,
            is_content: false,
            now: fixture.clock.monotonic(),
        }
        .send_soon();
        assert!(poll!(Box::pin(queue.wait_due())).is_pending());
        fixture.clock.advance(URGENT_AGE / 2);
    }
    assert!(poll!(Box::pin(queue.wait_due())).is_ready());
    assert_eq!(queue.take().1.len(), 2);
}
