//! The group, ACL and quota of a directory hold for every interface, and outlast its keys.

use std::fs;
use std::path::PathBuf;

use nix::errno::Errno;
use ozone_tests::s3::S3;
use ozone_tests::shell::{errno, run};
use ozone_tests::{Cluster, ClusterOptions};

fn shared() -> (Cluster, S3) {
    with_bucket(Cluster::shared_with(ClusterOptions::with_fso_buckets()))
}

pub(crate) fn with_bucket(cluster: Cluster) -> (Cluster, S3) {
    let (s3, bucket) = (S3::of(&cluster, "root"), cluster.unique("bucket"));
    assert_eq!(s3.call("PUT", &format!("/{bucket}"), b"").status, 200);
    (cluster, s3)
}

/// Returns the path of the bucket in the mount.
fn root(cluster: &Cluster) -> PathBuf {
    cluster
        .mountpoint()
        .join("s3v")
        .join(cluster.unique("bucket"))
}

/// Runs a shell script in the bucket.
pub(crate) fn script(cluster: &Cluster, text: &str) -> String {
    run(&root(cluster), "sh", &["-ec", text])
}

#[test]
fn a_directory_that_was_configured_or_written_into_outlasts_its_keys() {
    let (cluster, s3) = shared();
    let bucket = cluster.unique("bucket");
    let kept = "acl appended created linked mode moved native owner quota truncated";
    let each = |method, name: &str, body: &[u8]| {
        for dir in kept.split(' ').chain(["read"]) {
            let response = s3.call(method, &format!("/{bucket}/{dir}/{name}"), body);
            assert!(response.status < 300, "{}", response.text);
        }
    };
    each("PUT", "first", b"x");
    script(
        &cluster,
        "setfacl -d -m u:games:rwx acl; chmod 700 mode; chown games owner; cat read/first
         echo >>appended/first; : >truncated/first; touch created/new new; ln new linked; mv new moved",
    );
    cluster.sh(&format!("key addacl -a user:games:w s3v/{bucket}/native"));
    cluster.sh(&format!(
        "key setquota s3v/{bucket}/quota --space-quota 3MB"
    ));
    assert_eq!(
        s3.call("DELETE", &format!("/{bucket}/quota/"), b"").status,
        204
    );
    each("DELETE", "first", b"");
    each("DELETE", "new", b"");
    assert_eq!(script(&cluster, "echo *").trim(), kept);
    each("DELETE", "", b"");
    assert_eq!(script(&cluster, "echo *").trim(), "acl mode native quota");
}

#[test]
fn hard_links_stay_on_one_side_of_a_space_quota() {
    let (cluster, _) = shared();
    let bucket = cluster.unique("bucket");
    let at = |path| root(&cluster).join(path);
    script(
        &cluster,
        "mkdir -p pool home/all/a home/all/b; echo x >home/all/a/f; ln home/all/a/f pool",
    );
    let set_quota = &format!("key setquota s3v/{bucket}/home --space-quota 12MB");
    let refusal = cluster.sh_refused(set_quota);
    assert!(refusal.contains("hard links outside"), "{refusal}");
    script(&cluster, "rm pool/f; touch pool/other");
    cluster.sh(set_quota);
    for (from, to) in [("home/all/a/f", "pool/f"), ("pool/other", "home/other")] {
        assert_eq!(errno(fs::hard_link(at(from), at(to))), Errno::EXDEV);
    }
    fs::hard_link(at("home/all/a/f"), at("home/f")).unwrap();
    fs::rename(at("home/f"), at("home/all/b/f")).unwrap();
    for part in ["home/all/b/f", "home/all/a", "home/all/b"] {
        assert_eq!(errno(fs::rename(at(part), at("pool/new"))), Errno::EXDEV);
    }
    fs::rename(at("home/all"), at("pool/new")).unwrap();
}
