//! Random changes through two mounts, and the content that they must leave.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use ozone_tests::ageing::{PAGE, overwrite, punch};
use ozone_tests::content::bytes;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use rustix::fs::copy_file_range;

use super::Admin;
use crate::long::garbage::MIB;

/// Only the first has snapshots.
pub(super) const BUCKETS: [&str; 2] = ["history", "plain"];
const FILES_PER_BUCKET: usize = 3;
const MAX_SNAPSHOTS: usize = 3;
/// Files reach beyond the first segment of their extent map.
const MAX_OFFSET: usize = 4 * MIB;
const MAX_LENGTH: usize = 2 * MIB;

pub(super) struct Files {
    admin: Admin,
    /// The volume in each mount.
    pub(super) mounts: [PathBuf; 2],
    rng: StdRng,
    /// Random bytes, of which each write takes a random slice.
    pool: Vec<u8>,
    /// By path in the volume, including the files of snapshots.
    contents: BTreeMap<String, Vec<u8>>,
    /// Of the files that have not changed since they were last verified.
    mtimes: BTreeMap<String, SystemTime>,
    snapshots: Vec<String>,
    /// Recently used files stay open, with their blocks and their cached extent maps.
    handles: VecDeque<File>,
}

impl Files {
    pub(super) fn new(admin: Admin, mounts: [PathBuf; 2], mut rng: StdRng) -> Self {
        for bucket in BUCKETS {
            fs::create_dir_all(mounts[0].join(bucket)).unwrap();
        }
        Self {
            admin,
            mounts,
            pool: bytes(rng.random(), 2 * MAX_LENGTH),
            rng,
            contents: BTreeMap::new(),
            mtimes: BTreeMap::new(),
            snapshots: Vec::new(),
            handles: VecDeque::new(),
        }
    }

    /// Leaves a block that needs a rewrite, and one that needs a trim next to a range that only a snapshot has.
    pub(super) fn provoke_collection(&mut self) {
        self.write("history/sparse", 0..MAX_LENGTH);
        self.punch("history/sparse", MIB / 4 + 1..MAX_LENGTH - MIB / 4 - 1);
        self.snapshot();
        self.punch("history/sparse", 0..MIB);
        self.write("plain/image", 0..MAX_LENGTH);
        // With the file open in both mounts, each page would be a commit.
        self.close_all();
        self.scatter("plain/image", MAX_LENGTH);
    }

    /// Leaves whole stripes dead, and too little other garbage for a rewrite. A datanode trims no part of a stripe.
    pub(super) fn provoke_trim_of_stripes(&mut self) {
        let data = bytes(2, 36 * MIB);
        self.change("plain/long", "write 12 stripes", |file, content, _| {
            file.write_all_at(&data, 0).unwrap();
            file.sync_all().unwrap();
            place(content, 0, &data);
        });
        self.punch("plain/long", 9 * MIB..18 * MIB);
        self.close_all();
    }

    pub(super) fn step(&mut self) {
        let (name, source) = (
            self.any_name(),
            self.contents.keys().choose(&mut self.rng).cloned(),
        );
        let (at, limit) = (
            self.rng.random_range(0..MAX_OFFSET),
            [3 * PAGE, MAX_LENGTH, MAX_LENGTH],
        );
        let limit = *limit.choose(&mut self.rng).unwrap();
        let range = at..at + self.rng.random_range(1..limit);
        match (self.rng.random_range(0..20), source) {
            (0..3, _) => self.scatter(&name, 64 * PAGE),
            (3..5, _) => self.punch(&name, range),
            (5, _) => self.change(&name, &format!("truncate to {at}"), |file, content, _| {
                file.set_len(at as u64).unwrap();
                content.resize(at, 0);
            }),
            (6..9, Some(source)) if source != name => self.copy(&source, &name, at),
            (9, _) => self.snapshot(),
            (10, _) => self.delete_snapshot(),
            (11, _) => self.remove(&name),
            (12, _) => self.rename(&name),
            (13..15, Some(source)) => {
                let volume = self.any_mount();
                self.verify_file(&volume, &source);
            }
            _ => self.write(&name, range),
        }
    }

    fn any_name(&mut self) -> String {
        let bucket = BUCKETS.choose(&mut self.rng).unwrap();
        format!("{bucket}/{}", self.rng.random_range(0..FILES_PER_BUCKET))
    }

    fn any_mount(&mut self) -> PathBuf {
        self.mounts.choose(&mut self.rng).unwrap().clone()
    }

    fn change(&mut self, name: &str, what: &str, edit: impl FnOnce(&File, &mut Vec<u8>, &Path)) {
        let volume = self.any_mount();
        let path = volume.join(name);
        println!("{}: {what}", path.display());
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .unwrap();
        edit(
            &file,
            self.contents.entry(name.to_owned()).or_default(),
            &volume,
        );
        file.sync_all().unwrap();
        self.mtimes.remove(name);
        self.handles.push_front(file);
        self.handles.truncate(FILES_PER_BUCKET);
    }

    fn write(&mut self, name: &str, range: Range<usize>) {
        let data = self.pool[self.rng.random_range(0..MAX_LENGTH)..][..range.len()].to_vec();
        self.change(name, &format!("write {range:?}"), |file, content, _| {
            file.write_all_at(&data, range.start as u64).unwrap();
            place(content, range.start, &data);
        });
    }

    fn scatter(&mut self, name: &str, bytes: usize) {
        let mut rng = StdRng::from_rng(&mut self.rng);
        self.change(name, "overwrite pages", |file, content, _| {
            let bytes = bytes.min(content.len());
            overwrite(file, content, bytes, &mut rng);
        });
    }

    fn punch(&mut self, name: &str, range: Range<usize>) {
        self.change(name, &format!("punch {range:?}"), |file, content, _| {
            punch(file, range.start, range.len());
            let size = content.len();
            content[range.start.min(size)..range.end.min(size)].fill(0);
        });
    }

    fn copy(&mut self, source: &str, name: &str, at: usize) {
        let whole = &self.contents[source];
        let from = self.rng.random_range(0..=whole.len() / 2);
        let data = whole[from..whole.len().min(from + MAX_LENGTH)].to_vec();
        let what = format!("copy {} bytes at {from} of {source} to {at}", data.len());
        self.change(name, &what, |file, content, volume| {
            let source = File::open(volume.join(source)).unwrap();
            let (mut from, mut to, mut left) = (from as u64, at as u64, data.len());
            while left > 0 {
                let copied =
                    copy_file_range(&source, Some(&mut from), file, Some(&mut to), left).unwrap();
                assert_ne!(copied, 0, "the source is too short");
                left -= copied;
            }
            place(content, at, &data);
        });
    }

    fn remove(&mut self, name: &str) {
        if self.contents.remove(name).is_some() {
            println!("{name}: remove");
            let path = self.any_mount().join(name);
            fs::remove_file(&path).unwrap();
            sync_parent(&path);
        }
    }

    fn rename(&mut self, name: &str) {
        let (volume, target) = (self.any_mount(), self.any_name());
        if Path::new(name).parent() == Path::new(&target).parent()
            && let Some(content) = self.contents.remove(name)
        {
            println!("{name}: rename to {target}");
            fs::rename(volume.join(name), volume.join(&target)).unwrap();
            sync_parent(&volume.join(name));
            self.mtimes.remove(&target);
            self.contents.insert(target, content);
        }
    }

    fn snapshot(&mut self) {
        if self.snapshots.len() == MAX_SNAPSHOTS {
            self.delete_snapshot();
        }
        let snapshot = format!("snap{}", self.rng.random::<u64>());
        self.admin.repeat(
            &format!("sh snapshot create vol/history {snapshot}"),
            "FILE_ALREADY_EXISTS",
        );
        let frozen = self.contents.iter().filter_map(|(path, content)| {
            let name = path
                .strip_prefix("history/")
                .filter(|name| !name.contains('/'))?;
            Some((
                format!("history/.snapshot/{snapshot}/{name}"),
                content.clone(),
            ))
        });
        let frozen: Vec<_> = frozen.collect();
        self.contents.extend(frozen);
        self.snapshots.push(snapshot);
    }

    fn delete_snapshot(&mut self) {
        if let Some(index) = (0..self.snapshots.len()).choose(&mut self.rng) {
            let snapshot = self.snapshots.remove(index);
            self.admin.repeat(
                &format!("sh snapshot delete vol/history {snapshot}"),
                "NOT_FOUND",
            );
            self.contents.retain(|path, _| !path.contains(&snapshot));
        }
    }

    pub(super) fn close_all(&mut self) {
        self.handles.clear();
    }

    /// Removes the live files, and leaves the snapshots.
    pub(super) fn remove_files(&mut self) {
        self.close_all();
        let live = self
            .contents
            .keys()
            .filter(|path| !path.contains(".snapshot"));
        for name in Vec::from_iter(live.cloned()) {
            self.remove(&name);
        }
    }

    pub(super) fn delete_snapshots(&mut self) {
        (0..MAX_SNAPSHOTS).for_each(|_| self.delete_snapshot());
    }

    /// Compares all files and snapshots with the model.
    pub(super) fn verify(&mut self, volume: &Path) {
        for name in Vec::from_iter(self.contents.keys().cloned()) {
            self.verify_file(volume, &name);
            let mtime = fs::metadata(volume.join(&name))
                .unwrap()
                .modified()
                .unwrap();
            assert_eq!(
                *self.mtimes.entry(name.clone()).or_insert(mtime),
                mtime,
                "{name}"
            );
        }
        let snapshots = self
            .snapshots
            .iter()
            .map(|it| format!("history/.snapshot/{it}"));
        let dirs = snapshots.chain(BUCKETS.map(str::to_owned));
        let listed = dirs.flat_map(|dir| fs::read_dir(volume.join(dir)).unwrap());
        assert_eq!(listed.count(), self.contents.len());
    }

    fn verify_file(&self, volume: &Path, name: &str) {
        let path = volume.join(name);
        let file = File::open(&path).unwrap_or_else(|e| panic!("{path:?}: {e}"));
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        let found = fs::read(&path).unwrap_or_else(|e| panic!("{path:?}: {e}"));
        let expected = &self.contents[name];
        assert!(
            found == *expected,
            "{path:?} has {} bytes and the model {}; the first difference is at {:?}",
            found.len(),
            expected.len(),
            found.iter().zip(expected).position(|(a, b)| a != b)
        );
    }
}

fn place(content: &mut Vec<u8>, at: usize, data: &[u8]) {
    if !data.is_empty() {
        content.extend_from_slice(&vec![0; (at + data.len()).saturating_sub(content.len())]);
        content[at..at + data.len()].copy_from_slice(data);
    }
}

fn sync_parent(path: &Path) {
    File::open(path.parent().unwrap())
        .unwrap()
        .sync_all()
        .unwrap();
}
