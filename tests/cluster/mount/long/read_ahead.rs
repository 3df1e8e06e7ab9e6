//! Counts the bytes that datanodes serve for patterns of reads.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::metrics::served_bytes;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};

const MIB: usize = 1 << 20;
const SIZE: usize = 64 * MIB;

/// Gives `read` the directory of `file` in a new mount, and its content. Returns the bytes served meanwhile.
fn served(read: impl FnOnce(&Path, &[u8])) -> usize {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let repeated = bytes(1, MIB + 1).repeat(SIZE / MIB);
    let content = &repeated[..SIZE];
    write_durably(&cluster.bucket("vol", "bucket").join("file"), content).unwrap();
    let (mount, before) = (cluster.mount_again(), served_bytes(cluster.om_http()));
    read(&mount.path().join("vol/bucket"), content);
    (served_bytes(cluster.om_http()) - before) as usize
}

#[test]
fn four_readers_of_one_file_fetch_it_about_once() {
    let served = served(|dir, content| {
        let files = [(); 4].map(|()| File::open(dir.join("file")).unwrap());
        let mut piece = vec![0; MIB];
        // The readers take turns, so that the scheduler cannot run them one after another.
        for offset in (0..SIZE / 4).step_by(MIB) {
            for (n, file) in files.iter().enumerate() {
                let at = n * SIZE / 4 + offset;
                file.read_exact_at(&mut piece, at as u64).unwrap();
                assert!(content[at..].starts_with(&piece), "{at}");
            }
        }
    });
    assert!((SIZE..=SIZE * 14 / 10).contains(&served), "{served}");
}

#[test]
fn a_scattered_page_fault_fetches_about_one_mib_at_most() {
    const FAULTS: usize = 12;
    let served = served(|dir, content| {
        let offsets = Vec::from_iter((0..FAULTS).map(|n| (n * 7 % FAULTS * 5 + 3) * MIB));
        let script = format!(
            "import mmap; f = open('file'); m = mmap.mmap(f.fileno(), 0, prot=mmap.PROT_READ); \
             print([m[at] for at in {offsets:?}])"
        );
        let expected = Vec::from_iter(offsets.iter().map(|at| content[*at]));
        assert_eq!(
            run(dir, "python3", &["-c", &script]),
            format!("{expected:?}\n")
        );
    });
    assert!(
        (FAULTS * 4096..=FAULTS * MIB * 5 / 4).contains(&served),
        "{served}"
    );
}
