//! `ozone admin datanode`, `container`, `pipeline`, `replicationmanager` and `containerbalancer`.

mod listings;

use std::fs;
use std::time::Duration;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::wait::wait_for;
use ozone_tests::{DaemonOptions, Daemons};
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// Too large to share a block with other files.
pub(crate) const FILE_SIZE: usize = 1100 << 10;

/// No container stays without a replica, which would close only a minute after its datanodes' start.
pub(crate) fn options(datanodes: usize, replication: &'static str) -> DaemonOptions {
    DaemonOptions {
        datanodes,
        replication,
        properties: vec![
            ("ozone.scm.pipeline.owner.container.count", "1"),
            ("hdds.scm.safemode.min.datanode", "1"),
        ],
        ..DaemonOptions::default()
    }
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    ["admin"].into_iter().chain(line.split(' ')).collect()
}

pub(crate) fn admin(cluster: &Daemons, line: &str) -> String {
    cluster.succeed(&words(line))
}

pub(crate) fn json(cluster: &Daemons, line: &str) -> Value {
    serde_json::from_str(&admin(cluster, &format!("{line} --json"))).unwrap()
}

pub(crate) fn list(cluster: &Daemons, line: &str) -> Vec<Value> {
    serde_json::from_value(json(cluster, line)).unwrap()
}

pub(crate) fn assert_admin_refused(cluster: &Daemons, line: &str, expected: &[&str]) {
    assert_refused(&Refused::from(&cluster.ozone(&words(line))), expected);
}

/// Waits until the value at a JSON pointer in a command's output is `expected`.
pub(crate) fn await_value(
    cluster: &Daemons,
    line: &str,
    pointer: &str,
    expected: impl Into<Value>,
) {
    let expected = expected.into();
    wait_for(TIMEOUT, || match json(cluster, line) {
        found if found.pointer(pointer) == Some(&expected) => Ok(()),
        found => Err(format!("{line}: {pointer} is not {expected}: {found}")),
    });
}

/// Returns the UUID of datanode `n`, once it has registered.
pub(crate) fn uuid(cluster: &Daemons, n: usize) -> String {
    let command = cluster.daemon_command(ozone_tests::Daemon::Datanode(n));
    let port = |arg: &std::ffi::OsStr| {
        arg.to_str()?
            .strip_prefix("hdds.container.ipc.port=")?
            .parse::<u64>()
            .ok()
    };
    let port = command.get_args().find_map(port).unwrap();
    wait_for(TIMEOUT, || {
        let has_port = |node: &Value| {
            node["ports"]
                .as_array()
                .unwrap()
                .iter()
                .any(|it| it["value"] == port)
        };
        let node = list(cluster, "datanode list").into_iter().find(has_port);
        Ok(node.ok_or("not registered")?["id"]
            .as_str()
            .unwrap()
            .to_owned())
    })
}

pub(crate) fn write_file(cluster: &Daemons, bucket: &str, n: u64) {
    let path = cluster.mountpoint().join(format!("vol/{bucket}/{n}"));
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    write_durably(&path, &bytes(n, FILE_SIZE)).unwrap();
}

/// Reads files with a new client, which has no cache.
pub(crate) fn assert_files(cluster: &Daemons, bucket: &str, numbers: std::ops::Range<u64>) {
    for n in numbers {
        let output = cluster.ozone(&["sh", "key", "cat", &format!("vol/{bucket}/{n}")]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.stdout == bytes(n, FILE_SIZE),
            "{bucket}/{n}: {error}"
        );
    }
}
