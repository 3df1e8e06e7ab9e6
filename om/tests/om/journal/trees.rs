//! The names below a renamed or deleted directory, for a reader that comes after many further changes.

use std::collections::BTreeMap;

use ozone_model::events::{self, Dialect, EventName};
use ozone_om::{access, tables};
use ozone_om_schema::ChildKey;
use ozone_proto::journal::{
    JournalEntry, JournalPosition, ReadJournalRequest, ReadJournalResponse,
};
use ozone_proto::namespace::{DirRef, InodeKind};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{DeleteBucketRequest, DeleteKeyRequest, KeyArgs, Status};
use ozone_proto::settings::Journal;

use super::bounds::{SMALLEST, trim};
use crate::objects::{self, args};
use crate::support::{Om, rename};

fn read(om: &Om, request: ReadJournalRequest) -> ReadJournalResponse {
    let request = ReadJournalRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        is_prefix: true,
        ..request
    };
    access::journal::read(&om.state.store().unwrap().view(), None, &request).unwrap()
}

/// Returns the entries of a tree, and whether it has a gap.
pub(crate) fn tree(
    om: &Om,
    position: Option<JournalPosition>,
    prefix: &str,
    limit: u32,
) -> (Vec<JournalEntry>, bool) {
    let mut request = ReadJournalRequest {
        tree: position,
        path: prefix.to_owned().into(),
        limit,
        ..Default::default()
    };
    let (mut entries, mut has_gap) = (Vec::new(), false);
    loop {
        let page = read(om, request.clone());
        entries.extend(page.entries);
        has_gap |= page.has_gap;
        if page.is_at_end {
            return (entries, has_gap);
        }
        request.after_key = page.last_key;
    }
}

pub(crate) fn journal(om: &Om) -> Vec<JournalEntry> {
    let page = read(om, ReadJournalRequest::default());
    assert!(page.is_at_end);
    page.entries
}

/// Returns the paths of the bucket, each with its directory if it is one.
pub(crate) fn names(om: &Om, root: DirRef) -> BTreeMap<String, Option<DirRef>> {
    let store = om.state.store().unwrap();
    let (mut found, mut open) = (BTreeMap::new(), vec![(String::new(), root)]);
    while let Some((prefix, dir)) = open.pop() {
        let entries = ChildKey::in_directory(&dir);
        let path = |key: &ChildKey| format!("{prefix}{}", String::from_utf8_lossy(key.name()));
        for key in tables::FILE
            .scan_keys(&store, &entries, usize::MAX)
            .unwrap()
        {
            found.insert(path(&key), None);
        }
        for (key, row) in tables::DIRECTORY
            .scan(&store, &entries, usize::MAX)
            .unwrap()
        {
            found.insert(path(&key), Some(dir.with_parent(row.id())));
            open.push((path(&key) + "/", dir.with_parent(row.id())));
        }
    }
    found
}

pub(crate) fn remove_tree(om: &mut Om, key: &str) -> Status {
    let request = DeleteKeyRequest {
        key_args: KeyArgs {
            recursive: Some(true),
            ..args(key)
        },
        holders: None,
        as_object: None,
    };
    om.call(Body::DeleteKeyRequest(request)).status()
}

#[test]
fn a_tree_has_the_content_of_its_files_and_only_the_keys_of_the_prefix() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    om.create(root, "job", InodeKind::Directory);
    for key in ["job/x/1", "job/x/22", "job/y/3"] {
        objects::put(&mut om, key);
    }
    om.call(Body::Rename(rename(root, "job", root, "out")));
    let renamed = journal(&om).pop().unwrap().position;
    objects::delete(&mut om, "out/x/1");
    remove_tree(&mut om, "out");
    (0..3).for_each(|_| om.purge());
    let (entries, _) = tree(&om, renamed, "out/x/", 0);
    let events = entries
        .iter()
        .flat_map(|it| events::of_entry(it, Dialect::Amazon));
    let created = events.filter(|it| it.name == EventName::Put);
    let created = Vec::from_iter(created.map(|it| (it.key, it.entry.size)));
    assert_eq!(created, [("out/x/1".into(), 7), ("out/x/22".into(), 8)]);
}

/// Deletes and purges a new directory with `count` files. Returns the position of its entry.
fn purged_tree(om: &mut Om, name: &str, count: usize) -> Option<JournalPosition> {
    for number in 0..count {
        objects::put(om, &format!("{name}/{number:0>200}"));
    }
    assert_eq!(remove_tree(om, name), Status::Ok);
    let deleted = super::page(om, None).entries.pop().unwrap().position;
    while !om.keys(tables::DELETED_DIRECTORY).is_empty() {
        om.purge();
    }
    deleted
}

/// Returns the number of names in a tree, and whether it has a gap.
fn count(om: &Om, position: Option<JournalPosition>) -> (usize, bool) {
    let (entries, has_gap) = tree(om, position, "", 0);
    (entries.len(), has_gap)
}

fn remembered(om: &Om) -> usize {
    let names = om.keys(tables::PURGED_NAME).len();
    assert_eq!(om.keys(tables::PURGED_NAME_ORDER).len(), names);
    names
}

#[test]
fn the_oldest_names_give_way_at_the_size_of_the_journal_and_only_their_readers_have_a_gap() {
    let (_dir, mut om) = super::new_om();
    om.bucket();
    super::configure(&mut om, "bucket", SMALLEST);
    let large = purged_tree(&mut om, "large", 200);
    let kept = remembered(&om);
    // Each name is in two keys.
    assert!((100..(64 << 10) / 400).contains(&kept), "{kept}");
    assert_eq!(count(&om, large), (kept, true));
    let small = purged_tree(&mut om, "small", 20);
    assert_eq!(count(&om, small), (20, false));
    assert!(remembered(&om) < kept + 20);
}

#[test]
fn names_go_at_the_age_of_the_journal() {
    let (_dir, mut om) = super::new_om();
    om.bucket();
    let setting = Journal {
        max_age_ms: 20_000,
        ..SMALLEST
    };
    super::configure(&mut om, "bucket", setting);
    purged_tree(&mut om, "old", 1);
    trim(&mut om);
    assert_eq!(remembered(&om), 1);
    // Each command takes a second.
    (0..20).for_each(|_| _ = om.open_session());
    trim(&mut om);
    assert_eq!(remembered(&om), 0);
    assert!(om.keys(tables::BUCKET_JOURNAL_DUE).is_empty());
}

#[test]
fn names_are_due_after_a_day_in_a_journal_that_lasts_longer() {
    let (_dir, mut om) = super::new_om();
    om.bucket();
    purged_tree(&mut om, "old", 1);
    let store = om.state.store().unwrap();
    let due = |hours: u64| ozone_om::state::journal::due(&*store, hours * 3_600_000, 10).unwrap();
    assert!(due(23).is_empty());
    let found = due(25)[0];
    let end_ms = found.oldest_ms.unwrap() + found.max_age.as_millis() as i64;
    assert_eq!(end_ms / 3_600_000, 24);
}

#[test]
fn names_go_when_the_journal_is_turned_off_even_briefly() {
    let (_dir, mut om) = super::new_om();
    om.bucket();
    let deleted = purged_tree(&mut om, "old", 3);
    assert_eq!(count(&om, deleted), (3, false));
    for is_off in [true, false] {
        super::configure(&mut om, "bucket", Journal { is_off, ..SMALLEST });
    }
    trim(&mut om);
    assert_eq!((remembered(&om), count(&om, deleted)), (0, (0, true)));
}

#[test]
fn names_go_with_their_bucket() {
    let (_dir, mut om) = super::new_om();
    om.bucket();
    purged_tree(&mut om, "old", 3);
    assert_eq!(remembered(&om), 3);
    let request = DeleteBucketRequest {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
    };
    assert!(om.call(Body::DeleteBucketRequest(request)).success());
    assert_eq!(remembered(&om), 0);
    assert!(om.keys(tables::BUCKET_JOURNAL_HEAD).is_empty());
}

#[test]
fn a_position_without_an_entry_is_a_gap() {
    let (_dir, mut om) = super::new_om();
    om.bucket();
    let unknown = JournalPosition {
        index: 1,
        ordinal: 9,
    };
    assert_eq!(count(&om, Some(unknown)), (0, true));
}
