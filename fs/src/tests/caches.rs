//! Cached names and attributes, and their revocation.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{FutureExt, poll};

use super::{FILE_ID, Fixture, LEASE, file, until};
use crate::assembly::{DataPath, lock_manager};
use crate::cache::inode::Inode;
use crate::cache::inode::change_guard::ChangeGuard;
use crate::coherence::renewal::open_files;
use crate::coherence::revoke::{Revoker, Verdict};
use crate::kernel::entries::LookupReply;
use crate::kernel::invalidator::locked_pages::MAX_BLOCKED;
use crate::kernel::{BARRIER, Stale};
use crate::locks::OpenFile;

use crate::wire::Change;

async fn revoke(it: &Fixture, object_id: u64, name: &'static str) {
    let change = Change {
        object_id,
        name: name.into(),
        revoke: true,
        ..Default::default()
    };
    assert_eq!(handle(it, change).await, Verdict::Accepted);
}

async fn handle(it: &Fixture, change: Change) -> Verdict {
    revoker(it).invalidate(&[change]).await
}

pub(super) fn revoker(it: &Fixture) -> Arc<Revoker> {
    let Fixture { base, metadata, .. } = it;
    Revoker::new(
        &base.settings,
        &base.leases,
        &base.inodes,
        &metadata.invalidator,
        &metadata.entries,
        &metadata.fences,
        &metadata.own_changes,
        &metadata.local_opens,
        &base.clock,
    )
}

fn name_in(dir: &Inode, name: &'static [u8]) -> Stale {
    let (dir, name) = (dir.id, name.into());
    Stale::Name { dir, name }
}

/// Whether a path through the directory has to wait.
pub(super) fn is_fenced(it: &Fixture) -> bool {
    let path = it.metadata.fences.pass(&it.dir, std::future::pending());
    path.now_or_never().is_none()
}

/// Lets the time pass that the fences need to notice a free lock.
async fn until_lifted(it: &Fixture) {
    it.clock.advance(LEASE / 4);
    until(|| !is_fenced(it)).await;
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
    assert_eq!(*it.kernel.invalidated.lock(), [name_in(&it.dir, b"file")]);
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
async fn a_locked_directory_is_fenced_until_its_revoked_name_is_gone() {
    let it = Fixture::new().await;
    let valid = || it.metadata.entries.attr_reply(&it.dir).valid;
    assert_eq!(valid(), LEASE);
    let locked = ChangeGuard::new(&it.dir);
    revoke(&it, it.dir.id, "file").await;
    assert_eq!(*it.kernel.attributes.lock(), [it.dir.id]);
    assert!(is_fenced(&it) && valid().is_zero());
    drop(locked);
    until_lifted(&it).await;
    assert_eq!(*it.kernel.invalidated.lock(), [name_in(&it.dir, b"file")]);
    assert_eq!(it.kernel.epochs.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_fence_ends_when_the_names_expire() {
    let it = Fixture::new().await;
    let _locked = ChangeGuard::new(&it.dir);
    revoke(&it, it.dir.id, "file").await;
    it.clock.advance(2 * LEASE);
    until_lifted(&it).await;
    assert!(it.kernel.invalidated.lock().is_empty());
}

#[tokio::test]
async fn the_entry_that_an_own_call_makes_stays_in_the_kernel() {
    let it = Fixture::new().await;
    let call = it.metadata.own_changes.changing_name(&it.dir, b"new");
    let own = Change {
        object_id: it.dir.id,
        name: "new".into(),
        revoke: true,
        own: true,
        ..Default::default()
    };
    assert_eq!(handle(&it, own).await, Verdict::Accepted);
    assert!(is_fenced(&it));
    drop(call);
    until_lifted(&it).await;
    assert_eq!(*it.kernel.invalidated.lock(), [name_in(&it.dir, BARRIER)]);
}

#[tokio::test]
async fn a_stale_entry_is_also_invalidated_where_a_rename_takes_it() {
    let it = Fixture::new().await;
    let locked = ChangeGuard::new(&it.dir);
    revoke(&it, it.dir.id, "file").await;
    for (from, to) in [(&b"file"[..], &b"moved"[..]), (b"unchanged", b"kept")] {
        let fences = &it.metadata.fences;
        fences
            .follow_rename((it.dir.id, from), (&it.dir, to), FILE_ID)
            .await;
    }
    drop(locked);
    until_lifted(&it).await;
    let invalidated = it.kernel.invalidated.lock();
    assert!(invalidated.len() == 2 && invalidated.contains(&name_in(&it.dir, b"moved")));
}

#[tokio::test]
async fn an_offer_is_declined_until_the_names_in_the_kernel_have_expired() {
    let it = Fixture::new().await;
    let offer = Change {
        object_id: it.dir.id,
        revoke: true,
        all_names: true,
        offered: true,
        ..Default::default()
    };
    assert_eq!(handle(&it, offer.clone()).await, Verdict::Declined);
    assert!(!is_fenced(&it));
    it.clock.advance(2 * LEASE);
    assert_eq!(handle(&it, offer).await, Verdict::Accepted);
    assert_eq!(it.kernel.epochs.load(Ordering::Relaxed), 0);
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
    let mut locked = pin!(invalidator.await_unfinished(&it.file));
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
async fn after_a_lapse_an_open_file_keeps_its_pages_only_if_the_om_has_their_version() {
    let it = Fixture::new().await;
    let (requests, invalidator) = (&it.metadata.requests, &it.metadata.invalidator);
    it.base.handles.open(&it.file, 0);
    it.file.data().end.lock().last_read = Some(Duration::ZERO);
    for (version, dropped) in [(0, vec![]), (7, vec![Stale::Inode(FILE_ID)])] {
        it.om.data_version.store(version, Ordering::Relaxed);
        it.base.leases.invalidate_all();
        open_files::revalidate(it.base.inodes.open(), requests, invalidator, &*it.clock).await;
        assert_eq!(*it.kernel.invalidated.lock(), dropped);
    }
}

#[tokio::test]
async fn the_size_of_a_shared_file_is_raised_once_and_only_after_the_padded_page_is_gone() {
    let it = Fixture::new().await;
    let invalidator = &it.metadata.invalidator;
    it.file.apply_queued_change(|row| row.size = 9);
    invalidator.raise_size(&it.file).await;
    assert!(it.kernel.raised.lock().is_empty());

    it.file.note_resized(1);
    it.file.data().end.lock().padding = Some((1, Duration::ZERO));
    let slow_read = it.kernel.lock.lock().await;
    let _asking_the_om = ChangeGuard::new(&it.file);
    let mut reported = pin!(invalidator.before_reporting_size(&it.file, 9));
    let mut raised = pin!(invalidator.raise_size(&it.file));
    for _ in 0..2 {
        assert!(poll!(&mut reported).is_pending() && poll!(&mut raised).is_pending());
        it.clock.advance(Duration::from_millis(10));
    }
    assert!(it.kernel.raised.lock().is_empty());
    drop(slow_read);
    tokio::join!(reported, raised);
    invalidator.raise_size(&it.file).await;
    assert_eq!(*it.kernel.raised.lock(), [9]);
}

#[tokio::test]
async fn raising_the_size_does_not_undo_a_truncation() {
    let it = Fixture::new().await;
    let invalidator = &it.metadata.invalidator;
    it.file.apply_queued_change(|row| row.size = 9);
    it.base.handles.open(&it.file, 0);
    it.file.note_resized(1);
    let truncation = invalidator.begin_truncation(&it.file, 2).await;
    let mut raised = pin!(invalidator.raise_size(&it.file));
    assert!(poll!(&mut raised).is_pending());
    it.file.apply_queued_change(|row| row.size = 2);
    drop(truncation);
    raised.await;
    assert_eq!(*it.kernel.raised.lock(), [2]);
}

#[tokio::test]
async fn only_some_invalidations_of_locked_pages_block_a_thread() {
    let it = Fixture::new().await;
    let invalidator = &it.metadata.invalidator;
    let invalidate = |ino| invalidator.spawn_invalidation(vec![vec![Stale::Inode(ino)]]);
    let files = 100..1100;
    let reads = Vec::from_iter(
        files
            .clone()
            .map(|ino| invalidator.note_locked(ino, 1, 0..1)),
    );
    let kernel = it.kernel.lock.lock().await;
    let mut blocked = Vec::from_iter(files.map(invalidate));
    let delayed = blocked.split_off(MAX_BLOCKED);
    blocked.push(invalidate(FILE_ID));
    drop(kernel);
    futures::future::join_all(blocked).await;
    assert_eq!(it.kernel.invalidated.lock().len(), MAX_BLOCKED + 1);
    reads.into_iter().for_each(|read| read.finish());
    futures::future::join_all(delayed).await;
    assert_eq!(it.kernel.invalidated.lock().len(), 1001);
}

#[tokio::test]
async fn an_open_waits_for_a_repeated_read_and_fences_the_old_pages() {
    let it = Fixture::new().await;
    let invalidator = &it.metadata.invalidator;
    let keeps_pages = || it.base.handles.open(&it.file, 0).keep_cache;
    let cancelled = invalidator.note_locked(FILE_ID, 1, 0..1);
    assert!(!keeps_pages());
    let mut opened = pin!(invalidator.before_dropping_open(FILE_ID));
    assert!(poll!(&mut opened).is_pending());
    drop(cancelled);
    assert!(poll!(&mut opened).is_pending());
    let repeated = invalidator.note_locked(FILE_ID, 2, 0..1);
    it.clock.advance(LEASE / 4);
    assert!(poll!(&mut opened).is_pending() && !keeps_pages());
    let _later = invalidator.note_locked(FILE_ID, 3, 1..2);
    repeated.finish();
    assert!(poll!(&mut opened).is_ready() && keeps_pages());
}

#[tokio::test]
async fn a_lock_on_fenced_pages_times_out_like_other_calls() {
    let it = Fixture::new().await;
    let locks = lock_manager(
        Default::default(),
        &it.base,
        &it.metadata,
        &DataPath::new(&it.base, &it.metadata),
    );
    let _fence = it.file.data().end.lock().distrust_pages();
    let open = OpenFile {
        ino: FILE_ID,
        handle: 1,
    };
    let mut locked = pin!(locks.lock(
        open,
        None,
        Default::default(),
        0,
        true,
        std::future::pending()
    ));
    it.base.timeouts.begin_shutdown();
    assert!(poll!(&mut locked).is_pending());
    it.clock.advance(LEASE);
    assert!(locked.await.unwrap_err().is(nix::errno::Errno::ETIMEDOUT));
}

#[tokio::test]
async fn a_short_read_waits_for_the_whole_truncation() {
    let it = Fixture::new().await;
    let end = &it.file.data().end;
    end.lock().truncation = Some((9, Duration::MAX));
    let mut read = pin!(
        it.metadata
            .invalidator
            .await_truncation(&it.file, 1, 8, Duration::ZERO)
    );
    for _ in 0..2 {
        assert!(poll!(&mut read).is_pending());
        it.clock.advance(LEASE);
    }
    end.lock().truncation = Some((9, LEASE));
    read.await;
}

#[tokio::test]
async fn a_revocation_fences_a_reply_that_stays_in_flight() {
    let it = Fixture::new().await;
    it.kernel.is_empty.store(true, Ordering::Relaxed);
    let mut revoked = pin!(revoke(&it, FILE_ID, ""));
    assert!(poll!(&mut revoked).is_pending());
    it.clock.advance(LEASE / 4);
    revoked.await;
    assert_eq!(it.kernel.epochs.load(Ordering::Relaxed), 1);
    assert!(it.file.kernel_view.lock().take_overtaken());
}
