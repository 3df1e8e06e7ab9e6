//! The long tests of [`crate::snapshots::ageing`].

use std::path::Path;

use ozone_disk::{Disk, RealDisk};
use ozone_kv::Keys;
use ozone_kv::RowSource;
use ozone_om::tables;
use ozone_proto::namespace::InodeKind;

use crate::snapshots::ageing::{
    all_snapshots, checkpoint_dir, defragment_all, other_bucket, run_defragmenter, snapshot, space,
};
use crate::snapshots::model::Model;
use crate::snapshots::oracle::tree;
use crate::support::{Om, inline, unlink};

/// Snapshots whose cost is measured together.
const WINDOW: usize = 25;
const FILES: usize = 1000;

/// Returns the median number of files in the checkpoints of the last window.
fn median_files(om: &Om, dir: &Path) -> usize {
    let files = |row| RealDisk.list(&checkpoint_dir(dir, row)).unwrap().len();
    let rows = all_snapshots(om);
    let mut counts = Vec::from_iter(rows.iter().rev().take(WINDOW).map(files));
    counts.sort_unstable();
    counts[WINDOW / 2]
}

/// `make soak` sets `SNAPSHOTS=5000`. Only such a run compares with the hundredth instead of the fiftieth, and also the
/// files that a snapshot must link. `ozone-bench --only growth` compares times.
#[test]
fn under_churn_the_last_snapshot_costs_at_most_twice_the_hundredth() {
    let count: usize = std::env::var("SNAPSHOTS").map_or(100, |text| text.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let buckets = [root, other_bucket(&mut om, root)];
    for n in 0..2 * FILES {
        om.create(buckets[n % 2], &(n / 2).to_string(), InodeKind::File);
    }
    let mut costs = Vec::new();
    for end in (WINDOW..=count).step_by(WINDOW) {
        let before = [(count / 2).min(100), count]
            .contains(&end)
            .then(|| space(dir.path()));
        let mut times = Vec::new();
        for n in end - WINDOW..end {
            for change in 20 * n..20 * (n + 1) {
                let (bucket, name) = (buckets[change % 2], (change / 2 * 97 % FILES).to_string());
                om.call(unlink(bucket, &name, false, None));
                om.create(bucket, &name, InodeKind::File);
            }
            om.purge();
            times.push(snapshot(&mut om, n));
        }
        let before = before.map(|bytes| (bytes, median_files(&om, dir.path())));
        run_defragmenter(&om);
        if let Some((before, files)) = before {
            times.sort();
            let (time, bytes) = (
                times[WINDOW / 2],
                (space(dir.path()) - before) / WINDOW as u64,
            );
            println!("snapshot {end}: {time:?}, {files} files, {bytes} bytes");
            costs.push((files, bytes, tree(&*om.state.store().unwrap(), root), end));
        }
    }
    let (early, last) = (&costs[0], &costs[1]);
    let mean = space(dir.path()) / count as u64;
    assert!(
        last.1.max(mean) <= 2 * early.1 && mean < 64 << 10,
        "{mean} bytes on average"
    );
    assert!(count < 1000 || last.0 <= 2 * early.0);
    let store = om.state.store().unwrap();
    for (.., recorded, end) in &costs {
        let checkpoint = om
            .state
            .checkpoints
            .open(&all_snapshots(&om)[end - 1], &*store)
            .unwrap();
        assert!(tree(&checkpoint, root) == *recorded);
    }
}

#[test]
fn defragmentation_keeps_the_rows_of_the_bucket_and_no_others_under_an_open_reader() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 3);
    while model.om.rows(tables::LINK) == 0 || model.om.rows(tables::DIRECTORY) < 2 {
        model.step();
    }
    let file = model.om.create(model.root, "fragmented", InodeKind::File);
    let extents = || (0..40).map(|n| inline(n * 10, b"data")).collect();
    model.om.commit(&file, model.session, extents());
    let mut own = model.om.dump();
    let other = other_bucket(&mut model.om, model.root);
    let foreign = model.om.create(other, "foreign", InodeKind::File);
    model.om.commit(&foreign, model.session, extents());
    snapshot(&mut model.om, 0);
    let row = all_snapshots(&model.om).pop().unwrap();
    let store = model.om.state.store().unwrap();
    let reader = model.om.state.checkpoints.open(&row, &*store).unwrap();
    assert!(tables::BLOCK_REF.any(&reader, &Keys::all()).is_err());
    defragment_all(&model.om);
    // The first location is that of the bucket in its volume.
    own.get_mut(tables::LOCATION.name()).unwrap().remove(0);
    for table in [
        tables::BUCKET.spec(),
        tables::DIRECTORY.spec(),
        tables::DIRECTORY_ID.spec(),
        tables::FILE.spec(),
        tables::INODE.spec(),
        tables::LINK.spec(),
        tables::LOCATION.spec(),
        tables::EXTENT.spec(),
        tables::INLINE.spec(),
    ] {
        let rows = reader.scan_raw(table, b"", None, usize::MAX).unwrap();
        assert!(!rows.is_empty() && rows == own[table.name], "{table:?}");
    }
}
