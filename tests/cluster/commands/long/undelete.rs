//! The long tests of [`crate::undelete`].

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;

use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

use crate::undelete::{create_bucket, refusal, restore_trees, shared, undelete};

#[test]
fn twenty_thousand_files_come_back_after_rm_s3_and_hadoop() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    cluster.sh("volume create s3v");
    restore_trees(&cluster, 20_000);
}

#[test]
fn older_contents_are_listed_restored_beside_the_file_and_purged() {
    for layout in ["fso", "obs"] {
        let cluster = shared();
        let (work, dir) = create_bucket(&cluster, layout);
        let s3 = S3::of(&cluster, "root");
        let headers = [("x-amz-meta-colour", "blue"), ("x-amz-tagging", "team=a")];
        let first =
            s3.call_with_headers(("PUT", &format!("/{work}/d/key"), &[]), &headers, b"first");
        s3.call("PUT", &format!("/{work}/d/key"), b"second");
        s3.call("PUT", &format!("/{work}/d/key"), b"third");
        assert!(refusal(&cluster, &format!("/s3v/{work}/d/key")).contains("--to"));
        let listed: Value =
            serde_json::from_str(&undelete(&cluster, &format!("--list --json /s3v/{work}/d")))
                .unwrap();
        assert_eq!([&listed[0]["size"], &listed[1]["size"]], [6, 5]);
        undelete(
            &cluster,
            &format!(
                "/s3v/{work}/d/key --id {} --to /s3v/{work}/d/old",
                listed[1]["id"]
            ),
        );
        let old = s3.call("GET", &format!("/{work}/d/old"), b"");
        assert_eq!(old.header("etag"), first.header("etag"));
        assert_eq!(
            [
                old.header("x-amz-meta-colour"),
                old.header("x-amz-tagging-count")
            ],
            [Some("blue"), Some("1")]
        );
        assert_eq!(fs::read(dir.join("d/old")).unwrap(), b"first");
        assert_eq!(fs::read(dir.join("d/key")).unwrap(), b"third");
        assert_eq!(
            undelete(&cluster, &format!("--purge /s3v/{work}/d")),
            "Purged 1 name.\n"
        );
        assert!(refusal(&cluster, &format!("/s3v/{work}/d")).contains("no such deleted file"));

        // A log that is deleted while it is written, in a directory that is in use.
        fs::create_dir(dir.join("logs")).unwrap();
        let mut log = File::create(dir.join("logs/log")).unwrap();
        log.write_all(b"before ").unwrap();
        drop(log);
        let mut log = File::options()
            .append(true)
            .open(dir.join("logs/log"))
            .unwrap();
        let _inside = File::open(dir.join("logs")).unwrap();
        fs::remove_dir_all(dir.join("logs")).unwrap();
        log.write_all(b"while deleted ").unwrap();
        undelete(&cluster, &format!("/s3v/{work}/logs"));
        log.write_all(b"after").unwrap();
        assert_eq!(fs::metadata(dir.join("logs/log")).unwrap().nlink(), 1);
        log.sync_all().unwrap();
        drop(log);
        let content = fs::read(dir.join("logs/log")).unwrap();
        assert_eq!(
            s3.call("GET", &format!("/{work}/logs/log"), b"").body,
            content
        );
        match layout {
            "fso" => assert_eq!(content, b"before while deleted after"),
            // A copy has come back.
            _ => assert!(content.starts_with(b"before ") && !content.ends_with(b"after")),
        }
        fs::write(dir.join("logs/next"), "new").unwrap();
        cluster.succeed(&["admin", "fsck", "--deep", &format!("/s3v/{work}")]);
    }
}

#[test]
fn a_database_that_a_backup_has_replaced_comes_back_without_its_earlier_wal() {
    let replacements = [
        "cp backup/a.db d/a.db",
        "dd if=backup/a.db of=d/a.db conv=notrunc,fsync",
        "mv d earlier; mv backup d",
    ];
    for layout in ["fso", "obs"] {
        let cluster = shared();
        let (work, dir) = create_bucket(&cluster, layout);
        for (n, replacement) in replacements.iter().enumerate() {
            let script = format!(
                "mkdir -p {n}/d {n}/backup; cd {n}
                sqlite3 d/a.db 'pragma journal_mode=wal; create table t(a); insert into t values(1)'
                cp d/a.db backup; sync backup/a.db; sqlite3 d/a.db 'delete from t'; {replacement}; rm -r d"
            );
            run(&dir, "sh", &["-ec", &script]);
            undelete(&cluster, &format!("/s3v/{work}/{n}/d"));
            let rows = run(
                &dir,
                "sqlite3",
                &[&format!("{n}/d/a.db"), "select a from t"],
            );
            assert_eq!(rows, "1\n", "{layout}: {replacement}");
        }
    }
}
