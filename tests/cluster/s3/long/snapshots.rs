//! A model test of random multipart uploads, copies and snapshots across restarts. Every snapshot keeps its content and
//! excludes incomplete uploads, and deleting everything frees all blocks.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_tests::blocks;
use ozone_tests::content::{bytes, number, rng};
use ozone_tests::s3::{Request, S3};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;
use rand::rngs::StdRng;

const MIB: usize = 1 << 20;
/// Bytes written by the readiness probe, which may stay allocated while the cluster runs.
const PROBE_BYTES: u64 = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(90);
/// Few, so that they are replaced and copied onto one another.
const KEYS: [&str; 5] = ["a", "dir/b", "dir/c", "dir/deep/d", "e"];
/// Sizes of small objects and of last parts: empty, inline, and in a block.
const SIZES: [usize; 4] = [0, 100, 16 << 10, MIB];
/// Minimum size of every part but the last.
const PART: usize = 5 * MIB;

type Content = Arc<Vec<u8>>;
type Tree = BTreeMap<String, Content>;

struct Upload {
    key: &'static str,
    id: String,
    /// By number: ETag and bytes.
    parts: BTreeMap<usize, (String, Content)>,
}

struct Model {
    cluster: Cluster,
    s3: S3,
    rng: StdRng,
    seed: u64,
    keys: Tree,
    uploads: Vec<Upload>,
    snapshots: BTreeMap<String, Tree>,
    taken: usize,
}

fn object_path(key: &str) -> String {
    format!("/bucket/{key}")
}

impl Model {
    fn new(mut options: ClusterOptions) -> Self {
        let sets = [
            "ozone.block.deleting.service.interval=300ms",
            "ozone.snapshot.deleting.service.interval=300ms",
            "ozone.om.freed.block.grace=500ms",
        ];
        options.sets.extend(sets.map(str::to_owned));
        let cluster = Cluster::start(options);
        let s3 = S3::of(&cluster, "root");
        assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
        Self {
            cluster,
            s3,
            rng: rng(),
            seed: 0,
            keys: Tree::new(),
            uploads: Vec::new(),
            snapshots: BTreeMap::new(),
            taken: 0,
        }
    }

    fn content(&mut self, size: usize) -> Content {
        self.seed += 1;
        Arc::new(bytes(self.seed, size))
    }

    fn key(&mut self) -> &'static str {
        KEYS[self.rng.random_range(0..KEYS.len())]
    }

    fn size(&mut self) -> usize {
        SIZES[self.rng.random_range(0..SIZES.len())]
    }

    /// Picks a random existing key.
    fn source(&mut self) -> Option<(String, Content)> {
        let at = self.rng.random_range(0..self.keys.len().max(1));
        let (key, content) = self.keys.iter().nth(at)?;
        Some((key.clone(), content.clone()))
    }

    #[track_caller]
    fn done(&self, method: &'static str, of: (&str, &[(&str, &str)]), body: &[u8]) -> String {
        let response = self.s3.call_with_query(method, of, body);
        let done = matches!(response.status, 200 | 204);
        assert!(done, "{method} {of:?}: {}", response.text);
        response.text
    }

    /// Copies a key or a byte range of it. Returns the ETag.
    fn copy(
        &self,
        to: (&str, &[(&str, &str)]),
        source: &str,
        range: Option<(usize, usize)>,
    ) -> String {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let mut request = Request {
            method: "PUT",
            path: to.0.to_owned(),
            query: to.1.iter().map(pair).collect(),
            ..Request::default()
        };
        let of = format!("/bucket/{source}");
        request.headers.push(("x-amz-copy-source".to_owned(), of));
        if let Some((from, to)) = range {
            let range = format!("bytes={from}-{}", to - 1);
            let name = "x-amz-copy-source-range".to_owned();
            request.headers.push((name, range));
        }
        // S3 allows a self-copy only if it replaces the metadata.
        if to.0 == object_path(source) {
            let replace = ("x-amz-metadata-directive".to_owned(), "REPLACE".to_owned());
            request.headers.push(replace);
        }
        self.s3.sign(&mut request);
        let response = self.s3.send(&request);
        assert_eq!(response.status, 200, "{}", response.text);
        response
            .element("ETag")
            .replace("&quot;", "")
            .replace('"', "")
    }

    fn step(&mut self) {
        match self.rng.random_range(0..12) {
            0 => self.put(),
            1 | 2 => self.begin(),
            3..=5 => self.part(),
            6 => self.copied_part(),
            7 => self.complete(),
            8 => self.copy_key(),
            9 => self.delete(),
            10 => self.abort(),
            _ => self.drop_snapshot(),
        }
    }

    fn put(&mut self) {
        let (key, size) = (self.key(), self.size());
        let content = self.content(size);
        self.done("PUT", (&object_path(key), &[]), &content);
        self.keys.insert(key.to_owned(), content);
    }

    fn begin(&mut self) {
        let key = self.key();
        let begun = self
            .s3
            .call_with_query("POST", (&object_path(key), &[("uploads", "")]), b"");
        let id = begun.element("UploadId").to_owned();
        assert!(!id.is_empty(), "{}", begun.text);
        let parts = BTreeMap::new();
        self.uploads.push(Upload { key, id, parts });
    }

    /// Picks a random upload, and a new or existing part number.
    fn upload(&mut self) -> Option<(usize, usize)> {
        let at = self.rng.random_range(0..self.uploads.len().max(1));
        let parts = self.uploads.get(at)?.parts.len();
        Some((at, self.rng.random_range(1..=parts + 1)))
    }

    fn part_target(&self, (at, number): (usize, usize)) -> (String, [(&'static str, String); 2]) {
        let upload = &self.uploads[at];
        let query = [
            ("partNumber", number.to_string()),
            ("uploadId", upload.id.clone()),
        ];
        (object_path(upload.key), query)
    }

    fn part(&mut self) {
        let Some(part_target) = self.upload() else {
            return;
        };
        let content = self.content(PART);
        let (path, query) = self.part_target(part_target);
        let query = query
            .each_ref()
            .map(|(name, value)| (*name, value.as_str()));
        let response = self.s3.call_with_query("PUT", (&path, &query), &content);
        assert_eq!(response.status, 200, "{}", response.text);
        let etag = response.header("etag").unwrap().replace('"', "");
        self.uploads[part_target.0]
            .parts
            .insert(part_target.1, (etag, content));
    }

    fn copied_part(&mut self) {
        let large = |(_, content): &(String, Content)| content.len() > PART;
        let Some((key, content)) = self.source().filter(large) else {
            return;
        };
        let Some(part_target) = self.upload() else {
            return;
        };
        let from = self.rng.random_range(0..content.len() - PART);
        let (path, query) = self.part_target(part_target);
        let query = query
            .each_ref()
            .map(|(name, value)| (*name, value.as_str()));
        let etag = self.copy((&path, &query), &key, Some((from, from + PART)));
        let content = Arc::new(content[from..from + PART].to_vec());
        self.uploads[part_target.0]
            .parts
            .insert(part_target.1, (etag, content));
    }

    /// Completes a random upload with a small last part. May omit an uploaded part.
    fn complete(&mut self) {
        let Some((at, _)) = self.upload() else { return };
        let size = self.size();
        let last = self.content(size);
        let number = self.uploads[at].parts.len() + 1;
        let (path, query) = self.part_target((at, number));
        let query = query
            .each_ref()
            .map(|(name, value)| (*name, value.as_str()));
        let response = self.s3.call_with_query("PUT", (&path, &query), &last);
        let etag = response.header("etag").unwrap().replace('"', "");
        let mut upload = self.uploads.remove(at);
        if upload.parts.len() > 2 {
            upload.parts.remove(&2);
        }
        upload.parts.insert(number, (etag, last));
        let part = |(number, (etag, _)): (&usize, &(String, Content))| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag></Part>")
        };
        let list: String = upload.parts.iter().map(part).collect();
        let body = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        let of = (path.as_str(), &[("uploadId", upload.id.as_str())][..]);
        let text = self.done("POST", of, body.as_bytes());
        assert!(text.contains("<ETag>"), "{text}");
        let pieces = upload.parts.values().map(|(_, content)| content.as_slice());
        let whole = Arc::new(pieces.collect::<Vec<_>>().concat());
        self.keys.insert(upload.key.to_owned(), whole);
    }

    fn copy_key(&mut self) {
        let Some((from, content)) = self.source() else {
            return;
        };
        let to = self.key();
        self.copy((&object_path(to), &[]), &from, None);
        self.keys.insert(to.to_owned(), content);
    }

    fn delete(&mut self) {
        let key = self.key();
        self.done("DELETE", (&object_path(key), &[]), b"");
        self.keys.remove(key);
    }

    fn abort(&mut self) {
        // Abort rarely, so that uploads accumulate parts.
        if self.uploads.len() > 3 {
            let upload = self.uploads.remove(0);
            self.abort_upload(&upload);
        }
    }

    fn abort_upload(&self, upload: &Upload) {
        let of = (object_path(upload.key), [("uploadId", upload.id.as_str())]);
        self.done("DELETE", (&of.0, &of.1), b"");
    }

    fn snapshot(&self, what: &str, name: &str) {
        let output = self
            .cluster
            .ozone(&["sh", "snapshot", what, "s3v/bucket", name]);
        assert!(output.status.success(), "{what} {name}: {output:?}");
    }

    fn take(&mut self) {
        let name = format!("snap{}", self.taken);
        self.taken += 1;
        self.snapshot("create", &name);
        self.snapshots.insert(name, self.keys.clone());
    }

    fn drop_snapshot(&mut self) {
        let at = self.rng.random_range(0..self.snapshots.len().max(1));
        let name = self.snapshots.keys().nth(at).cloned();
        if let Some(name) = name.filter(|_| self.snapshots.len() > 2) {
            self.snapshot("delete", &name);
            self.snapshots.remove(&name);
        }
    }

    fn interrupt(&mut self, round: usize) {
        if round.is_multiple_of(2) {
            self.cluster.kill9();
        } else {
            self.cluster.stop();
        }
        self.cluster.restart();
        self.s3.update_endpoint(&self.cluster);
    }

    fn check(&self, when: &str) {
        let bucket = self.cluster.mountpoint().join("s3v/bucket");
        assert_same(&self.keys, &bucket, &format!("{when}: now"));
        for (name, tree) in &self.snapshots {
            let snapshot_dir = bucket.join(".snapshot").join(name);
            assert_same(tree, &snapshot_dir, &format!("{when}: {name}"));
        }
        for (key, content) in &self.keys {
            let got = self.s3.call("GET", &object_path(key), b"");
            assert!(got.body == **content, "{when}: {key} by S3");
        }
    }
}

/// Collects the files under `dir` recursively.
fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => files(&path, found),
            false => found.push(path),
        }
    }
}

#[track_caller]
fn assert_same(tree: &Tree, root: &Path, when: &str) {
    let mut found = Vec::new();
    files(root, &mut found);
    found.sort();
    let wanted: Vec<PathBuf> = tree.keys().map(|key| root.join(key)).collect();
    assert_eq!(found, wanted, "{when}");
    for (key, content) in tree {
        let read = fs::read(root.join(key)).unwrap_or_else(|e| panic!("{when}: {key}: {e}"));
        assert!(read == **content, "{when}: {key} has wrong data");
    }
}

#[test]
fn snapshots_are_immutable_across_uploads_copies_and_restarts() {
    let mut model = Model::new(ClusterOptions::with_fso_buckets());
    for round in 0..number("ROUNDS", 2) {
        for _ in 0..4 {
            (0..10).for_each(|_| model.step());
            model.take();
        }
        model.check(&format!("round {round}, before"));
        model.interrupt(round);
        model.check(&format!("round {round}, after"));
    }
    for upload in std::mem::take(&mut model.uploads) {
        model.abort_upload(&upload);
    }
    for key in KEYS {
        model.done("DELETE", (&object_path(key), &[]), b"");
    }
    model.keys.clear();
    model.check("when all keys are deleted");
    for name in model.snapshots.keys() {
        model.snapshot("delete", name);
    }
    let data = model.cluster.dir().join("datanode-1/data");
    wait_for(TIMEOUT, || match blocks::used(&data) {
        used if used <= PROBE_BYTES => Ok(()),
        used => Err(format!("blocks use {used} bytes")),
    });
    // The bucket can be deleted only after its snapshots are purged in the background.
    wait_for(TIMEOUT, || match model.s3.call("DELETE", "/bucket", b"") {
        response if response.status == 204 => Ok(()),
        response => Err(response.text),
    });
}

#[test]
fn an_upload_that_copies_from_its_own_key_yields_to_a_mount_but_not_to_another_upload() {
    let models = [
        ClusterOptions::with_fso_buckets(),
        ClusterOptions::default(),
    ]
    .map(Model::new);
    let cases = models
        .iter()
        .flat_map(|it| [(it, false, 200), (it, true, 409)]);
    for (model, is_from_mount, status) in cases {
        model.done("PUT", ("/bucket/a", &[]), b"old");
        let begun = model.done("POST", ("/bucket/a", &[("uploads", "")]), b"");
        let id = begun
            .split(['<', '>'])
            .skip_while(|it| *it != "UploadId")
            .nth(1)
            .unwrap();
        let part = [("partNumber", "1"), ("uploadId", id)];
        let etag = model.copy(("/bucket/a", &part), "a", None);
        if is_from_mount {
            let bucket = model.cluster.mountpoint().join("s3v/bucket");
            fs::write(bucket.join("empty"), "").unwrap();
            fs::rename(bucket.join("empty"), bucket.join("a")).unwrap();
        } else {
            model.done("PUT", ("/bucket/a", &[]), b"");
        }
        let body = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
        );
        let upload = ("/bucket/a", &[("uploadId", id)][..]);
        let response = model.s3.call_with_query("POST", upload, body.as_bytes());
        assert_eq!(response.status, status, "{}", response.text);
    }
}
