//! Inheritance, prefixes, the two forms of an ACL, and their durability.

use std::fs::{self};

use super::{ADMIN, OTHER, OWNER, Secure};

/// Creates `bucket`, which the other user may enter and list, in the volume of the test. Returns that volume.
pub(crate) fn create_bucket(secure: &Secure) -> String {
    let vol = secure.cluster.volume();
    secure.ok(ADMIN, &format!("sh volume create {vol} --user {OWNER}"));
    secure.ok(OWNER, &format!("sh bucket create {vol}/bucket"));
    secure.ok(OWNER, &format!("sh volume addacl -a user:{OTHER}:r {vol}"));
    secure.ok(
        OWNER,
        &format!("sh bucket addacl -a user:{OTHER}:rl {vol}/bucket"),
    );
    vol
}

#[test]
fn new_keys_inherit_default_entries_of_buckets_and_prefixes() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    let put = |key: &str| secure.ok(OWNER, &format!("sh key put {vol}/bucket/{key} input"));
    let may_read = |key: &str| {
        let by_shell = secure.may(OTHER, &format!("sh key cat {vol}/bucket/{key}"));
        assert_eq!(
            secure.may_in_mount(OTHER, &format!("cat {vol}/bucket/{key}")),
            by_shell,
            "{key}"
        );
        by_shell
    };
    put("before");
    secure.ok(
        OWNER,
        &format!("sh prefix addacl -a user:{OTHER}:r[DEFAULT] {vol}/bucket/open/"),
    );
    put("open/deep/key");
    put("closed/key");
    assert!(may_read("open/deep/key") && !may_read("closed/key"));

    secure.ok(
        OWNER,
        &format!("sh bucket addacl -a user:{OTHER}:r[DEFAULT] {vol}/bucket"),
    );
    put("after/deep/key");
    assert!(secure.may_in_mount(OWNER, &format!("echo > {vol}/bucket/mounted")));
    assert!(may_read("after/deep/key") && may_read("mounted") && !may_read("before"));
}

#[test]
fn a_private_directory_hides_its_keys_from_listings_and_snapshots() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    let script = format!(
        "mkdir -m 700 {vol}/bucket/private && echo > {vol}/bucket/private/diary && echo > {vol}/bucket/visible"
    );
    assert!(secure.may_in_mount(OWNER, &script));
    secure.ok(OWNER, &format!("sh snapshot create {vol}/bucket monday"));
    let listed = secure.ok(OTHER, &format!("sh key list {vol}/bucket"));
    assert!(
        listed.contains("visible") && !listed.contains("diary"),
        "{listed}"
    );
    for root in [
        format!("{vol}/bucket"),
        format!("{vol}/bucket/.snapshot/monday"),
    ] {
        assert!(secure.may(OTHER, &format!("sh key cat {root}/visible")));
        assert!(!secure.may(OTHER, &format!("sh key cat {root}/private/diary")));
    }
    assert!(secure.may_in_mount(OTHER, &format!("cat {vol}/bucket/.snapshot/monday/visible")));
    assert!(!secure.may(OTHER, &format!("sh key cp {vol}/bucket private/diary copy")));

    // A link gives no rights on its source.
    let own = secure.cluster.unique("own");
    secure.ok(ADMIN, &format!("sh volume create {own} --user {OTHER}"));
    secure.ok(OTHER, &format!("sh bucket link {vol}/bucket {own}/link"));
    assert!(!secure.may(OTHER, &format!("sh key cat {own}/link/private/diary")));
    assert!(!secure.may(OTHER, &format!("sh key delete {own}/link/visible")));
}

#[test]
fn a_deny_holds_under_other_spellings_and_names_of_a_key() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    secure.ok(
        OWNER,
        &format!("sh bucket addacl -a user:{OTHER}:c {vol}/bucket"),
    );
    assert!(secure.may_in_mount(
        OTHER,
        &format!("mkdir {vol}/bucket/dir {vol}/bucket/free && echo > {vol}/bucket/dir/kept")
    ));
    let policy = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::bucket/dir/kept"}}"#;
    fs::write(secure.cluster.scratch().join("policy"), policy).unwrap();
    secure.ok(OWNER, &format!("s3 setpolicy {vol}/bucket policy"));
    for line in [
        format!("cat {vol}/bucket/dir/kept"),
        format!("cp {vol}/bucket dir/kept/ copy"),
        format!("rename {vol}/bucket dir moved"),
        format!("rename {vol}/bucket dir/kept moved"),
    ] {
        assert!(!secure.may(OTHER, &format!("sh key {line}")), "{line}");
    }
    secure.ok(OTHER, &format!("sh key rename {vol}/bucket free moved"));
}

#[test]
fn the_command_line_sets_canned_acls() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    secure.ok(OWNER, &format!("sh key put {vol}/bucket/key input"));
    for (acl, is_open) in [("authenticated-read", true), ("private", false)] {
        secure.ok(OWNER, &format!("s3 setacl {vol}/bucket {acl} --key key"));
        assert_eq!(
            secure.may(OTHER, &format!("sh key cat {vol}/bucket/key")),
            is_open
        );
    }
    assert!(!secure.may(OTHER, &format!("s3 setacl {vol}/bucket public-read")));
    secure.ok(OWNER, &format!("s3 setacl {vol}/bucket public-read"));
    let acl = secure.ok(OWNER, &format!("sh bucket getacl {vol}/bucket"));
    assert!(acl.contains("ANONYMOUS") && !acl.contains(OTHER), "{acl}");
}
