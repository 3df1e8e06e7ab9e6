//! The times and the file handles of the directories in object stores.

use ozone_model::prefixes::{directory_id, number_of};
use ozone_om::state::{namespace, snapshots};
use ozone_om::store::rows::Rows;
use ozone_om::{ops, tables};
use ozone_om_schema::{LocationKey, PrefixKey};
use ozone_proto::fsck::ListExtents;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::fixture::snapshot;
use crate::object_store::object_store;
use crate::objects::{delete, put};
use crate::snapshots::ageing::defragment_all;
use crate::support::Om;

pub(crate) fn mtime(om: &Om, root: DirRef, prefix: &[u8]) -> u64 {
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
pub(crate) fn locate(rows: &impl Rows, object_id: u64) -> Option<Vec<u8>> {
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

pub(crate) fn number(root: DirRef, prefix: &[u8]) -> u64 {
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

/// Returns the faults that fsck finds in the index, with the smallest pages.
pub(crate) fn faults(om: &Om) -> Vec<String> {
    let (store, mut cursor, mut found) = (om.state.store().unwrap(), None, Vec::new());
    loop {
        let request = ListExtents {
            path: "/".into(),
            cursor,
            limit: 1,
            skip_faults: false,
        };
        let (page, faults) =
            ops::admin::fsck::extents::list(request, &*store, &om.state.checkpoints).unwrap();
        found.extend(faults);
        cursor = page.next;
        if cursor.is_none() {
            found.sort();
            return found;
        }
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
        assert_eq!(faults(&om), [""; 0]);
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

#[test]
fn fsck_names_missing_wrong_and_leftover_rows() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    for key in ["a/1", "a/b/1", "c/1", "d/", "e/1"] {
        assert_eq!(put(&mut om, key), Status::Ok);
    }
    let store = om.state.store().unwrap();
    let (mut changes, id) = (store.overlay(), directory_id(root.bucket_id, b"a/"));
    tables::PREFIX.delete(
        &mut changes,
        &PrefixKey::new(number_of(id), id, root.bucket()),
    );
    let bucket = namespace::flat::bucket_key(&*store, &root).unwrap();
    for key in ["c/1", "d/"] {
        tables::KEY.delete(&mut changes, &bucket.object(key.as_bytes()));
    }
    let file = namespace::child(&*store, &root, b"e/1").unwrap().unwrap();
    tables::LOCATION.delete(
        &mut changes,
        &LocationKey::new(file.row.id(), root.bucket()),
    );
    store.write(changes).unwrap();
    let expected = [
        ".../b/: the rows above this directory do not lead to it",
        "a/1: its directory has no row",
        "c/: the row of this directory names a missing entry",
        "d/: the row has outlasted its directory",
        "e/1: its file handle does not lead to it",
    ];
    assert_eq!(faults(&om), expected.map(|it| format!("/vol/bucket/{it}")));
}
