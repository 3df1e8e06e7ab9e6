//! A common trait for the mount, `ozone fs`, `ozone sh` and S3.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Output;

use ozone_tests::Cluster;
use ozone_tests::ozone_fs::fs_with;
use ozone_tests::s3::{Request, S3};

/// An interface to a bucket. Keys are relative to the bucket. Any error other than "not found" panics.
pub(crate) trait Interface {
    /// The label for failure messages.
    fn name(&self) -> &'static str;
    /// Returns `None` if the key does not exist.
    fn read(&self, key: &str) -> Option<Vec<u8>>;
    /// Returns no names if the directory does not exist.
    fn list(&self, dir: &str) -> BTreeSet<String>;
    /// Creates or overwrites a key.
    fn write(&self, key: &str, data: &[u8]);
    fn rename(&self, from: &str, to: &str);
    fn delete(&self, key: &str);
}

/// The directory of the bucket in a mount.
pub(crate) struct Mount {
    pub name: &'static str,
    pub bucket: PathBuf,
}

fn found<T>(result: std::io::Result<T>, path: &Path) -> Option<T> {
    match result {
        Ok(found) => Some(found),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => panic!("{}: {error}", path.display()),
    }
}

impl Interface for Mount {
    fn name(&self) -> &'static str {
        self.name
    }

    fn read(&self, key: &str) -> Option<Vec<u8>> {
        let path = self.bucket.join(key);
        let data = found(fs::read(&path), &path);
        // Read again, from the cache.
        let again = found(fs::read(&path), &path);
        assert!(
            data == again,
            "{}: {:?} bytes, and read again {:?}",
            path.display(),
            data.map(|data| data.len()),
            again.map(|data| data.len())
        );
        let size = found(fs::metadata(&path), &path).map(|meta| meta.len());
        let length = data.as_ref().map(|data| data.len() as u64);
        assert_eq!(size, length, "{}", path.display());
        data
    }

    fn list(&self, dir: &str) -> BTreeSet<String> {
        let path = self.bucket.join(dir);
        let Some(entries) = found(fs::read_dir(&path), &path) else {
            return BTreeSet::new();
        };
        let name = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name();
        entries
            .map(|entry| name(entry).into_string().unwrap())
            .collect()
    }

    fn write(&self, key: &str, data: &[u8]) {
        let path = self.bucket.join(key);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, data).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.bucket.join(from), self.bucket.join(to)).unwrap();
    }

    fn delete(&self, key: &str) {
        fs::remove_file(self.bucket.join(key)).unwrap();
    }
}

/// Returns a command's stdout, or `None` if it failed with one of the `absent` messages.
fn stdout_if_found(output: &Output, absent: &[&str]) -> Option<Vec<u8>> {
    if output.status.success() {
        return Some(output.stdout.clone());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let is_absent = absent.iter().any(|words| text.contains(words));
    assert!(is_absent, "{output:?}");
    None
}

/// `ozone fs`.
pub(crate) struct OzoneFs<'a> {
    pub cluster: &'a Cluster,
    /// `/volume/bucket`.
    pub bucket: String,
}

impl OzoneFs<'_> {
    fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket)
    }

    fn run(&self, words: &[&str], input: &[u8]) -> Option<Vec<u8>> {
        let output = fs_with(self.cluster, words, input);
        stdout_if_found(&output, &["No such file or directory"])
    }

    fn run_ok(&self, words: &[&str], input: &[u8]) {
        assert!(self.run(words, input).is_some(), "{words:?}");
    }
}

impl Interface for OzoneFs<'_> {
    fn name(&self) -> &'static str {
        "ozone fs"
    }

    fn read(&self, key: &str) -> Option<Vec<u8>> {
        self.run(&["-cat", &self.path(key)], b"")
    }

    fn list(&self, dir: &str) -> BTreeSet<String> {
        let path = self.path(dir);
        let lines = self.run(&["-ls", "-C", &path], b"").unwrap_or_default();
        let lines = String::from_utf8(lines).unwrap();
        let name = |line: &str| line.strip_prefix(&format!("{path}/")).unwrap().to_owned();
        lines.lines().map(name).collect()
    }

    fn write(&self, key: &str, data: &[u8]) {
        let path = self.path(key);
        let dir = path.rsplit_once('/').unwrap().0;
        self.run_ok(&["-mkdir", "-p", dir], b"");
        self.run_ok(&["-put", "-f", "-", &path], data);
    }

    fn rename(&self, from: &str, to: &str) {
        self.run_ok(&["-mv", &self.path(from), &self.path(to)], b"");
    }

    fn delete(&self, key: &str) {
        self.run_ok(&["-rm", &self.path(key)], b"");
    }
}

/// `ozone sh key`.
pub(crate) struct Shell<'a> {
    pub cluster: &'a Cluster,
    /// `volume/bucket`.
    pub bucket: String,
}

impl Shell<'_> {
    fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket)
    }

    fn run(&self, words: &[&str]) -> Option<Vec<u8>> {
        let output = self.cluster.ozone(&[&["sh", "key"], words].concat());
        stdout_if_found(&output, &["KEY_NOT_FOUND"])
    }

    fn run_ok(&self, words: &[&str]) {
        assert!(self.run(words).is_some(), "{words:?}");
    }
}

impl Interface for Shell<'_> {
    fn name(&self) -> &'static str {
        "ozone sh"
    }

    fn read(&self, key: &str) -> Option<Vec<u8>> {
        self.run(&["cat", &self.path(key)])
    }

    fn list(&self, dir: &str) -> BTreeSet<String> {
        let prefix = format!("{dir}/");
        let listed = self.run(&["list", "--all", "--prefix", &prefix, &self.bucket]);
        let listed = serde_json::from_slice(&listed.unwrap()).unwrap();
        let serde_json::Value::Array(keys) = listed else {
            panic!("{listed} is not a list");
        };
        let names = keys.iter().map(|key| key["name"].as_str().unwrap());
        below(&prefix, names)
    }

    fn write(&self, key: &str, data: &[u8]) {
        let file = self.cluster.scratch().join("shell");
        fs::write(&file, data).unwrap();
        self.run_ok(&["put", &self.path(key), file.to_str().unwrap()]);
    }

    fn rename(&self, from: &str, to: &str) {
        self.run_ok(&["rename", &self.bucket, from, to]);
    }

    fn delete(&self, key: &str) {
        self.run_ok(&["delete", &self.path(key)]);
    }
}

/// Returns the names of the keys under `prefix`, relative to it.
fn below<'a>(prefix: &str, keys: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    keys.filter_map(|key| key.strip_prefix(prefix))
        .filter(|name| !name.is_empty())
        .map(|name| name.trim_end_matches('/').to_owned())
        .collect()
}

/// S3.
pub(crate) struct Gateway {
    pub s3: S3,
    pub bucket: String,
}

impl Gateway {
    fn path(&self, key: &str) -> String {
        format!("/{}/{key}", self.bucket)
    }
}

impl Interface for Gateway {
    fn name(&self) -> &'static str {
        "S3"
    }

    fn read(&self, key: &str) -> Option<Vec<u8>> {
        let response = self.s3.call("GET", &self.path(key), b"");
        match response.status {
            200 => Some(response.body),
            404 => None,
            _ => panic!("{}", response.text),
        }
    }

    fn list(&self, dir: &str) -> BTreeSet<String> {
        let prefix = format!("{dir}/");
        let query = [("list-type", "2"), ("prefix", &prefix), ("delimiter", "/")];
        let query = query.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut request = Request {
            method: "GET",
            path: format!("/{}", self.bucket),
            query: query.to_vec(),
            ..Request::default()
        };
        self.s3.sign(&mut request);
        let response = self.s3.send(&request);
        assert_eq!(response.status, 200, "{}", response.text);
        let inside = |text: &str| text.split_once("</Key>").unwrap().0.to_owned();
        let keys: Vec<_> = response.text.split("<Key>").skip(1).map(inside).collect();
        below(&prefix, keys.iter().map(String::as_str))
    }

    fn write(&self, key: &str, data: &[u8]) {
        let response = self.s3.call("PUT", &self.path(key), data);
        assert_eq!(response.status, 200, "{}", response.text);
    }

    /// Copies and deletes, as S3 clients do.
    fn rename(&self, from: &str, to: &str) {
        let mut copy = Request {
            method: "PUT",
            path: self.path(to),
            headers: vec![("x-amz-copy-source".to_owned(), self.path(from))],
            ..Request::default()
        };
        self.s3.sign(&mut copy);
        let response = self.s3.send(&copy);
        assert_eq!(response.status, 200, "{}", response.text);
        self.delete(from);
    }

    fn delete(&self, key: &str) {
        let response = self.s3.call("DELETE", &self.path(key), b"");
        assert_eq!(response.status, 204, "{}", response.text);
    }
}
