//! Content, ETags and metadata of a filesystem bucket are consistent across S3, two mounts and the shell.

use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::content::bytes;
use ozone_tests::s3::{Request, S3};
use ozone_tests::{Cluster, ClusterOptions};

const SIZES: [usize; 5] = [0, 5, 16 << 10, (16 << 10) + 1, 3 << 20];

struct Fixture {
    cluster: Cluster,
    s3: S3,
    bucket: String,
}

impl Fixture {
    fn shared() -> Self {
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
    fn path(&self, key: &str) -> String {
        format!("/{}/{key}", self.bucket)
    }

    /// Returns the path of the bucket in the cluster's mount.
    fn root(&self) -> PathBuf {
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
    fn assert_all_see(&self, second: &Path, key: &str, wanted: Option<&[u8]>) {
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
fn writes_are_visible_in_every_interface() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    let mount = fixture.root();
    for (n, size) in SIZES.into_iter().enumerate() {
        let data = |seed: u64| bytes(seed * 10 + n as u64, size);
        let key = format!("dir/{size}");
        let path = mount.join(&key);
        fixture.assert_all_see(second.path(), &key, None);
        // Create through S3.
        let response = fixture.s3.call("PUT", &fixture.path(&key), &data(1));
        assert_eq!(response.status, 200);
        fixture.assert_all_see(second.path(), &key, Some(&data(1)));
        // Overwrite through the mount.
        fs::write(&path, data(2)).unwrap();
        fixture.assert_all_see(second.path(), &key, Some(&data(2)));
        // Overwrite through S3.
        fixture.s3.call("PUT", &fixture.path(&key), &data(3));
        fixture.assert_all_see(second.path(), &key, Some(&data(3)));
        // Overwrite through the shell.
        let file = fixture.cluster.scratch().join("file");
        fs::write(&file, data(4)).unwrap();
        let target = format!("s3v/{}/{key}", fixture.bucket);
        let put = fixture
            .cluster
            .ozone(&["sh", "key", "put", &target, file.to_str().unwrap()]);
        assert!(put.status.success(), "{put:?}");
        fixture.assert_all_see(second.path(), &key, Some(&data(4)));
        // Rename through the mount, then delete through S3.
        fs::rename(&path, mount.join("moved")).unwrap();
        fixture.assert_all_see(second.path(), &key, None);
        fixture.assert_all_see(second.path(), "moved", Some(&data(4)));
        assert_eq!(
            fixture
                .s3
                .call("DELETE", &fixture.path("moved"), b"")
                .status,
            204
        );
        fixture.assert_all_see(second.path(), "moved", None);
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
