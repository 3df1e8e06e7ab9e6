//! The long tests of [`crate::arrivals`].

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, content};

use crate::arrivals::{BUCKETS, last_modified, shared, with_buckets};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The keys that [`arrive`] changes in either layout.
const ARRIVED: [&str; 4] = ["new/moved", "new/dir/sub/file", "new/copied", "new/cut"];

fn start(sets: &[&str]) -> (Cluster, S3) {
    let cluster = Cluster::start(ClusterOptions {
        sets: sets.iter().map(ToString::to_string).collect(),
        ..ClusterOptions::default()
    });
    cluster.sh("volume create s3v");
    with_buckets(cluster)
}

fn open(path: &Path) -> File {
    File::options().write(true).open(path).unwrap()
}

/// Uploads the keys that [`arrive`] needs, and last `new/untouched`.
fn prepare(s3: &S3, bucket: &str) {
    for key in [
        "moved",
        "dir/sub/file",
        "linked",
        "new/copied",
        "new/cut",
        "new/untouched",
    ] {
        assert_eq!(
            s3.call("PUT", &format!("/{bucket}/{key}"), b"old").status,
            200
        );
    }
}

/// Brings content with old modification times under keys in `new/`, and returns those.
fn arrive(cluster: &Cluster, bucket: &str) -> Vec<&'static str> {
    let root = cluster.mountpoint().join("s3v").join(bucket);
    for name in ["moved", "dir"] {
        fs::rename(root.join(name), root.join("new").join(name)).unwrap();
    }
    let [copied, cut] = ["new/copied", "new/cut"].map(|key| open(&root.join(key)));
    copied.write_all_at(b"new", 0).unwrap();
    cut.set_len(1).unwrap();
    for file in [copied, cut] {
        file.set_modified(UNIX_EPOCH + Duration::from_secs(1))
            .unwrap();
    }
    let mut keys = ARRIVED.to_vec();
    if bucket == cluster.unique("fso") {
        fs::hard_link(root.join("linked"), root.join("new/linked")).unwrap();
        keys.push("new/linked");
    }
    keys
}

/// Returns a date that is not before any earlier change, and is before all later ones.
fn past_second(cluster: &Cluster, s3: &S3) -> String {
    let clock = format!("/{}/clock", cluster.unique("obs"));
    let now = || {
        s3.call("PUT", &clock, b"");
        last_modified(s3, &clock)
    };
    let second = now();
    wait_for(TIMEOUT, || {
        (now() != second).then_some(()).ok_or(second.clone())
    });
    second
}

#[test]
fn an_edit_drops_the_descriptions_of_the_content_and_emptying_drops_all_metadata() {
    let (cluster, s3) = shared();
    let sent = [
        ("content-encoding", "identity"),
        ("x-amz-meta-colour", "red"),
        ("x-amz-meta-mtime", "1"),
        ("x-amz-meta-md5chksum", "2"),
        ("x-amz-meta-s3cmd-attrs", "3"),
        ("x-amz-meta-mc-attrs", "4"),
    ];
    for bucket in BUCKETS.map(|name| cluster.unique(name)) {
        let key = format!("/{bucket}/key");
        let path = cluster.mountpoint().join(format!("s3v{key}"));
        for size in [10, 100_000] {
            let kept_by = |change: &dyn Fn() -> std::io::Result<()>| {
                s3.call_with_headers(("PUT", &key, &[]), &sent, &content::bytes(1, size));
                change().unwrap();
                let head = s3.call("HEAD", &key, b"");
                assert_eq!(head.status, 200);
                Vec::from_iter(
                    sent.into_iter()
                        .filter(|(name, value)| head.header(name) == Some(*value)),
                )
            };
            let other = path.with_file_name("other");
            let rename = || fs::rename(&path, &other).and_then(|()| fs::rename(&other, &path));
            assert_eq!(kept_by(&rename), sent, "{key}");
            for at in [1, size as u64] {
                assert_eq!(
                    kept_by(&|| open(&path).write_all_at(b"x", at)),
                    sent[..2],
                    "{key}"
                );
                assert_eq!(kept_by(&|| open(&path).set_len(at + 1)), sent[..2], "{key}");
            }
            assert_eq!(kept_by(&|| fs::write(&path, "new")), [], "{key}");
            assert_eq!(kept_by(&|| open(&path).set_len(0)), [], "{key}");
        }
    }
}

#[test]
fn s3cmd_downloads_an_edit_that_keeps_the_size() {
    let (cluster, s3) = shared();
    let bucket = cluster.unique("fso");
    let (file, backup) = (
        cluster.mountpoint().join(format!("s3v/{bucket}/key")),
        cluster.scratch().join("backup/"),
    );
    fs::create_dir(&backup).unwrap();
    let sync = || s3.s3cmd(&["sync", &format!("s3://{bucket}/"), backup.to_str().unwrap()]);
    for size in [3, 16 << 20] {
        for seed in [1, 2] {
            let data = content::bytes(seed, size);
            fs::write(&file, &data).unwrap();
            assert!(sync().contains("download"), "{size} bytes");
            assert!(fs::read(backup.join("key")).unwrap() == data);
        }
        assert!(!sync().contains("download"));
    }

    for (path, first) in [(&file, b"a"), (&backup.join("key"), b"b")] {
        fs::write(path, first).unwrap();
        open(path).set_len((1 << 30) + 1).unwrap();
    }
    let from = format!("s3://{bucket}/");
    let planned = s3.s3cmd(&["sync", "--dry-run", &from, backup.to_str().unwrap()]);
    assert!(planned.contains("download"), "{planned}");
}

#[test]
fn last_modified_is_the_time_at_which_the_content_came_under_its_key() {
    let (cluster, s3) = shared();
    let buckets = ["fso", "obs", "versions"].map(|name| cluster.unique(name));
    cluster.sh(&format!(
        "bucket create --layout obs --versioning s3v/{}",
        buckets[2]
    ));
    for bucket in &buckets {
        prepare(&s3, bucket);
        cluster.sh(&format!("snapshot create s3v/{bucket} before"));
    }
    let since = past_second(&cluster, &s3);
    for bucket in &buckets {
        let status = |key: &str| {
            let condition = [("if-modified-since", since.as_str())];
            s3.call_with_headers(("GET", &format!("/{bucket}/{key}"), &[]), &condition, b"")
                .status
        };
        let listed = |key: &str| {
            let page = s3.call_with_query("GET", (&format!("/{bucket}"), &[("prefix", key)]), b"");
            page.element("LastModified").to_owned()
        };
        let untouched = listed("new/untouched");
        for key in arrive(&cluster, bucket) {
            assert_eq!(status(key), 200, "{bucket}/{key}");
            assert!(listed(key) > untouched, "{bucket}/{key}");
        }
        let all = s3.call("GET", &format!("/{bucket}"), b"").text;
        assert!(all.contains(&untouched), "{all}");
        cluster.sh(&format!("snapshot restore s3v/{bucket} before"));
        for (key, expected) in [
            ("new/copied", 200),
            ("dir/sub/file", 304),
            ("new/untouched", 304),
            (".snapshot/before/moved", 304),
        ] {
            assert_eq!(status(key), expected, "{bucket}/{key}");
        }
    }
}

#[test]
fn lifecycle_rules_count_from_the_arrival_of_a_file_or_its_directory() {
    let (cluster, s3) = start(&[
        "ozone.lifecycle.day=2s",
        "ozone.lifecycle.service.interval=100ms",
    ]);
    let expire = |bucket: &str, prefix: &str| {
        cluster.sh(&format!(
            "bucket lifecycle set s3v/{bucket} --id rule --prefix {prefix} --expire 1"
        ))
    };
    let exists = |path: &str| s3.call("HEAD", path, b"").status == 200;
    for bucket in BUCKETS {
        s3.call("PUT", &format!("/{bucket}/new/restored"), b"old");
        cluster.sh(&format!("snapshot create s3v/{bucket} before"));
        s3.call("DELETE", &format!("/{bucket}/new/restored"), b"");
        prepare(&s3, bucket);
    }
    expire("obs", "new/untouched");
    wait_for(TIMEOUT, || {
        (!exists("/obs/new/untouched"))
            .then_some(())
            .ok_or("no day has passed".to_owned())
    });

    let await_expiry = |began: Instant, bucket: &str, mut left: Vec<&str>| {
        expire(bucket, "new/");
        wait_for(TIMEOUT, || {
            left.retain(|key| {
                let stays = exists(&format!("/{bucket}/{key}"));
                assert!(
                    stays || began.elapsed() >= Duration::from_secs(2),
                    "{bucket}/{key} has expired early"
                );
                stays
            });
            left.is_empty().then_some(()).ok_or(format!("{left:?}"))
        });
    };
    for bucket in BUCKETS {
        let (began, clone) = (Instant::now(), format!("{bucket}-clone"));
        cluster.sh(&format!("bucket clone s3v/{bucket} before s3v/{clone}"));
        await_expiry(began, &clone, vec!["new/restored"]);

        let (began, mut keys) = (Instant::now(), arrive(&cluster, bucket));
        cluster.sh(&format!(
            "snapshot restore s3v/{bucket} before new/restored"
        ));
        keys.push("new/restored");
        await_expiry(began, bucket, keys);
    }
}

/// Returns the dates of a key in HEAD and in a listing.
fn dates(s3: &S3, bucket: &str, key: &str) -> [String; 2] {
    let page = s3.call_with_query("GET", (&format!("/{bucket}"), &[("prefix", key)]), b"");
    [
        last_modified(s3, &format!("/{bucket}/{key}")),
        page.element("LastModified").to_owned(),
    ]
}

#[test]
fn a_clone_keeps_all_dates_and_a_restore_those_of_keys_without_other_content_since() {
    // Each directory has the file `log/0`, and is deleted after its script.
    const CASES: [(&str, &str, bool); 8] = [
        ("deleted", "chmod 600 $d/log/0; echo x >$d/log/1", true),
        ("purged", "", true),
        ("moved", "mv $d elsewhere", true),
        ("edited", "echo x >>$d/log/0; sync $d/log/0", false),
        ("replaced", "mv older $d/log/0", false),
        (
            "recreated",
            "rm -r $d; mkdir -p $d/log; echo x >$d/log/0; sync $d/log/0",
            false,
        ),
        (
            "later",
            "rm $d/log/0; mkdir .snapshot/next; echo x >$d/log/0; sync $d/log/0",
            false,
        ),
        (
            "visited",
            "rm -r $d; mv guest $d; sync $d; mv $d guest",
            false,
        ),
    ];
    let (cluster, s3) = start(&[]);
    cluster.sh("bucket create --layout obs --versioning s3v/versions");
    let buckets = ["fso", "obs", "versions"];
    let keys = CASES.map(|it| format!("{}/log/0", it.0));
    let all_dates = |bucket: &str| keys.each_ref().map(|key| dates(&s3, bucket, key));
    let before = buckets.map(|bucket| {
        for key in keys
            .iter()
            .map(String::as_str)
            .chain(["older", "guest/log/0"])
        {
            s3.call("PUT", &format!("/{bucket}/{key}"), b"");
        }
        cluster.sh(&format!("snapshot create s3v/{bucket} good"));
        all_dates(bucket)
    });
    past_second(&cluster, &s3);
    for (bucket, before) in buckets.into_iter().zip(before) {
        let root = cluster.mountpoint().join("s3v").join(bucket);
        if bucket == "fso" {
            let mut command = std::process::Command::new(ozone_tests::cluster::binary());
            command.args(["fs", "-rm", "-r", "-skipTrash", "/s3v/fso/purged"]);
            command.env("OZONE_CONF_DIR", cluster.dir().join("conf"));
            assert!(command.status().unwrap().success());
        }
        for (dir, script, _) in CASES {
            run(
                &root,
                "sh",
                &["-ec", &format!("d={dir}\n{script}\nrm -rf $d")],
            );
        }
        cluster.sh(&format!(
            "bucket clone s3v/{bucket} good s3v/{bucket}-clone"
        ));
        assert_eq!(all_dates(&format!("{bucket}-clone")), before, "{bucket}");
        cluster.sh(&format!("snapshot restore s3v/{bucket} good"));
        for ((old, new), (dir, _, keeps)) in before.iter().zip(all_dates(bucket)).zip(CASES) {
            assert_eq!(
                [0, 1].map(|at| old[at] == new[at]),
                [keeps; 2],
                "{bucket}/{dir}"
            );
        }
        run(&root, "sh", &["-ec", "echo x >>deleted/log/0"]);
        assert_ne!(dates(&s3, bucket, &keys[0]), before[0], "{bucket}");
    }
}
