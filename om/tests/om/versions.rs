//! Versions in the state machine: a model of their rules, and the cost of a long history.

use std::cell::Cell;
use std::collections::BTreeMap;

use ozone_model::prefixes::directory_id;
use ozone_om::ops;
use ozone_om::state::usage::{owners, recount};
use ozone_proto::namespace::DirRef;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::*;
use ozone_proto::settings::{SetBucketSettingRequest, SettingKind, Versioning};
use ozone_proto::version;

use crate::object_store::object_store;
use crate::objects::{args, delete, page, put};
use crate::support::{CountingRows, Om, inline};

/// Only a separator that precedes every byte keeps the entries of each together.
pub(crate) const KEYS: [&str; 5] = ["data", "data\u{1}", "data.csv", "data/a", "data/b"];

/// The size of each entry, 0 for a marker, and whether it is the null version. The newest is first.
pub(crate) type Model = BTreeMap<String, Vec<(u64, bool)>>;

pub(crate) fn set_versioning(om: &mut Om, enabled: bool) {
    let request = SetBucketSettingRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        kind: SettingKind::Versioning.into(),
        value: Some(Versioning { enabled }.into()),
        expected: None,
    };
    assert_eq!(
        om.call(Body::SetBucketSetting(request)).status(),
        Status::Ok
    );
}

/// All these commands have the same time, as after a step of the clock.
pub(crate) fn put_bytes(om: &mut Om, key: &str, size: u64) {
    let key_args = KeyArgs {
        extents: vec![inline(0, &vec![1; size as usize])],
        ..args(key)
    };
    let request = OmRequest {
        leader_context: Some(LeaderContext {
            time_ns: Some(1 << 30),
            ..Default::default()
        }),
        body: Some(Body::PutKey(PutKeyRequest { key_args })),
        ..Default::default()
    };
    assert_eq!(om.log(request).unwrap().status(), Status::Ok);
}

pub(crate) fn remove(om: &mut Om, entry: &ListedObject) {
    let address = version::address(entry.key(), entry.version_id().parse().unwrap());
    assert_eq!(delete(om, &address), Status::Ok);
}

/// Lists all pages. `visit` may change the bucket between them.
pub(crate) fn list(
    om: &mut Om,
    limit: u32,
    delimiter: &str,
    mut visit: impl FnMut(&mut Om, &ListedObject),
) -> ListObjectsResponse {
    let mut all = ListObjectsResponse::default();
    let mut request = ListObjectsRequest {
        versions: Some(true),
        limit: Some(limit),
        delimiter: Some(delimiter.into()),
        ..Default::default()
    };
    loop {
        let mut next = page(om, request.clone());
        next.objects.iter().for_each(|entry| visit(om, entry));
        all.objects.append(&mut next.objects);
        all.common_prefixes.append(&mut next.common_prefixes);
        if !next.more() {
            return all;
        }
        (request.after, request.after_version) = (next.last, next.last_version);
    }
}

/// Compares all listings and counters with the model, and returns the entries.
pub(crate) fn check(om: &mut Om, root: &DirRef, model: &Model, limit: u32) -> Vec<ListedObject> {
    let listed = list(om, limit, "", |_, _| {}).objects;
    let mut found = Model::new();
    for entries in listed.chunk_by(|a, b| a.key == b.key) {
        assert!(entries.is_sorted_by(|a, b| a.modification_time > b.modification_time));
        for (at, entry) in entries.iter().enumerate() {
            assert_eq!(
                (entry.is_latest(), entry.is_delete_marker()),
                (at == 0, entry.size() == 0)
            );
        }
        let history = entries
            .iter()
            .map(|it| (it.size(), it.version_id() == "null"));
        found.insert(entries[0].key().into(), history.collect());
    }
    assert!(listed.is_sorted_by_key(|it| it.key.clone()));
    assert_eq!(found, *model);
    let grouped = list(om, limit, "/", |_, _| {});
    let (below, beside): (Vec<_>, Vec<_>) = listed
        .iter()
        .cloned()
        .partition(|it| it.key().contains('/'));
    assert_eq!(
        (grouped.objects, grouped.common_prefixes.len()),
        (beside, below.len().min(1))
    );
    let plain = page(om, ListObjectsRequest::default()).objects;
    let current = model
        .iter()
        .map(|(key, all)| (key.as_str(), all[0].0))
        .filter(|it| it.1 > 0);
    assert!(plain.iter().map(|it| (it.key(), it.size())).eq(current));
    let store = om.state.store().unwrap();
    assert_eq!(owners::compare(&*store, root, &|| Ok(())).unwrap(), []);
    recount::compare(&*store, root, &mut |correction| {
        assert_eq!(correction, None);
        Ok(())
    })
    .unwrap();
    listed
}

#[test]
fn reads_and_listings_touch_no_more_rows_for_a_longer_history() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    object_store(&mut om);
    set_versioning(&mut om, true);
    let listing = |versions, delimiter: &str| {
        Body::ListObjects(ListObjectsRequest {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
            versions: Some(versions),
            delimiter: Some(delimiter.into()),
            limit: Some(10),
            ..Default::default()
        })
    };
    let read = Body::ReadKey(ReadKeyRequest {
        key_args: args("a/b"),
    });
    let reads = [
        read,
        listing(false, ""),
        listing(true, ""),
        listing(true, "/"),
    ];
    let many = std::env::var("VERSIONS").map_or(1000, |it| it.parse().unwrap());
    let [short, long] = [50, many].map(|count| {
        (0..count).for_each(|_| assert_eq!(put(&mut om, "a/b"), Status::Ok));
        let store = om.state.store().unwrap();
        reads.each_ref().map(|body| {
            let rows = CountingRows {
                rows: &*store,
                rows_read: Cell::new(0),
            };
            ops::read(body, &rows).unwrap();
            rows.rows_read.get()
        })
    });
    assert_eq!(short, long);
}

#[test]
fn a_change_of_a_key_needs_the_revocation_of_the_name_that_mounts_cache() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    set_versioning(&mut om, true);
    let parent = directory_id(root.bucket_id, b"data/");
    let write = Body::PutKey(PutKeyRequest {
        key_args: args("data/a"),
    });
    let deletion = Body::DeleteKeyRequest(DeleteKeyRequest {
        key_args: args("data/a"),
        holders: None,
        as_object: Some(true),
    });
    for body in [&write, &write, &deletion, &write] {
        let unrevoked = OmRequest {
            leader_context: Some(LeaderContext {
                revoked_digest: Some(0),
                ..Default::default()
            }),
            body: Some(body.clone()),
            ..Default::default()
        };
        let response = om.log(unrevoked).unwrap();
        assert!(response.mispredicted(), "{response:?}");
        let mut needed = response.invalidations.iter();
        assert!(
            needed.any(|it| it.object_id == parent && it.name == "a"),
            "{response:?}"
        );
        assert_eq!(om.call(body.clone()).status(), Status::Ok);
    }
}
