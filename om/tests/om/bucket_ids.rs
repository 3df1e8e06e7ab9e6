//! Two buckets may use the same object id, as a branch and its origin do, and share no row.

use std::collections::BTreeMap;

use ozone_kv::Row;
use ozone_om::state::{namespace, reads};
use ozone_om::tables;
use ozone_om_schema::{Counter, NextIdKey};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use crate::support::{Om, extent, id, inline, unlink};

const OBJECT: u64 = 1000;

/// Returns the roots of two buckets, and a session that writes to block 1.
fn two_buckets(om: &mut Om) -> ([DirRef; 2], u64) {
    let (first, session) = om.bucket();
    let volume = namespace::inside_volume(first.volume_id);
    let bucket_id = id(&om.create(volume, "second", InodeKind::Directory));
    let second = DirRef {
        bucket_id,
        parent_id: bucket_id,
        ..first
    };
    om.block(session, 1);
    ([first, second], session)
}

/// Creates the file `OBJECT` with the names `a` and `b`, inline data, and a map in `extentTable`.
fn create(om: &mut Om, root: DirRef, session: u64, data: &[u8]) -> Inode {
    let store = om.state.store().unwrap();
    let mut rows = store.overlay();
    tables::NEXT_ID.put(&mut rows, &NextIdKey, &Counter(OBJECT));
    store.write(rows).unwrap();
    let file = om.create(root, "a", InodeKind::File);
    assert_eq!(id(&file), OBJECT);
    let mut extents = vec![inline(0, data)];
    extents.extend((1..=20).map(|n| extent(n * 200, 100, 1, 0)));
    assert_eq!(om.commit(&file, session, extents).status(), Status::Ok);
    let link = LinkRequest {
        source: file.r#ref.clone(),
        dir: Some(root),
        name: "b".into(),
        known_dir: None,
    };
    assert_eq!(om.call(Body::Link(link)).status(), Status::Ok);
    file
}

/// Removes both names; `sessions` keep the file open.
fn remove(om: &mut Om, root: DirRef, sessions: &[u64]) {
    for name in ["a", "b"] {
        let keep = OpenHolders {
            object_id: OBJECT,
            sessions: sessions.to_vec(),
        };
        let reply = om.call(unlink(root, name, false, Some(keep)));
        assert_eq!(reply.status(), Status::Ok);
    }
}

fn inline_data(om: &Om, file: &Inode) -> ozone_om::Result<Vec<u8>> {
    let request = GetExtentsRequest {
        r#ref: file.r#ref.clone(),
        ..Default::default()
    };
    let reply = reads::inode::get_extents(&request, &*om.state.store()?)?;
    match &reply.extents[0].source {
        Some(Source::Inline(inline)) => Ok(inline.data.to_vec()),
        other => panic!("not inline: {other:?}"),
    }
}

/// Returns all tables except those with counters, times and history.
fn file_rows(om: &Om) -> BTreeMap<&'static str, Vec<Row>> {
    let mut rows = om.dump();
    for table in [
        tables::META,
        tables::TRANSACTION_INFO,
        tables::BUCKET.spec(),
        tables::BUCKET_JOURNAL.spec(),
    ] {
        rows.remove(table.name);
    }
    rows
}

#[test]
fn files_with_the_same_object_id_share_no_row() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let ([first, second], session) = two_buckets(&mut om);
    let empty = file_rows(&om);
    let origin = create(&mut om, first, session, b"origin");
    let one = file_rows(&om);
    let branch = create(&mut om, second, session, b"branch");
    for (table, two) in file_rows(&om) {
        let added = one[table].len() - empty[table].len();
        assert_eq!(two.len(), one[table].len() + added, "{table}");
    }
    assert_eq!(inline_data(&om, &origin).unwrap(), b"origin");
    assert_eq!(inline_data(&om, &branch).unwrap(), b"branch");

    remove(&mut om, second, &[]);
    om.purge();
    let files = vec![PackedFile {
        bucket_id: second.bucket_id,
        object_id: OBJECT,
        ..Default::default()
    }];
    om.call(Body::PackInline(PackInlineRequest {
        files,
        ..Default::default()
    }));
    assert_eq!(file_rows(&om), one);

    om.release(session, 1);
    assert_eq!(om.rows(tables::FREED_BLOCK), 0);
    remove(&mut om, first, &[]);
    om.purge();
    assert_eq!(om.rows(tables::FREED_BLOCK), 1);
}

#[test]
fn a_session_holds_and_releases_orphans_with_the_same_object_id() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (roots, session) = two_buckets(&mut om);
    for root in roots {
        create(&mut om, root, session, b"data");
        remove(&mut om, root, &[session]);
    }
    let counts = |om: &Om| {
        [
            om.rows(tables::SESSION_ORPHAN),
            om.rows(tables::ORPHAN),
            om.rows(tables::DELETED),
        ]
    };
    assert_eq!(counts(&om), [2, 2, 0]);
    om.call(Body::DropOrphans(DropOrphansRequest {
        heirs: Vec::new(),
        session,
        object_ids: vec![OBJECT],
    }));
    assert_eq!(counts(&om), [0, 0, 2]);
}

#[test]
fn a_file_is_not_reached_through_another_bucket_or_volume() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let ([first, second], session) = two_buckets(&mut om);
    let mut file = om.create(first, "file", InodeKind::File);
    om.commit(&file, session, vec![inline(0, b"data")]);
    let before = file_rows(&om);
    let other_volume = DirRef {
        volume_id: first.volume_id + 100,
        ..first
    };
    for wrong in [second, other_volume] {
        file.r#ref.as_mut().unwrap().dir = Some(wrong);
        assert_eq!(inline_data(&om, &file).unwrap_err().status(), Status::Stale);
        let reply = om.commit(&file, session, vec![inline(4, b"more")]);
        assert_eq!(reply.status(), Status::Stale);
    }
    assert_eq!(file_rows(&om), before);
}
