//! The long tests of [`crate::rights`].

mod acls;
mod checked_mount;
mod intruders;
mod kerberos;
mod local_users;
mod matrix;
mod mount_hosts;
mod pauses;
mod people;
mod restores;
mod s3_users;
mod tokens;
mod trash;
mod two_interfaces;
mod user_database;

use ozone_tests::ClusterOptions;
use ozone_tests::s3::S3;

use crate::rights::{Login, OTHER, OWNER, Secure};

#[test]
fn versions_and_object_lock_work_with_boto3_for_two_users() {
    let secure = Secure::start_with(ClusterOptions::default(), Login::Certificate);
    let (owner, other) = (secure.s3(OWNER), secure.s3(OTHER));
    owner.script_with("object_lock.py", &[OTHER, &other.secret]);
    owner.script_with("versions.py", &[OTHER, &other.secret]);
}

#[test]
fn the_aws_cli_assumes_a_role_whose_policy_narrows_its_rights() {
    let secure = Secure::start();
    let s3 = secure.s3(OWNER);
    for path in ["/jobs", "/jobs/in", "/jobs/secret"] {
        assert_eq!(s3.call("PUT", path, b"").status, 200);
    }
    let policy = r#"{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::jobs/in"}}"#;
    let line = "sts assume-role --role-arn arn:aws:iam::123456789012:role/job --role-session-name job --policy";
    let unlimited = line.trim_end_matches(" --policy");
    let own = unlimited.replace("role/job", &format!("role/{OWNER}"));
    for (line, reason) in [
        (unlimited.to_owned(), "does not exist"),
        (
            format!("{own} --external-id partner"),
            "ExternalId is not supported",
        ),
    ] {
        let output = s3.aws_command().args(line.split(' ')).output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
    s3.aws(&Vec::from_iter(own.split(' ')));
    let reply = s3.aws(&Vec::from_iter(line.split(' ').chain([policy])));
    let reply: serde_json::Value = serde_json::from_str(&reply).unwrap();
    let given = |name| reply["Credentials"][name].as_str().unwrap().to_owned();
    let job = S3 {
        id: given("AccessKeyId"),
        secret: given("SecretAccessKey"),
        ..s3
    };
    let get = |key| {
        let mut command = job.aws_command();
        command.env("AWS_SESSION_TOKEN", given("SessionToken"));
        command.args([
            "s3api",
            "get-object",
            "--bucket=jobs",
            "--key",
            key,
            "/dev/null",
        ]);
        command.output().unwrap()
    };
    let (inside, outside) = (get("in"), get("secret"));
    assert!(inside.status.success(), "{inside:?}");
    // The exit code differs between versions 1 and 2 of `aws`.
    let error = String::from_utf8_lossy(&outside.stderr);
    assert!(matches!(outside.status.code(), Some(254 | 255)), "{error}");
    assert!(error.contains("AccessDenied"), "{error}");
}

#[test]
fn policies_grants_and_temporary_keys_work_with_boto3() {
    let mut options = ClusterOptions::with_fso_buckets();
    options
        .sets
        .push("ozone.s3g.trusted.proxies=127.0.0.2".into());
    let secure = Secure::start_with(options, Login::Certificate);
    let other = secure.s3(OTHER);
    let owner = secure.s3(OWNER);
    assert_eq!(owner.call("PUT", "/first", b"").status, 200);
    secure.ok(OWNER, "sh bucket create --layout OBJECT_STORE s3v/history");
    owner.script_with("access.py", &[OTHER, &other.secret]);
    secure.await_audit(&[OTHER, "statement NoDrafts of the bucket policy denies it"]);
    secure.await_audit(&["S3GAudit", "198.51.100.1"]);
}
