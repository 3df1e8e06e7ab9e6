//! The long tests of [`crate::mount_paths`].

use std::fs;

use ozone_tests::{Cluster, ClusterOptions};

use crate::mount_paths::{assert_no_copy_into_itself, assert_refused, command, run};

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
