//! The kernel's view of a file when a lock is granted in memory.

use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::{BUCKET, FILE_ID, Fixture, until};
use crate::assembly::{DataPath, lock_manager};
use crate::kernel::Stale;
use crate::locks::OpenFile;
use crate::wire::FileLock;

/// Opens the file, and locks it under its lock delegation.
fn lock(it: &Fixture) -> JoinHandle<()> {
    let manager = lock_manager(
        Default::default(),
        &it.base,
        &it.metadata,
        &DataPath::new(&it.base, &it.metadata),
    );
    it.base.locks.table.lock().add_delegation(FILE_ID, true);
    let open = OpenFile {
        ino: FILE_ID,
        handle: it.base.handles.open(&it.file, 0).handle,
    };
    tokio::spawn(async move {
        let (bucket, lock) = (Some(BUCKET.bucket_id), FileLock::default());
        manager
            .lock(open, bucket, lock, 0, false, pending())
            .await
            .unwrap();
    })
}

#[tokio::test]
async fn a_lock_in_memory_revalidates_only_a_file_without_a_lease() {
    let it = Fixture::new().await;
    it.om.data_version.store(7, Ordering::Relaxed);
    lock(&it).await.unwrap();
    assert_eq!(it.file.with_row(|row| row.data_version), 0);
    it.file.invalidate();
    lock(&it).await.unwrap();
    assert_eq!(*it.kernel.invalidated.lock(), [Stale::Inode(FILE_ID)]);
}

#[tokio::test]
async fn a_lock_waits_for_a_slow_raise_of_the_size_but_a_truncation_does_not() {
    let it = Fixture::new().await;
    it.file.apply_queued_change(|row| row.size = 9);
    it.file.note_resized(1);
    let slow_read = it.kernel.last_page.lock().await;
    let locked = lock(&it);
    until(|| *it.kernel.raised.lock() == [9]).await;
    until(|| {
        it.clock.advance(Duration::from_secs(1));
        it.file.data().kernel_size.try_lock().is_ok()
    })
    .await;
    assert!(!locked.is_finished());
    it.file.apply_queued_change(|row| row.size = 2);
    drop(slow_read);
    locked.await.unwrap();
    assert_eq!(it.file.size_before_shrink(), 9);
}
