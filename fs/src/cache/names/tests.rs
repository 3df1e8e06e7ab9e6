use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::ManualClock;

use super::*;

fn leases() -> (Arc<ManualClock>, Leases) {
    let clock = Arc::new(ManualClock::new(0));
    let leases = Leases::new(clock.clone());
    leases.renewed(Duration::from_secs(3600));
    (clock, leases)
}

#[test]
fn a_new_directory_is_cached_as_complete() {
    let (_, leases) = leases();
    let mut names = NameCache::default();
    assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
    names.init_empty(leases.request_epoch());
    assert_eq!(names.find(b"a", &leases), CachedName::Absent);
    assert!(names.insert(b"a", 7, leases.request_epoch()));
    assert_eq!(names.find(b"a", &leases), CachedName::Inode(7));
    names.remove(b"a", names.pages(), leases.next_epoch());
    assert_eq!(names.find(b"a", &leases), CachedName::Absent);
}

#[test]
fn an_invalidation_evicts_the_name_and_ends_completeness() {
    let (_, leases) = leases();
    let mut names = NameCache::default();
    names.init_empty(leases.request_epoch());
    names.insert(b"a", 7, leases.request_epoch());
    names.insert(b"b", 8, leases.request_epoch());
    names.invalidate(b"a", leases.next_epoch());
    assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
    assert_eq!(names.find(b"c", &leases), CachedName::Unknown);
    assert_eq!(names.find(b"b", &leases), CachedName::Inode(8));
}

#[test]
fn a_reply_older_than_an_invalidation_is_not_cached() {
    let (_, leases) = leases();
    let mut names = NameCache::default();
    names.init_empty(leases.request_epoch());
    let issued = leases.request_epoch();
    names.invalidate(b"a", leases.next_epoch());
    assert!(!names.insert(b"a", 7, issued));
    assert!(!names.insert_negative(b"b", issued));
    assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
}

#[test]
fn an_uncacheable_reply_evicts_the_negative_entry() {
    let (_, leases) = leases();
    let mut names = NameCache::default();
    assert!(names.insert_negative(b"a", leases.request_epoch()));
    let issued = leases.request_epoch();
    names.invalidate(b"b", leases.next_epoch());
    assert!(!names.insert(b"a", 7, issued));
    assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
}

#[test]
fn a_late_reply_does_not_hide_a_name_that_this_mount_added() {
    let (_, leases) = leases();
    let mut names = NameCache::default();
    let issued = leases.request_epoch();
    names.added(leases.next_epoch());
    assert!(names.insert(b"a", 7, issued) && !names.insert_negative(b"a", issued));
    assert_eq!(names.find(b"a", &leases), CachedName::Inode(7));
}

#[test]
fn a_late_reply_to_an_unlink_does_not_hide_a_name_from_a_newer_listing() {
    let (_, leases) = leases();
    let mut names = NameCache::default();
    let before_unlink = names.pages();
    let page = std::iter::once((&b"a"[..], 8));
    assert!(names.insert_page(b"", page, false, leases.request_epoch()));
    names.remove(b"a", before_unlink, leases.next_epoch());
    assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
}

#[test]
fn lease_expiry_or_reset_invalidates_all_names() {
    let (clock, leases) = leases();
    let mut names = NameCache::default();
    names.init_empty(leases.request_epoch());
    names.insert(b"a", 7, leases.request_epoch());
    let issued = leases.request_epoch();
    leases.invalidate_all();
    assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
    assert!(names.insert(b"b", 8, leases.request_epoch()));
    assert_eq!(names.find(b"b", &leases), CachedName::Inode(8));
    assert!(!names.insert(b"a", 7, issued));
    clock.advance(Duration::from_secs(3600));
    assert_eq!(names.find(b"b", &leases), CachedName::Unknown);
}

#[test]
fn consecutive_pages_complete_a_directory() {
    let (_, leases) = leases();
    let (mut names, issued) = (NameCache::default(), leases.request_epoch());
    let page = |name: &'static str| std::iter::once((name.as_bytes(), 7));
    assert!(names.insert_page(b"d", page("f"), false, issued));
    assert_eq!(names.find(b"e", &leases), CachedName::Unknown);
    assert!(names.insert_page(b"", page("d"), true, issued));
    assert_eq!(names.find(b"a", &leases), CachedName::Absent);
    assert!(names.list(b"", 9, &leases).is_none());
    assert!(names.insert_page(b"d", page("f"), false, issued));
    let first = vec![(Bytes::from("d"), 7)];
    assert_eq!(names.list(b"", 1, &leases), Some((first, true)));
    names.set_queued(&Bytes::from("d"), 0, leases.next_epoch());
    assert!(!names.insert_page(b"", page("d"), true, issued));
    names.set_queued(&Bytes::from("f"), 0, leases.next_epoch());
    assert!(names.is_empty_directory(&leases));
}

#[test]
fn a_name_counts_as_queued_until_its_last_change_is_answered() {
    let (_, leases) = leases();
    let (mut names, name) = (NameCache::default(), Bytes::from("a"));
    names.mark_queued(&name);
    names.set_queued(&name, 0, leases.next_epoch());
    names.invalidate_all(leases.next_epoch());
    names.complete_queued(&name);
    assert!(names.is_queued(&name));
    names.complete_queued(&name);
    assert!(!names.is_queued(&name));
}
