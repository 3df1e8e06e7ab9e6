//! The long tests of [`crate::rights::s3_users`].

use ozone_tests::ClusterOptions;

use crate::rights::{ADMIN, Login, MEMBER, OTHER, OWNER, Secure, value_of};

#[test]
fn neither_a_similar_name_nor_an_s3_administrator_gets_the_rights_of_root() {
    let mut options = ClusterOptions::with_fso_buckets();
    options
        .sets
        .push("ozone.s3.administrators=keeper,deputy".into());
    options
        .sets
        .push(format!("ozone.administrators.groups={OTHER}"));
    let secure = Secure::start_with(options, Login::Certificate);
    let owner = secure.s3(OWNER);
    for path in ["/own", "/own/key"] {
        assert_eq!(owner.call("PUT", path, b"").status, 200);
    }
    for user in [ADMIN, OWNER] {
        let partner = secure.s3(&format!("{user}@partner.example"));
        assert_eq!(partner.call("GET", "/own/key", b"").status, 403, "{user}");
        assert_eq!(partner.call("GET", "/", b"").element("ID"), partner.id);
    }
    for verb in [
        "getsecret",
        "setsecret -s long-enough",
        "createkey",
        "revokesecret -y",
    ] {
        for (user, expected) in [
            (ADMIN, false),
            (OTHER, false),
            ("deputy", false),
            ("keeper", true),
            ("ann", true),
        ] {
            let line = format!("s3 {verb} -u {user}");
            assert_eq!(secure.may("keeper", &line), expected, "{line}");
        }
    }
    let id = value_of(&secure.ok(ADMIN, "s3 createkey"), "awsAccessKey");
    assert!(!secure.may("keeper", &format!("s3 setsecret -s long-enough -u {id}")));
}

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
    secure.ok(OWNER, &format!("fs -chmod 750 /s3v/{team}"));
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
