//! How the object interface shows changes from a mount.

use std::cell::Cell;

use ozone_om::state::{namespace, reads};
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{ListKeysRequest, Status};

use crate::objects::put;
use crate::support::{CountingRows, Om, ROOT, id};

fn keys_after(om: &Om, start: &str, count: i32) -> Vec<String> {
    list_keys(om, "", start, count).0
}

/// Returns the keys of a page, whether it is truncated, and the number of rows read.
fn list_keys(om: &Om, prefix: &str, start: &str, count: i32) -> (Vec<String>, bool, usize) {
    let request = ListKeysRequest {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
        start_key: Some(start.into()),
        prefix: Some(prefix.into()),
        count: Some(count),
    };
    let store = om.state.store().unwrap();
    let rows = CountingRows {
        rows: &*store,
        rows_read: Cell::new(0),
    };
    let listed = reads::keys::list(&request, &rows).unwrap();
    let is_truncated = listed.is_truncated();
    let keys = listed.key_info.into_iter().map(|k| k.key_name).collect();
    (keys, is_truncated, rows.rows_read.get())
}

#[test]
fn a_prefix_selects_its_keys_after_any_start_key() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    for key in "0 a/w a/x/y a/x.y a/z a-b/x a.b ab/x b".split(' ') {
        assert_eq!(put(&mut om, key), Status::Ok);
    }
    let mut probes = keys_after(&om, "", 100);
    assert_eq!(probes.len(), 13);
    probes.extend(["", "/", "a", "a-", "a//", "a/x", "a/y", "a.b/", "c"].map(String::from));
    for start in &probes {
        for prefix in &probes {
            let mut expected = keys_after(&om, start, 100);
            expected.retain(|key| key.starts_with(prefix.as_str()));
            let (keys, is_truncated, _) = list_keys(&om, prefix, start, 3);
            assert_eq!(is_truncated, expected.len() > 3, "{prefix} after {start}");
            expected.truncate(3);
            assert_eq!(keys, expected, "{prefix} after {start}");
        }
    }
}

#[test]
fn the_cost_of_a_listing_does_not_grow_with_the_keys_outside_its_prefix() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    assert_eq!(put(&mut om, "m/m1"), Status::Ok);
    let [few, many] = [0..10, 10..30].map(|numbers| {
        for number in numbers {
            for stem in ["a", "m/a", "m/z", "z"] {
                assert_eq!(put(&mut om, &format!("{stem}{number}")), Status::Ok);
            }
        }
        ["m/m", "m/missing"].map(|prefix| list_keys(&om, prefix, "", 2))
    });
    assert_eq!(few[0].0, ["m/m1"]);
    assert_eq!(few, many);
}

#[test]
fn a_listing_resumes_after_any_start_key() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (bucket, _) = om.bucket();
    for name in ["0", "a", "a.b", "b"] {
        let created = om.create(bucket, name, InodeKind::Directory);
        let inside = DirRef {
            parent_id: id(&created),
            ..bucket
        };
        om.create(inside, "x", InodeKind::File);
    }
    let all = ["0/", "0/x", "a/", "a/x", "a.b/", "a.b/x", "b/", "b/x"];
    assert_eq!(keys_after(&om, "", 100), all);
    // `a/` sorts after `a`.
    assert_eq!(keys_after(&om, "a", 100), all[2..]);
    assert_eq!(keys_after(&om, "a/", 100), all[3..]);
    assert_eq!(keys_after(&om, "a/a", 100), all[3..]);
    assert_eq!(keys_after(&om, "a/x", 100), all[4..]);
    // Paging neither omits nor repeats keys.
    for count in 1..4 {
        let (mut listed, mut start) = (Vec::new(), String::new());
        loop {
            let page = keys_after(&om, &start, count);
            let Some(last) = page.last() else { break };
            start.clone_from(last);
            listed.extend(page);
        }
        assert_eq!(listed, all, "pages of {count}");
    }
}

#[test]
fn setting_the_uid_also_sets_the_owner_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (bucket, _) = om.bucket();
    let file = om.create(bucket, "file", InodeKind::File);
    let volume = {
        let store = om.state.store().unwrap();
        let row = namespace::child(&*store, &ROOT, b"vol").unwrap().unwrap();
        namespace::inode(&ROOT, b"vol", row.row)
    };
    let location = {
        let store = om.state.store().unwrap();
        let dir = namespace::inside_volume(id(&volume));
        let row = namespace::child(&*store, &dir, b"bucket").unwrap().unwrap();
        namespace::inode(&dir, b"bucket", row.row)
    };
    let owner_of = |om: &Om, inode: &Inode| {
        let store = om.state.store().unwrap();
        let row = namespace::find(&*store, inode.r#ref.as_ref().unwrap()).unwrap();
        assert_eq!(row.row.uid, 1000);
        match row.slot {
            namespace::Slot::Volume(name) => namespace::volume(&*store, &name).unwrap().owner,
            namespace::Slot::Bucket { volume, bucket } => {
                namespace::bucket(&*store, &volume, &bucket).unwrap().owner
            }
            _ => row.row.owner,
        }
    };
    for inode in [volume, location, file] {
        for (name, expected) in [("bilbo", "bilbo"), ("", "1000")] {
            let request = SetAttrRequest {
                r#ref: inode.r#ref.clone(),
                uid: Some(1000),
                owner_name: name.into(),
                ..Default::default()
            };
            assert_eq!(om.call(Body::SetAttr(request)).status(), Status::Ok);
            // A request without a uid does not change the owner name.
            let request = SetAttrRequest {
                r#ref: inode.r#ref.clone(),
                gid: Some(7),
                ..Default::default()
            };
            assert_eq!(om.call(Body::SetAttr(request)).status(), Status::Ok);
            assert_eq!(owner_of(&om, &inode), expected);
        }
    }
}
