//! A cluster with an object-store bucket, accessible through S3 and the mount.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ozone_tests::cluster::SecondMount;
use ozone_tests::s3::{Request, Response, S3};
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    pub(crate) s3: S3,
    /// `s3v/` and the name of the bucket.
    pub(crate) address: String,
}

impl Fixture {
    /// An object store on a shared cluster.
    pub(crate) fn shared() -> Self {
        Self::on(Cluster::shared())
    }

    /// A cluster of its own with the bucket `s3v/bucket`, an object store.
    pub(crate) fn start() -> Self {
        let cluster = Cluster::start(ClusterOptions::default());
        cluster.sh("volume create s3v");
        Self::on(cluster)
    }

    fn on(cluster: Cluster) -> Self {
        let address = format!("s3v/{}", cluster.unique("bucket"));
        cluster.sh(&format!("bucket create --layout obs {address}"));
        let s3 = S3::of(&cluster, "root");
        Self {
            cluster,
            s3,
            address,
        }
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.cluster.mountpoint().join(&self.address)
    }

    /// Returns the path of the bucket in a further mount.
    pub(crate) fn root_in(&self, mount: &SecondMount) -> PathBuf {
        mount.path().join(&self.address)
    }

    /// Returns the path of the bucket in a request.
    pub(crate) fn bucket_path(&self) -> String {
        format!("/{}", self.cluster.unique("bucket"))
    }

    /// Returns the path of a key in a request.
    pub(crate) fn path(&self, key: &str) -> String {
        format!("{}/{}", self.bucket_path(), escape(key))
    }

    pub(crate) fn call(&self, method: &'static str, key: &str, body: &[u8]) -> Response {
        self.s3.call(method, &self.path(key), body)
    }

    pub(crate) fn put(&self, key: &str, body: &[u8]) {
        let response = self.call("PUT", key, body);
        assert_eq!(response.status, 200, "{key:?}: {}", response.text);
    }

    /// Returns an object's content, or `None` on 404.
    pub(crate) fn get(&self, key: &str) -> Option<Vec<u8>> {
        let response = self.call("GET", key, b"");
        match response.status {
            200 => Some(response.body),
            404 => None,
            _ => panic!("{}", response.text),
        }
    }

    pub(crate) fn list(&self, query: &[(&str, &str)]) -> Vec<String> {
        let mut request = Request {
            method: "GET",
            path: self.bucket_path(),
            query: query
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            ..Request::default()
        };
        self.s3.sign(&mut request);
        let response = self.s3.send(&request);
        assert_eq!(response.status, 200, "{}", response.text);
        let inside = |tag: &str| {
            let parts = response.text.split(tag).skip(1);
            parts
                .map(|rest| rest.split('<').next().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        let groups = inside("<CommonPrefixes><Prefix>");
        inside("<Key>").into_iter().chain(groups).collect()
    }
}

fn escape(key: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~')
        .remove(b'/');
    utf8_percent_encode(key, ESCAPED).to_string()
}

/// Returns all paths under `dir`. Directories have a trailing slash.
pub(crate) fn walk(dir: &Path) -> BTreeSet<String> {
    let text = run(dir, "find", &[".", "-mindepth", "1", "-printf", "%P\t%y\n"]);
    text.lines()
        .map(|line| match line.split_once('\t').unwrap() {
            (path, "d") => format!("{path}/"),
            (path, _) => path.to_owned(),
        })
        .collect()
}
