//! Invariants of the state machine.

use bytes::Bytes;
use ozone_om::replica::state::OmState;
use ozone_om::state::content::file_map;
use ozone_om::state::namespace;
use ozone_om::state::reads::inode;
use ozone_om::tables;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{CallContext, DeleteKeyRequest, KeyArgs, OmRequest, Status};
use ozone_raft::{ApplyBatch, StateMachine};

use crate::batch::{committed, created, part};
use crate::support::{Om, extent, file_id, id, inline, rename, unlink};

/// Returns the block and block offset for each byte of the file.
pub(crate) fn content(om: &Om, file: &Inode, size: u64) -> Vec<Option<(u64, u64)>> {
    let store = om.state.store().unwrap();
    let found = namespace::find(&*store, file.r#ref.as_ref().unwrap()).unwrap();
    assert_eq!(found.row.size, size);
    let (extents, more) =
        file_map::read(&*store, file_id(file), &found.row, 0, u64::MAX, usize::MAX).unwrap();
    assert!(!more);
    let mut bytes = vec![None; size as usize];
    for e in extents {
        let Some(Source::Block(block)) = e.source else {
            panic!("only blocks were written")
        };
        for i in 0..e.length {
            bytes[(e.file_offset + i) as usize] = Some((block.local, block.offset + i));
        }
    }
    bytes
}

#[test]
fn apply_is_deterministic_and_the_state_survives_a_restart() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut om = Om::open(one.path());
    let (dir, session) = om.bucket();
    om.block(session, 7);
    let file = om.create(dir, "file", InodeKind::File);
    om.commit(&file, session, vec![extent(0, 100, 7, 0)]);
    let inside = DirRef {
        parent_id: id(&om.create(dir, "d", InodeKind::Directory)),
        ..dir
    };
    om.call(Body::Rename(rename(dir, "file", inside, "moved")));
    om.call(unlink(inside, "nothing", false, None));
    let first = om.reserve(session, 10);
    let new = created(dir, "new", first);
    let refused = created(dir, "other", first + 10);
    let bytes = committed(&new, first, session, b"bytes");
    om.batch(session, vec![part(new), part(refused), part(bytes)]);
    let state = om.dump();

    let replayed = OmState::open(two.path(), 4).unwrap();
    let position = om.log.len().to_be_bytes();
    replayed
        .apply(ApplyBatch {
            commands: &om.log,
            position: &position,
        })
        .unwrap();
    let replayed = Om {
        state: replayed,
        log: Vec::new(),
        default_replication: None,
        layout: None,
        has_caller: false,
    };
    let mut again = replayed.dump();
    let mut first = state.clone();
    // The stored Raft position depends on the batching.
    again.remove("transactionInfoTable");
    first.remove("transactionInfoTable");
    assert_eq!(again, first);

    om.state.flush().unwrap();
    drop(om);
    assert_eq!(Om::open(one.path()).dump(), state);
}

#[test]
fn a_retry_gets_the_first_reply_and_has_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (bucket, _) = om.bucket();
    let context = |call| {
        Some(CallContext {
            client_id: Some(Bytes::from_static(b"0123456789abcdef")),
            call_id: Some(call),
            lowest_pending_call: Some(call),
            ..Default::default()
        })
    };
    let create = CreateRequest {
        dir: Some(bucket),
        name: Bytes::from_static(b"once"),
        kind: InodeKind::File.into(),
        exclusive: true,
        ..Default::default()
    };
    let request = OmRequest {
        context: context(1),
        body: Some(Body::Create(create)),
        ..Default::default()
    };
    let first = om.send(request.clone());
    assert_eq!(first.status(), Status::Ok);
    assert_eq!(om.send(request.clone()), first);
    om.state.flush().unwrap();
    let log = om.log.clone();
    drop(om);
    let mut om = Om {
        log,
        ..Om::open(dir.path())
    };
    assert_eq!(om.send(request.clone()), first, "cached across a restart");
    let later = OmRequest {
        context: context(2),
        ..request.clone()
    };
    assert_eq!(om.send(later).status(), Status::FileAlreadyExists);
    assert_eq!(
        om.send(request).status(),
        Status::InvalidRequest,
        "call 1 is below the low-water mark"
    );
}

#[test]
fn a_late_duplicate_of_an_unlink_does_not_remove_a_new_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    om.create(root, "job", InodeKind::File);
    let call = |call_id, body| OmRequest {
        context: Some(CallContext {
            client_id: Some(Bytes::from_static(b"0123456789abcdef")),
            call_id: Some(call_id),
            lowest_pending_call: Some(call_id),
            ..Default::default()
        }),
        body: Some(body),
        ..Default::default()
    };
    let create = Body::Create(CreateRequest {
        dir: Some(root),
        name: Bytes::from_static(b"job"),
        kind: InodeKind::File.into(),
        exclusive: true,
        ..Default::default()
    });
    let removal = call(1, unlink(root, "job", false, None));
    assert_eq!(om.send(removal.clone()).status(), Status::Ok);
    assert_eq!(om.send(call(2, create)).status(), Status::Ok);
    om.state.flush().unwrap();
    let log = om.log.clone();
    drop(om);
    let mut om = Om {
        log,
        ..Om::open(dir.path())
    };
    let late = om.send(removal);
    assert_eq!(late.status(), Status::InvalidRequest, "{late:?}");
    assert_eq!(om.rows(tables::FILE), 1);
}

#[test]
fn an_applied_command_is_not_retained_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let open = OmRequest {
        context: Some(CallContext {
            client_id: Some(Bytes::from_static(b"0123456789abcdef")),
            call_id: Some(1),
            ..Default::default()
        }),
        body: Some(Body::OpenSession(OpenSessionRequest::default())),
        ..Default::default()
    };
    assert_eq!(om.send(open).status(), Status::Ok);
    let command = om.log.pop().unwrap();
    assert!(command.data.is_unique(), "the command is still referenced");
}

#[test]
fn a_directory_cannot_move_into_itself_and_only_replaces_an_empty_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let a = DirRef {
        parent_id: id(&om.create(root, "a", InodeKind::Directory)),
        ..root
    };
    let b = DirRef {
        parent_id: id(&om.create(a, "b", InodeKind::Directory)),
        ..root
    };
    let into_itself = om.call(Body::Rename(rename(root, "a", b, "c")));
    assert_eq!(into_itself.status(), Status::InvalidLoop);
    om.create(root, "full", InodeKind::Directory);
    let over_full = om.call(Body::Rename(rename(root, "full", root, "a")));
    assert_eq!(over_full.status(), Status::DirectoryNotEmpty);
    om.create(root, "empty", InodeKind::Directory);
    assert_eq!(
        om.call(Body::Rename(rename(root, "a", root, "empty")))
            .status(),
        Status::Ok
    );
    assert_eq!(
        om.call(unlink(root, "empty", true, None)).status(),
        Status::DirectoryNotEmpty
    );
}

#[test]
fn a_block_is_freed_with_its_last_reference() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    om.block(session, 1);
    let file = om.create(root, "f", InodeKind::File);
    om.commit(&file, session, vec![extent(0, 100, 1, 0)]);
    // Block 1 loses its reference, but the session may still append to it.
    om.block(session, 2);
    om.commit(&file, session, vec![extent(0, 100, 2, 0)]);
    assert_eq!(om.rows(tables::FREED_BLOCK), 0);
    om.release(session, 1);
    assert_eq!(om.rows(tables::FREED_BLOCK), 1);
    om.release(session, 2);
    let link = LinkRequest {
        source: file.r#ref.clone(),
        dir: Some(root),
        name: Bytes::from_static(b"g"),
        known_dir: None,
    };
    om.call(Body::Link(link));
    om.call(unlink(root, "f", false, None));
    om.purge();
    assert_eq!(
        om.rows(tables::FREED_BLOCK),
        1,
        "the other name still needs block 2"
    );
    om.call(unlink(root, "g", false, None));
    om.purge();
    assert_eq!(om.rows(tables::FREED_BLOCK), 2);
    assert_eq!(
        (
            om.rows(tables::BLOCK_REF),
            om.rows(tables::DELETED),
            om.rows(tables::INODE)
        ),
        (0, 0, 0)
    );
}

#[test]
fn a_file_that_took_the_name_after_prepare_is_kept_for_every_session() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    let about_another = OpenHolders {
        object_id: id(&file) + 1,
        sessions: Vec::new(),
    };
    om.call(unlink(root, "f", false, Some(about_another)));
    assert_eq!((om.rows(tables::ORPHAN), om.rows(tables::DELETED)), (1, 0));
}

#[test]
fn a_file_is_not_kept_for_a_session_that_ended_after_prepare() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    let keep = OpenHolders {
        object_id: id(&file),
        sessions: vec![session],
    };
    let close = CloseSessionRequest {
        session,
        expired: false,
        resumable: None,
    };
    assert_eq!(om.call(Body::CloseSession(close)).status(), Status::Ok);
    om.call(unlink(root, "f", false, Some(keep)));
    assert_eq!((om.rows(tables::ORPHAN), om.rows(tables::DELETED)), (0, 1));
    assert_eq!(om.rows(tables::SESSION_ORPHAN), 0);
}

#[test]
fn inline_data_with_a_wrong_checksum_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    let mut extent = inline(0, b"sent");
    if let Some(Source::Inline(source)) = &mut extent.source {
        source.crc32c = Some(1);
    }
    let commit = CommitRequest {
        r#ref: file.r#ref.clone(),
        extents: vec![extent],
        ..Default::default()
    };
    let refused = om.call(Body::Commit(commit));
    assert_eq!(refused.status(), Status::InvalidRequest);
    assert!(refused.message().contains("damaged"), "{refused:?}");
    assert_eq!(om.rows(tables::INLINE), 0);
}

#[test]
fn an_unlinked_open_file_lives_until_its_session_ends() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    let keep = OpenHolders {
        object_id: id(&file),
        sessions: vec![session],
    };
    om.call(unlink(root, "f", false, Some(keep)));
    let inline = InlineSource {
        data: Bytes::from_static(b"late"),
        ..Default::default()
    };
    let late = Extent {
        file_offset: 0,
        length: 4,
        source: Some(Source::Inline(inline)),
    };
    assert_eq!(
        om.commit(&file, session, vec![late.clone()]).status(),
        Status::Ok
    );
    assert_eq!((om.rows(tables::ORPHAN), om.rows(tables::INLINE)), (1, 1));
    om.call(Body::CloseSession(CloseSessionRequest {
        session,
        expired: true,
        resumable: None,
    }));
    om.purge();
    assert_eq!(
        (
            om.rows(tables::ORPHAN),
            om.rows(tables::INLINE),
            om.rows(tables::DELETED)
        ),
        (0, 0, 0)
    );
    let fenced = om.commit(&file, session, vec![late]);
    assert_eq!(
        fenced.status(),
        Status::SessionExpired,
        "a late write of the ended session"
    );
}

#[test]
fn only_the_sessions_that_keep_an_orphan_can_open_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, keeper) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    let keep = OpenHolders {
        object_id: id(&file),
        sessions: vec![keeper],
    };
    om.call(unlink(root, "f", false, Some(keep)));
    let opens = |session| {
        let request = OpenRequest {
            r#ref: file.r#ref.clone(),
            session,
            write: false,
        };
        inode::open(&request, &*om.state.store().unwrap()).is_ok()
    };
    assert!(opens(keeper) && !opens(keeper + 1));
}

#[test]
fn a_refused_operation_leaves_no_trace() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    om.block(session, 1);
    let before = om.dump();
    // The first extent is valid. The second references a block that was never allocated.
    let refused = om.commit(
        &file,
        session,
        vec![extent(0, 10, 1, 0), extent(10, 10, 99, 0)],
    );
    assert_eq!(refused.status(), Status::Stale);
    let mut after = om.dump();
    after.insert(
        "transactionInfoTable",
        before["transactionInfoTable"].clone(),
    );
    assert_eq!(after, before);
}

#[test]
fn a_block_is_kept_while_the_extent_table_references_any_part_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    // One extent that spans several segments, and enough others to move the map to `extentTable`.
    let mut extents = vec![extent(0, 12 << 20, 1, 0)];
    extents.extend((0..20).map(|n| extent((13 << 20) + n * 100, 50, 2, n * 100)));
    (1..=2).for_each(|local| om.block(session, local));
    om.commit(&file, session, extents);
    assert!(om.rows(tables::EXTENT) > 0);
    (1..=2).for_each(|local| om.release(session, local));
    for (size, freed) in [(8 << 20, 1), (4 << 20, 1), (1, 1), (0, 2)] {
        let request = SetAttrRequest {
            r#ref: file.r#ref.clone(),
            size: Some(size),
            ..Default::default()
        };
        assert_eq!(om.call(Body::SetAttr(request)).status(), Status::Ok);
        assert_eq!(om.rows(tables::FREED_BLOCK), freed, "at {size} bytes");
    }
}

#[test]
fn a_recursively_deleted_subtree_accepts_no_new_entries() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let below = |dir: DirRef, inode: &Inode| DirRef {
        parent_id: id(inode),
        ..dir
    };
    let outer = below(root, &om.create(root, "outer", InodeKind::Directory));
    let inner = below(outer, &om.create(outer, "inner", InodeKind::Directory));
    let thesis = om.create(root, "thesis", InodeKind::File);
    let key_args = KeyArgs {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
        key_name: "outer".into(),
        recursive: Some(true),
        ..Default::default()
    };
    let delete = DeleteKeyRequest {
        key_args,
        ..Default::default()
    };
    assert_eq!(om.call(Body::DeleteKeyRequest(delete)).status(), Status::Ok);
    let link = LinkRequest {
        source: thesis.r#ref.clone(),
        dir: Some(inner),
        name: "link".into(),
        known_dir: None,
    };
    let create = CreateRequest {
        dir: Some(inner),
        name: "new".into(),
        kind: InodeKind::File.into(),
        ..Default::default()
    };
    for request in [
        Body::Rename(rename(root, "thesis", inner, "thesis")),
        Body::Link(link),
        Body::Create(create),
    ] {
        let response = om.call(request);
        assert_eq!(response.status(), Status::DirectoryNotFound, "{response:?}");
    }
    om.purge();
    om.purge();
    let store = om.state.store().unwrap();
    assert!(namespace::find(&*store, thesis.r#ref.as_ref().unwrap()).is_ok());
}

#[test]
fn session_zero_cannot_release_the_blocks_of_other_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (_, session) = om.bucket();
    om.block(session, 1);
    om.release(0, 1);
    let close = Body::CloseSession(CloseSessionRequest::default());
    assert_eq!(om.call(close).status(), Status::SessionExpired);
    assert_eq!(om.rows(tables::FREED_BLOCK), 0);
}

#[test]
fn a_session_locates_only_the_blocks_that_it_still_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (_, session) = om.bucket();
    let other = om.open_session();
    (1..=2).for_each(|local| om.block(session, local));
    om.release(session, 2);
    let store = om.state.store().unwrap();
    let locate = |session, local| {
        let request = LocateBlockRequest {
            session,
            container: 1,
            local,
        };
        let located = ozone_om::ops::read(&Body::LocateBlock(request), &*store);
        located.map(drop).map_err(|error| error.status())
    };
    assert_eq!(locate(session, 1), Ok(()));
    assert_eq!(locate(session, 2), Err(Status::Stale));
    assert_eq!(locate(other, 1), Err(Status::Stale));
    assert_eq!(locate(0, 1), Err(Status::SessionExpired));
}
