//! An ordinary caller cannot gain privileges by writing files.

use ozone_om::ops::credentials;
use ozone_om::state::namespace;
use ozone_om::store::layout_version::LayoutVersion;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::*;

use crate::objects::args;
use crate::support::{Om, inline};

fn row(om: &Om, dir: &DirRef, name: &str) -> InodeRow {
    let store = om.state.store().unwrap();
    let found = namespace::child(&*store, dir, name.as_bytes()).unwrap();
    found.unwrap().row
}

/// Applies a request of an unprivileged user.
fn call_as(om: &mut Om, user: &str, uid: u32, body: Body) -> Status {
    let request = OmRequest {
        client_id: "test".into(),
        user_info: Some(UserInfo {
            user_name: Some(user.to_owned()),
            ..Default::default()
        }),
        context: Some(CallContext {
            uid: Some(uid),
            gid: Some(uid),
            ..Default::default()
        }),
        leader_context: Some(LeaderContext {
            time_ns: Some(1),
            unprivileged_caller: Some(true),
            ..Default::default()
        }),
        body: Some(body),
        ..Default::default()
    };
    om.log(request).unwrap().status()
}

/// Creates a set-uid executable owned by root.
fn program(om: &mut Om, dir: DirRef) -> Inode {
    let file = om.create(dir, "program", InodeKind::File);
    let request = SetAttrRequest {
        r#ref: file.r#ref.clone(),
        mode: Some(0o4755),
        uid: Some(0),
        gid: Some(0),
        owner_name: "root".to_owned(),
        ..Default::default()
    };
    assert_eq!(om.call(Body::SetAttr(request)).status(), Status::Ok);
    file
}

fn put_program() -> Body {
    Body::PutKey(PutKeyRequest {
        key_args: KeyArgs {
            data_size: Some(5),
            extents: vec![inline(0, b"shell")],
            ..args("program")
        },
    })
}

#[test]
fn overwriting_a_set_uid_file_of_root_changes_the_owner_and_clears_the_bit() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    program(&mut om, root);
    assert_eq!(call_as(&mut om, "bilbo", 1000, put_program()), Status::Ok);
    let now = row(&om, &root, "program");
    assert_eq!((now.uid, now.gid, now.mode), (1000, 1000, 0o755));
    assert_eq!((now.owner.as_str(), now.size), ("bilbo", 5));
    // An overwrite by the owner keeps the existing ids.
    assert_eq!(call_as(&mut om, "bilbo", 1001, put_program()), Status::Ok);
    assert_eq!(row(&om, &root, "program").uid, 1000);
}

#[test]
fn group_bits_need_a_privileged_caller_and_the_finalized_layout() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let grant = Body::SetAttr(SetAttrRequest {
        r#ref: program(&mut om, root).r#ref,
        group_bits: 2,
        ..Default::default()
    });
    assert_ne!(call_as(&mut om, "bilbo", 1000, grant.clone()), Status::Ok);
    for (layout, mode) in [
        (LayoutVersion::FIRST, 0o755),
        (LayoutVersion::CURRENT, 0o775),
    ] {
        om.layout = Some(layout.0);
        om.call(grant.clone());
        assert_eq!(row(&om, &root, "program").mode & 0o777, mode, "{layout}");
    }
}

#[test]
fn a_write_clears_the_set_uid_bit() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let file = program(&mut om, root);
    let write = Body::Commit(CommitRequest {
        r#ref: file.r#ref.clone(),
        extents: vec![inline(0, b"shell")],
        ..Default::default()
    });
    assert_eq!(call_as(&mut om, "bilbo", 1000, write), Status::Ok);
    assert_eq!(row(&om, &root, "program").mode, 0o755);
    let again = Body::SetAttr(SetAttrRequest {
        r#ref: file.r#ref.clone(),
        mode: Some(0o4755),
        ..Default::default()
    });
    let refused = call_as(&mut om, "bilbo", 1000, again);
    assert_eq!(refused, Status::PermissionDenied);
    let device = Body::Create(CreateRequest {
        dir: Some(root),
        name: "disk".into(),
        kind: InodeKind::BlockDevice.into(),
        rdev: 0x800,
        ..Default::default()
    });
    let refused = call_as(&mut om, "bilbo", 1000, device);
    assert_eq!(refused, Status::PermissionDenied);
}

#[test]
fn setting_the_same_uid_does_not_take_over_a_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let location = InodeRef {
        dir: Some(namespace::inside_volume(root.volume_id)),
        name: "bucket".into(),
        object_id: root.bucket_id,
    };
    let store = om.state.store().unwrap();
    let before = namespace::bucket(&*store, "vol", "bucket").unwrap();
    drop(store);
    let request = Body::SetAttr(SetAttrRequest {
        r#ref: Some(location),
        uid: before.inode.as_ref().map(|inode| inode.uid),
        owner_name: "bilbo".to_owned(),
        ..Default::default()
    });
    call_as(&mut om, "bilbo", 1000, request);
    let store = om.state.store().unwrap();
    let now = namespace::bucket(&*store, "vol", "bucket").unwrap();
    assert_eq!(now.owner, before.owner);
}

#[test]
fn a_stored_temporary_key_is_void_if_another_user_has_obtained_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    for (parent, is_valid) in [("root", true), ("root@partner.example", false)] {
        let access_id = format!("of-{parent}");
        let secret = SetS3SecretRequest {
            access_id: parent.to_owned(),
            secret_key: "long enough".to_owned(),
        };
        let key = CreateS3KeyRequest {
            user: "root".to_owned(),
            parent: Some(parent.to_owned()),
            lifetime_seconds: Some(900),
            key: Some(S3Key {
                access_id: access_id.clone(),
                ..Default::default()
            }),
            ..Default::default()
        };
        for body in [Body::SetS3SecretRequest(secret), Body::CreateS3Key(key)] {
            assert_eq!(om.call(body).status(), Status::Ok);
        }
        let store = om.state.store().unwrap();
        let found = credentials::s3_secret::lookup(&LookupS3SecretRequest { access_id }, &*store);
        assert_eq!(found.unwrap().secret_key.is_some(), is_valid, "{parent}");
    }
}
