//! A writer on the mount and one on S3, in one bucket. Each reads earlier keys back after a write. No call may fail.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemons, erasure};
use rand::seq::IteratorRandom;

use super::stored::STRIPE;

pub(super) const BUCKET: &str = "drill";
/// Bytes of a write: too many to be stored inline.
const PIECE: usize = 40_000;
/// In an erasure-coded bucket, one of so many objects is long enough to be striped directly.
const STRIPED_EVERY: u64 = 50;
/// Appends to each file, which stays open in between.
const APPENDS: u64 = 4;
/// Limits the rate, because the disks are small.
const PACE: Duration = Duration::from_millis(150);
/// So many of the oldest and of the newest keys are kept, and as many in between.
const KEPT: usize = 60;

/// The acknowledged content of each key. Keys sort by age.
pub(super) type Ledger = BTreeMap<String, Arc<[u8]>>;

pub(super) struct Writers {
    dir: PathBuf,
    s3: S3,
    ledger: Mutex<Ledger>,
    /// The file that is being appended to.
    open_key: Mutex<String>,
    /// Shared by the writers while they have a file open.
    writing: RwLock<()>,
    count: AtomicU64,
    failure: OnceLock<String>,
}

impl Writers {
    pub(super) fn new(daemons: &Daemons, s3: S3) -> Self {
        Self {
            dir: daemons.bucket("s3v", BUCKET),
            s3,
            ledger: Mutex::default(),
            open_key: Mutex::default(),
            writing: RwLock::default(),
            count: AtomicU64::new(0),
            failure: OnceLock::new(),
        }
    }

    pub(super) fn append_on_mount(&self, stop: &AtomicBool) {
        self.repeat(stop, |seed| {
            let key = format!("{seed:08}-mount");
            self.open_key.lock().unwrap().clone_from(&key);
            let (mut file, mut content) = (File::create(self.dir.join(&key))?, Vec::new());
            for n in 1..=APPENDS {
                let piece = bytes(n << 32 | seed, PIECE);
                file.write_all(&piece)?;
                file.sync_all()?;
                content.extend(piece);
                self.acknowledge(&key, &content);
            }
            self.verify_any(|key| fs::read(self.dir.join(key)))
        });
    }

    pub(super) fn put_by_s3(&self, stop: &AtomicBool) {
        let mut puts = 0u64;
        self.repeat(stop, |seed| {
            let is_long = erasure::is_default() && puts.is_multiple_of(STRIPED_EVERY);
            puts += 1;
            let length = PIECE + if is_long { STRIPE } else { 0 };
            let (key, content) = (format!("{seed:08}-s3"), bytes(seed, length));
            self.call("PUT", &key, &content)?;
            self.acknowledge(&key, &content);
            self.verify_any(|key| self.call("GET", key, b""))
        });
    }

    fn repeat(&self, stop: &AtomicBool, mut write: impl FnMut(u64) -> io::Result<()>) {
        while !stop.load(Ordering::Acquire) {
            let Ok(_writing) = self.writing.read() else {
                return;
            };
            if let Err(error) = write(self.count()) {
                self.failure.get_or_init(|| error.to_string());
                return;
            }
        }
    }

    pub(super) fn while_paused<T>(&self, work: impl FnOnce() -> T) -> T {
        let _paused = self.writing.write().unwrap();
        work()
    }

    /// Forgets the keys that were written after `earlier`.
    pub(super) fn go_back_to(&self, earlier: Ledger) {
        *self.ledger.lock().unwrap() = earlier;
    }

    /// Waits until the mount writes in the current epoch. A file that it opens before that goes stale.
    pub(super) fn await_mount(&self) {
        wait_for(super::TIMEOUT, || {
            let created = File::create(self.dir.join(format!("probe-{}", self.count())));
            created
                .and_then(|file| file.sync_all())
                .map_err(|error| error.to_string())
        });
    }

    fn acknowledge(&self, key: &str, content: &[u8]) {
        self.ledger
            .lock()
            .unwrap()
            .insert(key.to_owned(), content.into());
        self.count.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(PACE);
    }

    fn call(&self, method: &'static str, key: &str, body: &[u8]) -> io::Result<Vec<u8>> {
        let response = self.s3.call(method, &format!("/{BUCKET}/{key}"), body);
        match response.status {
            200 => Ok(response.body),
            _ => Err(io::Error::other(format!(
                "{method} {key}: {}",
                response.text
            ))),
        }
    }

    fn verify_any(&self, read: impl Fn(&str) -> io::Result<Vec<u8>>) -> io::Result<()> {
        let (key, content) = self
            .acknowledged()
            .into_iter()
            .choose(&mut rand::rng())
            .unwrap();
        match read(&key) {
            Ok(found) if found.starts_with(&content) => Ok(()),
            _ if !self.ledger.lock().unwrap().contains_key(&key) => Ok(()),
            Ok(found) => Err(io::Error::other(format!(
                "{key} has {} wrong bytes",
                found.len()
            ))),
            Err(error) => Err(io::Error::other(format!("cannot read {key}: {error}"))),
        }
    }

    pub(super) fn verify_all(&self) {
        for (key, content) in self.acknowledged() {
            assert!(self.call("GET", &key, b"").unwrap() == *content, "{key}");
        }
    }

    /// Bounds the data, and mixes block deletions into the repairs.
    pub(super) fn delete_some(&self) {
        let keys = self.acknowledged().into_keys();
        let (surplus, open_key) = (
            keys.len().saturating_sub(3 * KEPT),
            self.open_key.lock().unwrap().clone(),
        );
        let middle = keys
            .skip(KEPT)
            .rev()
            .skip(KEPT)
            .filter(|key| *key != open_key);
        for key in middle.sample(&mut rand::rng(), surplus) {
            self.ledger.lock().unwrap().remove(&key);
            fs::remove_file(self.dir.join(key)).unwrap();
        }
    }

    pub(super) fn acknowledged(&self) -> Ledger {
        self.ledger.lock().unwrap().clone()
    }

    /// The number of acknowledged writes.
    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn assert_no_failure(&self) {
        assert_eq!(self.failure.get(), None, "a writer has failed");
    }
}
