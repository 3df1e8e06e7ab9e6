//! A move to the trash widens no access.

use std::fs;

use super::{ADMIN, OTHER, OWNER, Secure};

pub(crate) const FS: &str = "fs -D fs.trash.interval=60";
pub(crate) const POLICY: &str = r#"{"Statement":[
    {"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::site/*"},
    {"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::site"},
    {"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":["arn:aws:s3:::site/private/*","arn:aws:s3:::site/*.key"]}
]}"#;

#[test]
fn a_trash_serves_only_its_user_whatever_its_mode_and_prefix_grant() {
    let secure = Secure::shared();
    let vol = secure.cluster.volume();
    secure.ok(ADMIN, &format!("sh volume create {vol}"));
    secure.ok(ADMIN, &format!("sh volume addacl -a world::r {vol}"));
    secure.ok(
        ADMIN,
        &format!("sh bucket create --layout fso {vol}/bucket"),
    );
    secure.ok(
        ADMIN,
        &format!("sh bucket addacl -a world::rwl {vol}/bucket"),
    );
    secure.ok(
        ADMIN,
        &format!("sh prefix addacl -a world::a {vol}/bucket/.Trash/"),
    );
    let trash = format!("{vol}/bucket/.Trash/{OWNER}");
    assert!(!secure.may(OTHER, &format!("sh key put {trash}/bait input")));
    assert!(secure.may_in_mount(OTHER, &format!("mkdir -m 1777 {vol}/bucket/.Trash")));
    let prepare =
        format!("mkdir -m 755 {trash}; cd {vol}/bucket; mkdir -m 700 own; echo x >own/file");
    assert!(secure.may_in_mount(OWNER, &prepare));
    secure.ok(OWNER, &format!("{FS} -rm /{vol}/bucket/own/file"));
    let file = format!("{trash}/Current/own/file");
    assert!(!secure.may_in_mount(OTHER, &format!("cat {file}")));
    secure.ok(OWNER, &format!("fs -chmod -R 777 /{trash}"));
    assert!(!secure.may(OTHER, &format!("sh key cat {file}")));
    assert!(!secure.may(
        OTHER,
        &format!("fs -mv /{vol}/bucket/.Trash /{vol}/bucket/open")
    ));
    assert!(
        !secure
            .ok(OTHER, &format!("sh key list {vol}/bucket"))
            .contains("own/file")
    );
    assert!(
        secure
            .ok(OWNER, &format!("sh key list {vol}/bucket"))
            .contains("own/file")
    );
    secure.ok(OWNER, &format!("fs -mv /{file} /{vol}/bucket/own"));
    secure.ok(OWNER, &format!("fs -rm -r /{trash}/Current"));
    let restored = secure
        .cluster
        .mountpoint()
        .join(format!("{vol}/bucket/own/file"));
    assert_eq!(fs::read(restored).unwrap(), b"x\n");
}
