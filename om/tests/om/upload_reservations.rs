//! The quota that uploads to object stores reserve.

use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{KeyArgs, ReserveUploadRequest, Status};

use crate::objects::{args, put, put_with};
use crate::quotas::{MIB, raise_mode, set_quota};
use crate::support::Om;

fn object_store_and_session(om: &mut Om) -> u64 {
    crate::object_store::object_store(om);
    om.open_session()
}

fn upload_args(key: &str, session: u64, upload: u64) -> KeyArgs {
    KeyArgs {
        session: Some(session),
        upload: Some(upload),
        ..args(key)
    }
}

/// Returns the size that the reservation covers.
fn reserve_upload(om: &mut Om, upload: &KeyArgs, data_size: Option<u64>) -> Result<u64, Status> {
    let key_args = KeyArgs {
        data_size,
        ..upload.clone()
    };
    let response = om.call(Body::ReserveUpload(ReserveUploadRequest { key_args }));
    match &response.body {
        Some(Reply::ReserveUpload(reply)) => Ok(reply.room()),
        _ => Err(response.status()),
    }
}

#[test]
fn the_reservation_of_an_upload_pays_for_its_key_and_for_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let session = object_store_and_session(&mut om);
    set_quota(&mut om, "", Some(10), None);
    // The content of a key is its name.
    let [first, second] = [("123456", 1), ("abcd", 2)].map(|it| upload_args(it.0, session, it.1));
    let exceeded = Err(Status::QuotaExceeded);
    assert_eq!(reserve_upload(&mut om, &first, Some(6)), Ok(6));
    assert_eq!(reserve_upload(&mut om, &first, Some(11)), exceeded);
    assert_eq!(reserve_upload(&mut om, &second, Some(5)), exceeded);
    assert_eq!(put(&mut om, "other"), Status::QuotaExceeded);
    assert_eq!(set_quota(&mut om, "", Some(5), None), Status::QuotaError);
    assert_eq!(reserve_upload(&mut om, &second, Some(4)), Ok(4));
    assert_eq!(put_with(&mut om, first.clone()), Status::Ok);
    assert_eq!(put(&mut om, "x"), Status::QuotaExceeded);
    // A replacement needs only its growth.
    assert_eq!(reserve_upload(&mut om, &first, Some(6)), Ok(6));
    assert_eq!(reserve_upload(&mut om, &first, Some(7)), exceeded);
    assert_eq!(reserve_upload(&mut om, &second, None), Ok(0));
    assert_eq!(put(&mut om, "1234"), Status::Ok);
}

#[test]
fn an_inline_upload_ends_with_its_session() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let session = object_store_and_session(&mut om);
    // Only the mode is raised, as at the start of `setquota`.
    raise_mode(&mut om, QuotaMode::Bucket);
    let upload = upload_args("key", session, 1);
    assert_eq!(
        reserve_upload(&mut om, &upload, Some(3)),
        Ok(3 + (64 << 10))
    );
    assert_eq!(set_quota(&mut om, "", Some(100), None), Status::QuotaError);
    om.call(Body::CloseSession(CloseSessionRequest {
        session,
        ..Default::default()
    }));
    assert_eq!(set_quota(&mut om, "", Some(100), None), Status::Ok);
    assert_eq!(
        reserve_upload(&mut om, &upload, Some(3)),
        Err(Status::SessionExpired)
    );
    assert_eq!(put_with(&mut om, upload), Status::SessionExpired);
}

#[test]
fn an_upload_cannot_reserve_the_quota_of_a_filesystem_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let upload = upload_args("home/key", om.bucket().1, 1);
    set_quota(&mut om, "", Some(100), None);
    assert_eq!(
        reserve_upload(&mut om, &upload, Some(100)),
        Err(Status::InvalidRequest)
    );
}

#[test]
fn uploads_get_a_bounded_advance_and_a_bounded_number_of_reservations() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let session = object_store_and_session(&mut om);
    set_quota(&mut om, "", Some(1 << 30), None);
    let mut room =
        |upload, size| reserve_upload(&mut om, &upload_args("key", session, upload), Some(size));
    assert_eq!(room(1, 100 * MIB), Ok(108 * MIB));
    assert_eq!(room(1, 1024 * MIB - 1), Ok(1024 * MIB - 1));
    for upload in 1..=256 {
        assert_eq!(room(upload, 0), Ok(64 << 10));
    }
    assert_eq!(room(257, 5), Ok(5));
    assert_eq!(room(257, 1024 * MIB), Err(Status::QuotaExceeded));
}
