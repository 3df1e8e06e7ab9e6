//! `ozone mirror` between buckets, and with S3 stores.

mod history;
pub(crate) mod imports;
pub(crate) mod rounds;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ozone_tests::Cluster;
use ozone_tests::cluster::binary;
use ozone_tests::shell::run;
use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;
use serde_json::Value;
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// A process that is killed on drop.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub(crate) fn site_of(cluster: &Cluster) -> String {
    cluster.site_file().display().to_string()
}

/// Gives the program its configuration and environment.
pub(crate) trait Host {
    fn program(&self) -> Command;
}

impl Host for Cluster {
    fn program(&self) -> Command {
        let mut command = Command::new(binary());
        command.args(["--conf", &site_of(self)]);
        command
    }
}

pub(crate) fn command(cluster: &impl Host, line: &str) -> Command {
    let mut command = cluster.program();
    command.arg("mirror").args(line.split(' '));
    command
}

/// Returns the lines of output.
pub(crate) fn exiting_with(code: i32, cluster: &impl Host, line: &str) -> Vec<Value> {
    let output = command(cluster, line).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    lines.map(Result::unwrap).collect()
}

/// Returns the first line of output.
pub(crate) fn mirror(cluster: &impl Host, line: &str) -> Value {
    exiting_with(0, cluster, line).remove(0)
}

pub(crate) fn assert_refused(cluster: &impl Host, line: &str, reason: &str) {
    let output = command(cluster, line).output().unwrap();
    let names_reason = String::from_utf8_lossy(&output.stderr).contains(reason);
    assert!(
        !output.status.success() && names_reason,
        "{line}: {output:?}"
    );
}

/// Starts a command, and returns once `file` or a draft in its bucket has at least `size` bytes.
pub(crate) fn start_until(cluster: &impl Host, line: &str, file: &Path, size: u64) -> Running {
    let running = Running(
        command(cluster, line)
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    );
    wait_for(PATIENCE, || {
        let stages = file
            .ancestors()
            .skip(1)
            .take(2)
            .flat_map(|dir| starting_with(dir, ".ozone-mirror-"));
        let mut files = stages
            .flat_map(|stage| starting_with(&stage, "draft-"))
            .chain([file.to_owned()]);
        let has_begun = files.any(|it| it.metadata().is_ok_and(|it| it.len() >= size));
        has_begun
            .then_some(())
            .ok_or(format!("{} has not begun", file.display()))
    });
    running
}

/// The directory may be missing.
fn starting_with(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = dir.read_dir().into_iter().flatten().map_while(Result::ok);
    entries
        .filter(|it| it.file_name().to_string_lossy().starts_with(prefix))
        .map(|it| it.path())
        .collect()
}

/// Kills a command while it sends the new file `file`.
pub(crate) fn interrupt(cluster: &impl Host, line: &str, file: &Path) {
    drop(start_until(
        cluster,
        &format!("{line} --bandwidth 1"),
        file,
        0,
    ));
}

pub(crate) fn script(dir: &Path, lines: &str) {
    run(dir, "sh", &["-ec", lines]);
}

pub(crate) fn snapshots(bucket: &Path) -> Vec<String> {
    run(bucket, "ls", &[".snapshot"])
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Returns the earlier rounds that the status of the target `bucket` lists.
pub(crate) fn earlier(cluster: &impl Host, bucket: &str) -> Vec<String> {
    let status = mirror(cluster, &format!("status {bucket}"));
    let rounds = status["earlier"].as_array().unwrap().iter();
    Vec::from_iter(rounds.map(|it| it["snapshot"].as_str().unwrap().to_owned()))
}

/// Returns the snapshots of a target that are not among its [`earlier`] rounds.
pub(crate) fn without_history(cluster: &impl Host, target: &Path) -> Vec<String> {
    let [volume, bucket] = [target.parent().unwrap(), target].map(|it| it.file_name().unwrap());
    let kept = earlier(
        cluster,
        &format!("{}/{}", volume.display(), bucket.display()),
    );
    let mut names = snapshots(target);
    assert!(
        kept.iter().all(|it| names.contains(it)),
        "{kept:?} {names:?}"
    );
    names.retain(|it| !kept.contains(it));
    names
}

pub(crate) fn assert_equal(source: &Path, target: &Path, when: &str) {
    assert_same(&capture(source), &capture(target), when);
}

pub(crate) const TREE: &str = "mkdir -p a/b/c gone/deep; seq 9000 >a/b/c/long; echo 1 >one; echo 2 >two; : >empty
    echo saved >gone/deep/saved; echo lost >gone/lost; echo linked >a/linked; ln a/linked gone/link; ln a/linked link
    ln -s a/b symlink; mkfifo fifo; chmod 4750 one; chmod 2700 a/b; truncate -s 3M sparse; echo end >>sparse
    python3 -c \"import os; [os.setxattr(it, 'user.note', b'kept') for it in ('.', 'a', 'two')]\"";

/// Like [`mirrored`], in the [volume](Cluster::volume) of this test.
pub(crate) fn mirrored_on(cluster: Cluster) -> (Cluster, PathBuf, PathBuf) {
    let vol = cluster.volume();
    let source = cluster.bucket(&vol, "source");
    script(&source, TREE);
    mirror(&cluster, &run_line(&vol));
    let target = source.with_file_name("target");
    (cluster, source, target)
}

/// Returns [`RUN`] for another volume.
pub(crate) fn run_line(vol: &str) -> String {
    format!("run {vol}/source {vol}/target")
}
