//! Users and their restrictions are the same in S3 as in the shell.

use super::{MEMBER, OTHER, OWNER, Secure};

#[test]
fn private_acls_and_denied_tags_hold_in_the_shell() {
    let secure = Secure::shared();
    let closed = secure.cluster.unique("closed");
    let team = secure.cluster.unique("team");
    let owner = secure.s3(OWNER);
    let put = |path: &str, headers: &[(&str, &str)]| {
        let response = owner.call_with_headers(("PUT", path, &[]), headers, b"");
        assert_eq!(response.status, 200, "{}", response.text);
    };
    put(&format!("/{closed}"), &[("x-amz-acl", "private")]);
    assert!(!secure.may(MEMBER, &format!("sh key list s3v/{closed}")));
    put(&format!("/{team}"), &[]);
    secure.ok(
        OWNER,
        &format!("sh bucket addacl -a world::r[DEFAULT] s3v/{team}"),
    );
    put(&format!("/{team}/private"), &[("x-amz-acl", "private")]);
    assert!(!secure.may(MEMBER, &format!("sh key cat s3v/{team}/private")));
    put(
        &format!("/{team}/drop"),
        &[("x-amz-acl", "bucket-owner-full-control")],
    );
    assert!(secure.may(MEMBER, &format!("sh key cat s3v/{team}/drop")));
    put(&format!("/{team}/dir/"), &[("x-amz-acl", "private")]);
    assert!(!secure.may(MEMBER, &format!("sh key info s3v/{team}/dir")));
    let public = owner.call_with_headers(
        ("PUT", &format!("/{team}/dir/"), &[]),
        &[("x-amz-acl", "public-read")],
        b"",
    );
    assert_eq!(public.status, 400, "{}", public.text);

    put(
        &format!("/{team}/key"),
        &[("x-amz-tagging", "kind=classified")],
    );
    let lines = [
        format!("sh key info s3v/{team}/key"),
        format!("sh key list s3v/{team}"),
    ];
    let shows_tags = |line: &String| secure.ok(MEMBER, line).contains("classified");
    assert!(shows_tags(&lines[0]));
    let policy = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:*Tagging","Resource":"arn:aws:s3:::team/k*"}}"#.replace("team", &team);
    let response = owner.call_with_query(
        "PUT",
        (&format!("/{team}"), &[("policy", "")]),
        policy.as_bytes(),
    );
    assert_eq!(response.status, 204, "{}", response.text);
    assert_eq!(lines.each_ref().map(shows_tags), [false; 2]);

    // An upload to blocks takes several requests, and only the first one has the tags.
    let tagged = [("x-amz-tagging", "kind=open")];
    let response = owner.call_with_headers(
        ("PUT", &format!("/{team}/large"), &[]),
        &tagged,
        &vec![7; 100_000],
    );
    assert_eq!(response.status, 200, "{}", response.text);
    let policy =
        br#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:PutObject","Resource":"*",
        "Condition":{"StringNotEquals":{"s3:RequestObjectTag/kind":"open"}}}}"#;
    let response = owner.call_with_query("PUT", (&format!("/{team}"), &[("policy", "")]), policy);
    assert_eq!(response.status, 204, "{}", response.text);
    secure.ok(OWNER, &format!("sh key cp s3v/{team} large copy"));
    for source in ["key", "drop"] {
        assert!(!secure.may(OWNER, &format!("sh key cp s3v/{team} {source} refused")));
    }
}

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
