//! The names below a renamed or deleted directory, for a reader that comes after many further changes.

use std::collections::{BTreeMap, BTreeSet};

use ozone_kv::Keys;
use ozone_model::events::{self, Dialect, EventName};
use ozone_om::{access, tables};
use ozone_proto::journal::{
    JournalEntry, JournalPosition, ReadJournalRequest, ReadJournalResponse,
};
use ozone_proto::namespace::{DirRef, InodeKind, PurgeRequest, RenameRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{DeleteKeyRequest, KeyArgs, Status};
use ozone_tables::ChildKey;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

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

#[test]
fn a_reader_has_a_gap_once_the_names_of_a_deleted_tree_have_expired() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    objects::put(&mut om, "old/file");
    assert_eq!(remove_tree(&mut om, "old"), Status::Ok);
    let deleted = journal(&om).pop().unwrap().position;
    om.purge();
    let (entries, has_gap) = tree(&om, deleted, "", 0);
    assert_eq!(
        (paths(&entries), has_gap),
        (vec!["old/file".to_owned()], false)
    );

    om.call(Body::Purge(PurgeRequest {
        purged_names: om.keys(tables::PURGED_NAME),
        ..Default::default()
    }));
    assert!(
        !tables::PURGED_NAME
            .any(&om.state.store().unwrap(), &Keys::all())
            .unwrap()
    );
    assert_eq!(tree(&om, deleted, "", 0), (Vec::new(), true));
    let unknown = JournalPosition {
        index: 1,
        ordinal: 9,
    };
    assert_eq!(tree(&om, Some(unknown), "", 0), (Vec::new(), true));
}
