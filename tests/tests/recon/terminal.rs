//! `ozone top` and `ozone profile`.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::wait::{SetOnDrop, wait_for};
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

use crate::fixture::TIMEOUT;

/// Runs `watch` while a program rewrites the file `bucket/busy` in the volume of the test.
fn under_load(cluster: &Cluster, watch: impl FnOnce(&Cluster)) {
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
fn top_shows_the_load_and_its_client_without_recon() {
    under_load(&Cluster::start(ClusterOptions::default()), |cluster| {
        let frame = wait_for(TIMEOUT, || {
            let frame = cluster.succeed(&["top", "-n", "1", "-d", "1s"]);
            let of_mount = frame.lines().find(|line| line.ends_with(" mount")).unwrap();
            match of_mount.trim_start().starts_with("0 ") || frame.contains("write 0 B/s") {
                true => Err(frame),
                false => Ok(frame),
            }
        });
        assert!(
            frame.contains(&format!("(pid {})", cluster.pid())),
            "{frame}"
        );
        assert!(
            frame.contains("SLOWEST") && !frame.contains('\x1b'),
            "{frame}"
        );
        let line = cluster.succeed(&["top", "-n", "1", "-d", "1s", "--json"]);
        let frame: Value = serde_json::from_str(line.lines().next().unwrap()).unwrap();
        assert!(frame["rates"]["interfaces"].is_array(), "{line}");
        assert!(frame["clients"][0]["session"].is_u64(), "{line}");
        wait_for(TIMEOUT, || {
            let line = cluster.succeed(&["top", "-n", "1", "-d", "1s", "--json"]);
            let frame: Value = serde_json::from_str(line.lines().next().unwrap()).unwrap();
            let writer = |list: &str| {
                let first = &frame["load"][list][0];
                let writes = first["writtenBytesPerSecond"].as_f64() > Some(0.0);
                first["name"].as_str().filter(|_| writes)
            };
            let pid = format!("(pid {})", cluster.pid());
            let is_traced = writer("clients").is_some_and(|it| it.contains(&pid))
                && writer("buckets") == Some("/vol/bucket")
                && writer("users").is_some()
                && writer("disks").is_some();
            is_traced.then_some(()).ok_or(line)
        });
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
