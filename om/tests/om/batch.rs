//! Batches of buffered changes, whose parts succeed or fail independently.

use bytes::Bytes;
use ozone_om::state::content::file_map;
use ozone_om::state::namespace;
use ozone_om::tables;
use ozone_om_schema::FileId;
use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{CallContext, OmRequest, Status};

use crate::support::{Om, id, inline};

const PART_TIME_NS: u64 = 77_000_000_000;

pub(crate) fn created(dir: DirRef, name: &str, object_id: u64) -> Change {
    Change::Create(CreateRequest {
        dir: Some(dir),
        name: Bytes::copy_from_slice(name.as_bytes()),
        kind: InodeKind::File.into(),
        mode: 0o644,
        exclusive: true,
        object_id,
        ..Default::default()
    })
}

fn created_directory(dir: DirRef, name: &str, object_id: u64) -> Change {
    let Change::Create(request) = created(dir, name, object_id) else {
        unreachable!()
    };
    Change::Create(CreateRequest {
        kind: InodeKind::Directory.into(),
        ..request
    })
}

/// Returns a commit of `data` to the file that `new` creates.
pub(crate) fn committed(new: &Change, object_id: u64, session: u64, data: &[u8]) -> Change {
    Change::Commit(CommitRequest {
        r#ref: Some(location(new, object_id)),
        extents: vec![inline(0, data)],
        session,
        ..Default::default()
    })
}

fn location(new: &Change, object_id: u64) -> InodeRef {
    let Change::Create(new) = new else {
        panic!("not a create")
    };
    InodeRef {
        dir: new.dir,
        name: new.name.clone(),
        object_id,
    }
}

fn chmod(inode: InodeRef, mode: u32) -> Change {
    Change::SetAttr(SetAttrRequest {
        r#ref: Some(inode),
        mode: Some(mode),
        ..Default::default()
    })
}

pub(crate) fn part(change: Change) -> BatchPart {
    BatchPart {
        precondition: None,
        time_ns: PART_TIME_NS,
        change: Some(change),
        finishes: false,
    }
}

fn parts(changes: impl IntoIterator<Item = Change>) -> Vec<BatchPart> {
    changes.into_iter().map(part).collect()
}

fn statuses(outcomes: &[BatchOutcome]) -> Vec<Status> {
    let status = |o: &BatchOutcome| Status::try_from(o.status as i32).unwrap();
    outcomes.iter().map(status).collect()
}

fn row(om: &Om, inode: &InodeRef) -> InodeRow {
    let store = om.state.store().unwrap();
    namespace::find(&*store, inode).unwrap().row
}

fn content(om: &Om, inode: &InodeRef) -> Vec<u8> {
    let store = om.state.store().unwrap();
    let row = row(om, inode);
    let file = FileId::of(&inode.dir.unwrap(), &row);
    let (map, _) = file_map::read(&*store, file, &row, 0, u64::MAX, usize::MAX).unwrap();
    let mut bytes = vec![0; row.size as usize];
    for e in map {
        let Some(Source::Inline(i)) = &e.source else {
            panic!("only inline bytes were written")
        };
        let data = file_map::inline_bytes(&*store, file, i, e.length as usize).unwrap();
        bytes[e.file_offset as usize..][..data.len()].copy_from_slice(&data);
    }
    bytes
}

fn bucket(om: &Om, dir: DirRef) -> BucketRow {
    let store = om.state.store().unwrap();
    let row = namespace::bucket_by_id(&*store, dir.volume(), dir.bucket());
    row.unwrap().unwrap()
}

#[test]
fn parts_apply_in_order_and_fail_independently() {
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (root, session) = om.bucket();
    om.create(root, "taken", InodeKind::File);
    let first = om.reserve(session, 10);
    let inside = DirRef {
        parent_id: first,
        ..root
    };
    let file = created(inside, "file", first + 1);
    let nowhere = DirRef {
        parent_id: 999,
        ..root
    };
    let mut all = parts([
        created_directory(root, "dir", first),
        file.clone(),
        created(root, "taken", first + 2),
        committed(&file, first + 1, session, b"bytes"),
        created(nowhere, "lost", first + 3),
        chmod(location(&file, first + 1), 0o600),
        chmod(location(&file, first + 2), 0o600),
    ]);
    all.push(BatchPart::default());
    let outcomes = om.batch(session, all);
    assert_eq!(
        statuses(&outcomes),
        [
            Status::Ok,
            Status::Ok,
            Status::FileAlreadyExists,
            Status::Ok,
            Status::DirectoryNotFound,
            Status::Ok,
            Status::Stale,
            Status::InvalidRequest,
        ]
    );
    assert!(outcomes[2].inode.is_none() && outcomes[2].message.contains("taken"));
    assert_eq!(id(outcomes[0].inode.as_ref().unwrap()), first);
    let now = row(&om, &location(&file, first + 1));
    assert_eq!(outcomes[5].inode.as_ref().unwrap().row.as_ref(), Some(&now));
    assert_eq!((now.mode, now.size, now.ctime_ns), (0o600, 5, PART_TIME_NS));
    assert_eq!(content(&om, &location(&file, first + 1)), b"bytes");
    let bucket = bucket(&om, root);
    assert_eq!((bucket.used_namespace, bucket.used_bytes), (3, 5));
    assert_eq!(bucket.inode.unwrap().nlink, 3);
}

#[test]
fn the_reply_lists_each_invalidation_once() {
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (root, session) = om.bucket();
    let first = om.reserve(session, 10);
    let all = parts([
        created(root, "a", first),
        created(root, "b", first + 1),
        created(root, "b", first + 2),
    ]);
    let response = om.call_as(
        session,
        Body::Batch(BatchRequest {
            parts: all,
            ..Default::default()
        }),
    );
    let names: Vec<&[u8]> = response.invalidations.iter().map(|c| &c.name[..]).collect();
    assert_eq!(names, [&b"a"[..], b"", b"b"]);
    assert!(
        response
            .invalidations
            .iter()
            .all(|c| c.object_id == root.bucket_id)
    );
}

#[test]
fn commits_of_one_file_in_one_batch_all_keep_their_bytes() {
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (root, session) = om.bucket();
    let first = om.reserve(session, 1);
    let file = created(root, "f", first);
    let written = |at: u64, data: &[u8]| {
        Change::Commit(CommitRequest {
            r#ref: Some(location(&file, first)),
            extents: vec![inline(at, data)],
            session,
            ..Default::default()
        })
    };
    let outcomes = om.batch(
        session,
        parts([
            file.clone(),
            written(0, b"abcd"),
            written(4, b"efgh"),
            written(2, b"XY"),
        ]),
    );
    assert_eq!(statuses(&outcomes), [Status::Ok; 4]);
    assert_eq!(content(&om, &location(&file, first)), b"abXYefgh");
}

#[test]
fn resending_a_batch_as_a_new_call_is_idempotent() {
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (root, session) = om.bucket();
    let first = om.reserve(session, 10);
    let inside = DirRef {
        parent_id: first,
        ..root
    };
    let file = created(inside, "file", first + 1);
    let names = vec![
        part(created_directory(root, "dir", first)),
        part(file.clone()),
    ];
    let call = |number, parts| OmRequest {
        context: Some(CallContext {
            client_id: Some(Bytes::from_static(b"0123456789abcdef")),
            call_id: Some(number),
            lowest_pending_call: Some(number),
            session: Some(session),
            ..Default::default()
        }),
        body: Some(Body::Batch(BatchRequest {
            parts,
            ..Default::default()
        })),
        ..Default::default()
    };
    let first_response = om.send(call(1, names.clone()));
    let state = om.dump();
    let again = om.send(call(2, names.clone()));
    assert_eq!(again.body, first_response.body);
    assert!(again.invalidations.is_empty());
    let mut after = om.dump();
    for table in [tables::TRANSACTION_INFO, tables::REPLY.spec()] {
        after.insert(table.name, state[table.name].clone());
    }
    assert_eq!(after, state);

    let mut all = names;
    all.push(part(committed(&file, first + 1, session, b"bytes")));
    for number in 3..5 {
        let response = om.send(call(number, all.clone()));
        let Some(Reply::Batch(done)) = response.body else {
            panic!("no outcomes")
        };
        assert_eq!(statuses(&done.outcomes), [Status::Ok; 3]);
        assert_eq!(content(&om, &location(&file, first + 1)), b"bytes");
        let bucket = bucket(&om, root);
        assert_eq!((bucket.used_namespace, bucket.used_bytes), (2, 5));
        assert_eq!((om.rows(tables::FILE), om.rows(tables::INLINE)), (1, 1));
    }
}

#[test]
fn only_unused_ids_reserved_by_the_callers_session_are_accepted() {
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (root, session) = om.bucket();
    let other = om.open_session();
    let create = |om: &mut Om, session, name: &str, object| {
        let outcomes = om.batch(session, parts([created(root, name, object)]));
        statuses(&outcomes)[0]
    };
    let nothing = create(&mut om, session, "a", 1000);
    assert_eq!(nothing, Status::InvalidRequest, "nothing is reserved");
    let first = om.reserve(session, 3);
    assert_eq!(create(&mut om, session, "b", first + 1), Status::Ok);
    for (object, why) in [
        (first, "an id below one that was used"),
        (first + 1, "an id that was used"),
        (first + 3, "an id past the end"),
    ] {
        let status = create(&mut om, session, "c", object);
        assert_eq!(status, Status::InvalidRequest, "{why}");
    }
    let foreign = create(&mut om, other, "c", first + 2);
    assert_eq!(foreign, Status::InvalidRequest, "of another session");
    let sessionless = create(&mut om, 0, "c", first + 2);
    assert_eq!(sessionless, Status::SessionExpired, "of no session");
    assert_eq!(
        create(&mut om, session, "b", first + 2),
        Status::FileAlreadyExists
    );
    assert_eq!(create(&mut om, session, "c", first + 2), Status::Ok);
    // Other allocations skip the reserved ids.
    let free = id(&om.create(root, "d", InodeKind::File));
    assert_eq!(free, first + 3);
    let next = om.reserve(session, 2);
    assert_eq!(next, free + 1);
}

#[test]
fn a_reservation_needs_a_live_session_and_a_valid_count() {
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (_, session) = om.bucket();
    let mut status = |session, count| {
        let body = Body::ReserveIds(ReserveIdsRequest { count });
        om.call_as(session, body).status()
    };
    assert_eq!(status(session, 0), Status::InvalidRequest);
    assert_eq!(status(session, 1_000_001), Status::InvalidRequest);
    assert_eq!(status(session, 1_000_000), Status::Ok);
    assert_eq!(status(999, 1), Status::SessionExpired);
}

#[test]
fn a_part_is_refused_when_the_command_runs_out_of_inline_ids() {
    const PIECES: u64 = 128;
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (root, session) = om.bucket();
    let first = om.reserve(session, 2);
    let file = created(root, "f", first);
    let write = part(Change::Commit(CommitRequest {
        r#ref: Some(location(&file, first)),
        extents: (0..PIECES).map(|at| inline(at, b"x")).collect(),
        session,
        ..Default::default()
    }));
    let writes = (1 << 16) / PIECES as usize;
    let mut all = vec![part(file)];
    all.extend(std::iter::repeat_n(write, writes + 1));
    all.push(part(created(root, "g", first + 1)));
    let outcomes = statuses(&om.batch(session, all));
    let refused: Vec<usize> = (0..outcomes.len())
        .filter(|n| outcomes[*n] != Status::Ok)
        .collect();
    assert_eq!(refused, [writes + 1]);
    assert_eq!(outcomes[writes + 1], Status::InvalidRequest);
    assert_eq!(om.rows(tables::INLINE), PIECES as usize);
}

fn guarded(change: Change, moved_id: u64, removed_id: u64) -> BatchPart {
    BatchPart {
        precondition: Some(Precondition {
            moved_id,
            removed_id,
            ..Default::default()
        }),
        ..part(change)
    }
}

fn unlinked(dir: DirRef, name: &'static str) -> Change {
    Change::Unlink(UnlinkRequest {
        dir: Some(dir),
        name: name.into(),
        ..Default::default()
    })
}

fn renamed(dir: DirRef, from: &'static str, to: &'static str) -> Change {
    Change::Rename(RenameRequest {
        from_dir: Some(dir),
        from_name: from.into(),
        to_dir: Some(dir),
        to_name: to.into(),
        ..Default::default()
    })
}

#[test]
fn removals_need_the_expected_inodes_and_wait_after_a_refusal() {
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (root, session) = om.bucket();
    let a = om.reserve(session, 10);
    let b = a + 1;
    om.batch(
        session,
        parts([created(root, "a", a), created(root, "b", b)]),
    );
    for (part, status) in [
        (part(unlinked(root, "a")), Status::InvalidRequest),
        (
            guarded(unlinked(root, "a"), 0, b),
            Status::FileAlreadyExists,
        ),
        (
            guarded(renamed(root, "a", "b"), a, 0),
            Status::FileAlreadyExists,
        ),
        (guarded(renamed(root, "a", "c"), b, 0), Status::Stale),
    ] {
        let parts = vec![part, guarded(unlinked(root, "b"), 0, b)];
        let response = om.call_as(
            session,
            Body::Batch(BatchRequest {
                parts,
                ..Default::default()
            }),
        );
        let Some(Reply::Batch(BatchResponse { outcomes, .. })) = response.body else {
            panic!("{response:?}")
        };
        assert_eq!(statuses(&outcomes), [status], "the second part is left");
    }
    assert_eq!(bucket(&om, root).used_namespace, 2);
    let all = vec![
        guarded(renamed(root, "a", "b"), a, b),
        guarded(unlinked(root, "b"), 0, a),
    ];
    assert_eq!(statuses(&om.batch(session, all)), [Status::Ok; 2]);
    assert_eq!(bucket(&om, root).used_namespace, 0);
}
