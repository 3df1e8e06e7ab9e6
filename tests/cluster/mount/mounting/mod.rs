//! The root of a mount, its mount point, mount(8), and programs of 32 bits.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use nix::sys::statvfs::statvfs;
use ozone_tests::cluster::{SecondMount, binary};
use ozone_tests::shell::run;
use ozone_tests::signal::await_exit;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/mount/mounting");

pub(crate) fn mount(cluster: &Cluster, path: &str) -> SecondMount {
    let source = format!("{}:{path}", cluster.om_address());
    cluster.adopt(SecondMount::start(
        &source,
        tempfile::tempdir().unwrap(),
        "",
    ))
}

pub(crate) fn sh(dir: &Path, script: &str) -> String {
    run(dir, "sh", &["-ec", script])
}

fn capacity(dir: &Path) -> u64 {
    let space = statvfs(dir).unwrap();
    space.blocks() * space.fragment_size()
}

#[test]
fn a_mounted_directory_is_coherent_has_no_way_out_and_follows_its_rename() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    sh(
        &bucket,
        "mkdir -p home/ann/a/b home/bob; echo hello >home/ann/note; touch home/bob/secret; sync .",
    );
    cluster.sh(&format!(
        "key setquota {vol}/bucket/home/ann --space-quota 300MB"
    ));
    let mounted = mount(&cluster, &format!("/{vol}/bucket/home/ann"));
    let (root, home) = (mounted.path(), bucket.join("home/ann"));
    let handles = format!(
        "python3 {SOURCES}/handles.py {} a/b note ../bob/secret .. ../..",
        root.display()
    );
    assert_eq!(
        sh(&home, &handles),
        "opened\nopened\nESTALE\nESTALE\nESTALE\n"
    );
    assert_eq!(sh(root, "ls; cat note"), "a\nnote\nhello\n");
    assert_eq!(capacity(root), 300 << 20);
    assert_eq!(
        root.metadata().unwrap().ino(),
        home.metadata().unwrap().ino()
    );
    assert!(!root.join(".snapshot").exists() && !root.join("later").exists());

    fs::rename(home.join("note"), home.join("later")).unwrap();
    fs::set_permissions(&home, Permissions::from_mode(0o701)).unwrap();
    File::open(&home).unwrap().sync_all().unwrap();
    assert!(root.join("later").exists() && !root.join("note").exists());
    assert_eq!(root.metadata().unwrap().mode() & 0o777, 0o701);

    sh(&bucket, "mv home/ann moved; mkdir home/ann; sync .");
    sh(
        root,
        "echo new >f; ln f g; ln -s f l; mkdir d; mv g d; mv d/g h; rm -r a d later; chmod 755 .; sync .",
    );
    assert_eq!(sh(&bucket, "ls moved; cat moved/h"), "f\nh\nl\nnew\n");
    sh(&bucket, "rm -r moved; sync .");
    assert!(fs::write(root.join("lost"), "").is_err());
    nix::mount::umount(root).unwrap();
    await_exit(mounted.guard_pid()).unwrap();
}

#[test]
fn buckets_of_both_layouts_their_links_directories_and_snapshots_can_be_the_root() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let (vol, links) = (cluster.volume(), cluster.unique("links"));
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(&format!("volume create {links}"));
    for layout in ["fso", "obs"] {
        cluster.sh(&format!(
            "bucket create {vol}/{layout} --layout {layout} --space-quota 100MB"
        ));
        cluster.sh(&format!("bucket link {vol}/{layout} {links}/{layout}"));
        let bucket = mount(&cluster, &format!("/{links}/{layout}"));
        sh(bucket.path(), "mkdir dir; echo old >dir/key; sync .");
        cluster.sh(&format!("snapshot create {vol}/{layout} first"));
        let dir = mount(&cluster, &format!("/{vol}/{layout}/dir"));
        sh(dir.path(), "rm key; echo new >other; mv other key; sync .");
        assert_eq!([bucket.path(), dir.path()].map(capacity), [100 << 20; 2]);
        assert_eq!(
            sh(bucket.path(), "cat .snapshot/first/dir/key dir/key"),
            "old\nnew\n"
        );
        let past = mount(&cluster, &format!("/{vol}/{layout}/.snapshot/first/dir"));
        assert_eq!(sh(past.path(), "ls; cat key"), "key\nold\n");
        assert!(fs::write(past.path().join("new"), "").is_err());
    }
    symlink("dir", cluster.mountpoint().join(format!("{vol}/fso/link"))).unwrap();
    let point = tempfile::tempdir().unwrap();
    for path in ["none", "fso/dir/key", "fso/link"].map(|it| format!("/{vol}/{it}")) {
        let source = format!("{}:{path}", cluster.om_address());
        let output = cluster.ozone(&["mount", &source, point.path().to_str().unwrap()]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(&format!("cannot mount {path}")), "{error}");
    }
}

#[test]
fn an_entry_of_fstab_mounts_once_over_another_filesystem_and_can_be_remounted() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    sh(&cluster.bucket(&vol, "bucket"), "mkdir dir; sync .");
    let (dir, ozone, om) = (tempfile::tempdir().unwrap(), binary(), cluster.om_address());
    sh(
        dir.path(),
        &format!(
            "unshare -m bash {SOURCES}/fstab.sh {} {om} {vol}",
            ozone.display()
        ),
    );
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_program_of_32_bits_lists_and_seeks_in_a_directory() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    sh(&bucket, "seq 1100 | xargs touch");
    sh(
        cluster.scratch(),
        &format!(
            "cc -std=gnu23 -m32 -static -nostdlib -fno-pic -fno-stack-protector -o list32 {SOURCES}/list32.c"
        ),
    );
    let program = cluster.scratch().join("list32");
    assert_eq!(
        run(&bucket, program.to_str().unwrap(), &[]),
        sh(&bucket, "ls -f")
    );
}
