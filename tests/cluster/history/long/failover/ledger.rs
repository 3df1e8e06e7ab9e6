//! A client that changes a directory of its own, and therefore knows the result of every call. A change that is lost or
//! applied twice shows as a wrong result.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

use crate::check::Via;
use crate::check::model::{Outcome, Run};
use crate::long::client::Root;
use crate::long::remote::{Remote, runs_of};
use crate::long::worker::{Worker, runs};

/// Sizes of writes. The larger ones need datanodes, and blocks from SCM.
const SIZES: [usize; 4] = [10, 3000, 20_000, 100_000];
const MAX_FILES: usize = 8;
/// A file with this many appends gets no more, which keeps it below the worker's limit.
const MAX_RUNS: usize = 8;

/// The error is a description.
type Checked<T = ()> = Result<T, String>;

/// A way to reach a bucket. Paths are relative to it.
pub(super) enum Interface {
    Mount(Worker),
    S3(Remote),
    Shell(Remote),
}

fn described<T>(result: Result<T, Outcome>) -> Checked<T> {
    result.map_err(|outcome| format!("{outcome:?}"))
}

fn bytes_of(content: &[Run]) -> Vec<u8> {
    let runs = content.iter().map(|&(value, count)| vec![value; count]);
    runs.collect::<Vec<_>>().concat()
}

/// Replaces a key by a multipart upload, and tags it.
fn upload_in_one_part(remote: &Remote, path: &str, content: &[u8]) -> Checked {
    let target = format!("/{}/{path}", remote.bucket);
    let call = |method, query: &[(&str, &str)], body: &[u8]| {
        let response = remote.s3.call_with_query(method, (&target, query), body);
        match response.status == 200 && !response.text.contains("<Error>") {
            true => Ok(response),
            false => Err(response.text),
        }
    };
    let started = call("POST", &[("uploads", "")], &[])?;
    let upload = ("uploadId", started.element("UploadId"));
    let part = call("PUT", &[("partNumber", "1"), upload], content)?;
    let etag = part.header("etag").unwrap_or_default();
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    call("POST", &[upload], parts.as_bytes())?;
    let tags = b"<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    call("PUT", &[("tagging", "")], tags).map(drop)
}

impl Interface {
    pub(super) fn mount(root: &Root) -> Self {
        let mut worker = Worker::start();
        worker.enter(&root.path).unwrap();
        Self::Mount(worker)
    }

    /// Adds the last run of `content` to a file that has the others. If there are no others, the file must not exist.
    /// For S3, `fsync` selects a multipart upload.
    pub(super) fn extend(&mut self, path: &str, content: &[Run], fsync: bool) -> Checked {
        let (is_new, last) = (content.len() == 1, content[content.len() - 1]);
        match self {
            Self::Mount(worker) => {
                let flags = if is_new { "CREAT EXCL" } else { "APPEND" };
                worker.call(&format!("open file {path} WRONLY {flags}"))?;
                worker.call(&format!("write file {} {}", last.0, last.1))?;
                if fsync {
                    worker.call("fsync file")?;
                }
                worker.call("close file").map(drop)
            }
            Self::S3(remote) if fsync => upload_in_one_part(remote, path, &bytes_of(content)),
            Self::S3(remote) => {
                let condition = is_new.then_some(("if-none-match", "*"));
                described(remote.request("PUT", path, condition, &bytes_of(content))).map(drop)
            }
            Self::Shell(remote) => {
                let command = if is_new { "-put -" } else { "-appendToFile -" };
                described(remote.shell(command, &[path], &bytes_of(&[last]))).map(drop)
            }
        }
    }

    fn rename(&mut self, from: &str, to: &str) -> Checked {
        match self {
            Self::Mount(worker) => worker.call(&format!("rename_new {from} {to}")).map(drop),
            Self::S3(remote) => {
                let source = format!("/{}/{from}", remote.bucket);
                described(remote.request("PUT", to, Some(("x-amz-copy-source", &source)), &[]))?;
                self.delete(from)
            }
            Self::Shell(remote) => described(remote.shell("-mv", &[from, to], &[])).map(drop),
        }
    }

    fn delete(&mut self, path: &str) -> Checked {
        match self {
            Self::Mount(worker) => worker.call(&format!("unlink {path}")).map(drop),
            Self::S3(remote) => described(remote.request("DELETE", path, None, &[])).map(drop),
            Self::Shell(remote) => described(remote.shell("-rm", &[path], &[])).map(drop),
        }
    }

    pub(super) fn read(&mut self, path: &str) -> Checked<Vec<Run>> {
        let bytes = match self {
            Self::Mount(worker) => return Ok(runs(&worker.call(&format!("cat {path}"))?)),
            Self::S3(remote) => remote.read(Via::S3, path),
            Self::Shell(remote) => remote.read(Via::Shell, path),
        };
        Ok(runs_of(&described(bytes)?))
    }

    /// The paths of the files in `dir`.
    fn list(&mut self, dir: &str) -> Checked<BTreeSet<String>> {
        let text = match self {
            Self::Mount(worker) => worker.call(&format!("list {dir}"))?,
            Self::S3(remote) => {
                let query = [("list-type", "2"), ("prefix", &format!("{dir}/"))];
                let bucket = format!("/{}", remote.bucket);
                let response = remote.s3.call_with_query("GET", (&bucket, &query), &[]);
                if response.status != 200 {
                    return Err(response.text);
                }
                response.text.replace(['<', '>'], " ")
            }
            Self::Shell(remote) => {
                String::from_utf8(described(remote.shell("-ls -C", &[dir], &[]))?).unwrap()
            }
        };
        let prefix = format!("{dir}/file-");
        let path = |word: &str| Some(word[word.find(&prefix)?..].to_owned());
        Ok(text.split_whitespace().filter_map(path).collect())
    }
}

/// The acknowledged content of one directory.
pub(super) struct Ledger {
    dir: String,
    files: BTreeMap<String, Vec<Run>>,
    steps: usize,
}

impl Ledger {
    /// `dir` exists and is empty.
    pub(super) fn new(dir: String) -> Self {
        Self {
            dir,
            files: BTreeMap::new(),
            steps: 0,
        }
    }

    /// Runs one random operation and checks its result.
    pub(super) fn step(&mut self, via: &mut Interface, rng: &mut StdRng) -> Checked {
        self.steps += 1;
        let new = format!("{}/file-{}", self.dir, self.steps);
        let Some(old) = self.files.keys().choose(rng).cloned() else {
            return self.extend(via, &new, rng);
        };
        match rng.random_range(0..10) {
            0..3 if self.files.len() < MAX_FILES => self.extend(via, &new, rng),
            3..5 if self.files[&old].len() < MAX_RUNS => self.extend(via, &old, rng),
            5 | 6 => {
                let content = self.files.remove(&old).unwrap();
                self.files.insert(new.clone(), content);
                via.rename(&old, &new)
                    .map_err(|error| format!("rename {old} to {new}: {error}"))
            }
            7 => self.verify_file(via, &old),
            8 => self.verify_names(via),
            // S3 removes a directory with its last key.
            _ if self.files.len() == 1 => self.extend(via, &new, rng),
            _ => {
                self.files.remove(&old);
                via.delete(&old)
                    .map_err(|error| format!("delete {old}: {error}"))
            }
        }
    }

    fn extend(&mut self, via: &mut Interface, path: &str, rng: &mut StdRng) -> Checked {
        let content = self.files.entry(path.to_owned()).or_default();
        let value = content
            .last()
            .map_or(rng.random(), |last| last.0.wrapping_add(1));
        content.push((value, *SIZES.choose(rng).unwrap()));
        via.extend(path, content, rng.random())
            .map_err(|error| format!("extend {path} to {content:?}: {error}"))
    }

    fn verify_file(&self, via: &mut Interface, path: &str) -> Checked {
        match (via.read(path), &self.files[path]) {
            (Ok(found), expected) if found == *expected => Ok(()),
            (found, expected) => Err(format!("read {path}: {found:?} instead of {expected:?}")),
        }
    }

    fn verify_names(&self, via: &mut Interface) -> Checked {
        match (via.list(&self.dir), self.files.keys()) {
            (Ok(found), expected) if found.iter().eq(expected.clone()) => Ok(()),
            (found, expected) => Err(format!(
                "list {}: {found:?} instead of {expected:?}",
                self.dir
            )),
        }
    }

    /// Compares all names and contents.
    pub(super) fn verify(&self, via: &mut Interface) -> Checked {
        self.verify_names(via)?;
        self.files
            .keys()
            .try_for_each(|path| self.verify_file(via, path))
    }
}
