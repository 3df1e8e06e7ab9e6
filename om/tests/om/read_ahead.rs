//! The reads that run beside apply.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ozone_om::request::read_ahead;
use ozone_om::state::namespace;
use ozone_proto::namespace::InodeKind;
use ozone_proto::om::OmRequest;
use ozone_raft::StateMachine;

use crate::support::{Om, unlink};

#[test]
fn the_rows_of_a_cold_batch_arrive_in_memory_while_apply_reads_none() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let names = Vec::from_iter((0..1000).map(|n| format!("{n:0200}")));
    for name in &names {
        om.create(root, name, InodeKind::File);
    }
    om.state.flush().unwrap();
    drop(om);
    let requests = Vec::from_iter(names.iter().map(|name| OmRequest {
        body: Some(unlink(root, name, false, None)),
        ..Default::default()
    }));
    let deadline = Instant::now() + Duration::from_secs(120);
    // A compaction that replaces a file makes its rows cold again, so such a round proves nothing.
    loop {
        let om = Om::open(dir.path());
        let (store, files) = (om.state.store().unwrap(), table_files(dir.path()));
        let is_cached = |name: &String| {
            namespace::child(&store.view_in_memory(), &root, name.as_bytes()).is_ok()
        };
        assert!(!names.iter().any(is_cached));
        let have_arrived = read_ahead::during(&store, &requests, || {
            while !names.iter().all(is_cached) {
                assert!(Instant::now() < deadline, "no thread reads the rows");
                if table_files(dir.path()) != files {
                    return false;
                }
            }
            true
        });
        if have_arrived {
            return;
        }
    }
}

fn table_files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
    paths
        .flat_map(|path| match path.is_dir() {
            true => table_files(&path),
            false => BTreeSet::from([path]),
        })
        .filter(|path| path.extension().is_some_and(|it| it == "sst"))
        .collect()
}
