//! More `ozone fs` commands: trash, usage, attributes, append, merge and find.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use ozone_tests::clock::{Clock, build_library};
use ozone_tests::content::bytes;
use ozone_tests::ozone_fs::{code, command, ok, refused};
use ozone_tests::{Cluster, ClusterOptions};

/// Switches the trash on.
const TRASH: [&str; 2] = ["-D", "fs.trash.interval=60"];

/// The CRC-32C of `data`, bit by bit.
pub(crate) fn crc32(data: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0xedb8_8320;
    let shift = |crc: u32| (crc >> 1) ^ (POLYNOMIAL * (crc & 1));
    let add = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), |crc, _| shift(crc));
    !data.iter().fold(!0, add)
}

pub(crate) fn with_trash<'a>(words: &[&'a str]) -> Vec<&'a str> {
    [TRASH.as_slice(), words].concat()
}

#[test]
fn a_client_with_a_wrong_date_expunges_no_young_checkpoint() {
    let cluster = Cluster::start(ClusterOptions::default());
    fs::write(cluster.bucket("vol", "bucket").join("file"), "x").unwrap();
    ok(&cluster, &with_trash(&["-rm", "/vol/bucket/file"]));
    build_library(cluster.scratch());
    let mut expunge = command(&cluster);
    expunge.args(with_trash(&["-expunge"]));
    let clock = Clock::preload(&mut expunge, cluster.scratch(), "client");
    // The first run names the checkpoint.
    for days in [-40, 0, 40] {
        clock.shift(days * 24);
        assert!(expunge.status().unwrap().success());
        assert_eq!(
            ok(&cluster, &["-cat", "/vol/bucket/.Trash/*/[0-9]*/file"]),
            "x"
        );
    }
}

#[test]
fn a_client_and_an_om_that_are_both_ahead_expunge_nothing_until_the_date_is_confirmed() {
    let dir = tempfile::tempdir().unwrap();
    build_library(dir.path());
    let (clock, environment) = Clock::new(dir.path(), "all");
    let mut cluster = Cluster::start(ClusterOptions {
        environment: environment.clone(),
        ..ClusterOptions::single_replica()
    });
    let expunge = |cluster: &Cluster| {
        let mut expunge = command(cluster);
        expunge.envs(environment.clone());
        expunge.args(with_trash(&["-expunge"])).output().unwrap()
    };
    let is_kept = |cluster: &Cluster| cluster.sh("key list /vol/bucket").contains("thesis");
    // The first rule stores the time, unless the OM has done so already.
    cluster.bucket("vol", "bucket");
    cluster.sh("bucket lifecycle set /vol/bucket --id all --expire 3000");
    ok(&cluster, &["-touch", "/vol/bucket/thesis"]);
    ok(&cluster, &with_trash(&["-rm", "/vol/bucket/thesis"]));
    assert!(expunge(&cluster).status.success());

    cluster.stop();
    clock.shift(40 * 24);
    cluster.restart();
    let refusal = expunge(&cluster);
    assert!(is_kept(&cluster));
    let text = String::from_utf8_lossy(&refusal.stderr);
    assert!(
        !refusal.status.success() && text.contains("in doubt"),
        "{text}"
    );

    let confirmed = cluster.ozone(&["admin", "om", "confirm-clock"]);
    assert!(confirmed.status.success(), "{confirmed:?}");
    assert!(expunge(&cluster).status.success());
    assert!(!is_kept(&cluster));
}

#[test]
fn du_count_df_and_find_describe_the_tree() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let top = format!("/{vol}/bucket");
    let bucket = cluster.bucket(&vol, "bucket");
    fs::create_dir_all(bucket.join("dir/sub")).unwrap();
    fs::write(bucket.join("dir/sub/large"), vec![1; 2048]).unwrap();
    fs::write(bucket.join("dir/small"), "12345").unwrap();
    fs::write(bucket.join("top"), "1").unwrap();
    assert_eq!(
        ok(&cluster, &["-du", &top]),
        format!("2053  6159  {top}/dir\n1     3     {top}/top\n")
    );
    assert_eq!(
        ok(&cluster, &["-du", "-s", "-h", "-v", &top]),
        format!(
            "SIZE   DISK_SPACE_CONSUMED_WITH_ALL_REPLICAS  FULL_PATH_NAME\n\
             2.0 K  6.0 K                                  {top}\n"
        )
    );
    assert_eq!(
        ok(
            &cluster,
            &["-count", "-v", &format!("{top}/dir"), &format!("{top}/top")]
        ),
        format!(
            "   DIR_COUNT   FILE_COUNT       CONTENT_SIZE PATHNAME\n\
             \x20          2            2               2053 {top}/dir\n\
             \x20          0            1                  1 {top}/top\n"
        )
    );
    assert_eq!(
        ok(&cluster, &["-count", "-q", "-h", &format!("/{vol}")]),
        format!(
            "        none             inf            none             inf            4            3              2.0 K /{vol}\n"
        )
    );
    let df = ok(&cluster, &["-df", "-h"]);
    let lines: Vec<_> = df.lines().collect();
    assert!(
        lines.len() == 2 && lines[0].starts_with("Filesystem"),
        "{df}"
    );
    assert!(
        lines[1].starts_with("ofs://") && lines[1].ends_with('%'),
        "{df}"
    );
    let found = ok(&cluster, &["-find", &top, "-name", "*a*"]);
    assert_eq!(found, format!("{top}/dir/small\n{top}/dir/sub/large\n"));
    let found = ok(
        &cluster,
        &["-find", &format!("{top}/dir"), "-iname", "SUB", "-print0"],
    );
    assert_eq!(found, format!("{top}/dir/sub\0"));
    assert!(
        refused(&cluster, 1, &["-find", &format!("/{vol}"), "-size", "1"])
            .contains("Unexpected argument: -size")
    );
}

#[test]
fn attribute_changes_are_visible_on_the_mount() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let top = format!("/{vol}/bucket");
    let (dir, file) = (format!("{top}/dir"), format!("{top}/dir/file"));
    let bucket = cluster.bucket(&vol, "bucket");
    fs::create_dir(bucket.join("dir")).unwrap();
    fs::write(bucket.join("dir/file"), "x").unwrap();
    fs::set_permissions(bucket.join("dir/file"), fs::Permissions::from_mode(0o600)).unwrap();
    let meta = |path: &str| fs::metadata(bucket.join(path)).unwrap();
    ok(&cluster, &["-chmod", "-R", "go+rX", &dir]);
    assert_eq!(meta("dir/file").permissions().mode() & 0o7777, 0o644);
    ok(&cluster, &["-chmod", "750", &dir]);
    assert_eq!(meta("dir").permissions().mode() & 0o7777, 0o750);
    ok(&cluster, &["-chown", "-R", "12:34", &dir]);
    assert_eq!((meta("dir/file").uid(), meta("dir/file").gid()), (12, 34));
    ok(&cluster, &["-chgrp", "56", &dir]);
    assert_eq!((meta("dir").uid(), meta("dir").gid()), (12, 56));
    assert_eq!(
        refused(&cluster, 1, &["-chgrp", "no-such-group-here", &dir]),
        format!("chgrp: changing ownership of '{dir}': invalid group: no-such-group-here\n")
    );
    let mistyped = refused(&cluster, 1, &["-chown", "gmaes", &file]);
    assert!(mistyped.contains("invalid user: gmaes"), "{mistyped}");
    assert_eq!(meta("dir/file").uid(), 12);
    for (owner, uid) in [("games", 5), ("not-on-this-host", u32::MAX - 1)] {
        ok(&cluster, &["-chown", "-byName", owner, &file]);
        let shown = ok(&cluster, &["-stat", "%u", &file]);
        assert_eq!((shown.trim(), meta("dir/file").uid()), (owner, uid));
        ok(&cluster, &["-chown", "-byName", owner, &top]);
        assert_eq!(ok(&cluster, &["-stat", "%u", &top]).trim(), owner);
        assert!(ok(&cluster, &["-ls", &format!("/{vol}")]).contains(owner));
    }
    assert_eq!(code(&cluster, &["-chmod", "999", &dir]), 255);
    assert_eq!(
        refused(&cluster, 1, &["-setrep", "1", &file]),
        format!("setrep: Could not set replication for: {file}\n")
    );
    ok(&cluster, &["-touch", "-m", "-t", "20200102:030405", &file]);
    // The commands run two hours ahead of UTC.
    let stamp = ok(&cluster, &["-stat", &file]);
    assert_eq!(stamp, "2020-01-02 01:04:05\n");
    assert_eq!(meta("dir/file").mtime(), 1_577_927_045);
    ok(&cluster, &["-touch", "-c", &format!("{top}/none")]);
    assert!(!bucket.join("none").exists());
    ok(&cluster, &["-touch", &format!("{top}/none")]);
    assert_eq!(meta("none").len(), 0);
}

#[test]
fn getfacl_prints_named_entries_with_their_effective_rights() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let dir = cluster.bucket(&vol, "bucket").join("dir");
    fs::create_dir(&dir).unwrap();
    let (no_id, mut acl) = (u32::MAX, 2_u32.to_le_bytes().to_vec());
    for (tag, bits, id) in [
        (1_u16, 7_u16, no_id),
        (2, 6, 54321),
        (4, 4, no_id),
        (0x10, 4, no_id),
        (0x20, 0, no_id),
    ] {
        acl.extend(
            [
                &tag.to_le_bytes()[..],
                &bits.to_le_bytes(),
                &id.to_le_bytes(),
            ]
            .concat(),
        );
    }
    for name in ["system.posix_acl_access", "system.posix_acl_default"] {
        rustix::fs::setxattr(&dir, name, &acl, rustix::fs::XattrFlags::empty()).unwrap();
    }
    let entries = [
        "user::rwx",
        "user:54321:rw-\t#effective:r--",
        "group::r--",
        "mask::r--",
        "other::---",
    ];
    let lines = |scope| entries.map(|entry| format!("{scope}{entry}\n")).concat();
    let head = format!("# file: /{vol}/bucket/dir\n# owner: root\n# group: root\n");
    assert_eq!(
        ok(&cluster, &["-getfacl", &format!("/{vol}/bucket/dir")]),
        format!("{head}{}{}\n", lines(""), lines("default:"))
    );
}

#[test]
fn the_root_lists_all_volumes_and_any_level_is_listed_recursively() {
    let cluster = Cluster::start(ClusterOptions::default());
    fs::write(cluster.bucket("own", "bucket").join("file"), "").unwrap();
    cluster.sh("volume create foreign --user games");
    assert_eq!(ok(&cluster, &["-ls", "-C", "/"]), "/foreign\n/own\n");
    assert_eq!(
        cluster.sh("volume getacl --no-json foreign"),
        "user:games:a,group:games:rl\n"
    );
    assert_eq!(
        ok(&cluster, &["-ls", "-R", "-C", "/own"]),
        "/own/bucket\n/own/bucket/file\n"
    );
    assert_eq!(
        ok(&cluster, &["-find", "/", "-name", "file"]),
        "/own/bucket/file\n"
    );
}

#[test]
fn the_totals_of_a_volume_include_its_object_stores() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(&format!("bucket create --layout obs {vol}/store"));
    let file = cluster.mountpoint().join(&vol).join("store/object");
    ozone_tests::content::write_durably(&file, &bytes(1, 1000)).unwrap();
    let (volume, store) = (format!("/{vol}"), format!("/{vol}/store"));
    let words = |command: &[&str]| {
        let printed = ok(&cluster, command);
        Vec::from_iter(printed.split_whitespace().map(str::to_owned))
    };
    assert_eq!(words(&["-du", &volume]), ["1000", "3000", &store]);
    assert_eq!(words(&["-du", "-s", &volume]), ["1000", "3000", &volume]);
    assert_eq!(words(&["-count", &volume]), ["2", "1", "1000", &volume]);
}
