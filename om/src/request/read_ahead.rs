//! Reads the rows that a batch of commands names on other threads, so that apply does not wait for one disk read after
//! another. This only fills the block cache, and changes no result.
//!
//! Example: a follower gets a batch of 1,000 unlinks in old directories, whose rows it has never read. Some of the
//! sampled rows are not in its cache, so sixteen threads read the others while it applies the first.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use ozone_proto::om::OmRequest;

use crate::error::{OmError, Result};
use crate::ops;
use crate::state::namespace::{self, key_path};
use crate::state::target::Target;
use crate::store::Store;
use crate::store::rows::Rows;

/// A thread is worth its start for so many rows.
const ROWS_PER_THREAD: usize = 16;
const MAX_THREADS: usize = 16;
/// So many rows are looked up in memory, and so many of those must be missing.
const SAMPLES: usize = 8;
const MIN_MISSES: usize = 2;

/// Runs `apply`, which applies the `requests`. Meanwhile, other threads read their rows if those are on the disk.
pub fn during<T>(store: &Store, requests: &[OmRequest], apply: impl FnOnce() -> T) -> T {
    let count = each_row(requests, |_, _| {});
    let threads = (count / ROWS_PER_THREAD).min(MAX_THREADS);
    if threads < 2 || !is_cold(store, requests, count) {
        return apply();
    }
    let is_done = AtomicBool::new(false);
    let read_share = |share: usize| {
        each_row(requests, |at, target| {
            if at % threads == share && !is_done.load(Ordering::Relaxed) {
                // Apply meets the same error.
                let _ = read(store, target);
            }
        })
    };
    thread::scope(|scope| {
        for share in 0..threads {
            let builder = thread::Builder::new().name("read-ahead".to_owned());
            // Without the thread, apply reads these rows itself.
            let _ = builder.spawn_scoped(scope, move || read_share(share));
        }
        let applied = apply();
        is_done.store(true, Ordering::Relaxed);
        applied
    })
}

/// Visits the targets that name a row, with their positions. Returns their number.
fn each_row(requests: &[OmRequest], mut visit: impl FnMut(usize, Target<'_>)) -> usize {
    let mut count = 0;
    for body in requests.iter().filter_map(|request| request.body.as_ref()) {
        ops::targets(body, &mut |target| {
            if let Target::Entry(..)
            | Target::EntryInBucket(..)
            | Target::Inode(_)
            | Target::Key(..) = target
            {
                visit(count, target);
                count += 1;
            }
        });
    }
    count
}

fn is_cold(store: &Store, requests: &[OmRequest], count: usize) -> bool {
    let (memory, mut misses) = (store.view_in_memory(), 0);
    each_row(requests, |at, target| {
        if at % (count / SAMPLES) == 0 {
            misses += usize::from(matches!(read(&memory, target), Err(OmError::NotInMemory)));
        }
    });
    misses >= MIN_MISSES
}

fn read(rows: &impl Rows, target: Target<'_>) -> Result<()> {
    match target {
        Target::Entry(Some(dir), name) | Target::EntryInBucket(Some(dir), name) => {
            namespace::child(rows, dir, name).map(drop)
        }
        Target::Inode(Some(inode)) => namespace::find(rows, inode).map(drop),
        Target::Key(volume, bucket, key) => {
            let root = namespace::bucket_root(&namespace::bucket(rows, volume, bucket)?);
            key_path::resolve(rows, &root, key).map(drop)
        }
        _ => Ok(()),
    }
}
