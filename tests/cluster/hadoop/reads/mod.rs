//! Reads, block locations and checksums.

mod faults;
mod layouts;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::hadoop::FileSystem;
use ozone_tests::java::{self, Object};
use serde_json::json;

pub(crate) const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);
/// Makes the first failed read throw, instead of asking the OM again.
const RETRIES: &str = "ozone.client.read.max.retries";

/// Checks a whole read, a positioned read and the checksum of `/vol/{path}`.
#[track_caller]
pub(crate) fn assert_content(ofs: &FileSystem, path: &str, content: &[u8]) {
    let (path, steps) = (format!("/vol/{path}"), ofs.jvm().class("Reads"));
    assert!(ofs.read(&path).unwrap() == content, "{path}");
    let (at, stream) = (content.len() / 3, ofs.open(&path).unwrap());
    let len = at.min(100_000);
    assert!(
        stream.read_at(at as u64, len).unwrap() == content[at..at + len],
        "{path}"
    );
    stream.close().unwrap();
    assert_eq!(
        steps.call("checksum", json!([ofs.handle(), path])),
        steps.call("checksumOf", json!([java::bytes(content)])),
        "{path}"
    );
}

/// Writes `count` pieces of `len` bytes, one every `step`, with an fsync after each `batch`. Returns the content.
pub(crate) fn write_pieces(
    path: &Path,
    (count, len, step): (usize, usize, usize),
    batch: usize,
) -> Vec<u8> {
    let (file, mut content) = (File::create(path).unwrap(), vec![0; count * step]);
    file.set_len(content.len() as u64).unwrap();
    for (n, piece) in bytes(step as u64, count * len).chunks(len).enumerate() {
        file.write_all_at(piece, (n * step) as u64).unwrap();
        content[n * step..][..len].copy_from_slice(piece);
        if (n + 1) % batch == 0 || n + 1 == count {
            file.sync_all().unwrap();
        }
    }
    content
}

/// The jar's client below `FileSystem`, for the keys of `/vol/bucket`.
struct RawClient {
    steps: Object,
    client: Object,
}

impl RawClient {
    fn new(ofs: &FileSystem, om: &str) -> Self {
        let steps = ofs.jvm().class("Reads");
        Self {
            client: steps.object("client", json!([om])),
            steps,
        }
    }

    fn first_block(&self, key: &str) -> Object {
        self.steps
            .object("firstBlock", json!([self.client.handle(), key]))
    }

    fn number(&self, method: &str, key: &str) -> u64 {
        self.steps
            .call(method, json!([self.first_block(key).handle()]))
            .as_u64()
            .unwrap()
    }

    /// Reads the block `id` with the token of `location`, and returns the result code.
    fn read(&self, location: &Object, id: [i64; 2], len: usize) -> String {
        let args = json!([self.client.handle(), location.handle(), id[0], id[1], len]);
        self.steps
            .call("readWithToken", args)
            .as_str()
            .unwrap()
            .to_owned()
    }
}

fn id_of(location: &Object) -> [i64; 2] {
    ["getContainerID", "getLocalID"]
        .map(|getter| location.call(getter, json!([])).as_i64().unwrap())
}
