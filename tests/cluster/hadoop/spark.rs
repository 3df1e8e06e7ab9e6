//! Spark and Iceberg on `ofs://`, and DuckDB on the mount.

use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use ozone_tests::java::python;
use ozone_tests::pages::{commands_under, imitate_make_up};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(600);

/// A running `tests/conformance/tables.py`.
struct Tables {
    child: Child,
    finished: Lines<BufReader<ChildStdout>>,
}

impl Tables {
    fn start(cluster: &Daemons) -> Self {
        let endpoint = cluster.ofs();
        let mut child = python()
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/conformance/tables.py"
            ))
            .arg(format!("{}/vol/lake", endpoint.uri))
            .arg(json!(endpoint.settings).to_string())
            .current_dir(cluster.dir())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let finished = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, finished }
    }

    fn begin(&mut self, step: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{step}").unwrap();
    }

    fn finish(&mut self) {
        let is_done = self.finished.any(|line| line.unwrap() == "done");
        assert!(is_done, "a step has failed: see its traceback");
    }

    fn run(&mut self, step: &str) {
        self.begin(step);
        self.finish();
    }
}

impl Drop for Tables {
    fn drop(&mut self) {
        // Spark's JVM exits with its parent.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Tolerates directories that tasks rename meanwhile.
fn holds_a_file(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| entry.path().is_file() || holds_a_file(&entry.path()))
}

#[test]
#[ignore = "part of make conformance"]
fn tables_are_complete_although_the_leader_and_a_datanode_are_killed() {
    let mut cluster = Daemons::with_oms(DaemonOptions::default(), 3);
    cluster.start_one(Daemon::Mount);
    let lake = cluster.bucket("vol", "lake");
    let mut tables = Tables::start(&cluster);
    for (datanode, format) in [(1, "parquet"), (2, "orc"), (3, "iceberg")] {
        tables.begin(&format!("write {format}"));
        wait_for(TIMEOUT, || {
            assert_eq!(tables.child.try_wait().unwrap(), None, "Spark has exited");
            let has_begun = holds_a_file(&lake.join(format));
            has_begun
                .then_some(())
                .ok_or(format!("no file in {format}"))
        });
        let victims = [
            Daemon::OmNode(cluster.om_leader()),
            Daemon::Datanode(datanode),
        ];
        for victim in victims {
            cluster.kill9(victim);
        }
        fs::write(cluster.dir().join(format!("{format}.killed")), "").unwrap();
        tables.finish();
        tables.run(&format!("read {format}"));
        for victim in victims {
            cluster.start_one(victim);
        }
        cluster.wait_for_voters(3);
    }
    tables.run(&format!("share {}", lake.display()));
    tables.run("change");
    cluster.assert_equal_oms();
}

#[test]
#[ignore = "part of make conformance"]
fn the_five_lines_of_the_guide_run_verbatim() {
    let cluster = Cluster::start(ClusterOptions::default());
    let home = cluster.scratch().join("home");
    imitate_make_up(&cluster, &home);
    let lines = commands_under("docs/guide/hadoop.md", "A Spark query in five lines");
    assert_eq!(lines.lines().count(), 5);
    // The default port may be in use.
    let lines = lines.replace("127.0.0.1:9862", cluster.om_address());
    // With these paths, pip finds the installed pyspark instead of downloading it.
    let print_paths =
        "import os, site; print(os.environ['PATH']); print(site.getsitepackages()[0])";
    let paths = python().args(["-c", print_paths]).output().unwrap();
    assert!(paths.status.success(), "{paths:?}");
    let paths = String::from_utf8(paths.stdout).unwrap();
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", &lines])
        .current_dir(&home)
        .env("HOME", &home)
        .envs(["PATH", "PYTHONPATH"].into_iter().zip(paths.lines()))
        .env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1")
        .env("SPARK_LOCAL_IP", "127.0.0.1")
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}");
    assert!(stdout.contains("cake\t4\ntea\t5\n"), "{stdout}");
}
