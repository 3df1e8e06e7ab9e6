//! Inline packing preserves file content and leaks no rows or blocks.

use bytes::Bytes;
use ozone_model::Redundancy;
use ozone_om::state::content::{file_map, packing_queue};
use ozone_om::state::namespace;
use ozone_om::tables;
use ozone_om::workers::inline_packing::batch::{Batch, QueueScan, collect_due};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockSource, CloseSessionRequest, DirRef, Extent, Inode, InodeKind, InodeRow,
    PackInlineRequest, PackedFile, PackedRange, Replication,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, OmResponse, PutKeyRequest, Status};

use crate::support::{Om, extent, file_id, id, inline, rename, unlink};

/// A block's bytes, by its local id.
type Blocks = std::collections::BTreeMap<u64, Vec<u8>>;

fn row(om: &Om, file: &Inode) -> InodeRow {
    let store = om.state.store().unwrap();
    namespace::find(&*store, file.r#ref.as_ref().unwrap())
        .unwrap()
        .row
}

fn map(om: &Om, file: &Inode) -> Vec<Extent> {
    let store = om.state.store().unwrap();
    let (map, more) = file_map::read(
        &*store,
        file_id(file),
        &row(om, file),
        0,
        u64::MAX,
        usize::MAX,
    )
    .unwrap();
    assert!(!more);
    map
}

/// Returns the content that a reader would see.
fn content(om: &Om, file: &Inode, blocks: &Blocks) -> Vec<u8> {
    let store = om.state.store().unwrap();
    let mut bytes = vec![0; row(om, file).size as usize];
    for e in map(om, file) {
        let length = e.length as usize;
        let data = match e.source.as_ref().unwrap() {
            Source::Inline(i) => file_map::inline_bytes(&*store, file_id(file), i, length).unwrap(),
            Source::Block(b) => {
                let from = b.offset as usize;
                Bytes::copy_from_slice(&blocks[&b.local][from..from + length])
            }
        };
        bytes[e.file_offset as usize..][..length].copy_from_slice(&data);
    }
    bytes
}

/// Appends the file's inline data to the block content `data`, as the leader would.
fn pieces(om: &Om, file: &Inode, data: &mut Vec<u8>) -> PackedFile {
    let store = om.state.store().unwrap();
    let mut pack = PackedFile {
        bucket_id: file_id(file).bucket.0,
        object_id: id(file),
        ..Default::default()
    };
    for e in map(om, file) {
        let Some(Source::Inline(i)) = &e.source else {
            continue;
        };
        pack.ranges.push(PackedRange {
            id: i.id,
            offset: i.offset,
            length: e.length,
            file_offset: e.file_offset,
            block_offset: data.len() as u64,
        });
        data.extend(file_map::inline_bytes(&*store, file_id(file), i, e.length as usize).unwrap());
    }
    pack
}

/// Opens a session for packing, and allocates the block `local` to it.
fn own_block(om: &mut Om, local: u64) -> u64 {
    let session = om.open_session();
    om.block(session, local);
    session
}

fn pack(om: &mut Om, session: u64, local: u64, files: Vec<PackedFile>) -> OmResponse {
    let block = BlockSource {
        container: 1,
        local,
        offset: 0,
        bcsid: 5,
        secret: None,
    };
    om.call(Body::PackInline(PackInlineRequest {
        session,
        block: Some(block),
        files,
    }))
}

fn queued(om: &Om) -> usize {
    om.keys(tables::PACKING_QUEUE).len() + om.keys(tables::PACKING_DUE).len()
}

fn file(om: &mut Om, dir: DirRef, name: &str) -> Inode {
    om.create(dir, name, InodeKind::File)
}

#[test]
fn packing_preserves_content_and_removes_the_inline_data() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let (a, b) = (file(&mut om, root, "a"), file(&mut om, root, "b"));
    om.commit(&a, session, vec![inline(0, b"hello "), inline(6, b"world")]);
    om.commit(&b, session, vec![inline(3, b"beside")]);
    assert_eq!(queued(&om), 4, "an entry and a due time each");
    let before = (row(&om, &a), row(&om, &b));
    let was = (
        content(&om, &a, &Blocks::new()),
        content(&om, &b, &Blocks::new()),
    );

    let mut data = Vec::new();
    let files = vec![pieces(&om, &a, &mut data), pieces(&om, &b, &mut data)];
    let own = own_block(&mut om, 9);
    assert_eq!(pack(&mut om, own, 9, files).status(), Status::Ok);

    let blocks = Blocks::from([(9, data)]);
    assert_eq!((content(&om, &a, &blocks), content(&om, &b, &blocks)), was);
    assert_eq!(map(&om, &a).len(), 1, "neighbours are one extent");
    let after = (row(&om, &a), row(&om, &b));
    for (before, after) in [(before.0, after.0), (before.1, after.1)] {
        let unchanged = InodeRow {
            extents: before.extents.clone(),
            ..after
        };
        assert_eq!(unchanged, before, "nothing but the map changed");
    }
    assert_eq!((om.rows(tables::INLINE), queued(&om)), (0, 0));
    assert_eq!(
        om.rows(tables::OPEN_BLOCK),
        0,
        "the packing session has ended"
    );

    om.call(unlink(root, "a", false, None));
    om.purge();
    assert_eq!(om.rows(tables::FREED_BLOCK), 0, "b is in the same block");
    om.call(unlink(root, "b", false, None));
    om.purge();
    assert_eq!(om.rows(tables::FREED_BLOCK), 1);
}

#[test]
fn packing_does_not_overwrite_concurrent_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let (a, gone) = (file(&mut om, root, "a"), file(&mut om, root, "gone"));
    om.commit(&a, session, vec![inline(0, &[1; 100])]);
    om.commit(&gone, session, vec![inline(0, &[7; 10])]);
    let mut data = Vec::new();
    let files = vec![pieces(&om, &a, &mut data), pieces(&om, &gone, &mut data)];
    let own = own_block(&mut om, 9);
    // Overwrite, rename and delete before the packing command is applied.
    om.commit(&a, session, vec![inline(40, &[2; 20])]);
    om.call(Body::Rename(rename(root, "a", root, "b")));
    om.call(unlink(root, "gone", false, None));
    om.purge();
    let a = Inode {
        r#ref: a.r#ref.map(|r| ozone_proto::namespace::InodeRef {
            name: Bytes::from_static(b"b"),
            ..r
        }),
        ..a
    };
    assert_eq!(pack(&mut om, own, 9, files).status(), Status::Ok);
    let blocks = Blocks::from([(9, data)]);
    let expected = [vec![1; 40], vec![2; 20], vec![1; 40]].concat();
    assert_eq!(content(&om, &a, &blocks), expected);
    assert_eq!(map(&om, &a).len(), 3);
    assert_eq!(
        (om.rows(tables::INLINE), queued(&om)),
        (1, 2),
        "the new bytes wait"
    );

    let mut data = Vec::new();
    let files = vec![pieces(&om, &a, &mut data)];
    let own = own_block(&mut om, 10);
    pack(&mut om, own, 10, files);
    let blocks = Blocks::from([(9, blocks[&9].clone()), (10, data)]);
    assert_eq!(content(&om, &a, &blocks), expected);
    assert_eq!((om.rows(tables::INLINE), queued(&om)), (0, 0));
}

#[test]
fn packing_with_an_ended_session_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let a = file(&mut om, root, "a");
    om.commit(&a, session, vec![inline(0, b"kept")]);
    let files = vec![pieces(&om, &a, &mut Vec::new())];
    let own = own_block(&mut om, 9);
    om.call(Body::CloseSession(CloseSessionRequest {
        session: own,
        expired: true,
        resumable: None,
    }));
    assert_eq!(om.rows(tables::FREED_BLOCK), 1);
    let late = pack(&mut om, own, 9, files.clone());
    assert_eq!(late.status(), Status::SessionExpired);
    // A block that the session does not hold is refused too, because it could be freed at any time.
    let other = own_block(&mut om, 10);
    assert_eq!(pack(&mut om, other, 9, files).status(), Status::Stale);
    assert_eq!(content(&om, &a, &Blocks::new()), b"kept");
    assert_eq!((om.rows(tables::INLINE), queued(&om)), (1, 2));
}

#[test]
fn a_file_with_many_small_appends_is_due_at_once_and_ends_as_one_extent() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let log = file(&mut om, root, "log");
    let due = |om: &Om| {
        let due = packing_queue::due(&*om.state.store().unwrap(), 1, (None, 10)).unwrap();
        due.into_iter().map(|key| key.file).collect::<Vec<_>>()
    };
    let mut expected = Vec::new();
    for n in 0..200u8 {
        assert_eq!(due(&om).is_empty(), n < 64, "append {n}");
        om.commit(&log, session, vec![inline(u64::from(n) * 10, &[n; 10])]);
        expected.extend([n; 10]);
    }
    assert_eq!(due(&om), [file_id(&log)]);
    let mut data = Vec::new();
    let files = vec![pieces(&om, &log, &mut data)];
    let own = own_block(&mut om, 9);
    pack(&mut om, own, 9, files);
    assert_eq!(
        map(&om, &log),
        [Extent {
            source: Some(Source::Block(BlockSource {
                container: 1,
                local: 9,
                offset: 0,
                bcsid: 5,
                secret: None,
            })),
            ..extent(0, 2000, 9, 0)
        }]
    );
    assert_eq!(content(&om, &log, &Blocks::from([(9, data)])), expected);
    assert_eq!((om.rows(tables::INLINE), queued(&om)), (0, 0));
}

#[test]
fn inline_data_across_segments_survives_a_partial_overwrite() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = file(&mut om, root, "f");
    // Enough extents to move the map to `extentTable`.
    for n in 0..40 {
        om.commit(&file, session, vec![inline(n * 100, b"x")]);
    }
    assert!(row(&om, &file).extents_in_table);
    let border = 4 << 20;
    om.commit(
        &file,
        session,
        vec![inline(border - 8, b"left....right...")],
    );
    om.commit(&file, session, vec![inline(border - 8, b"LEFT....")]);
    let got = content(&om, &file, &Blocks::new());
    assert_eq!(&got[border as usize - 8..], b"LEFT....right...");
    let mut data = Vec::new();
    let files = vec![pieces(&om, &file, &mut data)];
    let own = own_block(&mut om, 9);
    pack(&mut om, own, 9, files);
    assert_eq!(content(&om, &file, &Blocks::from([(9, data)])), got);
    assert_eq!(om.rows(tables::INLINE), 0);
}

#[test]
fn an_inline_value_stays_while_an_earlier_extent_of_its_row_has_a_part_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = file(&mut om, root, "f");
    for n in 0..40 {
        om.commit(&file, session, vec![inline(100 + n * 2, b"x")]);
    }
    for (offset, data) in [(0, &b"one.two.three"[..]), (4, b"TWO."), (8, b"THREE")] {
        om.commit(&file, session, vec![inline(offset, data)]);
    }
    assert_eq!(&content(&om, &file, &Blocks::new())[..13], b"one.TWO.THREE");
    om.commit(&file, session, vec![inline(0, b"ONE.")]);
    assert_eq!(
        (om.rows(tables::INLINE), row(&om, &file).allocated),
        (43, 53)
    );
}

#[test]
fn a_new_file_keeps_the_default_replication_and_is_accounted_by_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let three = Replication::from(Redundancy::THREE);
    om.default_replication = Some(three);
    let (root, session) = om.bucket();
    let f = file(&mut om, root, "f");
    assert_eq!(row(&om, &f).replication, Some(three));
    om.commit(&f, session, vec![inline(0, &[1; 1000])]);
    let used = |om: &Om| {
        let store = om.state.store().unwrap();
        namespace::bucket(&*store, "vol", "bucket")
            .unwrap()
            .used_bytes
    };
    assert_eq!(used(&om), 3000);
    // A file keeps its replication when the default changes.
    om.default_replication = None;
    om.call(unlink(root, "f", false, None));
    assert_eq!(used(&om), 0);
}

/// Returns the batch's files that have this replication factor.
fn found(batch: &Batch, kind: Redundancy) -> Vec<u64> {
    let files = batch.groups.get(&kind.into()).map(|group| &group.files);
    let ids = files.into_iter().flatten().map(|file| file.object_id);
    ids.collect()
}

#[test]
fn an_unavailable_replication_does_not_block_other_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let mut create = |name: String, kind: Redundancy| {
        om.default_replication = Some(kind.into());
        let f = file(&mut om, root, &name);
        om.commit(&f, session, vec![inline(0, &[1; 100])]);
        id(&f)
    };
    let stuck: Vec<u64> = (0..10)
        .map(|n| create(format!("three{n}"), Redundancy::THREE))
        .collect();
    let fine = create("one".to_owned(), Redundancy::ONE);
    let three = Redundancy::THREE.into();
    let (store, mut blocked) = (om.state.store().unwrap(), Default::default());
    let scan = |after, blocked: &_| {
        let scan = QueueScan {
            after,
            now_ms: i64::MAX,
            limit: 4,
            default: three,
            blocked,
        };
        collect_due(&*store, &scan).unwrap()
    };
    let first = scan(None, &blocked);
    assert_eq!(found(&first, Redundancy::THREE), stuck[..4]);
    blocked.insert(three);
    let second = scan(first.next, &blocked);
    assert!(second.groups.is_empty());
    assert_eq!(second.skipped, 4);
    let third = scan(second.next, &blocked);
    assert_eq!(found(&third, Redundancy::ONE), [fine]);
    assert_eq!(third.next, None);
    // The next pass restarts at the head of the queue.
    let again = scan(third.next, &Default::default());
    assert_eq!(found(&again, Redundancy::THREE), stuck[..4]);
}

#[test]
fn files_that_do_not_fit_go_into_the_next_block() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let names = ["a", "b", "c", "d", "e", "f"];
    let files: Vec<u64> = names
        .iter()
        .map(|name| {
            let f = file(&mut om, root, name);
            for offset in (0..1 << 20).step_by(16 << 10) {
                om.commit(&f, session, vec![inline(offset, &[1; 16 << 10])]);
            }
            id(&f)
        })
        .collect();
    let (store, blocked) = (om.state.store().unwrap(), Default::default());
    let one = Redundancy::ONE.into();
    let scan = |after| {
        let scan = QueueScan {
            after,
            now_ms: i64::MAX,
            limit: 100,
            default: one,
            blocked: &blocked,
        };
        collect_due(&*store, &scan).unwrap()
    };
    let first = scan(None);
    assert_eq!(found(&first, Redundancy::ONE), files[..4]);
    let second = scan(first.next);
    assert_eq!(found(&second, Redundancy::ONE), files[4..]);
    assert_eq!(second.next, None);
}

#[test]
fn a_key_whose_map_is_in_the_extent_table_is_queued() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    let key_args = KeyArgs {
        extents: (0..20).map(|n| inline(n * 10, b"data")).collect(),
        data_size: Some(200),
        ..crate::objects::args("key")
    };
    assert_eq!(
        om.call(Body::PutKey(PutKeyRequest { key_args })).status(),
        Status::Ok
    );
    assert_eq!(om.rows(tables::EXTENT), 1);
    assert!(queued(&om) > 0);
}
