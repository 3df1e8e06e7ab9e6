#![allow(clippy::unwrap_used)]

use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchPart, BatchRequest, XAttr};
use ozone_proto::om::PutKeyRequest;
use ozone_proto::om::om_request::Body;

use super::*;
use crate::ops::operation::WriteOperation;

const CONTEXT: CallContext = CallContext {
    interface: None,
    client_id: None,
    call_id: None,
    lowest_pending_call: None,
    uid: Some(1000),
    gid: Some(100),
    gids: Vec::new(),
    groups: Vec::new(),
    session: None,
    follower_read: None,
    kernel_checked: None,
    anonymous: None,
    session_policy: None,
    s3_action: None,
    s3_versioned: None,
};

fn create(kind: InodeKind) -> CreateRequest {
    CreateRequest {
        kind: kind.into(),
        mode: 0o7755,
        uid: 0,
        gid: 0,
        ..Default::default()
    }
}

#[test]
fn new_files_of_an_ordinary_caller_belong_to_it_and_have_no_privileges() {
    let context = CallContext {
        gids: vec![100, 200],
        ..CONTEXT
    };
    let owner = Owner::of("bilbo", Some(&context));
    let mut file = create(InodeKind::File);
    file.gid = 200;
    let part = BatchPart {
        change: Some(Part::Create(create(InodeKind::File))),
        ..Default::default()
    };
    let mut batch = Body::Batch(BatchRequest { parts: vec![part] });
    owner.restrict_create(&mut file);
    assert_eq!((file.uid, file.gid, file.mode), (1000, 200, 0o1755));
    batch.restrict(&owner).unwrap();
    let Body::Batch(BatchRequest { parts }) = batch else {
        panic!("no batch")
    };
    let Some(Part::Create(file)) = &parts[0].change else {
        panic!("no create")
    };
    assert_eq!((file.uid, file.gid, file.mode), (1000, 100, 0o1755));
    let mut directory = create(InodeKind::Directory);
    owner.restrict_create(&mut directory);
    assert_eq!(directory.mode, 0o7755, "names inherit its group");
    let mut key = Body::PutKey(PutKeyRequest {
        key_args: KeyArgs {
            owner_name: Some("root".to_owned()),
            uid: Some(0),
            mode: Some(0o4755),
            ..Default::default()
        },
    });
    key.restrict(&owner).unwrap();
    let Body::PutKey(PutKeyRequest { key_args }) = key else {
        panic!("no key")
    };
    let created = (key_args.owner_name, key_args.uid, key_args.mode);
    assert_eq!(created, (None, Some(1000), Some(0o755)));
}

#[test]
fn an_ordinary_caller_changes_only_the_attributes_of_its_own_files() {
    let bilbo = Caller {
        user: "bilbo".to_owned(),
        uid: 1000,
        gid: 100,
        gids: vec![100, 200],
        ordinary: true,
    };
    let row = InodeRow {
        mode: 0o4755,
        kind: InodeKind::File.into(),
        ..Default::default()
    };
    for kind in [InodeKind::CharDevice, InodeKind::BlockDevice] {
        bilbo.check_new(kind).unwrap_err();
    }
    bilbo.check_new(InodeKind::Fifo).unwrap();
    let check = |owner, request: SetAttrRequest| bilbo.check_change(&request, &row, owner).is_ok();
    let mode = |mode| SetAttrRequest {
        mode: Some(mode),
        ..Default::default()
    };
    let group = |gid| SetAttrRequest {
        gid: Some(gid),
        ..Default::default()
    };
    assert!(check("bilbo", mode(0o700)) && !check("root", mode(0o777)));
    assert!(check("root", mode(0o755)), "a write clears set-uid");
    assert!(!check("root", mode(0o6755)) && !check("root", mode(0o700)));
    assert!(check("bilbo", group(200)) && !check("bilbo", group(300)));
    assert!(!check("root", group(200)));
    let chown = SetAttrRequest {
        uid: Some(1000),
        ..Default::default()
    };
    assert!(!check("bilbo", chown.clone()));
    let capability = SetAttrRequest {
        set_xattrs: vec![XAttr {
            name: CAPABILITY.into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert!(!check("bilbo", capability));
    assert_eq!(bilbo.mode(&row, 0o6711), 0o4711, "nothing is added");
    let root = Caller::default();
    root.check_change(&chown, &row, "bilbo").unwrap();
    assert_eq!(root.mode(&row, 0o6711), 0o6711);
}

#[test]
fn a_write_by_an_ordinary_caller_clears_privileges() {
    let mut row = InodeRow {
        mode: 0o6755,
        xattrs: vec![XAttr {
            name: CAPABILITY.into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    Caller::default().drop_privileges_on_write(&mut row);
    assert_eq!((row.mode, row.xattrs.len()), (0o6755, 1));
    let ordinary = Caller {
        ordinary: true,
        ..Default::default()
    };
    ordinary.drop_privileges_on_write(&mut row);
    assert_eq!((row.mode, row.xattrs.len()), (0o755, 0));
}
