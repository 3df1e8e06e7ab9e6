//! A restore grants no right that its caller could not grant today.

use super::*;

#[test]
fn a_clone_needs_rights_on_both_sides_and_keeps_the_policy_of_its_source() {
    let it = Secure::shared();
    let [data, own, other, second] =
        ["data", "own", "other", "second"].map(|name| it.cluster.unique(name));
    let s3 = it.s3(ADMIN);
    for (path, body) in [
        (format!("/{data}"), ""),
        (format!("/{data}/open"), "x"),
        (format!("/{data}/secret"), "x"),
    ] {
        assert_eq!(s3.call("PUT", &path, body.as_bytes()).status, 200);
    }
    it.execute(
        ADMIN,
        [
            format!("bucket update --user {OWNER} s3v/{data}"),
            format!("volume create --user {OWNER} {own}"),
            format!("volume create --user {OTHER} {other}"),
            format!("snapshot create s3v/{data} base"),
        ],
    );
    let may_clone =
        |user, target: &str| it.may(user, &format!("sh bucket clone s3v/{data} base {target}"));
    assert!(
        !may_clone(OTHER, &format!("{other}/clone"))
            && !may_clone(OWNER, &format!("{other}/clone"))
    );
    assert!(may_clone(OWNER, &format!("{own}/clone")));
    assert_eq!(it.ok(OWNER, &format!("sh key cat {own}/clone/secret")), "x");

    let policy = r#"{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::data/secret"}]}"#.replace("data", &data);
    assert!(
        s3.call_with_query(
            "PUT",
            (&format!("/{data}"), &[("policy", "")]),
            policy.as_bytes()
        )
        .status
            < 300
    );
    assert!(
        !may_clone(OWNER, &format!("{own}/second")) && may_clone(ADMIN, &format!("s3v/{second}"))
    );
    assert_eq!(
        ["open", "secret"].map(|key| it.may(OWNER, &format!("sh key cat s3v/{second}/{key}"))),
        [true, false]
    );
    assert!(
        s3.call_with_query("GET", (&format!("/{second}"), &[("policy", "")]), b"")
            .text
            .contains(&format!(":::{second}/secret"))
    );
}
