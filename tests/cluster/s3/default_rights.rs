//! With default settings, a user of S3 gets nothing that belongs to another.

use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};

/// Accounts of every Debian system that share their primary group.
const OWNER: &str = "sync";
const MEMBER: &str = "nobody";

fn mount_lets_member_read(cluster: &Cluster, path: &str) -> bool {
    let script = format!(
        "setpriv --reuid {MEMBER} --regid nogroup --clear-groups cat s3v/{path} 2>/dev/null || true"
    );
    !run(&cluster.mountpoint(), "sh", &["-c", &script]).is_empty()
}

#[test]
fn a_new_bucket_is_closed_to_the_group_of_its_owner() {
    for options in [
        ClusterOptions::default(),
        ClusterOptions::with_fso_buckets(),
    ] {
        let cluster = Cluster::shared_with(options);
        let (owner, member) = (S3::of(&cluster, OWNER), S3::of(&cluster, MEMBER));
        let name = cluster.unique("payroll");
        let (bucket, key) = (format!("/{name}"), format!("/{name}/pay"));
        assert_eq!(owner.call("PUT", &bucket, b"").status, 200);
        assert_eq!(owner.call("PUT", &key, b"salaries").status, 200);

        for (method, path) in [("GET", &bucket), ("GET", &key), ("DELETE", &key)] {
            assert_eq!(
                member.call(method, path, b"").status,
                403,
                "{method} {path}"
            );
        }
        assert!(!mount_lets_member_read(&cluster, &key));

        cluster.sh(&format!("bucket addacl -a group:nogroup:rl s3v/{name}"));
        assert_eq!(member.call("GET", &key, b"").body, b"salaries");
        assert!(mount_lets_member_read(&cluster, &key));
    }
}

#[test]
fn a_file_of_the_mount_keeps_its_mode_in_s3() {
    let cluster = Cluster::shared_with(ClusterOptions::with_fso_buckets());
    let (name, stranger) = (cluster.unique("work"), S3::of(&cluster, "games"));
    let bucket = cluster.bucket("s3v", &name);
    let script =
        "chmod 755 .; echo menu >open; chmod 644 open; umask 077; echo salaries >pay; sync .";
    run(&bucket, "sh", &["-ec", script]);
    let status = |method, key| stranger.call(method, &format!("/{name}/{key}"), b"").status;
    assert_eq!(status("GET", "open"), 200);
    assert_eq!([status("GET", "pay"), status("DELETE", "pay")], [403, 403]);
}

#[test]
fn copies_and_restored_versions_are_as_private_as_their_sources() {
    let cluster = Cluster::shared();
    let (name, s3) = (cluster.unique("copies"), S3::of(&cluster, "root"));
    cluster.sh(&format!(
        "bucket create --layout obs --versioning s3v/{name}"
    ));
    let (dir, at) = (cluster.mountpoint().join("s3v").join(&name), |key: &str| {
        format!("/{name}/{key}")
    });
    let secret = at("secret");
    let put = s3.call_with_headers(("PUT", &secret, &[]), &[("x-amz-acl", "private")], b"pay");
    for key in ["plain", "replaced"] {
        assert_eq!(s3.call("PUT", &at(key), b"menu").status, 200);
    }
    let copy = |key: &str, query: &[(&str, &str)], more: &[(&str, &str)]| {
        let headers = [&[("x-amz-copy-source", &secret[..])], more].concat();
        let reply = s3.call_with_headers(("PUT", &at(key), query), &headers, b"");
        assert_eq!(reply.status, 200, "{}", reply.text);
        reply
    };
    copy("copied", &[], &[]);
    copy("replaced", &[], &[]);
    copy("published", &[], &[("x-amz-acl", "public-read")]);
    let begun = s3.call_with_query("POST", (&at("parts"), &[("uploads", "")]), b"");
    let upload = ("uploadId", begun.element("UploadId"));
    let part = copy("parts", &[("partNumber", "1"), upload], &[]);
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.element("ETag")
    );
    let done = s3.call_with_query("POST", (&at("parts"), &[upload]), parts.as_bytes());
    assert_eq!(done.status, 200, "{}", done.text);
    cluster.sh(&format!("key cp s3v/{name} secret shell"));
    cluster.sh(&format!(
        "key cp -t RATIS -r ONE s3v/{name} secret rewritten"
    ));
    cluster.sh(&format!("key cp s3v/{name} plain ordinary"));
    assert_eq!(s3.call("DELETE", &secret, b"").status, 204);
    let version = put.header("x-amz-version-id").unwrap();
    cluster.sh(&format!(
        "key restore --version-id {version} s3v/{name}/secret"
    ));

    let modes = |names: &str| run(&dir, "sh", &["-c", &format!("stat -c %a {names} | xargs")]);
    assert_eq!(
        modes("copied replaced parts shell rewritten secret").trim(),
        "600 600 600 600 600 600"
    );
    assert_eq!(modes("ordinary published").trim(), "640 644");
}

#[test]
fn a_new_bucket_inherits_the_default_acl_of_its_volume() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    cluster.sh("volume create s3v");
    cluster.sh("volume addacl -a world::rwcl,user:games:rl[DEFAULT] s3v");
    assert_eq!(
        S3::of(&cluster, OWNER).call("PUT", "/team", b"").status,
        200
    );
    assert_eq!(
        S3::of(&cluster, "games").call("GET", "/team", b"").status,
        200
    );
}
