//! Content, ETags and metadata of a filesystem bucket are consistent across S3, two mounts and the shell.

use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::s3::{Request, S3};
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    pub(crate) s3: S3,
    pub(crate) bucket: String,
}

impl Fixture {
    pub(crate) fn shared() -> Self {
        let cluster = Cluster::shared_with(ClusterOptions::with_fso_buckets());
        let s3 = S3::of(&cluster, &cluster.unique("bilbo"));
        let bucket = cluster.unique("bucket");
        assert_eq!(s3.call("PUT", &format!("/{bucket}"), b"").status, 200);
        Self {
            cluster,
            s3,
            bucket,
        }
    }

    /// Returns the path of a key in a request.
    pub(crate) fn path(&self, key: &str) -> String {
        format!("/{}/{key}", self.bucket)
    }

    /// Returns the path of the bucket in the cluster's mount.
    pub(crate) fn root(&self) -> PathBuf {
        self.cluster.mountpoint().join("s3v").join(&self.bucket)
    }

    /// Returns an object's content, or `None` on 404.
    fn by_s3(&self, key: &str) -> Option<Vec<u8>> {
        let response = self.s3.call("GET", &self.path(key), b"");
        match response.status {
            200 => Some(response.body),
            404 => None,
            _ => panic!("{}", response.text),
        }
    }

    fn by_shell(&self, key: &str) -> Option<Vec<u8>> {
        let output =
            self.cluster
                .ozone(&["sh", "key", "cat", &format!("s3v/{}/{key}", self.bucket)]);
        output.status.success().then_some(output.stdout)
    }

    fn by_mount(&self, root: &Path, key: &str) -> Option<Vec<u8>> {
        fs::read(root.join("s3v").join(&self.bucket).join(key)).ok()
    }

    #[track_caller]
    pub(crate) fn assert_all_see(&self, second: &Path, key: &str, wanted: Option<&[u8]>) {
        let same = |interface: &str, found: Option<Vec<u8>>| {
            assert!(
                found.as_deref() == wanted,
                "{interface} returns wrong data for {key}"
            );
        };
        same("S3", self.by_s3(key));
        same("the shell", self.by_shell(key));
        same("the mount", self.by_mount(&self.cluster.mountpoint(), key));
        same("a second mount", self.by_mount(second, key));
    }
}

#[test]
fn a_write_through_the_mount_replaces_the_md5_etag() {
    let fixture = Fixture::shared();
    let digest = |response: &str| {
        let line = response
            .lines()
            .find_map(|line| line.strip_prefix("etag: "));
        line.expect("an ETag").trim().to_owned()
    };
    let call = |method| digest(&fixture.s3.call(method, &fixture.path("key"), b"hello").text);
    // MD5 of "hello".
    let md5 = "\"5d41402abc4b2a76b9719d911017c592\"";
    assert_eq!(call("PUT"), md5);
    assert_eq!(call("HEAD"), md5);
    let path = fixture.root().join("key");
    fs::write(&path, "jello").unwrap();
    let changed = call("HEAD");
    assert_ne!(changed, md5);
    assert!(
        changed.replace(|it: char| it.is_ascii_digit(), "") == "\"-\"",
        "{changed} must not look like an MD5 digest"
    );
    assert_eq!(call("HEAD"), changed, "the same content has the same ETag");
    assert_eq!(call("PUT"), md5);
}

#[test]
fn metadata_stays_with_a_key_that_the_mount_renames() {
    let fixture = Fixture::shared();
    let mut put = Request {
        method: "PUT",
        path: fixture.path("dir/key"),
        body: b"hello".to_vec(),
        ..Request::default()
    };
    for (name, value) in [
        ("x-amz-meta-colour", "green"),
        ("x-amz-tagging", "team=red"),
        ("content-type", "text/plain"),
    ] {
        put.headers.push((name.to_owned(), value.to_owned()));
    }
    fixture.s3.sign(&mut put);
    assert_eq!(fixture.s3.send(&put).status, 200);
    let root = fixture.root();
    fs::rename(root.join("dir/key"), root.join("moved")).unwrap();
    fs::hard_link(root.join("moved"), root.join("linked")).unwrap();
    for key in ["moved", "linked"] {
        let got = fixture.s3.call("GET", &fixture.path(key), b"").text;
        for header in [
            "x-amz-meta-colour: green",
            "content-type: text/plain",
            "x-amz-tagging-count: 1",
        ] {
            assert!(got.contains(header), "{header} of {key}: {got}");
        }
        assert!(got.contains("5d41402abc4b2a76b9719d911017c592"), "{got}");
    }
}
