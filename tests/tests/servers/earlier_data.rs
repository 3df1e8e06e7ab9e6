//! Every build opens the data of earlier ones, which `tests/data/write.sh` has stored.

use std::fs;
use std::path::Path;

use ozone_tests::cluster::binary;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn the_data_of_earlier_builds_opens_unchanged_and_takes_writes() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("data");
    let descriptions = find(&stored, &|path| path.extension() == Some("txt".as_ref()));
    assert!(!descriptions.is_empty());
    for description in descriptions {
        let mut cluster = Cluster::new(ClusterOptions::default());
        let archive = description.with_extension("tar.xz");
        fs::create_dir(cluster.dir()).unwrap();
        run(cluster.dir(), "tar", &["-xf", archive.to_str().unwrap()]);
        let paths = [
            stored.join("describe.sh"),
            binary(),
            cluster.dir().to_owned(),
            cluster.mountpoint(),
        ];
        let describe = paths.each_ref().map(|path| path.to_str().unwrap());
        let assert_unchanged = || {
            let (found, expected) = (
                run(&stored, "bash", &describe),
                fs::read_to_string(&description).unwrap(),
            );
            let differing = found.lines().zip(expected.lines()).find(|(a, b)| a != b);
            assert!(found == expected, "{}: {differing:#?}", archive.display());
        };

        cluster.restart();
        assert_unchanged();
        let doctor = cluster.doctor();
        doctor.cures(&doctor.finds("upgrade_pending", &[]));
        cluster.kill9();
        cluster.restart();
        assert_unchanged();

        for bucket in ["tree", "flat"] {
            let content = bytes(1, 200_000);
            write_durably(&cluster.bucket("vol", bucket).join("new"), &content).unwrap();
            let read = cluster.ozone(&["sh", "key", "cat", &format!("vol/{bucket}/new")]);
            assert!(read.stdout == content, "{bucket}");
            cluster.sh(&format!("snapshot delete vol/{bucket} flushed"));
        }
    }
}
