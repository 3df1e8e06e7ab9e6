//! The return of leases, beside replies in flight and the kernel's caches.

use std::sync::Arc;

use bytes::Bytes;
use ozone_common::clock::Clock;

use super::caches::{is_fenced, revoker};
use super::{BUCKET, FILE_ID, Fixture, LEASE, file};
use crate::coherence::returns::Returns;
use crate::kernel::Stale;
use crate::wire::{Change, Inode, ReadDirResponse, RenewLeasesResponse};

fn returns(mount: &Fixture) -> Returns {
    let clock: Arc<dyn Clock> = mount.clock.clone();
    let (base, fences) = (&mount.base, &mount.metadata.fences);
    Returns::new(&base.leases, &base.inodes, &revoker(mount), fences, &clock)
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
    for seq in 1..=2 {
        returns.collect(&reply(seq)).await;
    }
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
    for seq in 1..=2 {
        returns.collect(&reply(seq)).await;
    }
    inodes.insert(file(), inodes.request_epoch()).unwrap();
    outlast_kernel(&mount);
    assert!(returns.take_due().is_empty());
}

#[tokio::test]
async fn a_wanted_lease_is_returned_after_it_has_expired_in_the_kernel() {
    let mount = Fixture::new().await;
    let mut returns = returns(&mount);
    mount.file.add_handle(false);
    returns
        .collect(&RenewLeasesResponse {
            wanted_back: vec![BUCKET.parent_id, FILE_ID],
            ..reply(1)
        })
        .await;
    assert!(!mount.file.is_leased() && returns.take_due().is_empty());
    outlast_kernel(&mount);
    let returned = returns.take_due().remove(0);
    assert_eq!(
        [returned.files, returned.directories, returned.open_files],
        [vec![], vec![BUCKET.parent_id], vec![FILE_ID]]
    );
}

/// Handles `rounds` of notices of a new name in the directory.
async fn change_directory(returns: &mut Returns, rounds: usize) {
    let changed = RenewLeasesResponse {
        invalidations: vec![Change {
            object_id: BUCKET.parent_id,
            name: Bytes::from_static(b"new"),
            ..Default::default()
        }],
        ..reply(1)
    };
    for _ in 0..rounds {
        returns.collect(&changed).await;
    }
}

#[tokio::test]
async fn a_directory_is_returned_with_its_files_only_if_it_changes_while_unused() {
    let mount = Fixture::new().await;
    let mut returns = returns(&mount);
    change_directory(&mut returns, 5).await;
    assert!(returns.is_empty(), "the kernel may use unknown names");
    outlast_kernel(&mount);
    for _ in 0..5 {
        mount.dir.names().lock().find(b"other", &mount.base.leases);
        change_directory(&mut returns, 1).await;
    }
    assert!(returns.is_empty(), "a program uses it");
    change_directory(&mut returns, 2).await;
    let returned = returns.take_due().remove(0);
    assert_eq!(
        [returned.files, returned.directories],
        [[FILE_ID], [BUCKET.parent_id]]
    );
}

/// Returns a mount whose kernel has the only name of a listed directory.
async fn after_listing() -> Fixture {
    let mount = Fixture::new().await;
    outlast_kernel(&mount);
    let (page, issued) = ([(&b"file"[..], FILE_ID)], mount.base.inodes.request_epoch());
    assert!(
        mount
            .dir
            .names()
            .lock()
            .insert_page(b"", page.into_iter(), false, issued)
    );
    mount
        .metadata
        .entries
        .cached_lookup(&mount.dir, b"file")
        .unwrap();
    mount
}

#[tokio::test]
async fn a_path_through_a_directory_that_was_returned_early_invalidates_only_changed_names() {
    let mount = after_listing().await;
    let mut returns = returns(&mount);
    change_directory(&mut returns, 3).await;
    assert_eq!(returns.take_due()[0].files, [FILE_ID]);
    assert!(mount.kernel.attributes.lock().contains(&FILE_ID));
    let pass = async |entries: Vec<Inode>, leased| {
        assert!(is_fenced(&mount), "no notice reports a change");
        let listing = ReadDirResponse {
            entries,
            leased,
            ..Default::default()
        };
        let fences = &mount.metadata.fences;
        fences.pass(&mount.dir, async { Some(listing) }).await;
        std::mem::take(&mut *mount.kernel.invalidated.lock())
    };
    let (dir, name) = (mount.dir.id, Bytes::from_static(b"file"));
    assert_eq!(pass(vec![file()], false).await, []);
    assert_eq!(pass(vec![], false).await, [Stale::Name { dir, name }]);
    assert_eq!(pass(vec![], true).await, []);
    assert!(!is_fenced(&mount));
}

#[tokio::test]
async fn a_directory_with_a_valid_negative_entry_is_not_returned_early() {
    let mount = after_listing().await;
    let mut returns = returns(&mount);
    mount
        .metadata
        .entries
        .cached_lookup(&mount.dir, b"done")
        .unwrap();
    change_directory(&mut returns, 5).await;
    assert!(returns.is_empty());
}

#[tokio::test]
async fn a_file_that_the_kernel_keeps_beyond_the_cache_loses_its_lease() {
    let mount = Fixture::new().await;
    let mut returns = returns(&mount);
    assert!(mount.base.inodes.evict_oldest(0).contains(&FILE_ID));
    returns.collect(&reply(1)).await;
    assert!(!mount.file.is_leased());
    outlast_kernel(&mount);
    assert_eq!(returns.take_due()[0].files, [FILE_ID]);
}
