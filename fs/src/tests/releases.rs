//! The reports of local opens and of closes.

use std::sync::Arc;
use std::time::Duration;

use futures::poll;

use super::pending_replies::after_queued_chmod;
use super::write_back::create;
use super::{BUCKET, Fixture, leased, until};
use crate::cache::inode::Inode;
use crate::wire::InodeKind;
use crate::write_back::releases::Releaser;

const ID: u64 = 5;

/// Looks the file up, and opens it without the OM.
fn open(it: &Fixture) -> Arc<Inode> {
    let mut found = leased(BUCKET, "cached", ID, InodeKind::File);
    found.read_delegated = true;
    let issued = it.base.leases.request_epoch();
    let file = it.base.inodes.insert(found, issued).unwrap();
    assert!(it.metadata.local_opens.begin(&file, false));
    file.add_handle(false);
    file
}

async fn after_close_and_forget() -> Fixture {
    let it = Fixture::new().await;
    open(&it).drop_handle();
    it.base.inodes.forget(ID, 1);
    it
}

/// Starts the releaser, and lets a tenth of a second pass.
async fn start_releaser(it: &mut Fixture) {
    let base = &it.base;
    let releaser = Releaser::new(
        &base.inodes,
        &base.queue,
        &base.sessions,
        &base.releases,
        &it.metadata.delegations,
        &it.metadata.local_opens,
        &it.metadata.replies,
        &base.clock,
    );
    let due = it.due_releases.take().unwrap();
    let mut running = Box::pin(releaser.run(due, base.stop.subscribe()));
    for _ in 0..=10 {
        assert!(poll!(&mut running).is_pending());
        it.clock.advance(Duration::from_millis(10));
    }
    tokio::spawn(running);
}

#[tokio::test]
async fn a_local_open_is_reported_within_a_tenth_of_a_second() {
    let mut it = Fixture::new().await;
    let file = open(&it);
    start_releaser(&mut it).await;
    assert!(file.is_open_at_om());
}

#[tokio::test]
async fn a_closed_file_that_the_kernel_has_forgotten_is_evicted() {
    let mut it = after_close_and_forget().await;
    start_releaser(&mut it).await;
    assert!(it.base.inodes.peek(ID).is_none());
}

#[tokio::test]
async fn a_forgotten_file_is_released_after_its_second_open() {
    let mut it = after_close_and_forget().await;
    let file = open(&it);
    it.metadata.local_opens.report().await.unwrap();
    file.drop_handle();
    it.base.releases.push(file.id);
    start_releaser(&mut it).await;
    until(|| *it.om.released.lock() == [ID]).await;
}

#[tokio::test]
async fn a_forgotten_file_that_is_open_again_is_announced_to_a_new_leader() {
    let mut it = after_close_and_forget().await;
    open(&it);
    it.metadata.local_opens.report().await.unwrap();
    start_releaser(&mut it).await;
    let session = it.base.sessions.current();
    session.announce_open_files().await.unwrap();
    assert!(session.track_close(ID), "the announcement lacks the file");
}

#[tokio::test]
async fn a_file_that_is_announced_and_closed_before_its_create_is_sent_is_released() {
    let mut it = Fixture::new().await;
    it.delegate_bucket();
    let file = it.base.inodes.get(create(&it).await.unwrap()).unwrap();
    let session = it.base.sessions.current();
    it.base.handles.opened_new(&session, &file, 0);
    session.announce_open_files().await.unwrap();
    assert!(file.is_create_unsent());
    file.drop_handle();
    it.base.releases.push(file.id);
    it.base.queue.drain().await.unwrap();
    start_releaser(&mut it).await;
    until(|| *it.om.released.lock() == [file.id]).await;
}

#[tokio::test]
async fn the_kernel_drops_changed_attributes_before_their_file_is_released() {
    let mut it = after_queued_chmod().await;
    it.file.mark_open_at_om();
    it.base.releases.push(it.file.id);
    start_releaser(&mut it).await;
    until(|| *it.om.released.lock() == [it.file.id]).await;
    assert_eq!(*it.kernel.attributes.lock(), [it.file.id]);
}
