//! A writer that applies a random mix of all name operations, and rarely calls fsync. After a crash, its tree must be
//! as it was at some moment since the last fsync.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;

use nix::errno::Errno;
use ozone_tests::tree::{Change, scan};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::durability::Written;

/// Average number of attempted changes between two fsyncs. Most attempts fail, as their paths are random.
const SYNC_INTERVAL: u32 = 500;
/// Changes that build the tree before the crash may come.
const MIN_CHANGES: usize = 150;

pub(super) struct Prefixes {
    dir: PathBuf,
    /// The changes that succeeded, and the one that the crash interrupted.
    changes: Vec<Change>,
    /// How many of them an fsync has covered.
    synced: usize,
}

impl Prefixes {
    /// Changes the new directory `dir` until the cluster fails.
    pub(super) fn run(dir: &Path, seed: u64, acks: &Sender<()>) -> Self {
        let mut record = Self {
            dir: dir.to_owned(),
            changes: Vec::new(),
            synced: 0,
        };
        let error = record.change(&mut StdRng::seed_from_u64(seed), acks);
        println!("{} changes, then: {error:?}", record.changes.len());
        record
    }

    fn change(&mut self, rng: &mut StdRng, acks: &Sender<()>) -> io::Result<()> {
        fs::create_dir(&self.dir)?;
        let dir = File::open(&self.dir)?;
        loop {
            dir.sync_all()?;
            self.synced = self.changes.len();
            if self.synced >= MIN_CHANGES {
                let _ = acks.send(());
            }
            while !rng.random_ratio(1, SYNC_INTERVAL) {
                let change = Change::random(rng);
                let result = change.apply(&self.dir);
                if result.as_ref().is_err_and(is_refusal) {
                    continue;
                }
                self.changes.push(change);
                result?;
            }
        }
    }
}

/// Whether a random change can get this error from any filesystem.
fn is_refusal(error: &io::Error) -> bool {
    use Errno::{EEXIST, EINVAL, EISDIR, ELOOP, ENODATA, ENOENT, ENOTDIR, ENOTEMPTY, EPERM};
    let errno = Errno::from_raw(error.raw_os_error().unwrap_or_default());
    [
        EEXIST, EINVAL, EISDIR, ELOOP, ENODATA, ENOENT, ENOTDIR, ENOTEMPTY, EPERM,
    ]
    .contains(&errno)
}

impl Written for Prefixes {
    fn acked(&self) -> usize {
        self.synced
    }

    fn check(&self) {
        let (found, local) = (scan(&self.dir), tempfile::tempdir().unwrap());
        let (synced, rest) = self.changes.split_at(self.synced);
        for change in synced {
            change.apply(local.path()).unwrap();
        }
        let matches = || scan(local.path()) == found;
        // The last change may be one that fails anyway.
        let reached = |change: &Change| {
            (change.begin(local.path()) && matches())
                || (change.apply(local.path()).is_ok() && matches())
        };
        assert!(
            matches() || rest.iter().any(reached),
            "{}: the tree matches no state after changes {} to {}",
            self.dir.display(),
            self.synced,
            self.changes.len()
        );
    }
}
