//! The wait for the kernel before a delegation is returned.

use std::pin::pin;
use std::sync::atomic::Ordering;

use futures::{FutureExt, poll};

use super::write_back::unlink_file;
use super::{BUCKET, CALLER, FILE_ID, Fixture, LEASE};
use crate::kernel::KERNEL_LOCK_TIMEOUT;
use crate::wire::SetAttrRequest;

async fn after_queued_unlink() -> Fixture {
    let it = Fixture::new().await;
    it.delegate_bucket();
    assert!(unlink_file(&it).await);
    it
}

pub(super) async fn after_queued_chmod() -> Fixture {
    let it = Fixture::new().await;
    it.delegate_bucket();
    let chmod = SetAttrRequest {
        mode: Some(0o600),
        ..Default::default()
    };
    let write_back = &it.metadata.write_back;
    assert!(write_back.queue_set_attr(&CALLER, &it.file, &chmod).await);
    it
}

async fn settle(it: &Fixture) {
    it.metadata.replies.settle(&[BUCKET.parent_id]).await;
}

#[tokio::test]
async fn a_return_waits_for_the_call_that_has_changed_a_name() {
    let it = after_queued_unlink().await;
    let call = it.kernel.lock.lock().await;
    let mut settled = pin!(settle(&it));
    assert!(poll!(&mut settled).is_pending());
    drop(call);
    settled.await;
    assert_eq!(it.kernel.epochs.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_return_does_not_wait_for_the_next_call() {
    for changes_name in [true, false] {
        let it = after_queued_unlink().await;
        let _call = it.kernel.lock.lock().await;
        let mut settled = pin!(settle(&it));
        assert!(poll!(&mut settled).is_pending());
        let write_back = &it.metadata.write_back;
        match changes_name {
            true => _ = write_back.acquire_entry(&it.dir, b"next").await,
            false => write_back.acquire_inode(&it.dir).await,
        }
        it.clock.advance(KERNEL_LOCK_TIMEOUT / 2);
        assert!(poll!(&mut settled).is_ready());
    }
}

#[tokio::test]
async fn a_directory_that_stays_locked_is_fenced_and_loses_its_attributes() {
    let it = after_queued_unlink().await;
    let _call = it.kernel.lock.lock().await;
    let mut settled = pin!(settle(&it));
    assert!(poll!(&mut settled).is_pending());
    it.clock.advance(2 * KERNEL_LOCK_TIMEOUT);
    settled.await;
    assert!(super::caches::is_fenced(&it));
    assert_eq!(
        *it.kernel.attributes.lock(),
        [it.dir.id, FILE_ID, it.dir.id]
    );
}

#[tokio::test]
async fn a_return_needs_no_lock_once_the_old_state_has_expired() {
    let it = after_queued_unlink().await;
    let _call = it.kernel.lock.lock().await;
    it.clock.advance(2 * LEASE);
    assert!(settle(&it).now_or_never().is_some());
}

#[tokio::test]
async fn a_return_invalidates_changed_attributes_once() {
    let it = after_queued_chmod().await;
    settle(&it).await;
    settle(&it).await;
    assert_eq!(*it.kernel.attributes.lock(), [FILE_ID]);
}

#[tokio::test]
async fn an_answered_change_stays_listed_until_its_reply_is_applied_however_many_follow() {
    let it = Fixture::new().await;
    let own = &it.metadata.own_changes;
    // The two names of a rename.
    drop([&b"file"[..], b"new"].map(|name| own.changing_name(&it.dir, name)));
    for _ in 0..100 {
        drop(own.changing_inode(&it.dir, None));
    }
    assert_eq!(own.changed_inodes().all, [it.dir.id, FILE_ID]);
    drop(own.changing_name(&it.dir, b"next"));
    assert_eq!(own.changed_inodes().all, [it.dir.id]);
    it.clock.advance(2 * LEASE);
    assert!(own.changed_inodes().all.is_empty());
}

#[tokio::test]
async fn an_abandoned_unlink_invalidates_its_file_even_if_the_name_was_not_cached() {
    let it = Fixture::new().await;
    it.metadata
        .own_changes
        .changing_name(&it.dir, b"link")
        .record_files(&[FILE_ID]);
    it.metadata.replies.discard_names(it.dir.id).await;
    assert_eq!(*it.kernel.attributes.lock(), [FILE_ID, it.dir.id]);
}
