//! `ozone undelete` brings back the files that a mount, S3 and Hadoop's shell have deleted.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::content::write_durably;
use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

pub(crate) fn shared() -> Cluster {
    Cluster::shared_with(ClusterOptions::single_replica())
}

/// Creates a bucket in `s3v` that keeps deleted files. Returns its name and its directory.
pub(crate) fn create_bucket(cluster: &Cluster, layout: &str) -> (String, PathBuf) {
    let work = cluster.unique("work");
    cluster.sh(&format!(
        "bucket create --layout {layout} --undelete 1d s3v/{work}"
    ));
    let dir = cluster.mountpoint().join("s3v").join(&work);
    (work, dir)
}

pub(crate) fn undelete(cluster: &Cluster, line: &str) -> String {
    cluster.succeed(&Vec::from_iter(
        ["undelete"].into_iter().chain(line.split(' ')),
    ))
}

pub(crate) fn refusal(cluster: &Cluster, line: &str) -> String {
    let output = cluster.ozone(&Vec::from_iter(
        ["undelete"].into_iter().chain(line.split(' ')),
    ));
    assert_eq!(output.status.code(), Some(255), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Makes a local tree with all that a filesystem bucket stores.
fn make_tree(top: &Path, files: usize) {
    for at in 0..files {
        let dir = top.join(format!("d{}/e{}", at / 1000, at / 100 % 10));
        fs::create_dir_all(&dir).unwrap();
        let file = dir.join(format!("f{at}"));
        let length = if at % 1000 == 7 { 100_000 } else { at % 50 };
        fs::write(&file, at.to_string().repeat(length)).unwrap();
        let id = Some(1000 + at as u32 % 3);
        chown(&file, id, id).unwrap();
        let mode = [0o644, 0o600, 0o444, 0o4755][at % 4];
        fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
        if at % 20 == 0 {
            fs::hard_link(&file, top.join(format!("link{at}"))).unwrap();
        }
    }
    fs::create_dir(top.join("empty")).unwrap();
    symlink("d0/e0/f1", top.join("symlink")).unwrap();
    run(top, "mkfifo", &["fifo"]);
    run(top, "setfacl", &["-R", "-m", "u:1234:rX,d:g:77:rwx", "d0"]);
    run(
        top,
        "setfattr",
        &["-n", "user.note", "-v", "kept", "d0", "d0/e0/f0"],
    );
    chown(top.join("d0/e0"), Some(1001), Some(1002)).unwrap();
    fs::set_permissions(top.join("d0/e0"), fs::Permissions::from_mode(0o2550)).unwrap();
}

/// Deletes a tree in each way, and compares the restored one with its source.
pub(crate) fn restore_trees(cluster: &Cluster, files: usize) {
    let (work, dir) = create_bucket(cluster, "fso");
    let (source, tree) = (cluster.scratch().join("source/"), dir.join("tree"));
    make_tree(&source, files);
    let rsync = |options: &str| {
        let paths = [&source, &tree].map(|it| it.to_str().unwrap());
        run(&dir, "rsync", &[options, "--delete", paths[0], paths[1]])
    };
    rsync("-aHAX");
    let s3 = S3::of(cluster, "root");
    let (url, address) = (format!("s3://{work}/tree/"), format!("/s3v/{work}/tree"));
    for way in ["rm", "aws", "fs"] {
        // A shell in the tree keeps the kernel's inode of the removed directory.
        let _inside = File::open(tree.join("d0")).unwrap();
        match way {
            "rm" => run(&dir, "rm", &["-rf", "tree"]),
            "aws" => s3.aws(&["s3", "rm", "--recursive", "--quiet", &url]),
            _ => cluster.succeed(&["fs", "-rm", "-r", "-skipTrash", &address]),
        };
        assert!(!tree.join("d0/e0/f0").exists(), "{way}");
        undelete(cluster, tree.to_str().unwrap());
        assert_eq!(rsync("-aHAXncOi"), "", "{way}");
        assert_eq!(
            undelete(cluster, &format!("--list --json /s3v/{work}")).trim(),
            "[ ]",
            "{way}"
        );
    }
    cluster.succeed(&["admin", "fsck", "--deep", &format!("/s3v/{work}")]);
}

#[test]
fn every_new_bucket_keeps_deleted_files_unless_it_must_erase_them_or_opts_out() {
    let cluster = Cluster::start(ClusterOptions {
        default_undelete: true,
        ..ClusterOptions::single_replica()
    });
    let (s3, volume) = (S3::of(&cluster, "root"), cluster.mountpoint().join("s3v"));
    assert_eq!(s3.call("PUT", "/gateway", b"").status, 200);
    cluster.sh("bucket create s3v/shell");
    cluster.succeed(&["fs", "-mkdir", "/s3v/hadoop"]);
    fs::create_dir(volume.join("mount")).unwrap();
    let retention = |bucket: &str| {
        let info = cluster.sh(&format!("bucket info s3v/{bucket}"));
        serde_json::from_str::<Value>(&info).unwrap()["undelete"]["retention"].clone()
    };
    for bucket in ["gateway", "shell", "hadoop", "mount"] {
        assert_eq!(retention(bucket), "1d", "{bucket}");
        let file = volume.join(bucket).join("file");
        write_durably(&file, b"text").unwrap();
        fs::remove_file(&file).unwrap();
        undelete(&cluster, &format!("/s3v/{bucket}/file"));
        assert_eq!(fs::read(file).unwrap(), b"text");
    }
    for (option, bucket, expected) in [
        ("--enforcegdpr", "gdpr", Value::Null),
        ("--undelete off", "off", Value::Null),
        ("--undelete 7d", "week", "7d".into()),
    ] {
        cluster.sh(&format!("bucket create {option} s3v/{bucket}"));
        assert_eq!(retention(bucket), expected);
    }
}

#[test]
fn the_undelete_of_an_incomplete_tree_names_the_missing_files_and_fails() {
    for layout in ["fso", "obs"] {
        let cluster = shared();
        let (work, dir) = create_bucket(&cluster, layout);
        cluster.sh(&format!("bucket setquota s3v/{work} --space-quota 1MB"));
        fs::create_dir(dir.join("thesis")).unwrap();
        for name in ["thesis/first", "thesis/second"] {
            write_durably(&dir.join(name), &[7; 400_000]).unwrap();
            fs::remove_file(dir.join(name)).unwrap();
        }
        write_durably(&dir.join("output"), &[7; 400_000]).unwrap();
        let tree = format!("/s3v/{work}/thesis");
        wait_for(Duration::from_secs(60), || {
            let kept = undelete(&cluster, &format!("--list {tree}"));
            (!kept.contains("first")).then_some(()).ok_or(kept)
        });
        let error = refusal(&cluster, &tree);
        assert!(error.contains(&format!("missing {tree}/first")), "{error}");
        assert!(dir.join("thesis/second").exists());
    }
}

#[test]
fn a_small_tree_comes_back_after_rm_s3_and_hadoop() {
    restore_trees(&shared(), 60);
}

#[test]
fn a_directory_comes_back_with_its_quota_and_errors_name_their_remedies() {
    let cluster = shared();
    let (work, dir) = create_bucket(&cluster, "fso");
    fs::create_dir(dir.join("d")).unwrap();
    fs::write(dir.join("d/a"), "a").unwrap();
    cluster.sh(&format!("key setquota s3v/{work}/d --namespace-quota 1"));
    fs::remove_dir_all(dir.join("d")).unwrap();
    assert!(
        refusal(&cluster, &format!("/s3v/{work}/d --to /s3v/other/d"))
            .contains("stays in its bucket")
    );
    assert!(
        refusal(&cluster, &format!("/s3v/{work}/d --to /s3v/{work}/x/d")).contains("create it")
    );
    assert_eq!(
        undelete(&cluster, &format!("/s3v/{work}/d")),
        "Restored 2 names.\n"
    );
    assert_eq!(
        File::create(dir.join("d/b")).unwrap_err().kind(),
        std::io::ErrorKind::QuotaExceeded
    );

    let plain = cluster.unique("plain");
    cluster.sh(&format!("bucket create s3v/{plain}"));
    assert!(
        refusal(&cluster, &format!("/s3v/{plain}/f"))
            .contains(&format!("bucket update s3v/{plain} --undelete 1d"))
    );
}

#[test]
fn a_tree_gets_no_log_of_a_database_that_exists() {
    let cluster = shared();
    let (work, dir) = create_bucket(&cluster, "fso");
    fs::create_dir_all(dir.join("d/travel")).unwrap();
    for name in ["d/a.db", "d/a.db-journal", "d/travel-journal"] {
        write_durably(&dir.join(name), b"old").unwrap();
        fs::remove_file(dir.join(name)).unwrap();
    }
    fs::write(dir.join("d/a.db"), "new").unwrap();
    assert!(refusal(&cluster, &format!("/s3v/{work}/d")).contains("damage the database"));
    assert!(!dir.join("d/a.db-journal").exists() && dir.join("d/travel-journal").exists());
}

#[test]
fn a_wal_is_skipped_if_it_or_its_database_has_changed_after_the_other_went() {
    let cluster = shared();
    let (work, dir) = create_bucket(&cluster, "fso");
    let later_database = "rm d/a.db; sync d; sqlite3 d/a.db 'pragma journal_mode=wal; create table t(a)'; mv d/a.db new; rm -r d";
    let hard_link =
        "ln d/a.db link; rm d/a.db d/a.db-wal; sync d; sqlite3 link 'create table t(a)'; rmdir d";
    for (n, script) in [later_database, hard_link].iter().enumerate() {
        let dir = dir.join(n.to_string());
        fs::create_dir_all(dir.join("d")).unwrap();
        for name in ["d/a.db", "d/a.db-wal"] {
            write_durably(&dir.join(name), b"").unwrap();
        }
        run(&dir, "sh", &["-ec", script]);
        assert!(refusal(&cluster, &format!("/s3v/{work}/{n}/d")).contains("damage the database"));
        assert!(dir.join("d/a.db").exists() && !dir.join("d/a.db-wal").exists());
    }
}

#[test]
fn a_file_that_is_being_written_comes_back_with_its_unpublished_bytes() {
    for layout in ["fso", "obs"] {
        let cluster = shared();
        let (work, dir) = create_bucket(&cluster, layout);
        fs::create_dir(dir.join("d")).unwrap();
        write_durably(&dir.join("d/grown"), b"old ").unwrap();
        let files = ["d/grown", "d/new"].map(|name| {
            let mut options = fs::OpenOptions::new();
            let mut file = options
                .append(true)
                .create(true)
                .open(dir.join(name))
                .unwrap();
            file.write_all(b"line").unwrap();
            file
        });
        // A read by another mount makes the writer commit, but not publish.
        let other = cluster.mount_again();
        assert_eq!(
            fs::read(other.path().join(format!("s3v/{work}/d/grown"))).unwrap(),
            b"old line"
        );
        assert_eq!(
            fs::read(other.path().join(format!("s3v/{work}/d/new"))).unwrap(),
            b"line"
        );
        fs::remove_dir_all(dir.join("d")).unwrap();
        drop(files);
        undelete(&cluster, &format!("/s3v/{work}/d"));
        let found = ["grown", "new"].map(|it| cluster.sh(&format!("key cat s3v/{work}/d/{it}")));
        assert_eq!(found, ["old line", "line"], "{layout}");
    }
}

#[test]
fn a_rename_over_a_file_that_is_being_written_keeps_its_unpublished_bytes() {
    for layout in ["fso", "obs"] {
        let cluster = shared();
        let (work, dir) = create_bucket(&cluster, layout);
        let other = cluster.mount_again();
        let far = other.path().join(format!("s3v/{work}"));
        for (name, renamer) in [("near", &dir), ("far", &far)] {
            write_durably(&dir.join(name), b"old ").unwrap();
            write_durably(&renamer.join("next"), b"next").unwrap();
            let mut file = File::options().append(true).open(dir.join(name)).unwrap();
            file.write_all(b"line").unwrap();
            assert_eq!(fs::read(far.join(name)).unwrap(), b"old line");
            fs::rename(renamer.join("next"), renamer.join(name)).unwrap();
            drop(file);
            undelete(
                &cluster,
                &format!("/s3v/{work}/{name} --to /s3v/{work}/{name}.1"),
            );
            let found = ["", ".1"].map(|it| cluster.sh(&format!("key cat s3v/{work}/{name}{it}")));
            assert_eq!(found, ["next", "old line"], "{layout} {name}");
        }
        cluster.succeed(&["admin", "fsck", "--deep", &format!("/s3v/{work}")]);
    }
}

#[test]
fn the_removal_of_a_half_edited_file_keeps_its_intact_object_too() {
    let cluster = shared();
    let (work, dir) = create_bucket(&cluster, "obs");
    let other = cluster.mount_again();
    let far = other.path().join(format!("s3v/{work}"));
    for (name, script) in [("removed", "rm removed"), ("replaced", "mv next replaced")] {
        write_durably(&dir.join(name), b"intact").unwrap();
        write_durably(&far.join("next"), b"next").unwrap();
        let mut file = File::options().write(true).open(dir.join(name)).unwrap();
        file.write_all(b"ED").unwrap();
        assert_eq!(fs::read(far.join(name)).unwrap(), b"EDtact");
        run(&far, "sh", &["-c", script]);
        drop(file);
        let found = [1, 2].map(|copy| {
            let path = format!("/s3v/{work}/{name}");
            undelete(&cluster, &format!("{path} --to {path}.{copy}"));
            cluster.sh(&format!("key cat {path}.{copy}"))
        });
        assert_eq!(found, ["EDtact", "intact"], "{name}");
    }
    cluster.succeed(&["admin", "fsck", "--deep", &format!("/s3v/{work}")]);
}

#[test]
fn a_database_gets_its_wal_under_a_new_path_although_another_has_the_old_one() {
    let cluster = shared();
    let (work, dir) = create_bucket(&cluster, "fso");
    let script =
        "mkdir d; echo 1 >d/a.db; echo 2 >d/a.db-wal; sync d/*; rm -r d; mkdir d; echo 3 >d/a.db";
    run(&dir, "sh", &["-ec", script]);
    undelete(&cluster, &format!("/s3v/{work}/d --to /s3v/{work}/e"));
    assert_eq!(run(&dir, "cat", &["e/a.db", "e/a.db-wal"]), "1\n2\n");
}

#[test]
fn a_relative_path_that_is_taken_for_an_address_gets_a_hint() {
    let cluster = shared();
    create_bucket(&cluster, "fso");
    for path in ["project/src/a", ".cache/src/a"] {
        let said = refusal(&cluster, path);
        assert!(said.contains(&format!("give ./{path}")), "{said}");
    }
}

#[test]
fn rm_rf_of_a_bucket_leaves_the_bucket_with_its_recoverable_files() {
    let cluster = shared();
    for layout in ["fso", "obs"] {
        let (work, dir) = create_bucket(&cluster, layout);
        write_durably(&dir.join("file"), b"text").unwrap();
        let refused = fs::remove_dir_all(&dir).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::DirectoryNotEmpty);
        let remedy = format!("`ozone sh bucket delete /s3v/{work}`");
        wait_for(Duration::from_secs(30), || {
            let is_logged = cluster.log().contains(&remedy);
            is_logged
                .then_some(())
                .ok_or("the log lacks the remedy".into())
        });
        undelete(&cluster, &format!("/s3v/{work}/file"));
        assert_eq!(fs::read(dir.join("file")).unwrap(), b"text");

        fs::remove_file(dir.join("file")).unwrap();
        cluster.sh(&format!("bucket delete s3v/{work}"));
        // The new bucket of that name has nothing to recover.
        cluster.sh(&format!("bucket create --layout {layout} s3v/{work}"));
        fs::remove_dir(&dir).unwrap();
    }
}

#[test]
fn the_keys_that_a_mount_removes_under_escaped_names_come_back() {
    let cluster = shared();
    let (work, dir) = create_bucket(&cluster, "obs");
    let s3 = S3::of(&cluster, "root");
    fs::create_dir(dir.join("d")).unwrap();
    File::open(cluster.mountpoint())
        .unwrap()
        .sync_all()
        .unwrap();
    let keys =
        ["d//x", "d/p", "d/p/c", "d/slash/", "d/slash/below"].map(|it| format!("/{work}/{it}"));
    for key in &keys {
        assert_eq!(s3.call("PUT", key, key.as_bytes()).status, 200);
    }
    run(&dir, "rm", &["-r", "d"]);
    undelete(&cluster, &format!("/s3v/{work}/d"));
    for key in &keys {
        assert_eq!(s3.call("GET", key, b"").body, key.as_bytes(), "{key}");
    }
}
