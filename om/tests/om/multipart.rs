//! Multipart uploads and copies, which share reference-counted blocks.

use ozone_kv::Keys;
use ozone_om::state::content::{etag, file_map};
use ozone_om::state::namespace;
use ozone_om::{ops, tables};
use ozone_om_schema::FileId;
use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;

use crate::support::{Om, extent, inline};

const MIB: u64 = 1 << 20;

fn args(key: &str) -> KeyArgs {
    KeyArgs {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
        key_name: key.into(),
        ..Default::default()
    }
}

fn with_etag(args: KeyArgs, etag: &str) -> KeyArgs {
    KeyArgs {
        metadata: vec![KeyValue {
            key: "ETag".into(),
            value: Some(etag.into()),
        }],
        ..args
    }
}

pub(crate) fn initiate(om: &mut Om, key: &str) -> String {
    let key_args = KeyArgs {
        multipart_upload_id: Some("by-the-leader".into()),
        ..args(key)
    };
    let response = om.call(Body::InitiateMultiPartUploadRequest(
        MultipartInfoInitiateRequest { key_args },
    ));
    match response.body {
        Some(Reply::InitiateMultiPartUploadResponse(begun)) => begun.multipart_upload_id,
        _ => panic!("{:?} {:?}", response.status(), response.message),
    }
}

pub(crate) fn part(
    om: &mut Om,
    (key, id, number): (&str, &str, u32),
    extents: Vec<Extent>,
) -> Status {
    let size = extents.iter().map(|e| e.file_offset + e.length).max();
    let key_args = KeyArgs {
        multipart_upload_id: Some(id.into()),
        multipart_number: Some(number),
        data_size: size,
        extents,
        ..with_etag(args(key), &format!("tag{number}"))
    };
    let request = MultipartCommitUploadPartRequest {
        key_args,
        client_id: 0,
    };
    om.call(Body::CommitMultiPartUploadRequest(request))
        .status()
}

pub(crate) fn complete(om: &mut Om, key: &str, id: &str, parts: &[u32]) -> Status {
    let key_args = KeyArgs {
        multipart_upload_id: Some(id.into()),
        ..with_etag(args(key), "whole-2")
    };
    let parts_list = parts.iter().map(|number| Part {
        part_number: *number,
        part_name: String::new(),
        e_tag: Some(format!("tag{number}")),
    });
    let request = MultipartUploadCompleteRequest {
        key_args,
        parts_list: parts_list.collect(),
    };
    om.call(Body::CompleteMultiPartUploadRequest(request))
        .status()
}

fn copy(om: &mut Om, from: &str, request: CopyKeyRequest) -> OmResponse {
    om.call(Body::CopyKey(CopyKeyRequest {
        source: args(from),
        ..request
    }))
}

fn row(om: &Om, bucket: &DirRef, key: &str) -> InodeRow {
    let store = om.state.store().unwrap();
    namespace::child(&*store, bucket, key.as_bytes())
        .unwrap()
        .unwrap()
        .row
}

/// Returns (file offset, length, block, block offset) for each extent. Block 0 means inline.
fn map(om: &Om, row: &InodeRow) -> Vec<(u64, u64, u64, u64)> {
    let store = om.state.store().unwrap();
    let bucket = namespace::bucket(&*store, "vol", "bucket").unwrap();
    let file = FileId::of(&namespace::bucket_root(&bucket), row);
    let (extents, _) = file_map::read(&*store, file, row, 0, u64::MAX, 1000).unwrap();
    let location = |extent: &Extent| match &extent.source {
        Some(Source::Block(block)) => (block.local, block.offset),
        _ => (0, 0),
    };
    let actual = extents
        .iter()
        .map(|e| (e.file_offset, e.length, location(e).0, location(e).1));
    actual.collect()
}

fn used_bytes(om: &Om) -> u64 {
    let store = om.state.store().unwrap();
    namespace::bucket(&*store, "vol", "bucket")
        .unwrap()
        .used_bytes
}

/// Releases the blocks, purges deleted files, and returns the number of freed blocks.
fn freed(om: &mut Om, session: u64, blocks: &[u64]) -> usize {
    blocks.iter().for_each(|block| om.release(session, *block));
    om.purge();
    om.rows(tables::FREED_BLOCK)
}

#[test]
fn a_completed_upload_refers_to_the_blocks_of_its_parts() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (bucket, session) = om.bucket();
    (1..=3).for_each(|block| om.block(session, block));
    let id = initiate(&mut om, "dir/key");
    let at = |number| ("dir/key", id.as_str(), number);
    // Upload the parts out of order, one of them twice. The last part is small.
    assert_eq!(part(&mut om, at(7), vec![inline(0, b"tail")]), Status::Ok);
    assert_eq!(
        part(&mut om, at(2), vec![extent(0, 6 * MIB, 1, 0)]),
        Status::Ok
    );
    assert_eq!(
        part(&mut om, at(2), vec![extent(0, 5 * MIB, 2, 0)]),
        Status::Ok
    );
    assert_eq!(part(&mut om, at(9), vec![extent(0, MIB, 3, 0)]), Status::Ok);
    assert_eq!(used_bytes(&om), 6 * MIB + 4);

    assert_eq!(
        complete(&mut om, "dir/key", &id, &[7, 2]),
        Status::InvalidPartOrder
    );
    assert_eq!(
        complete(&mut om, "dir/key", &id, &[2, 3]),
        Status::InvalidPart
    );
    assert_eq!(
        complete(&mut om, "dir/key", &id, &[2, 7, 9]),
        Status::EntityTooSmall
    );
    assert_eq!(
        complete(&mut om, "dir/key", "other", &[2, 7]),
        Status::NoSuchMultipartUploadError
    );
    assert_eq!(complete(&mut om, "dir/key", &id, &[2, 7]), Status::Ok);

    let inside = DirRef {
        parent_id: row(&om, &bucket, "dir").object_id,
        ..bucket
    };
    let key = row(&om, &inside, "key");
    assert_eq!(key.size, 5 * MIB + 4);
    assert_eq!(map(&om, &key), [(0, 5 * MIB, 2, 0), (5 * MIB, 4, 0, 0)]);
    assert_eq!(etag::of(&key), "whole-2");
    assert_eq!(used_bytes(&om), 5 * MIB + 4);
    assert_eq!(
        om.rows(tables::MULTIPART_INFO) + om.rows(tables::MULTIPART_PARTS),
        0
    );
    // Only the replaced part and the unlisted part are freed.
    assert_eq!(freed(&mut om, session, &[1, 2, 3]), 2);
    assert_eq!(om.rows(tables::INLINE), 1);

    // Completion is idempotent until the key is replaced.
    assert_eq!(complete(&mut om, "dir/key", &id, &[2, 7]), Status::Ok);
    assert_eq!(row(&om, &inside, "key"), key);
    let runs = key.uploaded.unwrap().runs;
    let sizes: Vec<_> = runs.iter().map(|run| (run.size, run.count)).collect();
    assert_eq!(sizes, [(5 * MIB, 1), (4, 1)]);
    let next = initiate(&mut om, "dir/key");
    let at = ("dir/key", next.as_str(), 1);
    assert_eq!(part(&mut om, at, vec![inline(0, b"next")]), Status::Ok);
    assert_eq!(complete(&mut om, "dir/key", &next, &[1]), Status::Ok);
    assert_eq!(
        complete(&mut om, "dir/key", &id, &[2, 7]),
        Status::NoSuchMultipartUploadError
    );
}

#[test]
fn the_inline_data_and_etags_of_an_upload_are_bounded() {
    const INLINE: usize = 64 << 10;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    let id = initiate(&mut om, "key");
    let numbers: Vec<u32> = (1..=1025).collect();
    for number in &numbers {
        let tail = inline(5 * MIB, &[7; INLINE]);
        assert_eq!(part(&mut om, ("key", &id, *number), vec![tail]), Status::Ok);
    }
    let key_args = KeyArgs {
        multipart_upload_id: Some(id.clone()),
        multipart_number: Some(1),
        ..with_etag(args("key"), &"e".repeat(129))
    };
    let long_etag = Body::CommitMultiPartUploadRequest(MultipartCommitUploadPartRequest {
        key_args,
        client_id: 0,
    });
    assert_eq!(om.call(long_etag).status(), Status::InvalidRequest);
    let too_much = complete(&mut om, "key", &id, &numbers);
    assert_eq!(too_much, Status::InvalidRequest);
    assert_eq!(complete(&mut om, "key", &id, &numbers[..3]), Status::Ok);
}

#[test]
fn an_aborted_or_expired_upload_leaves_no_rows() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (_, session) = om.bucket();
    om.block(session, 1);
    om.block(session, 2);
    let (first, second) = (initiate(&mut om, "key"), initiate(&mut om, "key"));
    assert_ne!(first, second);
    part(&mut om, ("key", &first, 1), vec![extent(0, 100, 1, 0)]);
    part(&mut om, ("key", &second, 1), vec![extent(0, 100, 2, 0)]);
    let delete = Body::DeleteBucketRequest(DeleteBucketRequest {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
    });
    assert_eq!(om.call(delete).status(), Status::BucketNotEmpty);
    let key_args = KeyArgs {
        multipart_upload_id: Some(first),
        ..args("key")
    };
    let abort = Body::AbortMultiPartUploadRequest(MultipartUploadAbortRequest { key_args });
    assert_eq!(om.call(abort.clone()).status(), Status::Ok);
    assert_eq!(om.call(abort).status(), Status::NoSuchMultipartUploadError);
    let uploads = om.keys(tables::MULTIPART_INFO);
    om.call(Body::Purge(PurgeRequest {
        uploads,
        ..Default::default()
    }));
    assert_eq!(
        om.rows(tables::MULTIPART_INFO) + om.rows(tables::MULTIPART_PARTS),
        0
    );
    assert_eq!(used_bytes(&om), 0);
    assert_eq!(freed(&mut om, session, &[1, 2]), 2);
}

#[test]
fn a_copy_shares_blocks_and_has_inline_bytes_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (bucket, session) = om.bucket();
    om.block(session, 1);
    let put = PutKeyRequest {
        key_args: KeyArgs {
            data_size: Some(104),
            extents: vec![extent(0, 100, 1, 7), inline(100, b"tail")],
            session: Some(session),
            ..with_etag(args("source"), "digest")
        },
    };
    assert_eq!(om.call(Body::PutKey(put)).status(), Status::Ok);
    let to = |key: &str| CopyKeyRequest {
        key_args: args(key),
        ..Default::default()
    };
    assert_eq!(copy(&mut om, "source", to("copy")).status(), Status::Ok);
    assert_eq!(
        copy(&mut om, "nothing", to("copy")).status(),
        Status::KeyNotFound
    );
    let (source, copied) = (row(&om, &bucket, "source"), row(&om, &bucket, "copy"));
    assert_ne!(source.object_id, copied.object_id);
    assert_eq!(map(&om, &copied), [(0, 100, 1, 7), (100, 4, 0, 0)]);
    assert_eq!(etag::of(&copied), "digest");
    assert_eq!(om.rows(tables::INLINE), 2);

    let delete = |om: &mut Om, key: &str| {
        let object_id = row(om, &bucket, key).object_id;
        let keep = Some(OpenHolders {
            object_id,
            sessions: Vec::new(),
        });
        om.call(Body::DeleteKeyRequest(DeleteKeyRequest {
            key_args: args(key),
            holders: keep,
            as_object: Some(true),
        }));
    };
    delete(&mut om, "source");
    assert_eq!(freed(&mut om, session, &[1]), 0);
    let store = om.state.store().unwrap();
    for key in tables::INLINE.scan_keys(&store, &Keys::all(), 10).unwrap() {
        assert_eq!(key.file.object, copied.id());
    }
    drop(store);
    delete(&mut om, "copy");
    assert_eq!(freed(&mut om, session, &[]), 1);
    assert_eq!(om.rows(tables::INLINE), 0);
}

#[test]
fn a_part_is_copied_from_a_range() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (bucket, session) = om.bucket();
    om.block(session, 1);
    let put = PutKeyRequest {
        key_args: KeyArgs {
            data_size: Some(20 * MIB),
            extents: vec![extent(0, 20 * MIB, 1, 0)],
            ..args("source")
        },
    };
    om.call(Body::PutKey(put));
    let id = initiate(&mut om, "key");
    let range = |number: u32, offset, length| CopyKeyRequest {
        key_args: KeyArgs {
            multipart_upload_id: Some(id.clone()),
            multipart_number: Some(number),
            ..with_etag(args("key"), &format!("tag{number}"))
        },
        offset: Some(offset),
        length: Some(length),
        ..Default::default()
    };
    assert_eq!(
        copy(&mut om, "source", range(1, 10 * MIB, 6 * MIB)).status(),
        Status::Ok
    );
    assert_eq!(
        copy(&mut om, "source", range(2, MIB, 5)).status(),
        Status::Ok
    );
    let beyond = copy(&mut om, "source", range(3, 20 * MIB, 1));
    assert_eq!(beyond.status(), Status::InvalidRequest);
    assert_eq!(complete(&mut om, "key", &id, &[1, 2]), Status::Ok);
    let key = row(&om, &bucket, "key");
    assert_eq!(
        map(&om, &key),
        [(0, 6 * MIB, 1, 10 * MIB), (6 * MIB, 5, 1, MIB)]
    );
}

#[test]
fn uploads_and_their_parts_are_listed_by_pages() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    let ids: Vec<_> = (0..5)
        .map(|n| initiate(&mut om, &format!("k/{}", n / 2)))
        .collect();
    (1..=5).for_each(|n| {
        assert_eq!(
            part(&mut om, ("k/0", &ids[0], n), vec![inline(0, b"x")]),
            Status::Ok
        )
    });
    let call = |body: &Body| {
        let store = om.state.store().unwrap();
        ops::read(body, &*store).unwrap()
    };
    let mut numbers = Vec::new();
    loop {
        let request = MultipartUploadListPartsRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            key: "k/0".into(),
            upload_id: ids[0].clone(),
            part_number_marker: numbers.last().copied(),
            max_parts: Some(2),
        };
        let Reply::ListMultiPartUploadPartsResponse(page) =
            call(&Body::ListMultiPartUploadPartsRequest(request))
        else {
            panic!("no parts")
        };
        numbers.extend(page.parts_list.iter().map(|part| part.part_number));
        if !page.is_truncated() {
            break;
        }
    }
    assert_eq!(numbers, [1, 2, 3, 4, 5]);
    let (mut found, mut marker) = (Vec::new(), (String::new(), String::new()));
    loop {
        let request = ListMultipartUploadsRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            prefix: "k/".into(),
            key_marker: Some(marker.0.clone()),
            upload_id_marker: Some(marker.1.clone()),
            max_uploads: Some(2),
        };
        let Reply::ListMultipartUploadsResponse(page) =
            call(&Body::ListMultipartUploadsRequest(request))
        else {
            panic!("no uploads")
        };
        let more = page.is_truncated();
        found.extend(
            page.uploads_list
                .into_iter()
                .map(|upload| (upload.key_name, upload.upload_id)),
        );
        marker = found.last().cloned().unwrap();
        if !more {
            break;
        }
    }
    assert_eq!(found.len(), 5);
    found.dedup();
    assert!(found.iter().all(|(_, id)| ids.contains(id)));
    let rows = om.dump().remove(tables::MULTIPART_PARTS.name()).unwrap();
    let first = tables::MULTIPART_PARTS.decode_value(&rows[0].1).unwrap();
    assert_eq!(first.number, 1);
}

#[test]
fn a_key_marker_lists_the_uploads_of_all_greater_keys() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    let keys = ["a", "a", "a-b", "a/b", "a/b/c", "b"];
    keys.iter().for_each(|key| drop(initiate(&mut om, key)));
    let behind = |marker: &str| {
        let request = ListMultipartUploadsRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            key_marker: Some(marker.into()),
            max_uploads: Some(10),
            ..Default::default()
        };
        let store = om.state.store().unwrap();
        let body = Body::ListMultipartUploadsRequest(request);
        let reply = ops::read(&body, &*store).unwrap();
        let Reply::ListMultipartUploadsResponse(page) = reply else {
            panic!("no uploads")
        };
        let mut names: Vec<String> = page.uploads_list.into_iter().map(|u| u.key_name).collect();
        names.sort();
        names
    };
    assert_eq!(behind(""), keys);
    assert_eq!(behind("a"), ["a-b", "a/b", "a/b/c", "b"]);
    assert_eq!(behind("a-b"), ["a/b", "a/b/c", "b"]);
    assert_eq!(behind("a/b"), ["a/b/c", "b"]);
    assert_eq!(behind("b"), [""; 0]);
}
