//! The names below a renamed or deleted directory, for a reader that comes after many further changes.

use std::collections::{BTreeMap, BTreeSet};

use ozone_model::events::{self, Dialect, EventName};
use ozone_om::{access, tables};
use ozone_proto::journal::{
    JournalEntry, JournalPosition, ReadJournalRequest, ReadJournalResponse,
};
use ozone_proto::namespace::{DirRef, InodeKind, PurgeRequest, RenameRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{DeleteBucketRequest, DeleteKeyRequest, KeyArgs, Status};
use ozone_proto::settings::Journal;
use ozone_tables::ChildKey;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::bounds::{SMALLEST, trim};
use crate::objects::{self, args};
use crate::support::{Om, rename, unlink};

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
fn tree(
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

fn journal(om: &Om) -> Vec<JournalEntry> {
    let page = read(om, ReadJournalRequest::default());
    assert!(page.is_at_end);
    page.entries
}

fn paths(entries: &[JournalEntry]) -> Vec<String> {
    let path = |it: &JournalEntry| String::from_utf8(it.path.to_vec()).unwrap();
    entries.iter().map(path).collect()
}

/// Returns the paths of the bucket, each with its directory if it is one.
fn names(om: &Om, root: DirRef) -> BTreeMap<String, Option<DirRef>> {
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

fn remove_tree(om: &mut Om, key: &str) -> Status {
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

/// Tries one change. Many are refused.
fn change(om: &mut Om, root: DirRef, rng: &mut StdRng) {
    let found = names(om, root);
    let mut dirs = vec![(String::new(), root)];
    dirs.extend(
        found
            .iter()
            .filter_map(|(path, dir)| Some((format!("{path}/"), (*dir)?))),
    );
    let mut pick = || {
        (
            dirs.choose(rng).unwrap(),
            *["a", "a.b", "b"].choose(rng).unwrap(),
        )
    };
    let (((prefix, dir), name), ((_, other), other_name)) = (pick(), pick());
    let path = format!("{prefix}{name}");
    match rng.random_range(0..20) {
        0..5 => _ = objects::put(om, &path),
        5..7 => _ = objects::put(om, &format!("{path}/a/b")),
        7..9 => _ = objects::put(om, &format!("{path}/")),
        9 => _ = objects::delete(om, &path),
        10 => drop(om.call(unlink(*dir, name, rng.random(), None))),
        11 => _ = remove_tree(om, &path),
        12..14 => drop(om.call(Body::Purge(PurgeRequest {
            deleted_dirs: om.keys(tables::DELETED_DIRECTORY),
            limit: 2,
            ..Default::default()
        }))),
        choice => drop(om.call(Body::Rename(RenameRequest {
            exchange: choice < 16,
            ..rename(*dir, name, *other, other_name)
        }))),
    }
}

#[test]
fn a_late_reader_gets_exactly_the_names_that_each_tree_had_and_its_copy_ends_up_equal() {
    let mut trees = 0;
    for seed in 0..10 {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        let (root, _) = om.bucket();
        let mut rng = StdRng::seed_from_u64(seed);
        let mut before = BTreeMap::new();
        for _ in 0..250 {
            before.insert(om.log.len() as u64 + 1, names(&om, root));
            change(&mut om, root, &mut rng);
        }
        let mut copy = BTreeSet::new();
        for entry in journal(&om) {
            let (below, has_gap) = tree(&om, entry.position, "", 2);
            assert!(!has_gap);
            if events::has_tree(&entry) {
                let prefix = format!("{}/", String::from_utf8_lossy(&entry.path));
                let had = before[&entry.position.unwrap().index].keys().cloned();
                let mut listed = paths(&below);
                listed.sort();
                let had = Vec::from_iter(had.filter(|it| it.starts_with(&prefix)));
                assert_eq!(listed, had, "seed {seed}: {entry:?}");
                trees += 1;
            }
            let all = below.iter().chain([&entry]);
            for event in all.flat_map(|it| events::of_entry(it, Dialect::Minio)) {
                match event.name {
                    EventName::Delete => copy.remove(&event.key),
                    _ => copy.insert(event.key),
                };
            }
        }
        copy.retain(|key| !key.ends_with('/'));
        let files = names(&om, root)
            .into_iter()
            .filter(|(_, dir)| dir.is_none());
        assert_eq!(copy, files.map(|(path, _)| path).collect(), "seed {seed}");
    }
    assert!(trees > 100, "{trees}");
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
