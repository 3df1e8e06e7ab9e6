//! The long tests of [`crate::state`].

use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use crate::state::content;
use crate::support::{Om, extent, id, unlink};

#[test]
fn a_scattered_map_equals_a_byte_array_and_leaves_no_reference_behind() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "f", InodeKind::File);
    let mut model: Vec<Option<(u64, u64)>> = Vec::new();
    let mut random = 42u64;
    let mut next = |below: u64| {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (random >> 33) % below
    };
    for local in 1..=150 {
        if next(10) == 0 {
            let size = next(9 << 20);
            let request = SetAttrRequest {
                r#ref: file.r#ref.clone(),
                size: Some(size),
                ..Default::default()
            };
            assert_eq!(om.call(Body::SetAttr(request)).status(), Status::Ok);
            model.resize(size as usize, None);
            continue;
        }
        om.block(session, local);
        // Some extents span whole segments.
        let longest = if next(15) == 0 { 9 << 20 } else { 20_000 };
        let (at, length) = (next(9 << 20), 1 + next(longest));
        om.commit(&file, session, vec![extent(at, length, local, 0)]);
        om.release(session, local);
        let end = (at + length) as usize;
        model.resize(model.len().max(end), None);
        (0..length).for_each(|i| model[(at + i) as usize] = Some((local, i)));
    }
    assert!(
        om.rows(tables::EXTENT) > 0,
        "the map has moved to its table"
    );
    assert!(
        content(&om, &file, model.len() as u64) == model,
        "the map differs from the model"
    );
    om.call(unlink(root, "f", false, None));
    om.purge();
    assert_eq!(
        (
            om.rows(tables::EXTENT),
            om.rows(tables::BLOCK_REF),
            om.rows(tables::DELETED)
        ),
        (0, 0, 0)
    );
    let location = InodeRef {
        object_id: id(&file),
        ..file.r#ref.clone().unwrap()
    };
    let gone = om.call(Body::SetAttr(SetAttrRequest {
        r#ref: Some(location),
        ..Default::default()
    }));
    assert_eq!(gone.status(), Status::Stale);
}
