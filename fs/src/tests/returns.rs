//! The return of leases, beside replies in flight and the kernel's caches.

use std::sync::Arc;

use bytes::Bytes;
use ozone_common::clock::Clock;

use super::{BUCKET, FILE_ID, Fixture, LEASE, file};
use crate::coherence::returns::Returns;
use crate::wire::{Change, RenewLeasesResponse};

fn returns(mount: &Fixture) -> Returns {
    let clock: Arc<dyn Clock> = mount.clock.clone();
    Returns::new(&mount.base.leases, &mount.base.inodes, &clock)
}

fn reply(seq: u64) -> RenewLeasesResponse {
    RenewLeasesResponse {
        seq,
        lease_ms: LEASE.as_millis() as u64,
        ..Default::default()
    }
}

/// Lets all that the kernel has received expire.
fn outlast_kernel(mount: &Fixture) {
    mount.clock.advance(2 * LEASE);
    mount.base.leases.renewed(mount.clock.monotonic() + LEASE);
}

#[tokio::test]
async fn a_reply_from_before_the_return_of_an_evicted_inode_brings_no_lease() {
    let mount = Fixture::new().await;
    let (mut returns, inodes) = (returns(&mount), &mount.base.inodes);
    let issued = inodes.request_epoch();
    inodes.forget(FILE_ID, 1);
    (1..=2).for_each(|seq| returns.collect(&reply(seq)));
    outlast_kernel(&mount);
    let returned = returns.take_due();
    assert_eq!(
        (returned[0].number, &returned[0].files[..]),
        (2, &[FILE_ID][..])
    );
    assert!(!inodes.insert(file(), issued).unwrap().is_leased());
    assert!(
        inodes
            .insert(file(), inodes.request_epoch())
            .unwrap()
            .is_leased()
    );
}

#[tokio::test]
async fn an_inode_that_is_cached_again_keeps_its_lease() {
    let mount = Fixture::new().await;
    let (mut returns, inodes) = (returns(&mount), &mount.base.inodes);
    inodes.forget(FILE_ID, 1);
    (1..=2).for_each(|seq| returns.collect(&reply(seq)));
    inodes.insert(file(), inodes.request_epoch()).unwrap();
    outlast_kernel(&mount);
    assert!(returns.take_due().is_empty());
}

#[tokio::test]
async fn a_wanted_lease_is_returned_after_it_has_expired_in_the_kernel() {
    let mount = Fixture::new().await;
    let mut returns = returns(&mount);
    mount.file.add_handle(false);
    returns.collect(&RenewLeasesResponse {
        wanted_back: vec![BUCKET.parent_id, FILE_ID],
        ..reply(1)
    });
    assert!(!mount.file.is_leased() && returns.take_due().is_empty());
    outlast_kernel(&mount);
    let returned = returns.take_due().remove(0);
    assert_eq!(
        [returned.files, returned.directories, returned.open_files],
        [vec![], vec![BUCKET.parent_id], vec![FILE_ID]]
    );
}

#[tokio::test]
async fn a_directory_is_returned_with_its_files_only_if_it_changes_while_unused() {
    let mount = Fixture::new().await;
    let mut returns = returns(&mount);
    let changed = RenewLeasesResponse {
        invalidations: vec![Change {
            object_id: BUCKET.parent_id,
            name: Bytes::from_static(b"new"),
            ..Default::default()
        }],
        ..reply(1)
    };
    (0..5).for_each(|_| returns.collect(&changed));
    assert!(returns.is_empty(), "the kernel may use its names");
    outlast_kernel(&mount);
    for _ in 0..5 {
        mount.dir.names().lock().find(b"other", &mount.base.leases);
        returns.collect(&changed);
    }
    assert!(returns.is_empty(), "a program uses it");
    (0..2).for_each(|_| returns.collect(&changed));
    let returned = returns.take_due().remove(0);
    assert_eq!(
        [returned.files, returned.directories],
        [[FILE_ID], [BUCKET.parent_id]]
    );
}
