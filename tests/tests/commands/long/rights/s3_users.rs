//! The long tests of [`crate::rights::s3_users`].

use ozone_tests::ClusterOptions;

use crate::rights::{ADMIN, Login, OTHER, OWNER, Secure, value_of};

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
