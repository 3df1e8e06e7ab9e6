//! Commands take paths in a mount, and end quietly in a pipeline.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ozone_tests::cluster::binary;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

fn command(cluster: &Cluster, here: &Path, line: &str) -> Command {
    let mut command = Command::new(binary());
    let site = cluster.site_file();
    command.arg("--conf").arg(site).current_dir(here);
    command.args(line.split(' '));
    command
}

/// Returns the output, or else the error.
fn run(cluster: &Cluster, here: &Path, line: &str) -> Result<String, String> {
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

fn assert_refused(outcome: Result<String, String>, reason: &str) {
    let error = outcome.unwrap_err();
    assert!(error.contains(reason), "{error}");
}

/// `tree` is the path of the new directory `bucket/tree` in the volume of the test.
fn assert_no_copy_into_itself(cluster: &Cluster, tree: &Path) {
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
fn commands_take_paths_in_a_mount_and_end_quietly_in_a_pipeline() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let dir = cluster.bucket(&vol, "bucket").join("d[1]");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("file"), "old").unwrap();
    let ozone = |line: &str| run(&cluster, &dir, line);
    assert_refused(
        ozone("sh snapshot create . monday"),
        &format!("name {vol}/bucket"),
    );
    ozone("sh snapshot create .. monday").unwrap();
    fs::write(dir.join("file"), "new").unwrap();
    let absolute = format!("sh key cat {}/file", dir.display());
    for (line, expected) in [
        (absolute.as_str(), "new"),
        (&format!("sh key cat {vol}/bucket/d[1]/file"), "new"),
        ("sh key cat ./.snapshot/monday/file", "old"),
        ("sh key cat ../.snapshot/monday/d[1]/file", "old"),
        ("fs -cat ./f*", "new"),
        ("sh key cp .. ./file ./copy", ""),
        ("fs -cat ./copy", "new"),
        ("sh key setquota . --namespace-quota 100", ""),
        ("admin namespace summary .", ""),
        ("admin fsck --json .", &format!("\"/{vol}/bucket/d[1]")),
        ("sh snapshot restore .. monday .", ""),
        ("sh key cat ./file", "old"),
        ("freon dfsg -n 1 -s 7 -p run --path .", ""),
        ("fs -ls ./run", &format!("/{vol}/bucket/d[1]/run/")),
    ] {
        let output = ozone(line).unwrap();
        assert!(output.contains(expected), "{line}: {output}");
    }
    assert_refused(ozone("fs -moveFromLocal -f ./file ."), "are identical");
    fs::create_dir(dir.join("sub")).unwrap();
    for verb in ["moveFromLocal", "put", "get"] {
        let line = format!("fs -{verb} ./sub ./sub/inner");
        assert_refused(ozone(&line), "is a subdirectory of itself");
    }
    assert_eq!(fs::read_dir(dir.join("sub")).unwrap().count(), 0);
    ozone("fs -put ./sub ./beside").unwrap();
    assert_no_copy_into_itself(&cluster, &dir.with_file_name("tree"));
    assert_refused(
        ozone(&format!("fs -moveFromLocal -f ./file /{vol}/bucket/tree")),
        "use mv",
    );
    assert_refused(
        ozone("s3 getpolicy .."),
        &format!("{vol}/bucket has no policy"),
    );
    assert_refused(ozone("mirror status ."), &format!("name {vol}/bucket"));

    for line in ["sh key cat ./file", "fs -ls /", "getconf list", "doctor"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = command(&cluster, &dir, line)
            .stdout(writer)
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!error.contains("Broken pipe"), "{line}: {error}");
    }
}

#[test]
fn an_append_does_not_follow_the_growth_of_a_source_in_a_mount() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let source = cluster.bucket(&vol, "bucket").join("source");
    fs::write(&source, "old").unwrap();
    let here = tempfile::tempdir().unwrap();
    let pipes = ["before", "after"].map(|name| here.path().join(name));
    for pipe in &pipes {
        nix::unistd::mkfifo(pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    }
    let line = format!(
        "fs -appendToFile before {} after /{vol}/bucket/target",
        source.display()
    );
    let mut append = command(&cluster, here.path(), &line).spawn().unwrap();
    // The command opens all sources in their order, and then waits for the end of the first.
    let open = pipes.map(|pipe| fs::File::options().write(true).open(pipe).unwrap());
    fs::write(&source, "old and new").unwrap();
    drop(open);
    assert!(append.wait().unwrap().success());
    assert_eq!(fs::read(source.with_file_name("target")).unwrap(), b"old");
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
