//! Copies share the extents of their source: `cp`, `ozone sh key cp`, `ozone fs -cp` and S3.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use ozone_tests::content::bytes;
use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ozone_fs};

use crate::queued_names::within_requests;

pub(crate) const MIB: usize = 1 << 20;

#[track_caller]
pub(crate) fn assert_content(path: &Path, content: &[u8]) {
    assert!(fs::read(path).unwrap() == content, "{}", path.display());
}

/// Returns the ETag of the copy.
fn s3_copy(s3: &S3, from: &str, to: &str, query: &[(&str, &str)]) -> String {
    let copied = s3.call_with_headers(("PUT", to, query), &[("x-amz-copy-source", from)], b"");
    assert_eq!(copied.status, 200, "{}", copied.text);
    copied.element("ETag").to_owned()
}

fn s3_copy_as_part(s3: &S3, from: &str, to: &str) {
    let begun = s3.call_with_query("POST", (to, &[("uploads", "")]), b"");
    let upload = ("uploadId", begun.element("UploadId"));
    let etag = s3_copy(s3, from, to, &[("partNumber", "1"), upload]);
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let done = s3.call_with_query("POST", (to, &[upload]), parts.as_bytes());
    assert_eq!(done.status, 200, "{}", done.text);
}

/// The ways to copy a file to another bucket.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Tool {
    Cp,
    OzoneFs,
    CopyObject,
    UploadPartCopy,
}

impl Tool {
    pub(crate) const ALL: [Self; 4] = [
        Self::OzoneFs,
        Self::Cp,
        Self::CopyObject,
        Self::UploadPartCopy,
    ];

    /// Copies a key of the volume `s3v`, and returns the path of the copy in the mount.
    pub(crate) fn copy(self, cluster: &Cluster, s3: &S3, from: &str, prefix: &str) -> PathBuf {
        let (volume, to) = (
            cluster.mountpoint().join("s3v"),
            format!("{prefix}-{self:?}"),
        );
        let (source, target) = (format!("/{from}"), format!("/{to}"));
        match self {
            // Some versions of cp read a sparse file themselves.
            Self::Cp => drop(run(
                &volume,
                "cp",
                &["--sparse=never", "--reflink=auto", from, &to],
            )),
            Self::OzoneFs => {
                ozone_fs::ok(
                    cluster,
                    &["-cp", &format!("/s3v{source}"), &format!("/s3v{target}")],
                );
            }
            Self::CopyObject => drop(s3_copy(s3, &source, &target, &[])),
            Self::UploadPartCopy => s3_copy_as_part(s3, &source, &target),
        }
        volume.join(to)
    }
}

#[test]
fn a_fragmented_file_is_copied_out_of_a_snapshot_by_pages_with_its_holes() {
    let cluster = Cluster::shared();
    let s3 = S3::of(&cluster, "root");
    let (tree, copies) = (cluster.unique("tree"), cluster.om_requests("CopyRange"));
    cluster.sh(&format!("bucket create s3v/{tree}"));
    let volume = cluster.mountpoint().join("s3v");
    let file = File::create(volume.join(format!("{tree}/key"))).unwrap();
    let mut content = bytes(3, 4110 * 256);
    for (n, piece) in (0..).zip(content.chunks_mut(256)) {
        piece[..192].fill(0);
        file.write_all_at(&piece[192..], n * 256 + 192).unwrap();
    }
    file.sync_all().unwrap();
    let allocated = file.metadata().unwrap().blocks();
    cluster.sh(&format!("snapshot create s3v/{tree} old"));
    file.set_len(0).unwrap();
    let (from, prefix) = (format!("{tree}/.snapshot/old/key"), format!("{tree}/copy"));
    for tool in [Tool::Cp, Tool::CopyObject] {
        let copy = tool.copy(&cluster, &s3, &from, &prefix);
        assert_eq!(fs::metadata(&copy).unwrap().blocks(), allocated);
        // The second page begins at 1 MiB.
        let (start, mut tail) = (MIB - 4096, Vec::new());
        let mut file = File::open(copy).unwrap();
        file.seek(SeekFrom::Start(start as u64)).unwrap();
        file.read_to_end(&mut tail).unwrap();
        assert!(tail == content[start..], "{tool:?}");
    }
    assert!(cluster.om_requests("CopyRange") >= copies + 2);
}

#[test]
fn copies_of_small_files_stay_in_the_write_back_queue() {
    const FILES: u64 = 40;
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    let (source, content) = (bucket.join("source"), bytes(5, 10_000));
    fs::write(&source, &content).unwrap();
    let ops = ["Batch", "Create", "Commit", "CopyRange"];
    let dir = within_requests(&cluster, &bucket, (&ops, FILES / 2), |dir| {
        for n in 0..FILES {
            fs::copy(&source, dir.join(n.to_string())).unwrap();
        }
    });
    assert_content(&dir.join("0"), &content);
}
