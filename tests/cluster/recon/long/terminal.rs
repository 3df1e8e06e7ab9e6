//! The long tests of [`crate::terminal`].

use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

use crate::fixture::TIMEOUT;
use crate::terminal::under_load;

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
