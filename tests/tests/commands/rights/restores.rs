//! A restore grants no right that its caller could not grant today.

use ozone_tests::shell::run;

use super::*;

#[test]
fn a_restore_revives_neither_blocked_acls_nor_grants_of_the_bucket_nor_privileges() {
    let it = Secure::start();
    let s3 = it.s3(ADMIN);
    assert_eq!(s3.call("PUT", "/data", b"").status, 200);
    let bucket = it.cluster.mountpoint().join("s3v/data");
    run(
        &bucket,
        "sh",
        &["-ec", "echo x | tee public tool; chmod 4755 tool"],
    );
    let grant = format!("-a user:{OTHER}:rl s3v/data");
    it.execute(
        ADMIN,
        [
            format!("bucket update --user {OWNER} s3v/data"),
            format!("bucket addacl {grant}"),
            format!("key addacl -a anonymous::r,user:{MEMBER}:r s3v/data/public"),
            "snapshot create s3v/data good".to_owned(),
            format!("bucket removeacl {grant}"),
        ],
    );
    assert!(
        it.ok(ADMIN, "sh key getacl s3v/data/public")
            .contains("ANONYMOUS")
    );
    run(&bucket, "rm", &["public", "tool"]);
    let block = b"<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
    assert_eq!(
        s3.call_with_query("PUT", ("/data", &[("publicAccessBlock", "")]), block)
            .status,
        200
    );

    for arguments in ["good", "good --dry-run", "--status", "--cancel"] {
        assert!(!it.may(OTHER, &format!("sh snapshot restore s3v/data {arguments}")));
    }
    it.ok(OWNER, "sh snapshot restore s3v/data good");
    let acl = it.ok(ADMIN, "sh key getacl s3v/data/public");
    assert!(acl.contains(MEMBER) && !acl.contains("ANONYMOUS"), "{acl}");
    assert!(!it.ok(ADMIN, "sh bucket getacl s3v/data").contains(OTHER));
    assert_eq!(run(&bucket, "stat", &["-c%a %U", "tool"]), "755 root\n");
    let lists_tool = |user| {
        it.ok(user, "sh snapshot restore s3v/data good --dry-run")
            .contains("tool")
    };
    assert_eq!([OWNER, ADMIN].map(lists_tool), [false, true]);

    let policy = br#"{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::data/x*"}]}"#;
    assert!(
        s3.call_with_query("PUT", ("/data", &[("policy", "")]), policy)
            .status
            < 300
    );
    assert!(!it.may(OWNER, "sh snapshot restore s3v/data good"));
    it.ok(ADMIN, "sh snapshot restore s3v/data good");
    assert_eq!(run(&bucket, "stat", &["-c%a", "tool"]), "4755\n");
}

#[test]
fn a_clone_needs_rights_on_both_sides_and_keeps_the_policy_of_its_source() {
    let it = Secure::start();
    let s3 = it.s3(ADMIN);
    for (path, body) in [("/data", ""), ("/data/open", "x"), ("/data/secret", "x")] {
        assert_eq!(s3.call("PUT", path, body.as_bytes()).status, 200);
    }
    it.execute(
        ADMIN,
        [
            format!("bucket update --user {OWNER} s3v/data"),
            format!("volume create --user {OWNER} own"),
            format!("volume create --user {OTHER} other"),
            "snapshot create s3v/data base".to_owned(),
        ],
    );
    let may_clone = |user, target| it.may(user, &format!("sh bucket clone s3v/data base {target}"));
    assert!(!may_clone(OTHER, "other/clone") && !may_clone(OWNER, "other/clone"));
    assert!(may_clone(OWNER, "own/clone"));
    assert_eq!(it.ok(OWNER, "sh key cat own/clone/secret"), "x");

    let policy = br#"{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::data/secret"}]}"#;
    assert!(
        s3.call_with_query("PUT", ("/data", &[("policy", "")]), policy)
            .status
            < 300
    );
    assert!(!may_clone(OWNER, "own/second") && may_clone(ADMIN, "s3v/second"));
    assert_eq!(
        ["open", "secret"].map(|key| it.may(OWNER, &format!("sh key cat s3v/second/{key}"))),
        [true, false]
    );
    assert!(
        s3.call_with_query("GET", ("/second", &[("policy", "")]), b"")
            .text
            .contains(":::second/secret")
    );
}
