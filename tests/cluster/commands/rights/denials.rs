//! The ways around a `Deny`, and into a directory with a secret name.

use std::fs;

use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use serde_json::json;

use super::listings::shared_buckets;
use super::{ADMIN, OTHER, OWNER, Secure, Signed, request, value_of};

#[test]
fn the_rename_of_a_directory_makes_no_key_that_its_user_may_not_put() {
    let (secure, [bucket, _]) = shared_buckets();
    let deny = |action: &str, keys: &str| json!({"Effect": "Deny", "Principal": {"AWS": OTHER}, "Action": action, "Resource": format!("arn:aws:s3:::{bucket}/{keys}")});
    let policy = json!({"Statement": [deny("s3:PutObject", "site/bin/*"), deny("s3:GetObjectAcl", "free/bin/*")]});
    let put = secure
        .s3(ADMIN)
        .signed(&format!("PUT /{bucket}?policy|{policy}"));
    assert!(put.status < 300, "{}", put.text);
    let may = |script| secure.may_in_mount(OTHER, &format!("cd s3v/{bucket} && {script}"));
    assert!(may("mkdir -p own/bin && echo x >own/bin/tool"));

    assert!(!may("mv own site"));
    assert!(!secure.may(OTHER, &format!("sh key rename s3v/{bucket} own site")));
    assert!(may("mv own free"));
}

#[test]
fn the_deny_of_a_session_also_applies_through_a_link() {
    let (secure, [bucket, _]) = shared_buckets();
    let (owner, link) = (secure.s3(OWNER), secure.cluster.unique("link"));
    secure.ok(ADMIN, &format!("sh bucket link s3v/{bucket} s3v/{link}"));
    for key in ["menu", "pay"] {
        assert_eq!(owner.signed(&format!("PUT /{bucket}/{key}|x")).status, 200);
    }
    let policy = json!({"Statement": [
        {"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
        {"Effect": "Deny", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{bucket}/pay")},
    ]});
    fs::write(secure.cluster.scratch().join("policy"), policy.to_string()).unwrap();
    let key = secure.ok(OWNER, "s3 createkey --valid 1h --policy policy");
    let session = S3 {
        id: value_of(&key, "awsAccessKey"),
        secret: value_of(&key, "awsSecret"),
        ..owner
    };
    let token = value_of(&key, "awsSessionToken");
    let status = |path: String| {
        let mut get = request(&format!("GET {path}|x-amz-security-token: {token}"));
        session.sign(&mut get);
        session.send(&get).status
    };
    for name in [&bucket, &link] {
        let found = ["menu", "pay"].map(|key| status(format!("/{name}/{key}")));
        assert_eq!(found, [200, 403], "{name}");
    }
}

#[test]
fn a_user_that_knows_a_secret_name_works_below_it() {
    let secure = Secure::shared();
    let vol = secure.cluster.volume();
    secure.cluster.bucket(&vol, "drop");
    let inner = format!("{vol}/drop/box/secret/open/again/inner");
    let script = format!(
        "umask 22 && chmod 755 {vol} {vol}/drop && mkdir -p {inner} && echo text >{inner}/file \
         && cd {vol}/drop/box && chmod 711 . secret/open && chmod 777 secret/open/again/inner"
    );
    assert!(secure.may_in_mount(ADMIN, &script));

    assert!(
        secure
            .ok(OWNER, &format!("fs -ls /{inner}"))
            .contains("/file")
    );
    assert_eq!(
        secure.ok(OWNER, &format!("fs -cat /{inner}/file")),
        "text\n"
    );
    secure.ok(OWNER, &format!("fs -mkdir -p /{inner}/new/below"));
    let mount = secure.mount(OWNER);
    let script = "echo more >copy && cat file copy && ls && ls new";
    assert_eq!(
        run(&mount.path().join(&inner), "sh", &["-ec", script]).trim(),
        "text\nmore\ncopy\nfile\nnew\nbelow"
    );
}
