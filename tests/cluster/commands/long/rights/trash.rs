//! The long tests of [`crate::rights::trash`].

use ozone_tests::shell::run;

use crate::rights::trash::{FS, POLICY};
use crate::rights::{ADMIN, OTHER, OWNER, Secure, request};

#[test]
fn a_policy_opens_no_trash_and_its_denials_follow_the_keys() {
    let secure = Secure::start();
    let owner = secure.s3(OWNER);
    assert_eq!(owner.call("PUT", "/site", b"").status, 200);
    let set = owner.call_with_query("PUT", ("/site", &[("policy", "")]), POLICY.as_bytes());
    assert!(set.status < 300, "{}", set.text);
    let unsigned = |path: &str| owner.send(&request(&format!("GET /site{path}")));
    let remove = |key: &str, status| {
        assert_eq!(owner.call("PUT", &format!("/site/{key}"), b"x").status, 200);
        assert_eq!(unsigned(&format!("/{key}")).status, status, "{key}");
        secure.ok(ADMIN, &format!("{FS} -rm /s3v/site/{key}"));
    };
    // The names of a directory and of a file collide in the trash.
    remove("private", 200);
    for key in ["private/pay", "tls.key", "tls.key"] {
        remove(key, 403);
    }
    secure.ok(ADMIN, &format!("{FS} -expunge"));
    remove("private/pay", 403);
    secure.ok(OWNER, "sh snapshot create s3v/site monday");
    let bucket = secure.cluster.mountpoint().join("s3v/site");
    let keys = run(&bucket, "find", &[".Trash", "-type", "f"]);
    assert_eq!(keys.lines().count(), 5);
    for tree in ["", ".snapshot/monday/"] {
        for key in keys.lines() {
            assert_eq!(unsigned(&format!("/{tree}{key}")).status, 403, "{key}");
            let expected = if key.ends_with("/private") { 200 } else { 403 };
            assert_eq!(
                owner.call("GET", &format!("/site/{tree}{key}"), b"").status,
                expected,
                "{key}"
            );
        }
        for (prefix, status) in [("", 200), (".Trash/root", 200), (".Trash/root/", 403)] {
            let listing = unsigned(&format!("?prefix={tree}{prefix}"));
            assert!(
                listing.status == status && !listing.text.contains("/pay"),
                "{}",
                listing.text
            );
        }
    }
    assert!(owner.call("GET", "/site", b"").text.contains("/pay"));
    let start = "--start .Trash/root/Current/private/a";
    secure.ok(OWNER, "sh bucket addacl -a world::r s3v/site");
    assert!(
        !secure
            .ok(OTHER, &format!("sh key list {start} s3v/site"))
            .contains("/pay")
    );
}

#[test]
fn a_checkpoint_with_a_denied_key_stays_in_its_trash() {
    let secure = Secure::shared();
    let site = secure.cluster.unique("site");
    let owner = secure.s3(OWNER);
    for path in ["", "/private/pay", "/open"] {
        assert_eq!(
            owner.call("PUT", &format!("/{site}{path}"), b"").status,
            200
        );
    }
    secure.ok(
        OWNER,
        &format!("{FS} -rm /s3v/{site}/private/pay /s3v/{site}/open"),
    );
    let policy = POLICY
        .replace("site/*.key", "site/tls.key")
        .replace("site", &site);
    let set = owner.call_with_query(
        "PUT",
        (&format!("/{site}"), &[("policy", "")]),
        policy.as_bytes(),
    );
    assert!(set.status < 300, "{}", set.text);
    let trash = format!("/s3v/{site}/.Trash/{OWNER}");
    secure.ok(OWNER, &format!("fs -mkdir {trash}/deeper"));
    for paths in [
        format!("{trash} /s3v/{site}/out"),
        format!("{trash}/Current /s3v/{site}/out"),
        format!("{trash}/Current {trash}/deeper"),
    ] {
        assert!(!secure.may(OWNER, &format!("fs -mv {paths}")), "{paths}");
    }
    secure.ok(OWNER, &format!("fs -mv {trash}/Current {trash}/monday"));
    secure.ok(OWNER, &format!("fs -mv {trash}/monday/open /s3v/{site}"));
}
