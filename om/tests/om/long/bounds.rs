//! The long tests of [`crate::bounds`].

use ozone_om::state::limits::MAX_DEPTH;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;

use crate::bounds::{answered, answered_parts, read};
use crate::objects::{list, put};
use crate::support::Om;

fn mkdir(dir: DirRef, object_id: u64) -> BatchPart {
    let create = CreateRequest {
        dir: Some(dir),
        name: object_id.to_string().into(),
        kind: InodeKind::Directory.into(),
        exclusive: true,
        object_id,
        ..Default::default()
    };
    BatchPart {
        change: Some(batch_part::Change::Create(create)),
        ..Default::default()
    }
}

/// Creates a chain of directories below `dir`, and returns the last.
fn chain(om: &mut Om, session: u64, mut dir: DirRef, depth: usize) -> DirRef {
    let first = om.reserve(session, 5000);
    let chain = (first..).take(depth).map(|id| {
        let part = mkdir(dir, id);
        dir.parent_id = id;
        part
    });
    for parts in chain.collect::<Vec<_>>().chunks(20) {
        let outcomes = om.batch(session, parts.to_vec());
        assert!(outcomes.iter().all(|outcome| outcome.inode.is_some()));
    }
    dir
}

#[test]
fn a_batch_of_creates_in_a_directory_that_is_too_deep_ends_early() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let deepest = chain(&mut om, session, root, MAX_DEPTH + 1);
    let refused = mkdir(deepest, om.reserve(session, 1)).change.unwrap();
    assert_eq!(answered_parts(&mut om, session, refused), 25);
}

#[test]
fn a_batch_of_creates_in_many_deep_directories_ends_early() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let deep = chain(&mut om, session, root, MAX_DEPTH - 10);
    let first = om.reserve(session, 2000);
    let ids = first..first + 1000;
    let siblings = ids.clone().map(|id| mkdir(deep, id)).collect();
    assert_eq!(om.batch(session, siblings).len(), 1000);
    let children = ids.map(|parent_id| mkdir(DirRef { parent_id, ..deep }, parent_id + 1000));
    let outcomes = answered(&mut om, session, children.collect());
    assert!(outcomes.iter().all(|outcome| outcome.inode.is_some()));
    assert!(outcomes.len() < 1000);
}

#[test]
fn deep_trees_are_listed_without_recursion() {
    const DEPTH: usize = 3000;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    let deep = format!("{}key", "d/".repeat(DEPTH));
    assert_eq!(put(&mut om, &deep), Status::Ok);
    assert_eq!(put(&mut om, "d/d/e/beside"), Status::Ok);
    assert_eq!(put(&mut om, "last"), Status::Ok);
    let far = format!("{}key", "d/".repeat(5000));
    assert_eq!(put(&mut om, &far), Status::NameTooLong);
    // A small stack proves that the listing does not recurse for each directory.
    let small = std::thread::Builder::new().stack_size(256 << 10);
    let listed = small.spawn(move || {
        let objects = list(&om, "", "", "", 1000);
        assert_eq!(objects, [&deep, "d/d/e/beside", "last"]);
        let request = ListKeysRequest {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
            ..Default::default()
        };
        let mut keys = Vec::new();
        loop {
            let start_key = keys.last().cloned();
            let request = ListKeysRequest {
                start_key,
                ..request.clone()
            };
            let Reply::ListKeysResponse(page) = read(&om, Body::ListKeysRequest(request)) else {
                panic!("no keys")
            };
            let more = page.is_truncated();
            keys.extend(page.key_info.into_iter().map(|key| key.key_name));
            if !more {
                break;
            }
        }
        assert_eq!(keys.len(), DEPTH + 4, "directories, three keys, and e/");
        assert!(keys.contains(&deep));
        assert_eq!(keys.last().unwrap(), "last");
    });
    listed.unwrap().join().unwrap();
}
