//! Bounds on the cost of a request and on the size of its reply.

use bytes::Bytes;
use ozone_om::ops::{self, session};
use ozone_om::state::content::file_map;
use ozone_om::state::{namespace, reads};
use ozone_om::tables;
use ozone_om::workers::{Horizon, deletable_blocks};
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;
use prost::Message;

use crate::fixture::MIB;
use crate::objects::put;
use crate::support::{Om, extent, file_id, id, unlink};

/// Serves a read directly from the tables.
pub(crate) fn read(om: &Om, body: Body) -> Reply {
    let store = om.state.store().unwrap();
    ops::read(&body, &*store).unwrap()
}

/// The file's row, and all of its extents.
pub(crate) fn map(om: &Om, file: &Inode) -> (InodeRow, Vec<Extent>) {
    let store = om.state.store().unwrap();
    let row = namespace::find(&*store, file.r#ref.as_ref().unwrap());
    let row = row.unwrap().row;
    let (extents, more) =
        file_map::read(&*store, file_id(file), &row, 0, u64::MAX, usize::MAX).unwrap();
    assert!(!more);
    (row, extents)
}

#[test]
fn an_extent_of_any_length_takes_one_row() {
    const LONG: u64 = 64 << 30;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    (1..=40).for_each(|local| om.block(session, local));
    let extents: Vec<_> = (0..40).map(|n| extent(n * LONG, LONG, n + 1, 0)).collect();
    assert_eq!(
        om.commit(&file, session, extents.clone()).status(),
        Status::Ok
    );
    assert_eq!(om.rows(tables::EXTENT), 40);
    assert_eq!(map(&om, &file).1, extents);
    // An overwrite in the middle of an extent preserves both ends.
    let (at, length) = (3 * LONG + 5 * MIB, 9 * MIB);
    om.commit(&file, session, vec![extent(at, length, 1, 0)]);
    let (row, now) = map(&om, &file);
    assert_eq!((row.allocated, now.len()), (40 * LONG, 42));
    assert_eq!(now[3], extent(3 * LONG, 5 * MIB, 4, 0));
    assert_eq!(now[4], extent(at, length, 1, 0));
    let rest = LONG - 14 * MIB;
    assert_eq!(now[5], extent(at + length, rest, 4, 14 * MIB));
    // The read starts inside an extent that is stored many segments earlier.
    let store = om.state.store().unwrap();
    let (found, _) = file_map::read(
        &*store,
        file_id(&file),
        &row,
        20 * LONG - 7,
        20 * LONG - 5,
        9,
    )
    .unwrap();
    assert_eq!(found, [extent(20 * LONG - 7, 2, 20, LONG - 7)]);
}

#[test]
fn an_overwrite_up_to_a_segment_boundary_keeps_the_extents_of_the_next_segment() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    (1..=3).for_each(|local| om.block(session, local));
    let later: Vec<_> = (0..20)
        .map(|n| extent(5 * MIB + n * 200, 100, 2, 0))
        .collect();
    om.commit(&file, session, vec![extent(0, 5 * MIB, 1, 0)]);
    om.commit(&file, session, later.clone());
    om.commit(&file, session, vec![extent(0, 4 * MIB, 3, 0)]);
    let first = vec![extent(0, 4 * MIB, 3, 0), extent(4 * MIB, MIB, 1, 4 * MIB)];
    assert_eq!(map(&om, &file).1, [first, later].concat());
}

#[test]
fn a_fragmented_file_is_truncated_and_punched_in_bounded_steps() {
    const ROWS: usize = 10;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    om.block(session, 1);
    let pieces = (0..100).map(|n| extent(n * 5 * MIB, 100, 1, n * 100));
    om.commit(&file, session, pieces.collect());
    let rows = |om: &Om| om.rows(tables::EXTENT);
    assert_eq!(rows(&om), 100);
    let (size, hole) = (333 * MIB, (50 * MIB, 250 * MIB));
    loop {
        let (row, _) = map(&om, &file);
        let store = om.state.store().unwrap();
        let first =
            file_map::next_truncate_step(&*store, file_id(&file), &row, size, ROWS).unwrap();
        drop(store);
        let before = rows(&om);
        let request = SetAttrRequest {
            r#ref: file.r#ref.clone(),
            size: Some(first.unwrap_or(size)),
            ..Default::default()
        };
        assert_eq!(om.call(Body::SetAttr(request)).status(), Status::Ok);
        assert!(before - rows(&om) <= ROWS, "{before} to {}", rows(&om));
        if first.is_none() {
            break;
        }
    }
    assert_eq!((map(&om, &file).0.size, rows(&om)), (size, 67));
    let mut from = hole.0;
    while from < hole.1 {
        let (row, _) = map(&om, &file);
        let store = om.state.store().unwrap();
        let end =
            file_map::next_punch_step(&*store, file_id(&file), &row, (from, hole.1), ROWS).unwrap();
        drop(store);
        let (before, end) = (rows(&om), end.unwrap_or(hole.1));
        let request = CommitRequest {
            r#ref: file.r#ref.clone(),
            holes: vec![ByteRange {
                offset: from,
                length: end - from,
            }],
            ..Default::default()
        };
        assert_eq!(om.call(Body::Commit(request)).status(), Status::Ok);
        assert!(before - rows(&om) <= ROWS + 1);
        from = end;
    }
    let left = map(&om, &file).1;
    assert!(
        left.iter()
            .all(|e| e.file_offset < hole.0 || e.file_offset >= hole.1)
    );
    assert_eq!(left.len(), 27);
}

/// Returns how many of 1,000 copies of a change one batch applies or refuses.
pub(crate) fn answered_parts(om: &mut Om, session: u64, change: batch_part::Change) -> usize {
    let part = BatchPart {
        change: Some(change),
        ..Default::default()
    };
    answered(om, session, vec![part; 1000]).len()
}

/// Returns the outcomes of a batch that may end early.
pub(crate) fn answered(om: &mut Om, session: u64, parts: Vec<BatchPart>) -> Vec<BatchOutcome> {
    let batch = BatchRequest {
        parts,
        ..Default::default()
    };
    match om.call_as(session, Body::Batch(batch)).body {
        Some(Reply::Batch(done)) => done.outcomes,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_batch_of_small_commits_to_a_fragmented_file_ends_early() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    om.block(session, 1);
    let pieces = (0..10_000).map(|n| extent(2 * n, 1, 1, n));
    om.commit(&file, session, pieces.collect());
    let commit = batch_part::Change::Commit(CommitRequest {
        r#ref: file.r#ref.clone(),
        extents: vec![extent(0, 1, 1, 0)],
        session,
        ..Default::default()
    });
    assert_eq!(answered_parts(&mut om, session, commit), 10);
}

#[test]
fn listings_of_large_entries_have_bounded_replies() {
    const ENTRIES: usize = 300;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    for n in 0..ENTRIES {
        let file = om.create(root, &format!("f{n:04}"), InodeKind::File);
        let request = SetAttrRequest {
            r#ref: file.r#ref.clone(),
            set_xattrs: vec![XAttr {
                name: Bytes::from_static(b"user.much"),
                value: vec![7; 60 << 10].into(),
            }],
            ..Default::default()
        };
        assert_eq!(om.call(Body::SetAttr(request)).status(), Status::Ok);
    }
    let bounded = |reply: usize| assert!(reply < 2 * reads::PAGE_BYTES, "{reply} bytes");
    let (mut after, mut names) = (Bytes::new(), 0);
    loop {
        let request = ReadDirRequest {
            prefix: None,
            dir: Some(root),
            after: after.clone(),
            limit: 0,
            known_dir: None,
            with_all_keys: false,
        };
        let Reply::ReadDir(page) = read(&om, Body::ReadDir(request)) else {
            panic!("no entries")
        };
        bounded(page.encoded_len());
        names += page.entries.len();
        let last = page.entries.last().unwrap().r#ref.as_ref().unwrap();
        after = last.name.clone();
        if !page.more {
            break;
        }
    }
    assert_eq!(names, ENTRIES);
    let (mut start, mut keys) = (String::new(), 0);
    loop {
        let request = ListKeysRequest {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
            start_key: Some(start.clone()),
            ..Default::default()
        };
        let Reply::ListKeysResponse(page) = read(&om, Body::ListKeysRequest(request)) else {
            panic!("no keys")
        };
        bounded(page.encoded_len());
        keys += page.key_info.len();
        start.clone_from(&page.key_info.last().unwrap().key_name);
        if !page.is_truncated() {
            break;
        }
    }
    assert_eq!(keys, ENTRIES);
}

#[test]
fn freed_blocks_are_returned_oldest_first() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (_, session) = om.bucket();
    (1..=9).for_each(|local| om.block(session, local));
    [9, 8].iter().for_each(|local| om.release(session, *local));
    let cutoff_ms = i64::try_from(om.log.len()).unwrap() * 1000;
    (1..=5).for_each(|local| om.release(session, local));
    let store = om.state.store().unwrap();
    let found = |recent, limit| -> Vec<u64> {
        let due = deletable_blocks(&*store, recent, Horizon::default(), limit).unwrap();
        due.entries
            .iter()
            .map(|(key, _)| key.block.local.0)
            .collect()
    };
    assert_eq!(found(cutoff_ms + 1..i64::MAX, 3), [9, 8]);
    assert_eq!(found(i64::MAX - 1..i64::MAX, 3), [9, 8, 1]);
    assert_eq!(found(1..i64::MAX, 3), [0; 0]);
    assert_eq!(found(1..2, 3), [9, 8, 1], "freed by a clock that was ahead");
}

#[test]
fn a_session_with_many_blocks_is_cleaned_up_incrementally() {
    const BLOCKS: u64 = 2500;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (_, session) = om.bucket();
    let allocated = (1..=BLOCKS).map(|local| BlockLocation {
        container: 1,
        local,
        ..Default::default()
    });
    let request = AllocateBlocksRequest {
        session,
        allocated: allocated.collect(),
        ..Default::default()
    };
    om.call(Body::AllocateBlocks(request));
    let rest =
        |om: &Om| session::lifecycle::find_incomplete_cleanup(&*om.state.store().unwrap()).unwrap();
    assert_eq!(rest(&om), None);
    let mut ends = 0;
    loop {
        let close = CloseSessionRequest {
            session,
            expired: true,
            resumable: None,
        };
        let before = om.rows(tables::FREED_BLOCK);
        assert_eq!(om.call(Body::CloseSession(close)).status(), Status::Ok);
        assert!(om.rows(tables::FREED_BLOCK) <= before + 1000);
        ends += 1;
        match rest(&om) {
            Some(found) => assert_eq!(found, session),
            None => break,
        }
    }
    assert_eq!(
        (ends, om.rows(tables::FREED_BLOCK)),
        (3, usize::try_from(BLOCKS).unwrap())
    );
    assert_eq!(om.rows(tables::OPEN_BLOCK), 0);
}

#[test]
fn a_large_deleted_directory_does_not_starve_the_purge_of_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    for n in 0..20 {
        assert_eq!(put(&mut om, &format!("large/{n}")), Status::Ok);
    }
    om.create(root, "file", InodeKind::File);
    om.call(unlink(root, "file", false, None));
    let delete = DeleteKeyRequest {
        key_args: KeyArgs {
            recursive: Some(true),
            ..crate::objects::args("large")
        },
        ..Default::default()
    };
    assert_eq!(om.call(Body::DeleteKeyRequest(delete)).status(), Status::Ok);
    let request = PurgeRequest {
        deleted_rows: om.keys(tables::DELETED),
        deleted_dirs: om.keys(tables::DELETED_DIRECTORY),
        limit: 8,
        ..Default::default()
    };
    let file = request.deleted_rows[0].clone();
    om.call(Body::Purge(request));
    let store = om.state.store().unwrap();
    let file = tables::DELETED.decode_key(&file).unwrap();
    assert_eq!(tables::DELETED.get(&store, &file).unwrap(), None);
}

#[test]
fn an_attribute_that_is_set_twice_has_the_last_value() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    let attribute = |name: &str, value: &str| XAttr {
        name: name.to_owned().into(),
        value: value.to_owned().into(),
    };
    let mut set = |set_xattrs, remove: &[&'static str]| {
        let remove = remove
            .iter()
            .map(|name| Bytes::from_static(name.as_bytes()));
        let request = SetAttrRequest {
            r#ref: file.r#ref.clone(),
            set_xattrs,
            remove_xattrs: remove.collect(),
            ..Default::default()
        };
        om.call(Body::SetAttr(request))
    };
    let first = vec![attribute("user.a", "1"), attribute("user.b", "1")];
    assert_eq!(set(first, &[]).status(), Status::Ok);
    let again = vec![attribute("user.a", "2"), attribute("user.a", "3")];
    let response = set(again, &["user.b"]);
    let Some(Reply::SetAttr(now)) = response.body else {
        panic!("{response:?}")
    };
    let row = now.inode.unwrap().row.unwrap();
    assert_eq!(row.xattrs, [attribute("user.a", "3")]);
    assert_eq!(set(Vec::new(), &["user.b"]).status(), Status::NoData);
    assert_eq!(
        set(vec![attribute("", "x")], &[]).status(),
        Status::InvalidRequest
    );
    assert_eq!(id(&file), row.object_id);
}
