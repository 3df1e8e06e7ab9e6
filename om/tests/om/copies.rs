//! Copies by pages: their bounds, and their races with writers and with the deletion of snapshots.

use ozone_om::state::content::file_map;
use ozone_om::state::namespace;
use ozone_om::tables;
use ozone_om_schema::FileId;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;

use crate::fixture::{Fixture, fixture};
use crate::objects::args;
use crate::support::{extent, inline};

const PAGE: u64 = 4096;

/// Creates a file with `count` bytes at even offsets.
fn fragmented(it: &mut Fixture, name: &str, count: u64) -> Inode {
    let file = it.om.create(it.dir, name, InodeKind::File);
    let pieces = (0..count).map(|n| extent(2 * n, 1, 1, n)).collect();
    assert_eq!(it.om.commit(&file, it.session, pieces).status(), Status::Ok);
    file
}

fn map(it: &Fixture, name: &str) -> Option<Vec<Extent>> {
    let store = it.om.state.store().unwrap();
    let row = namespace::child(&*store, &it.dir, name.as_bytes())
        .unwrap()?
        .row;
    let file = FileId::of(&it.dir, &row);
    let (found, _) = file_map::read(&*store, file, &row, 0, u64::MAX, usize::MAX).unwrap();
    Some(found)
}

fn range(source: &Inode, target: &Inode) -> CopyRangeRequest {
    CopyRangeRequest {
        source: source.r#ref.clone(),
        target: target.r#ref.clone(),
        length: u64::MAX,
        ..Default::default()
    }
}

fn copy_range(it: &mut Fixture, request: CopyRangeRequest) -> Result<u64, Status> {
    let response = it.om.call(Body::CopyRange(request));
    match &response.body {
        Some(Reply::CopyRange(reply)) => Ok(reply.copied),
        _ => Err(response.status()),
    }
}

/// Copies the page of `source` that follows `last` to the key `copy`.
fn next_page(it: &mut Fixture, last: &CopyKeyPageResponse) -> Result<CopyKeyPageResponse, Status> {
    let response = it.om.call(Body::CopyKeyPage(CopyKeyPageRequest {
        copy: CopyKeyRequest {
            source: args("source"),
            key_args: KeyArgs {
                session: Some(it.session),
                ..args("copy")
            },
            offset: last.offset,
            ..Default::default()
        },
        staged: last.staged,
        page: None,
    }));
    match &response.body {
        Some(Reply::CopyKeyPage(reply)) => Ok(reply.clone()),
        _ => Err(response.status()),
    }
}

#[test]
fn a_copy_is_as_private_as_its_source_once_the_upgrade_is_finalized() {
    for (layout, mode) in [(Some(18), 0o644), (None, 0o600)] {
        let dir = tempfile::tempdir().unwrap();
        let it = &mut fixture(dir.path());
        let request = SetAttrRequest {
            r#ref: fragmented(it, "source", 1).r#ref,
            mode: Some(0o600),
            ..Default::default()
        };
        assert!(it.om.call(Body::SetAttr(request)).success());
        it.om.layout = layout;
        next_page(it, &CopyKeyPageResponse::default()).unwrap();
        let copy = namespace::child(&*it.om.state.store().unwrap(), &it.dir, b"copy");
        assert_eq!(copy.unwrap().unwrap().row.mode, mode);
    }
}

#[test]
fn a_range_ends_after_one_page_of_either_file() {
    let dir = tempfile::tempdir().unwrap();
    let it = &mut fixture(dir.path());
    let pieces = fragmented(it, "pieces", PAGE + 10);
    let [empty, whole] = ["empty", "whole"].map(|name| fragmented(it, name, 0));
    it.om
        .commit(&whole, it.session, vec![inline(0, &[7; 9000])]);
    assert_eq!(copy_range(it, range(&pieces, &empty)), Ok(2 * PAGE - 1));
    assert_eq!(copy_range(it, range(&whole, &pieces)), Ok(2 * PAGE - 1));
    assert_eq!(map(it, "pieces").unwrap().len(), 1 + 10);
}

#[test]
fn the_page_of_a_snapshot_is_void_after_its_deletion() {
    let dir = tempfile::tempdir().unwrap();
    let it = &mut fixture(dir.path());
    let index = it.om.log.len() as u64;
    let mut request = range(&it.file, &it.small);
    let source = request.source.as_mut().unwrap();
    source.dir.as_mut().unwrap().snapshot = index;
    request.page = Some(Box::new(SourcePage {
        bucket_id: it.dir.bucket_id,
        snapshot: index,
        inode: it.file.row.clone(),
        extents: map(it, "file").unwrap(),
        end: 100,
    }));
    assert_eq!(copy_range(it, request.clone()), Ok(100));
    it.om
        .call(Body::DeleteSnapshotRequest(DeleteSnapshotRequest {
            volume_name: Some("vol".into()),
            bucket_name: Some("bucket".into()),
            snapshot_name: Some("first".into()),
            ..Default::default()
        }));
    assert_eq!(copy_range(it, request), Err(Status::FileNotFound));
}

#[test]
fn a_key_appears_with_its_last_page() {
    let dir = tempfile::tempdir().unwrap();
    let it = &mut fixture(dir.path());
    fragmented(it, "source", 2 * PAGE + 1);
    let (mut last, orphans) = (Default::default(), it.om.rows(tables::ORPHAN));
    for _ in 0..3 {
        assert_eq!(map(it, "copy"), None);
        last = next_page(it, &last).unwrap();
    }
    assert!(last.done.is_some());
    assert!(map(it, "copy") == map(it, "source"));
    assert_eq!(it.om.rows(tables::ORPHAN), orphans);
}

#[test]
fn a_write_to_the_source_voids_a_staged_copy_which_ends_with_its_session() {
    let dir = tempfile::tempdir().unwrap();
    let it = &mut fixture(dir.path());
    let source = fragmented(it, "source", PAGE + 1);
    let rows = |it: &Fixture| (it.om.rows(tables::BLOCK_REF), it.om.rows(tables::EXTENT));
    let before = rows(it);
    let first = next_page(it, &Default::default()).unwrap();
    assert_ne!(rows(it), before);
    it.om.commit(&source, it.session, vec![inline(0, b"x")]);
    assert_eq!(next_page(it, &first), Err(Status::AtomicWriteConflict));
    it.om.call(Body::CloseSession(CloseSessionRequest {
        session: it.session,
        ..Default::default()
    }));
    it.om.purge();
    assert_eq!(rows(it), before);
}

#[test]
fn copied_parts_cannot_make_an_upload_too_fragmented_to_complete() {
    let dir = tempfile::tempdir().unwrap();
    let it = &mut fixture(dir.path());
    fragmented(it, "source", 13_000);
    let part = |number, source: &str| CopyKeyRequest {
        source: args(source),
        key_args: KeyArgs {
            multipart_upload_id: Some(it.upload.clone()),
            multipart_number: Some(number),
            ..args("parts")
        },
        ..Default::default()
    };
    let one_page = CopyKeyPageRequest {
        copy: part(3, "source"),
        ..Default::default()
    };
    for (body, status) in [
        (Body::CopyKeyPage(one_page), Status::NotSupportedOperation),
        (Body::CopyKey(part(3, "source")), Status::Ok),
        (
            Body::CopyKey(part(4, "source")),
            Status::NotSupportedOperation,
        ),
        (Body::CopyKey(part(4, "file")), Status::Ok),
    ] {
        assert_eq!(it.om.call(body).status(), status);
    }
}

#[test]
fn a_copy_shares_no_blocks_of_another_redundancy() {
    let dir = tempfile::tempdir().unwrap();
    let it = &mut fixture(dir.path());
    let request = CopyKeyRequest {
        source: args("file"),
        key_args: KeyArgs {
            factor: Some(3),
            ..args("copy")
        },
        ..Default::default()
    };
    assert_eq!(
        it.om.call(Body::CopyKey(request)).status(),
        Status::NotSupportedOperation
    );
}
