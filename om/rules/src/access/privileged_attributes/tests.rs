#![allow(clippy::unwrap_used)]

use ozone_proto::namespace::XAttr;

use super::*;

#[test]
fn an_ordinary_caller_changes_only_the_attributes_of_its_own_files() {
    let bilbo = Caller {
        user: "bilbo".to_owned(),
        uid: 1000,
        gid: 100,
        gids: vec![100, 200],
        ordinary: true,
        ..Default::default()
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
