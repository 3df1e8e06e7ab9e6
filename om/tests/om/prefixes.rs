//! The times and the file handles of the directories in object stores.

use std::collections::{BTreeMap, BTreeSet};

use ozone_model::prefixes::{ancestors, directory_id, number_of, split};
use ozone_om::state::{namespace, snapshots};
use ozone_om::store::rows::Rows;
use ozone_om::{ops, tables};
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::fixture::snapshot;
use crate::object_store::object_store;
use crate::objects::{delete, put};
use crate::snapshots::ageing::defragment_all;
use crate::support::Om;

fn mtime(om: &Om, root: DirRef, prefix: &[u8]) -> u64 {
    let location = InodeRef {
        dir: Some(root),
        name: prefix.to_vec().into(),
        object_id: directory_id(root.bucket_id, prefix),
    };
    namespace::find(&*om.state.store().unwrap(), &location)
        .unwrap()
        .row
        .mtime_ns
}

/// Returns the key or the prefix that a file handle finds.
fn locate(rows: &impl Rows, object_id: u64) -> Option<Vec<u8>> {
    let request = LocateRequest {
        object_id,
        accepts_keys: true,
        in_snapshot: None,
    };
    match ops::read(&Body::Locate(request), rows) {
        Ok(Reply::Locate(found)) => Some(found.r#ref?.name.to_vec()),
        other => {
            assert_eq!(other.unwrap_err().status(), Status::Stale);
            None
        }
    }
}

fn number(root: DirRef, prefix: &[u8]) -> u64 {
    number_of(directory_id(root.bucket_id, prefix))
}

fn backfill(om: &mut Om, root: DirRef) {
    let request = SettleCompactionRequest {
        unindexed: Some(root),
        ..Default::default()
    };
    assert_eq!(
        om.call(Body::SettleCompaction(request)).status(),
        Status::Ok
    );
}

/// Returns the entries of each directory but the root.
fn tree(keys: &BTreeSet<&'static str>) -> BTreeMap<&'static [u8], BTreeSet<&'static [u8]>> {
    let mut tree = BTreeMap::<_, BTreeSet<_>>::new();
    for key in keys.iter().copied().map(str::as_bytes) {
        for (prefix, _) in ancestors(0, key).skip(1) {
            tree.entry(prefix).or_default();
            tree.entry(split(prefix).0).or_default().insert(prefix);
        }
        tree.entry(split(key).0).or_default().insert(key);
    }
    tree.retain(|prefix, _| !prefix.is_empty());
    tree
}

#[test]
fn a_directory_gets_a_new_time_exactly_with_its_entries_and_has_a_row_while_it_exists() {
    const KEYS: [&str; 9] = [
        "a/", "a/1", "a/z", "a/b/", "a/b/1", "a/b/2", "a/b/c/1", "d/e/1", "1",
    ];
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, mut keys) = (object_store(&mut om), BTreeSet::new());
    for step in 0..1500 {
        // The hash serves as a random number.
        let (key, old) = (
            KEYS[directory_id(step, b"/") as usize % KEYS.len()],
            tree(&keys),
        );
        let times = BTreeMap::from_iter(old.keys().map(|it| (*it, mtime(&om, root, it))));
        if keys.remove(key) {
            assert_eq!(delete(&mut om, key), Status::Ok);
        } else {
            keys.insert(key);
            assert_eq!(put(&mut om, key), Status::Ok);
        }
        let (new, now) = (tree(&keys), om.log.len() as u64 * 1_000_000_000);
        for (prefix, entries) in &new {
            let expected = if old.get(prefix) == Some(entries) {
                times[prefix]
            } else {
                now
            };
            assert_eq!(mtime(&om, root, prefix), expected, "{key} in {keys:?}");
            assert_eq!(
                locate(&*om.state.store().unwrap(), number(root, prefix)).unwrap(),
                *prefix
            );
        }
        assert_eq!(
            om.rows(tables::LOCATION),
            1 + keys.len() + new.len(),
            "{key} in {keys:?}"
        );
    }
}

#[test]
fn keys_of_the_previous_layout_get_times_at_once_and_handles_from_the_backfill() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.layout = Some(17);
    let root = object_store(&mut om);
    let many = (0..600).map(|n| format!("many/{n}"));
    for key in many.chain(["a/", "a/b/", "z/y/last"].map(String::from)) {
        assert_eq!(put(&mut om, &key), Status::Ok);
    }
    backfill(&mut om, root);
    assert_eq!(om.rows(tables::LOCATION), 1);

    om.layout = None;
    let (outer, inner) = (mtime(&om, root, b"a/"), mtime(&om, root, b"a/b/"));
    assert_eq!(put(&mut om, "a/b/new"), Status::Ok);
    assert!(mtime(&om, root, b"a/") == outer && mtime(&om, root, b"a/b/") > inner);
    let store = om.state.store().unwrap();
    let file = namespace::child(&*store, &root, b"z/y/last")
        .unwrap()
        .unwrap()
        .row
        .object_id;
    let shown = mtime(&om, root, b"z/y/");
    for is_done in [false, true] {
        backfill(&mut om, root);
        assert_eq!(
            namespace::bucket(&*store, "vol", "bucket")
                .unwrap()
                .is_indexed,
            is_done
        );
        assert_eq!(
            [file, number(root, b"z/y/")].map(|id| locate(&*store, id).is_some()),
            [is_done; 2]
        );
    }
    assert_eq!(mtime(&om, root, b"z/y/"), shown);
    let of_old_mount = LocateRequest {
        object_id: file,
        ..Default::default()
    };
    assert!(ops::read(&Body::Locate(of_old_mount), &*store).is_err());
}

#[test]
fn a_defragmented_snapshot_keeps_its_directories() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    assert_eq!(put(&mut om, "a/b/c"), Status::Ok);
    assert_eq!(om.call(snapshot("first")).status(), Status::Ok);
    assert_eq!(delete(&mut om, "a/b/c"), Status::Ok);
    defragment_all(&om);
    let store = om.state.store().unwrap();
    let row = snapshots::find(&*store, "vol", "bucket", "first").unwrap();
    let past = om.state.checkpoints.open(&row, &*store).unwrap();
    assert_eq!(locate(&past, number(root, b"a/b/")).unwrap(), b"a/b/");
    assert_eq!(locate(&*store, number(root, b"a/b/")), None);
}
