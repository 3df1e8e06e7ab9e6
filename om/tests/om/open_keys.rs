//! The blocks that open keys hold for writers without a session.

use ozone_kv::Keys;
use ozone_om::ops::session::lifecycle::find_incomplete_cleanup;
use ozone_om::tables;
use ozone_proto::namespace::{LeaseStep, PurgeRequest, UpdateWriteLeaseRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{
    AllocateBlockRequest, CommitKeyRequest, CreateKeyRequest, FileOptions, KeyArgs, KeyLocation,
    Status,
};

use crate::support::{Om, extent};

/// Names the key with ten bytes in each of `blocks`.
pub(crate) fn args(blocks: &[i64]) -> KeyArgs {
    let location = |local: &i64| {
        let mut location = KeyLocation {
            length: 10,
            ..Default::default()
        };
        let id = &mut location.block_id.container_block_id;
        (id.container_id, id.local_id) = (1, *local);
        location
    };
    KeyArgs {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
        key_name: "dir/file".into(),
        data_size: Some(10 * blocks.len() as u64),
        key_locations: blocks.iter().map(location).collect(),
        ..Default::default()
    }
}

pub(crate) fn open(om: &mut Om, blocks: &[i64]) -> u64 {
    let create = CreateKeyRequest {
        key_args: args(&blocks[..1]),
        file: Some(FileOptions {
            any_layout: None,
            overwrite: true,
            recursive: true,
        }),
        ..Default::default()
    };
    let Some(Reply::CreateKeyResponse(opened)) = om.call(Body::CreateKeyRequest(create)).body
    else {
        panic!("the key was not opened");
    };
    for location in args(&blocks[1..]).key_locations {
        let allocate = AllocateBlockRequest {
            key_args: args(&[]),
            client_id: opened.id(),
            key_location: Some(location),
            ..Default::default()
        };
        assert_eq!(
            om.call(Body::AllocateBlockRequest(allocate)).status(),
            Status::Ok
        );
    }
    opened.id()
}

fn commit(om: &mut Om, client_id: u64, blocks: &[i64]) -> Status {
    let request = CommitKeyRequest {
        key_args: args(blocks),
        client_id,
        ..Default::default()
    };
    om.call(Body::CommitKeyRequest(request)).status()
}

#[test]
fn an_open_key_commits_only_its_own_blocks_and_frees_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    let (own, other) = (open(&mut om, &[3, 2, 1]), open(&mut om, &[4, 5]));
    assert_eq!(
        find_incomplete_cleanup(&*om.state.store().unwrap()).unwrap(),
        None
    );
    for wrong in [[3, 5], [3, 9], [3, 3], [1, 3]] {
        assert_eq!(commit(&mut om, own, &wrong), Status::InvalidRequest);
    }
    assert_eq!(commit(&mut om, own, &[3, 1]), Status::Ok);
    let freed_and_open = |om: &Om| (om.rows(tables::FREED_BLOCK), om.rows(tables::OPEN_BLOCK));
    assert_eq!(freed_and_open(&om), (1, 2));

    let open_keys = om.keys(tables::OPEN_KEY);
    om.call(Body::Purge(PurgeRequest {
        open_keys,
        ..Default::default()
    }));
    assert_eq!(commit(&mut om, other, &[4]), Status::KeyNotFound);
    assert_eq!(freed_and_open(&om), (3, 0));
    assert!(om.keys(tables::OPEN_KEY_BLOCK).is_empty());
}

#[test]
fn bytes_that_a_writer_repeats_after_a_lost_reply_are_in_the_file_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let bucket_id = om.bucket().0.bucket_id;
    let client_id = open(&mut om, &[1, 2, 3]);
    let hsync = |om: &mut Om, blocks: &[i64], size| {
        let key_args = KeyArgs {
            data_size: Some(size),
            ..args(blocks)
        };
        let request = CommitKeyRequest {
            key_args,
            client_id,
            hsync: Some(true),
            ..Default::default()
        };
        om.call(Body::CommitKeyRequest(request)).status()
    };
    let file = |om: &Om| {
        tables::FILE
            .scan(&*om.state.store().unwrap(), &Keys::all(), 1)
            .unwrap()
            .remove(0)
            .1
    };
    let update = |om: &mut Om, tail, step: LeaseStep| {
        let request = UpdateWriteLeaseRequest {
            bucket_id,
            object_id: file(om).object_id,
            tail,
            step: step.into(),
        };
        assert_eq!(
            om.call(Body::UpdateWriteLease(request)).status(),
            Status::Ok
        );
        file(om).size
    };
    assert_eq!(hsync(&mut om, &[1], 4), Status::Ok);
    assert_eq!(file(&om).size, 4, "the other bytes are still buffered");
    assert_eq!(
        update(&mut om, Some(extent(0, 15, 1, 0)), LeaseStep::Keep),
        15
    );
    assert_eq!(hsync(&mut om, &[1, 2], 12), Status::Ok);
    assert_eq!(
        update(&mut om, Some(extent(0, 18, 1, 0)), LeaseStep::Keep),
        15
    );

    let open_keys = om.keys(tables::OPEN_KEY);
    om.call(Body::Purge(PurgeRequest {
        open_keys,
        ..Default::default()
    }));
    update(&mut om, None, LeaseStep::Fence);
    assert_eq!(
        hsync(&mut om, &[1, 2, 3], 30),
        Status::KeyUnderLeaseRecovery
    );
    assert_eq!(
        update(&mut om, Some(extent(10, 9, 2, 0)), LeaseStep::End),
        19
    );
    assert_eq!(file(&om).extents[1..], [extent(10, 9, 2, 0)]);
    assert_eq!(commit(&mut om, client_id, &[1, 2]), Status::KeyNotFound);
    assert_eq!(
        (om.rows(tables::FREED_BLOCK), om.rows(tables::OPEN_BLOCK)),
        (1, 0)
    );
}
