//! Inheritance, prefixes, the two forms of an ACL, and their durability.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use super::{ADMIN, OTHER, OWNER, Secure};

/// Starts a cluster with the bucket `vol/bucket`, which the other user may enter and list.
fn shared_bucket() -> Secure {
    let secure = Secure::start();
    secure.ok(ADMIN, &format!("sh volume create vol --user {OWNER}"));
    secure.ok(OWNER, "sh bucket create vol/bucket");
    secure.ok(OWNER, &format!("sh volume addacl -a user:{OTHER}:r vol"));
    secure.ok(
        OWNER,
        &format!("sh bucket addacl -a user:{OTHER}:rl vol/bucket"),
    );
    secure
}

#[test]
fn new_keys_inherit_default_entries_of_buckets_and_prefixes() {
    let secure = shared_bucket();
    let put = |key: &str| secure.ok(OWNER, &format!("sh key put vol/bucket/{key} input"));
    let may_read = |key: &str| {
        let by_shell = secure.may(OTHER, &format!("sh key cat vol/bucket/{key}"));
        assert_eq!(
            secure.may_in_mount(OTHER, &format!("cat vol/bucket/{key}")),
            by_shell,
            "{key}"
        );
        by_shell
    };
    put("before");
    secure.ok(
        OWNER,
        &format!("sh prefix addacl -a user:{OTHER}:r[DEFAULT] vol/bucket/open/"),
    );
    put("open/deep/key");
    put("closed/key");
    assert!(may_read("open/deep/key") && !may_read("closed/key"));

    secure.ok(
        OWNER,
        &format!("sh bucket addacl -a user:{OTHER}:r[DEFAULT] vol/bucket"),
    );
    put("after/deep/key");
    assert!(secure.may_in_mount(OWNER, "echo > vol/bucket/mounted"));
    assert!(may_read("after/deep/key") && may_read("mounted") && !may_read("before"));
}

#[test]
fn chmod_and_addacl_change_the_same_rights_and_survive_a_kill() {
    let mut secure = shared_bucket();
    secure.ok(OWNER, "sh key put vol/bucket/key input");
    let file = secure.cluster.mountpoint().join("vol/bucket/key");
    let may_read = |secure: &Secure| {
        [
            secure.may(OTHER, "sh key cat vol/bucket/key"),
            secure.may_in_mount(OTHER, "cat vol/bucket/key"),
        ]
    };
    assert_eq!(may_read(&secure), [false; 2]);
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    assert_eq!(may_read(&secure), [true; 2]);
    assert!(
        secure
            .ok(OWNER, "sh key getacl vol/bucket/key")
            .contains("WORLD")
    );
    secure.ok(OWNER, "sh key removeacl -a world::r vol/bucket/key");
    assert_eq!(may_read(&secure), [false; 2]);

    secure.ok(
        OWNER,
        &format!("sh key addacl -a user:{OTHER}:r vol/bucket/key"),
    );
    assert_eq!(may_read(&secure), [true; 2]);
    secure.cluster.kill9();
    secure.cluster.restart();
    assert_eq!(may_read(&secure), [true; 2]);
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    assert_eq!(may_read(&secure), [false; 2]);
}

#[test]
fn a_private_directory_hides_its_keys_from_listings_and_snapshots() {
    let secure = shared_bucket();
    let script = "mkdir -m 700 vol/bucket/private && echo > vol/bucket/private/diary && echo > vol/bucket/visible";
    assert!(secure.may_in_mount(OWNER, script));
    secure.ok(OWNER, "sh snapshot create vol/bucket monday");
    let listed = secure.ok(OTHER, "sh key list vol/bucket");
    assert!(
        listed.contains("visible") && !listed.contains("diary"),
        "{listed}"
    );
    for root in ["vol/bucket", "vol/bucket/.snapshot/monday"] {
        assert!(secure.may(OTHER, &format!("sh key cat {root}/visible")));
        assert!(!secure.may(OTHER, &format!("sh key cat {root}/private/diary")));
    }
    assert!(!secure.may(OTHER, "sh key cp vol/bucket private/diary copy"));

    // A link gives no rights on its source.
    secure.ok(ADMIN, &format!("sh volume create own --user {OTHER}"));
    secure.ok(OTHER, "sh bucket link vol/bucket own/link");
    assert!(!secure.may(OTHER, "sh key cat own/link/private/diary"));
    assert!(!secure.may(OTHER, "sh key delete own/link/visible"));
}
