//! `ozone top` and `ozone profile`.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_tests::Cluster;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::wait::{SetOnDrop, wait_for};
use serde_json::Value;

use crate::fixture::TIMEOUT;

/// Runs `watch` while a program rewrites the file `bucket/busy` in the volume of the test.
pub(crate) fn under_load(cluster: &Cluster, watch: impl FnOnce(&Cluster)) {
    let (file, done) = (
        cluster.bucket(&cluster.volume(), "bucket").join("busy"),
        AtomicBool::new(false),
    );
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                write_durably(&file, &bytes(1, 256 << 10)).unwrap();
            }
        });
        let _done = SetOnDrop(&done);
        watch(cluster);
    });
}

#[test]
fn a_profile_names_the_calls_and_the_file_that_take_the_time() {
    under_load(&Cluster::shared(), |cluster| {
        let (mount, vol) = (cluster.mountpoint(), cluster.volume());
        wait_for(TIMEOUT, || {
            let printed =
                cluster.succeed(&["profile", mount.to_str().unwrap(), "-d", "500ms", "--json"]);
            let profile: Value = serde_json::from_str(&printed).unwrap();
            let syncs = profile["calls"]
                .as_array()
                .unwrap()
                .iter()
                .any(|line| line["name"] == "fsync");
            (syncs && profile["files"][0]["name"] == format!("/{vol}/bucket/busy"))
                .then_some(())
                .ok_or(printed)
        });
        let text = cluster.succeed(&["profile", mount.join(&vol).to_str().unwrap(), "-d", "100ms"]);
        assert!(text.contains("TOTAL MS"), "{text}");
        let elsewhere = cluster.scratch().join("local");
        fs::create_dir(&elsewhere).unwrap();
        let refused = cluster.ozone(&["profile", elsewhere.to_str().unwrap()]);
        assert!(
            String::from_utf8_lossy(&refused.stderr).contains("findmnt"),
            "{refused:?}"
        );
    });
}
