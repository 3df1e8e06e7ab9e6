//! The long tests of [`crate::posix`].

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use ozone_tests::content::{bytes, rng};
use ozone_tests::shared::Bucket;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::posix::read_write;

/// Applies the same operations to a file on the mount and to a local file.
struct FilePair {
    rng: StdRng,
    paths: [std::path::PathBuf; 2],
    files: [File; 2],
}

impl FilePair {
    fn new(bucket: &Bucket, local: &Path) -> Self {
        let paths = [bucket.at("f"), local.join("f")];
        let open = |path| read_write().create_new(true).open(path).unwrap();
        let files = [open(&paths[0]), open(&paths[1])];
        let rng = rng();
        Self { rng, paths, files }
    }

    fn range(&mut self) -> (u64, usize) {
        let offset = self.rng.random_range(0..3 << 20);
        let longest = *[64, 5000, 70_000, 1 << 20]
            .get(self.rng.random_range(0..4))
            .unwrap();
        (offset, self.rng.random_range(1..=longest))
    }

    fn write(&mut self) {
        let (offset, len) = self.range();
        let content = bytes(self.rng.random(), len);
        for file in &self.files {
            file.write_all_at(&content, offset).unwrap();
        }
    }

    fn append(&mut self) {
        let (_, len) = self.range();
        let content = bytes(self.rng.random(), len);
        for path in &self.paths {
            let mut file = OpenOptions::new().append(true).open(path).unwrap();
            file.write_all(&content).unwrap();
        }
    }

    fn read(&mut self) {
        let (offset, len) = self.range();
        let [got, expected] = self.files.each_ref().map(|mut file| {
            let mut content = Vec::new();
            file.seek(SeekFrom::Start(offset)).unwrap();
            file.take(len as u64).read_to_end(&mut content).unwrap();
            content
        });
        assert!(got == expected, "{len} bytes at {offset} differ");
    }

    fn resize(&mut self) {
        let len = self.rng.random_range(0..4 << 20);
        for file in &self.files {
            file.set_len(len).unwrap();
        }
    }

    fn reopen(&mut self) {
        self.files = self
            .paths
            .each_ref()
            .map(|path| read_write().open(path).unwrap());
    }

    fn compare(&self) {
        let [got, expected] = self.paths.each_ref().map(|path| fs::read(path).unwrap());
        assert_eq!(got.len(), expected.len(), "lengths differ");
        let differs = got.iter().zip(&expected).position(|(a, b)| a != b);
        assert_eq!(differs, None, "first byte that differs");
    }
}

#[test]
fn random_operations_match_a_local_file() {
    for bucket in Bucket::both("random") {
        let local = tempfile::tempdir().unwrap();
        let mut pair = FilePair::new(&bucket, local.path());
        for step in 0..500 {
            match pair.rng.random_range(0..100) {
                0..40 => pair.write(),
                40..50 => pair.append(),
                50..85 => pair.read(),
                85..90 => pair.resize(),
                90..95 => pair.reopen(),
                _ => pair.files[0].sync_all().unwrap(),
            }
            if step % 50 == 49 {
                pair.compare();
            }
        }
    }
}
