//! Queued changes of names and attributes, and their batches.

use nix::errno::Errno;
use ozone_client::wire::om::Status;

use super::{BUCKET, CALLER, Fixture, until};
use crate::cache::names::CachedName;
use crate::kernel::Stale;
use crate::wire::batch_part::Change;
use crate::wire::{CreateRequest, InodeKind, LinkRequest, SetAttrRequest, UnlinkRequest};

/// Queues the create of `new`, and returns its inode number.
pub(super) async fn create(it: &Fixture) -> Option<u64> {
    let request = CreateRequest {
        dir: Some(BUCKET),
        name: "new".into(),
        kind: InodeKind::File.into(),
        ..Default::default()
    };
    let created = it
        .metadata
        .write_back
        .queue_create(&CALLER, &it.dir, &request, None)
        .await?;
    Some(created.unwrap().0.attr.ino)
}

pub(super) async fn unlink_file(it: &Fixture) -> bool {
    let request = UnlinkRequest {
        dir: Some(BUCKET),
        name: "file".into(),
        ..Default::default()
    };
    it.metadata
        .write_back
        .queue_unlink(&CALLER, &it.dir, &request)
        .await
}

fn cached(it: &Fixture, name: &[u8]) -> CachedName {
    it.dir.names().lock().find(name, &it.base.leases)
}

#[tokio::test]
async fn a_change_without_the_delegation_is_not_queued() {
    let it = Fixture::new().await;
    assert_eq!(create(&it).await, None);
}

#[tokio::test]
async fn a_delegation_covers_only_files_whose_one_name_is_known_to_be_inside() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    let is_covered = || {
        it.base
            .queue
            .defer_inode(&it.base.inodes, &it.file, |_| Some(()))
            .is_some()
    };
    it.file.amend_queued_change(|row| row.nlink = 2);
    assert!(!is_covered() && !unlink_file(&it).await);
    it.file.amend_queued_change(|row| row.nlink = 1);
    assert!(is_covered());
    it.dir
        .names()
        .lock()
        .invalidate(b"file", it.base.leases.next_epoch());
    assert!(!is_covered());
}

#[tokio::test]
async fn queued_changes_show_at_once_and_reach_the_om_in_order() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    let ino = create(&it).await.unwrap();
    assert!(unlink_file(&it).await);
    assert_eq!(cached(&it, b"new"), CachedName::Inode(ino));
    assert_eq!(cached(&it, b"file"), CachedName::Absent);
    it.base.queue.drain().await.unwrap();
    assert!(matches!(
        it.om.changes.lock()[..],
        [Change::Create(_), Change::Unlink(_)]
    ));
    assert!(!it.dir.has_queued_changes());
}

#[tokio::test]
async fn chmod_and_chown_of_one_file_become_one_change() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    for (mode, gid) in [(Some(0o600), None), (None, Some(7))] {
        let request = SetAttrRequest {
            mode,
            gid,
            ..Default::default()
        };
        assert!(
            it.metadata
                .write_back
                .queue_set_attr(&CALLER, &it.file, &request)
                .await
        );
    }
    it.base.queue.drain().await.unwrap();
    let changes = it.om.changes.lock();
    let [Change::SetAttr(sent)] = &changes[..] else {
        panic!("{changes:?}")
    };
    assert_eq!((sent.mode, sent.gid), (Some(0o600), Some(7)));
}

#[tokio::test]
async fn the_chmod_of_a_former_owner_is_not_buffered() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    let owner = it.file.with_row(|row| row.uid);
    for uid in [owner + 1, owner] {
        let request = SetAttrRequest {
            mode: Some(0o600),
            expected_uid: Some(uid),
            ..Default::default()
        };
        let is_queued = it
            .metadata
            .write_back
            .queue_set_attr(&CALLER, &it.file, &request)
            .await;
        assert_eq!(is_queued, uid == owner);
    }
}

#[tokio::test]
async fn a_refused_create_is_rolled_back_and_reported_by_its_directory() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    *it.om.refusal.lock() = Some(Status::FileAlreadyExists);
    let ino = create(&it).await.unwrap();
    it.base.queue.drain().await.unwrap();
    assert_eq!(cached(&it, b"new"), CachedName::Unknown);
    assert_eq!(it.base.losses.count(), 1);
    assert!(
        it.dir
            .report_failure(&0.into())
            .unwrap_err()
            .is(Errno::EEXIST)
    );
    until(|| it.kernel.invalidated.lock().contains(&Stale::Inode(ino))).await;
}

#[tokio::test]
async fn a_refused_link_cancels_the_removal_of_the_old_name() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    *it.om.refusal.lock() = Some(Status::FileAlreadyExists);
    let link = LinkRequest {
        source: Some(it.file.reference()),
        dir: Some(BUCKET),
        name: "link".into(),
        known_dir: None,
    };
    it.metadata
        .write_back
        .queue_link(&CALLER, &it.file, &it.dir, &link)
        .unwrap();
    assert!(unlink_file(&it).await);
    it.base.queue.drain().await.unwrap();
    assert!(it.om.changes.lock().is_empty());
    assert_eq!(it.base.losses.count(), 2);
}

#[tokio::test]
async fn a_new_session_has_neither_the_leases_nor_the_delegation() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    let old = it.base.sessions.current();
    old.close().await;
    assert_ne!(it.base.sessions.ensure_open().await.unwrap().id(), old.id());
    assert!(!it.file.is_leased() && !it.base.queue.is_delegated(BUCKET.bucket_id));
}

#[tokio::test]
async fn the_queue_of_an_evicted_session_is_sent_with_conditions_in_the_next() {
    let it = Fixture::new().await;
    it.delegate_bucket();
    create(&it).await.unwrap();
    assert!(unlink_file(&it).await);
    it.base.sessions.close().await;
    it.base.queue.drain().await.unwrap();
    let late = it.om.late_parts.lock();
    assert!(matches!(late[0].change, Some(Change::Create(_))));
    assert_eq!(late[1].precondition.unwrap().content_token, 0);
    assert_eq!((late.len(), it.base.losses.count()), (2, 0));
}
