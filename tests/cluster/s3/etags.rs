//! ETags: clients cache content by them, so each change of content changes the ETag, whichever interface makes it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use ozone_tests::Cluster;
use ozone_tests::s3::S3;

struct Watched<'a> {
    cluster: &'a Cluster,
    s3: &'a S3,
    bucket: &'a str,
    /// Each ETag with its content.
    seen: Vec<(String, Vec<u8>)>,
}

impl Watched<'_> {
    fn path(&self) -> std::path::PathBuf {
        let root = self.cluster.mountpoint().join("s3v");
        root.join(self.bucket).join("key")
    }

    #[track_caller]
    fn changed(&mut self, by: &str) {
        let path = format!("/{}/key", self.bucket);
        let got = self.s3.call("GET", &path, b"");
        assert_eq!(got.status, 200, "{by}: {}", got.text);
        let etag = got.header("etag").unwrap().to_owned();
        let head = self.s3.call("HEAD", &path, b"");
        assert_eq!(head.header("etag"), Some(&*etag), "{by}");
        let listed = self.s3.call("GET", &format!("/{}", self.bucket), b"");
        let in_list = listed.element("ETag").replace("&quot;", "\"");
        assert_eq!(in_list, etag, "{by}: {}", listed.text);
        let last = self.seen.last();
        assert!(
            last.is_none_or(|last| last.1 != got.body),
            "{by}: no change"
        );
        for (old, content) in &self.seen {
            assert!(*old != etag || *content == got.body, "{by}: {etag} again");
        }
        self.seen.push((etag, got.body));
    }

    fn put(&mut self, body: &[u8]) {
        let put = self.s3.call("PUT", &format!("/{}/key", self.bucket), body);
        assert_eq!(put.status, 200, "{}", put.text);
        self.changed("S3");
    }
}

/// Applies partial updates, which only filesystem buckets support.
fn change_parts(key: &mut Watched<'_>) {
    let file = File::options().write(true).open(key.path()).unwrap();
    file.write_all_at(b"MORE", 3).unwrap();
    drop(file);
    key.changed("a program that writes in place");
    let file = File::options().write(true).open(key.path()).unwrap();
    file.set_len(5).unwrap();
    file.sync_all().unwrap();
    key.changed("a program that truncates");
    file.set_len(7).unwrap();
    file.sync_all().unwrap();
    drop(file);
    key.changed("a program that extends");
}

#[test]
fn every_change_of_content_changes_the_etag() {
    let cluster = Cluster::shared();
    let s3 = S3::of(&cluster, "root");
    let (objects, files) = (&*cluster.unique("objects"), &*cluster.unique("files"));
    assert_eq!(s3.call("PUT", &format!("/{objects}"), b"").status, 200);
    cluster.bucket("s3v", files);
    for bucket in [objects, files] {
        let mut key = Watched {
            cluster: &cluster,
            s3: &s3,
            bucket,
            seen: Vec::new(),
        };
        key.put(b"one");
        key.put(b"two");
        fs::write(key.path(), "tri").unwrap();
        key.changed("an overwrite");
        key.put(b"one");
        let file = File::options().append(true).open(key.path()).unwrap();
        file.write_all_at(b"more", 3).unwrap();
        drop(file);
        key.changed("a program that appends");
        if bucket == files {
            change_parts(&mut key);
        }
        let other = key.path().with_file_name("zzz");
        fs::write(&other, "another").unwrap();
        fs::rename(&other, key.path()).unwrap();
        key.changed("a program that renames another file over it");
        let local = cluster.scratch().join("file");
        fs::write(&local, "by shell").unwrap();
        let target = format!("s3v/{bucket}/key");
        let put = cluster.ozone(&["sh", "key", "put", &target, local.to_str().unwrap()]);
        assert!(put.status.success(), "{put:?}");
        key.changed("the shell");
        key.put(b"the end");
    }
}

#[test]
fn a_conditional_change_fails_after_a_write_that_a_mount_has_only_buffered() {
    let cluster = Cluster::shared();
    let s3 = S3::of(&cluster, "root");
    let files = &*cluster.unique("files");
    let path = cluster.bucket("s3v", files).join("key");
    let key = &*format!("/{files}/key");
    for method in ["PUT", "DELETE"] {
        let put = s3.call("PUT", key, b"old");
        let condition = [("if-match", put.header("etag").unwrap())];
        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(b"new", 0).unwrap();
        let changed = s3.call_with_headers((method, key, &[]), &condition, b"");
        assert_eq!(changed.status, 412, "{method}: {}", changed.text);
        drop(file);
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }
}
