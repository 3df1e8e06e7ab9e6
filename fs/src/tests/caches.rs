//! Cached names and attributes, and their revocation.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::poll;

use super::{FILE_ID, Fixture, LEASE, file, until};
use crate::cache::inode::change_guard::ChangeGuard;
use crate::coherence::revoke::Revoker;
use crate::kernel::Stale;
use crate::kernel::entries::LookupReply;
use crate::vfs::router::leads_to_objects;
use crate::wire::Change;

async fn revoke(it: &Fixture, object_id: u64, name: &'static str) {
    let Fixture { base, metadata, .. } = it;
    let revoker = Revoker::new(
        &base.settings,
        leads_to_objects,
        &base.objects,
        &base.leases,
        &base.inodes,
        &metadata.invalidator,
        &metadata.entries,
        &metadata.own_changes,
        &metadata.local_opens,
        &base.clock,
    );
    let change = Change {
        object_id,
        name: name.into(),
        revoke: true,
        ..Default::default()
    };
    revoker.invalidate(&[change]).await;
}

/// Returns how long the kernel may keep the name, or `None` on a cache miss.
fn validity(it: &Fixture, name: &[u8]) -> Option<Duration> {
    Some(match it.metadata.entries.cached_lookup(&it.dir, name)? {
        LookupReply::Inode(attrs) => attrs.entry_valid,
        LookupReply::Absent(valid) => valid,
    })
}

#[tokio::test]
async fn the_kernel_keeps_no_name_beyond_the_leases() {
    let it = Fixture::new().await;
    for left in [Some(LEASE), Some(LEASE / 2), None] {
        assert_eq!(validity(&it, b"file"), left);
        assert_eq!(validity(&it, b"absent"), left);
        it.clock.advance(LEASE / 2);
    }
}

#[tokio::test]
async fn a_revoked_name_leaves_both_caches_and_its_directory_is_contended() {
    let it = Fixture::new().await;
    revoke(&it, it.dir.id, "file").await;
    let name = Stale::Name {
        dir: it.dir.id,
        name: "file".into(),
    };
    assert_eq!(*it.kernel.invalidated.lock(), [name]);
    assert_eq!(validity(&it, b"file"), None);
    it.metadata
        .entries
        .register_entry(&it.dir, b"file", file(), it.dir.request_epoch())
        .unwrap();
    assert_eq!(validity(&it, b"file"), Some(Duration::ZERO));
}

#[tokio::test]
async fn revoked_attributes_are_invalidated_once_and_fetched_again() {
    let it = Fixture::new().await;
    revoke(&it, FILE_ID, "").await;
    revoke(&it, FILE_ID, "").await;
    assert_eq!(*it.kernel.attributes.lock(), [FILE_ID]);
    assert!(!it.file.is_leased());
    it.metadata.requests.revalidate(&it.file).await.unwrap();
    assert!(it.file.is_leased());
}

#[tokio::test]
async fn a_name_in_a_locked_directory_is_revoked_by_a_new_epoch() {
    let it = Fixture::new().await;
    let _locked = ChangeGuard::new(&it.dir);
    revoke(&it, it.dir.id, "file").await;
    assert!(it.kernel.invalidated.lock().is_empty());
    assert_eq!(it.kernel.epochs.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn under_an_overlay_a_name_in_a_locked_directory_has_to_expire() {
    let it = Fixture::new().await;
    it.metadata
        .overlays
        .detect(it.dir.id, b"trusted.overlay.opaque");
    let _locked = ChangeGuard::new(&it.dir);
    let mut revoked = pin!(revoke(&it, it.dir.id, "file"));
    assert!(poll!(&mut revoked).is_pending());
    it.clock.advance(2 * LEASE);
    revoked.await;
    assert_eq!(it.kernel.epochs.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn opens_and_locks_distrust_the_pages_until_a_slow_invalidation_has_ended() {
    let it = Fixture::new().await;
    let invalidator = &it.metadata.invalidator;
    let keeps_pages = || it.base.handles.open(&it.file, 0).keep_cache;
    assert_eq!([keeps_pages(), keeps_pages()], [false, true]);
    let end = &it.file.data().end;
    end.lock().padding = Some((1, Duration::ZERO));

    let slow_read = it.kernel.lock.lock().await;
    let mut invalidated = pin!(invalidator.invalidate_open_files());
    assert!(poll!(&mut invalidated).is_pending());
    it.clock.advance(LEASE / 4);
    invalidated.await;
    let mut locked = pin!(invalidator.await_invalidations(&it.file));
    for _ in 0..2 {
        assert!(poll!(&mut locked).is_pending());
        // Further changes wait for nothing, and share one invalidation.
        assert!(poll!(pin!(invalidator.invalidate_open_files())).is_ready());
        assert!(!keeps_pages() && end.lock().padding.is_some());
        it.clock.advance(LEASE / 4);
    }

    drop(slow_read);
    until(keeps_pages).await;
    assert_eq!(it.kernel.invalidated.lock().len(), 2);
    assert!(end.lock().padding.is_none());
    locked.await;
}

#[tokio::test]
async fn a_lock_on_a_resized_file_waits_for_the_whole_cache_reset() {
    let it = Fixture::new().await;
    it.file.note_resized(0);
    it.base.leases.set_resetting(true);
    let mut locked = pin!(it.metadata.invalidator.await_invalidations(&it.file));
    for _ in 0..2 {
        assert!(poll!(&mut locked).is_pending());
        it.clock.advance(LEASE / 4);
    }
    it.base.leases.set_resetting(false);
    locked.await;
}
