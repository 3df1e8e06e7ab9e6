//! Users and their restrictions are the same in S3 as in the shell.

use super::{MEMBER, OTHER, OWNER, Secure};

#[test]
fn grants_conditions_and_the_public_access_block_hold_in_the_shell() {
    let secure = Secure::shared();
    let team = secure.cluster.unique("team");
    let owner = secure.s3(OWNER);
    for path in ["", "/key", "/dir/key"] {
        assert_eq!(
            owner.call("PUT", &format!("/{team}{path}"), b"").status,
            200
        );
    }
    secure.ok(OWNER, &format!("fs -chmod 750 /s3v/{team}"));
    secure.ok(
        OWNER,
        &format!("s3 setacl {team} authenticated-read --key key"),
    );
    secure.ok(OWNER, &format!("sh snapshot create s3v/{team} monday"));
    assert!(secure.may(OTHER, &format!("sh key cat s3v/{team}/key")));
    assert!(!secure.may(
        OTHER,
        &format!("sh key cat s3v/{team}/.snapshot/monday/key")
    ));

    assert!(!secure.may(MEMBER, &format!("s3 access {team} --block-public true")));
    secure.ok(OWNER, &format!("s3 access {team} --block-public true"));
    assert!(!secure.may(OTHER, &format!("sh key cat s3v/{team}/key")));
    assert!(!secure.may(
        OWNER,
        &format!("sh prefix addacl -a world::r s3v/{team}/dir/")
    ));
    assert!(secure.may(MEMBER, &format!("sh key cat s3v/{team}/dir/key")));
    let shown = secure.ok(
        OWNER,
        &format!("s3 access {team} --ownership BucketOwnerEnforced"),
    );
    assert!(
        shown.contains("BucketOwnerEnforced") && !shown.contains("false"),
        "{shown}"
    );
    assert!(!secure.may(MEMBER, &format!("sh key cat s3v/{team}/dir/key")));

    let only_tls =
        br#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:*","Resource":"*",
        "Condition":{"Bool":{"aws:SecureTransport":false}}}}"#;
    let response = owner.call_with_query("PUT", (&format!("/{team}"), &[("policy", "")]), only_tls);
    assert_eq!(response.status, 204, "{}", response.text);
    assert_eq!(owner.call("GET", &format!("/{team}/key"), b"").status, 403);
    secure.ok(OWNER, &format!("sh key rename s3v/{team} dir moved"));
}
