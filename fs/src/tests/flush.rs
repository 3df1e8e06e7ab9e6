//! Buffered writes and their flushes. The data is small enough to be inline, so no datanode is needed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use nix::libc;
use ozone_client::wire::om::Status;
use tokio::sync::oneshot;

use super::{BUCKET, CALLER, DIRTY_LIMIT, FILE_ID, Fixture, until};
use crate::assembly::{DataPath, close_session_after_panic};
use crate::cache::inode::append_order::Part;
use crate::cache::write_buffer::request::Write;
use crate::kernel::Stale;
use crate::ledger::{Kind, Ledger};
use crate::wire::RenameRequest;
use crate::wire::batch_part::Change;
use crate::write_back_queue::WRITE_BACK_AGE;

/// The file, open for writing under its write delegation.
struct OpenFile {
    tasks: crate::session::tasks::Tasks,
    data: DataPath,
    handle: u64,
}

impl OpenFile {
    fn new(it: &Fixture) -> Self {
        it.metadata
            .delegations
            .accept(&it.file, it.file.request_epoch());
        let opened =
            it.base
                .handles
                .opened_new(&it.base.sessions.current(), &it.file, libc::O_WRONLY);
        Self {
            tasks: it.base.tasks.clone(),
            data: DataPath::new(&it.base, &it.metadata),
            handle: opened.handle,
        }
    }

    fn request(&self, length: usize) -> Write {
        Write {
            handle: self.handle,
            offset: 0,
            length,
            append: false,
            has_further_part: false,
            kill_privileges: false,
            durable: false,
            unbuffered: false,
            from_mapping: false,
            lock_owner: None,
        }
    }

    /// Buffers `bytes`. The result receives the reply to the kernel.
    fn write(&self, bytes: &[u8]) -> oneshot::Receiver<()> {
        let (writer, (reply, replied)) = (&self.data.writer, oneshot::channel());
        let admitted = writer
            .admit_write(self.request(bytes.len()))
            .unwrap()
            .unwrap();
        let mut reply = Some(reply);
        let mut acknowledge = move || reply.take().unwrap().send(()).unwrap();
        if let Some(delay) = writer.buffer_write(admitted, bytes, &mut acknowledge) {
            // Like a request, the task ends when the mount fails.
            self.tasks.spawn("request", async move {
                delay.await;
                acknowledge();
            });
        }
        replied
    }

    fn flush_in_background(&self, it: &Fixture) {
        tokio::spawn(self.data.background.clone().run(it.base.stop.subscribe()));
    }

    async fn assert_committed_once(&self, it: &Fixture, content: &[u8]) {
        assert_eq!(it.om.changes.lock().len(), 1);
        assert!(is_clean(it) && it.base.losses.count() == 0);
        assert_eq!(
            self.data
                .reader
                .read(&it.base.handles.file(self.handle).unwrap(), 0, 100, false)
                .await
                .unwrap(),
            content
        );
    }
}

fn is_clean(it: &Fixture) -> bool {
    it.base.dirty.budget().used() == 0 && it.base.dirty.files().count() == 0
}

#[tokio::test]
async fn a_flush_commits_the_newest_bytes_and_frees_their_memory() {
    let it = Fixture::new().await;
    let open = OpenFile::new(&it);
    open.write(b"hello").try_recv().unwrap();
    open.write(b"J").try_recv().unwrap();
    assert_eq!(it.base.dirty.budget().used(), 5);
    open.data.flusher.write_out(&it.file).await;
    open.assert_committed_once(&it, b"Jello").await;
}

#[tokio::test]
async fn a_file_can_be_read_while_its_rename_is_queued() {
    let it = Fixture::new().await;
    let open = OpenFile::new(&it);
    open.write(b"hello").try_recv().unwrap();
    open.data.flusher.write_out(&it.file).await;
    // The reply to a lookup has no map.
    it.file.amend_queued_change(|row| {
        row.extents.clear();
        row.extents_in_table = true;
    });
    it.delegate_bucket();
    let request = RenameRequest {
        from_dir: Some(BUCKET),
        from_name: "file".into(),
        to_dir: Some(BUCKET),
        to_name: "moved".into(),
        ..Default::default()
    };
    let write_back = &it.metadata.write_back;
    let moved = write_back.queue_rename(&CALLER, (&it.dir, &it.dir), &request);
    assert!(moved.is_some());
    let file = it.base.handles.file(open.handle).unwrap();
    let read = open.data.reader.read(&file, 0, 100, false).await;
    assert_eq!(read.unwrap(), &b"hello"[..]);
    assert!(matches!(
        it.om.changes.lock()[..],
        [Change::Commit(_), Change::Rename(_)]
    ));
}

#[tokio::test]
async fn mapped_pages_are_committed_before_their_reply_once_the_descriptor_is_closed() {
    let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
    let it = Fixture::with_ledger(ledger.clone()).await;
    let open = OpenFile::new(&it);
    let (writer, page) = (&open.data.writer, Bytes::from_static(b"page"));
    let file = it.base.handles.file(open.handle).unwrap();
    let write = Write {
        from_mapping: true,
        ..open.request(page.len())
    };
    writer.write(&CALLER, &file, write, &page).await.unwrap();
    assert_eq!(ledger.count(Kind::Unsent), 1);
    it.file.begin_closing(true);
    assert!(writer.admit_write(write).unwrap().is_none());
    writer.write(&CALLER, &file, write, &page).await.unwrap();
    assert_eq!(ledger.count(Kind::Unsent), 0);
    open.assert_committed_once(&it, b"page").await;
}

#[tokio::test]
async fn mapped_pages_are_committed_before_their_reply_if_another_handle_has_no_descriptor() {
    let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
    let it = Fixture::with_ledger(ledger).await;
    let open = OpenFile::new(&it);
    it.base.handles.open(&it.file, libc::O_RDWR);
    it.file.begin_closing(true);
    let (writer, page) = (&open.data.writer, Bytes::from_static(b"page"));
    let write = Write {
        from_mapping: true,
        ..open.request(page.len())
    };
    assert!(writer.admit_write(write).unwrap().is_none());
    let file = writer.writable(write).unwrap();
    writer.write(&CALLER, &file, write, &page).await.unwrap();
    assert_eq!(it.om.changes.lock().len(), 1);
}

#[tokio::test]
async fn the_pages_of_a_closed_file_pass_after_a_crash_but_not_after_an_eviction() {
    let it = Fixture::new().await;
    let open = OpenFile::new(&it);
    let passes = |from_mapping, offset| {
        let write = Write {
            from_mapping,
            offset,
            ..open.request(1)
        };
        open.data.writer.writable(write).is_ok()
    };
    it.file.record_crash();
    assert!(!passes(true, 0));
    it.file.begin_closing(true);
    assert!(passes(true, 0) && !passes(false, 0) && !passes(true, 4096));
    it.file.record_eviction();
    it.file.record_crash();
    assert!(!passes(true, 0));
}

#[tokio::test]
async fn a_split_append_outlasts_its_server_and_ends_with_a_commit_of_its_last_part() {
    let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
    let it = Fixture::with_ledger(ledger.clone()).await;
    let (open, delegations) = (OpenFile::new(&it), &it.metadata.delegations);
    let part = |length| Write {
        append: true,
        ..open.request(length)
    };
    assert!(delegations.admit(&it.file, part(1 << 20), false).is_some());
    let ledger = ledger.freeze();
    let [(id, FILE_ID)] = ledger.all::<u64>(Kind::Append)[..] else {
        panic!("the append has no record");
    };
    let delegation = &it.file.data().delegation;
    *delegation.lock() = Default::default();
    it.file.inherit_append(ledger.adopt(Kind::Append, id));
    assert!(delegation.lock().is_appending(super::LEASE));
    let (writer, rest) = (&open.data.writer, Bytes::from_static(b"rest"));
    let file = writer.writable(part(4)).unwrap();
    writer.write(&CALLER, &file, part(4), &rest).await.unwrap();
    assert_eq!(it.om.changes.lock().len(), 1);
    assert_eq!(ledger.count(Kind::Append), 0);
}

#[tokio::test]
async fn the_record_of_a_large_append_ends_while_its_file_is_open() {
    let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
    let it = Fixture::with_ledger(ledger.clone()).await;
    let (open, delegations) = (OpenFile::new(&it), &it.metadata.delegations);
    let write = Write {
        append: true,
        ..open.request(1 << 20)
    };
    assert!(delegations.admit(&it.file, write, false).is_some());
    it.base.inodes.expire_appends(it.base.clock.monotonic());
    assert_eq!(ledger.count(Kind::Append), 1);
    open.flush_in_background(&it);
    until(|| {
        it.clock.advance(WRITE_BACK_AGE / 10);
        ledger.count(Kind::Append) == 0
    })
    .await;
}

#[tokio::test]
async fn mapped_pages_are_buffered_after_the_close_of_a_reader() {
    let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
    let it = Fixture::with_ledger(ledger).await;
    let open = OpenFile::new(&it);
    it.base.handles.open(&it.file, libc::O_RDONLY);
    it.file.begin_closing(false);
    let write = Write {
        from_mapping: true,
        ..open.request(1)
    };
    assert!(open.data.writer.admit_write(write).unwrap().is_some());
}

#[tokio::test]
async fn a_refused_commit_loses_the_data_and_fails_writes_until_it_is_reported() {
    let it = Fixture::new().await;
    let open = OpenFile::new(&it);
    open.write(b"late");
    *it.om.refusal.lock() = Some(Status::QuotaExceeded);
    open.data.flusher.write_out(&it.file).await;
    assert!(is_clean(&it) && it.om.changes.lock().is_empty());
    assert_eq!(it.base.losses.count(), 1);
    assert!(open.data.writer.writable(open.request(1)).is_err());
    let handle = it.base.handles.file(open.handle).unwrap();
    assert!(
        handle
            .report_failure()
            .unwrap_err()
            .is(nix::errno::Errno::EDQUOT)
    );
    assert!(open.data.writer.writable(open.request(1)).is_ok());
    until(|| {
        it.kernel
            .invalidated
            .lock()
            .contains(&Stale::Inode(FILE_ID))
    })
    .await;
}

#[tokio::test]
async fn an_eviction_drops_the_buffer_and_fails_only_the_handles_from_before() {
    let it = Fixture::new().await;
    let old = OpenFile::new(&it);
    old.write(b"unsent");
    it.base.sessions.close().await;
    it.base.sessions.ensure_open().await.unwrap();
    assert_eq!((it.file.attr().size, it.base.losses.count()), (0, 1));
    let new = OpenFile::new(&it);
    let handle = new.data.writer.writable(new.request(3)).unwrap();
    let (write, bytes) = (new.request(3), "new".into());
    new.data
        .writer
        .write(&super::CALLER, &handle, write, &bytes)
        .await
        .unwrap();
    new.data.flusher.write_out(&it.file).await;
    assert!(matches!(&it.om.changes.lock()[..], [Change::Commit(it)] if it.extents[0].length == 3));
    assert!(is_clean(&it) && handle.report_failure().is_ok());
    let old_handle = it.base.handles.file(old.handle).unwrap();
    assert!(old_handle.report_failure().is_err());
    assert!(old.data.writer.writable(old.request(1)).is_err());
}

#[tokio::test]
async fn a_file_that_the_kernel_has_forgotten_stays_cached_until_its_loss_is_reported() {
    let it = Fixture::new().await;
    it.file.record_failure(nix::errno::Errno::EIO.into());
    it.base.inodes.forget(FILE_ID, 1);
    let kept = it.base.inodes.get(FILE_ID).unwrap();
    assert!(kept.check_fit_for_new_name().is_err());
    it.base.inodes.drop_unused(FILE_ID);
    assert!(it.base.inodes.peek(FILE_ID).is_none());
}

#[tokio::test]
async fn an_early_part_of_an_append_waits_and_an_overtaken_one_fails() {
    let it = Fixture::new().await;
    let [first, second] = [0, 1].map(|n| Part {
        request: 2 + n,
        offset: n << 20,
        length: 1 << 20,
    });
    assert!(it.file.try_append_turn(second).is_none());
    drop(it.file.append_turn(second).await.unwrap());
    assert!(it.file.try_append_turn(first).is_none());
    assert!(it.file.append_turn(first).await.is_err());
    let after_truncation = Part {
        request: 4,
        ..first
    };
    assert!(it.file.try_append_turn(after_truncation).is_some());
    let continued_beyond_the_end = Part {
        request: 5,
        ..second
    };
    assert!(it.file.try_append_turn(continued_beyond_the_end).is_some());
}

#[tokio::test]
async fn old_data_is_flushed_in_the_background_despite_a_transient_error() {
    let it = Fixture::new().await;
    let open = OpenFile::new(&it);
    open.write(b"old");
    *it.om.refusal.lock() = Some(Status::KeyAllocationError);
    open.flush_in_background(&it);
    until(|| {
        it.clock.advance(WRITE_BACK_AGE / 10);
        is_clean(&it)
    })
    .await;
    open.assert_committed_once(&it, b"old").await;
}

#[tokio::test]
async fn a_write_beyond_the_budget_is_answered_after_a_flush() {
    let it = Fixture::new().await;
    let open = OpenFile::new(&it);
    let content = [7; DIRTY_LIMIT + 1];
    open.write(b"first");
    let mut replied = open.write(&content);
    assert!(replied.try_recv().is_err());
    open.flush_in_background(&it);
    replied.await.unwrap();
    open.assert_committed_once(&it, &content).await;
}

#[tokio::test]
async fn a_close_in_a_delegated_bucket_keeps_the_bytes_until_the_batch_is_answered() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    let open = OpenFile::new(&it);
    open.write(b"queued");
    open.data.flusher.queue_or_write_out(&it.file).await;
    assert!(!is_clean(&it) && it.om.changes.lock().is_empty());
    it.base.queue.drain().await.unwrap();
    open.assert_committed_once(&it, b"queued").await;
}

#[tokio::test]
async fn a_write_that_is_refused_a_delegation_is_committed_before_it_returns() {
    let it = Fixture::new().await;
    let open = OpenFile::new(&it);
    it.metadata.delegations.revoke(&it.file);
    let (writer, write) = (&open.data.writer, open.request(6));
    assert!(writer.admit_write(write).unwrap().is_none());
    let handle = writer.writable(write).unwrap();
    writer
        .write(&super::CALLER, &handle, write, &"shared".into())
        .await
        .unwrap();
    open.assert_committed_once(&it, b"shared").await;
}

#[tokio::test]
async fn the_panic_of_a_task_fails_a_waiting_write_and_ends_only_its_own_session() {
    let (it, other) = (Fixture::new().await, Fixture::new().await);
    close_session_after_panic(&it.base);
    let open = OpenFile::new(&it);
    open.write(b"first");
    let reply = open.write(&[1; DIRTY_LIMIT + 1]);
    it.base.tasks.spawn("faulty", async { panic!("a fault") });
    assert!(reply.await.is_err());
    until(|| it.base.sessions.current().check().is_err()).await;
    assert_eq!(other.base.tasks.supervisor().failure(), None);
}

#[tokio::test]
async fn the_panic_of_an_invalidation_in_the_background_fails_the_mount() {
    let it = Fixture::new().await;
    it.kernel.is_faulty.store(true, Ordering::Relaxed);
    let stale = vec![vec![Stale::Inode(FILE_ID)]];
    drop(it.metadata.invalidator.spawn_invalidation(stale));
    let supervisor = it.base.tasks.supervisor();
    until(|| supervisor.failure().is_some()).await;
    assert_eq!(supervisor.failure().unwrap().task, "invalidation");
}
