//! The long tests of [`crate::rights::restores`].

use ozone_tests::shell::run;

use crate::rights::*;

#[test]
fn a_restore_revives_neither_blocked_acls_nor_grants_of_the_bucket_nor_privileges() {
    let it = Secure::shared();
    let data = it.cluster.unique("data");
    let s3 = it.s3(ADMIN);
    assert_eq!(s3.call("PUT", &format!("/{data}"), b"").status, 200);
    let bucket = it.cluster.mountpoint().join(format!("s3v/{data}"));
    run(
        &bucket,
        "sh",
        &["-ec", "echo x | tee public tool; chmod 4755 tool"],
    );
    let grant = format!("-a user:{OTHER}:rl s3v/{data}");
    it.execute(
        ADMIN,
        [
            format!("bucket update --user {OWNER} s3v/{data}"),
            format!("bucket addacl {grant}"),
            format!("key addacl -a anonymous::r,user:{MEMBER}:r s3v/{data}/public"),
            format!("snapshot create s3v/{data} good"),
            format!("bucket removeacl {grant}"),
        ],
    );
    assert!(
        it.ok(ADMIN, &format!("sh key getacl s3v/{data}/public"))
            .contains("ANONYMOUS")
    );
    run(&bucket, "rm", &["public", "tool"]);
    let block = b"<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
    assert_eq!(
        s3.call_with_query(
            "PUT",
            (&format!("/{data}"), &[("publicAccessBlock", "")]),
            block
        )
        .status,
        200
    );

    for arguments in ["good", "good --dry-run", "--status", "--cancel"] {
        assert!(!it.may(
            OTHER,
            &format!("sh snapshot restore s3v/{data} {arguments}")
        ));
    }
    it.ok(OWNER, &format!("sh snapshot restore s3v/{data} good"));
    let acl = it.ok(ADMIN, &format!("sh key getacl s3v/{data}/public"));
    assert!(acl.contains(MEMBER) && !acl.contains("ANONYMOUS"), "{acl}");
    assert!(
        !it.ok(ADMIN, &format!("sh bucket getacl s3v/{data}"))
            .contains(OTHER)
    );
    assert_eq!(run(&bucket, "stat", &["-c%a %U", "tool"]), "755 root\n");
    let lists_tool = |user| {
        it.ok(
            user,
            &format!("sh snapshot restore s3v/{data} good --dry-run"),
        )
        .contains("tool")
    };
    assert_eq!([OWNER, ADMIN].map(lists_tool), [false, true]);

    let policy = r#"{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::data/x*"}]}"#.replace("data", &data);
    assert!(
        s3.call_with_query(
            "PUT",
            (&format!("/{data}"), &[("policy", "")]),
            policy.as_bytes()
        )
        .status
            < 300
    );
    assert!(!it.may(OWNER, &format!("sh snapshot restore s3v/{data} good")));
    it.ok(ADMIN, &format!("sh snapshot restore s3v/{data} good"));
    assert_eq!(run(&bucket, "stat", &["-c%a", "tool"]), "4755\n");
}
