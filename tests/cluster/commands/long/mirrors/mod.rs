//! The long tests of [`crate::mirrors`].

mod damage;
mod imports;
mod late_requests;
mod objects;
mod omissions;
mod protections;
mod recovery;
mod resync;
mod rounds;
mod store_objects;
mod stores;

use std::path::{Path, PathBuf};

use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::mirrors::{PATIENCE, mirrored_on};

const MIB: usize = 1 << 20;

fn await_size(file: &Path, size: u64) {
    wait_for(PATIENCE, || match file.metadata() {
        Ok(found) if found.len() >= size => Ok(()),
        other => Err(format!("{}: {other:?}", file.display())),
    });
}

/// Swaps, an inverted nesting, a rescue from a deleted tree, new links and a change of kind. They write no data.
const MOVES: &str =
    "mv one x; mv two one; mv x two; mv a/b b; mv a b/c/a; mv gone/deep/saved b/saved; rm -r gone
    ln link b/third; ln one b/second; rm empty; mkdir empty; mv sparse empty";

/// Returns a cluster in which `vol/source` has [`TREE`] and is mirrored to `vol/target`.
fn mirrored() -> (Cluster, PathBuf, PathBuf) {
    mirrored_on(Cluster::start(ClusterOptions::default()))
}

const RUN: &str = "run vol/source vol/target";
