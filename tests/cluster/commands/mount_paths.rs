//! Commands take paths in a mount, and end quietly in a pipeline.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ozone_tests::cluster::binary;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) fn command(cluster: &Cluster, here: &Path, line: &str) -> Command {
    let mut command = Command::new(binary());
    let site = cluster.site_file();
    command.arg("--conf").arg(site).current_dir(here);
    command.args(line.split(' '));
    command
}

/// Returns the output, or else the error.
pub(crate) fn run(cluster: &Cluster, here: &Path, line: &str) -> Result<String, String> {
    let output = command(cluster, here, line).output().unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(format!(
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        ))
    }
}

pub(crate) fn assert_refused(outcome: Result<String, String>, reason: &str) {
    let error = outcome.unwrap_err();
    assert!(error.contains(reason), "{error}");
}

/// `tree` is the path of the new directory `bucket/tree` in the volume of the test.
pub(crate) fn assert_no_copy_into_itself(cluster: &Cluster, tree: &Path) {
    const NESTED: &str = "is a subdirectory of itself";
    let vol = cluster.volume();
    let at = format!("/{vol}/bucket/tree");
    fs::create_dir(tree).unwrap();
    fs::write(tree.join("file"), "kept").unwrap();
    let ozone = |line: &str| run(cluster, tree, &format!("fs {line}"));
    let by_url = format!("-cp file://{} {at}/inner", tree.display());
    for (line, reason) in [
        (format!("-put . {at}/inner"), NESTED),
        (format!("-moveFromLocal . ofs://{at}/inner"), NESTED),
        (format!("-get {at} inner"), NESTED),
        (by_url, NESTED),
        (format!("-cp {at} o3fs://bucket.{vol}/tree/inner"), NESTED),
        (format!("-moveFromLocal -f file {at}"), "are identical"),
        (format!("-appendToFile file {at}/file"), "are identical"),
    ] {
        assert_refused(ozone(&line), reason);
    }
    assert_eq!(fs::read_dir(tree).unwrap().count(), 1);
    assert_eq!(fs::read(tree.join("file")).unwrap(), b"kept");

    let outside = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(tree, outside.path().join("link")).unwrap();
    let line = format!("-put {} {at}/inner", outside.path().display());
    assert_refused(ozone(&line), NESTED);
    assert_eq!(fs::read_dir(tree.join("inner/link")).unwrap().count(), 1);
}

#[test]
fn a_path_that_could_name_another_object_is_refused() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let other = Cluster::shared_with(ClusterOptions::single_replica());
    let dir = cluster.bucket("vol", "bucket").join("dir");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("file"), "data").unwrap();
    let mount = cluster.mount_again_with("subdir=vol/bucket/dir");
    let ozone = |line: &str| run(&cluster, mount.path(), line);
    let cat = "sh key cat ./file";
    assert_eq!(wait_for(Duration::from_secs(90), || ozone(cat)), "data");
    assert_refused(run(&other, mount.path(), cat), "another cluster");
    assert_refused(ozone("sh bucket info .."), "not in a mount");

    cluster.bucket("user", "root");
    assert_refused(ozone("fs -cat ./file"), "ambiguous");
    assert_eq!(ozone("fs -ls").unwrap(), "");

    fs::rename(&dir, dir.with_file_name("moved")).unwrap();
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("file"), "other").unwrap();
    assert_refused(ozone(cat), "renamed or replaced");
}
