//! Rolling upgrades, the way back, and finalization.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use nix::sys::signal::Signal;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::refused::assert_refused;
use ozone_tests::s3::{Gateway, S3};
use ozone_tests::scms::{ALL, Scms, TIMEOUT};
use ozone_tests::site::NO_UNDELETE;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

const FINALIZE: [&str; 3] = ["admin", "upgrade", "finalize"];
const CUSTOMER_KEY: &[(&str, &str)] = &[
    ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
    (
        "x-amz-server-side-encryption-customer-key",
        "a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=",
    ),
    (
        "x-amz-server-side-encryption-customer-key-md5",
        "mT2HRsMGJ5IX5C+0rreZ8Q==",
    ),
];
const NAMED_KEY: &[(&str, &str)] = &[
    ("x-amz-server-side-encryption", "aws:kms"),
    ("x-amz-server-side-encryption-aws-kms-key-id", "team"),
];

fn wait_for_state(cluster: &Daemons, state: &str) -> Value {
    wait_for(TIMEOUT, || {
        let text = cluster.succeed(&["admin", "upgrade", "status", "--json"]);
        let status: Value = serde_json::from_str(&text).unwrap();
        (status["state"] == state).then_some(status).ok_or(text)
    })
}

/// Asserts that SCM and the OM still use these layouts of an earlier release.
fn assert_unfinalized(cluster: &Daemons, (scm, om): (u32, u32)) {
    let status = wait_for_state(cluster, "FINALIZATION_REQUIRED");
    assert_eq!(status["layouts"][0]["finalized"], scm, "{status}");
    assert_eq!(status["layouts"][1]["finalized"], om, "{status}");
}

pub(crate) fn finalize(cluster: &Daemons) {
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&FINALIZE);
        output
            .status
            .success()
            .then_some(())
            .ok_or_else(|| format!("{output:?}"))
    });
}

fn assert_fails(cluster: &Daemons, args: &[&str], words: &str) {
    let output = cluster.ozone(args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains(words),
        "{output:?}"
    );
}

#[test]
fn the_layouts_wait_for_a_finalization_that_all_members_answer() {
    let options = DaemonOptions {
        properties: vec![
            ("ozone.om.init.default.layout.version", "17"),
            ("hdds.scm.init.default.layout.version", "9"),
        ],
        ..DaemonOptions::single_replica()
    };
    let mut cluster = Daemons::with_oms(options, 3);
    cluster.unset("ozone.om.init.default.layout.version");
    cluster.unset("hdds.scm.init.default.layout.version");
    cluster.succeed(&["freon", "ockg", "-n", "3", "-s", "100000", "-p", "dir"]);
    for server in [Daemon::Scm, Daemon::OmNode(cluster.om_leader())] {
        cluster.kill9(server);
        cluster.start_one(server);
    }
    cluster.signal(Daemon::OmNode(3), Signal::SIGSTOP);
    assert_fails(&cluster, &FINALIZE, "does not answer");
    cluster.signal(Daemon::OmNode(3), Signal::SIGCONT);
    wait_for(TIMEOUT, || {
        let plan = cluster.ozone(&["admin", "upgrade", "finalize", "--dry-run"]);
        let is_printed = String::from_utf8_lossy(&plan.stdout).contains("the OM layout from 17 to");
        is_printed.then_some(()).ok_or_else(|| format!("{plan:?}"))
    });
    assert_unfinalized(&cluster, (9, 17));
    assert_classes_are_refused(&cluster);

    finalize(&cluster);
    cluster.kill9(Daemon::OmNode(cluster.om_leader()));
    wait_for_state(&cluster, "FINALIZED");
    cluster.succeed(&["fs", "-touch", "/vol1/bucket1/later"]);
}

/// Writes and reads files through S3, and replaces one with the shell, until it is dropped or finished.
struct Load {
    written: Arc<AtomicUsize>,
    thread: JoinHandle<usize>,
}

fn content(n: usize) -> Vec<u8> {
    bytes(n as u64, [100, 30_000][n % 2])
}

impl Load {
    /// The shell stays that of the release that the cluster runs now.
    fn start(cluster: &Daemons, s3: S3) -> Self {
        let local = cluster.dir().join("content");
        let mut replace = cluster.command(&["fs", "-put", "-f"]);
        replace.arg(&local).arg("/s3v/bucket/replaced");
        let written = Arc::new(AtomicUsize::new(0));
        let counter = Arc::downgrade(&written);
        let thread = std::thread::spawn(move || {
            let mut n = 0;
            while let Some(counter) = counter.upgrade() {
                let put = s3.call("PUT", &format!("/bucket/{n}"), &content(n));
                assert_eq!(put.status, 200, "{}", put.text);
                fs::write(&local, content(n)).unwrap();
                let replaced = replace.output().unwrap();
                assert!(replaced.status.success(), "{replaced:?}");
                let get = s3.call("GET", &format!("/bucket/{}", n / 2), &[]);
                assert!(get.body == content(n / 2), "{} of {}", get.status, n / 2);
                n += 1;
                counter.store(n, Ordering::Relaxed);
            }
            n
        });
        Self { written, thread }
    }

    /// Waits for further files, and reads the last one with the shell.
    fn assert_progress(&self, cluster: &Daemons) {
        let last = self.written.load(Ordering::Relaxed) + 5;
        wait_for(TIMEOUT, || {
            assert!(!self.thread.is_finished(), "the load has failed");
            let count = self.written.load(Ordering::Relaxed);
            (count > last).then_some(()).ok_or(format!("{count} files"))
        });
        let read = cluster.ozone(&["sh", "key", "cat", &format!("s3v/bucket/{last}")]);
        assert!(
            read.stdout == content(last),
            "{}",
            String::from_utf8_lossy(&read.stderr)
        );
    }

    /// Returns the number of files.
    fn finish(self) -> usize {
        drop(self.written);
        self.thread.join().unwrap()
    }
}

fn start_secure(binary: &Path) -> Scms {
    let mut cluster = Scms::three(DaemonOptions {
        old_binary: Some(binary.to_owned()),
        properties: vec![("ozone.security.enabled", "true")],
        ..DaemonOptions::default()
    });
    cluster.daemons.unset(NO_UNDELETE.0);
    cluster.daemons.configure_oms(1..=3);
    cluster.start_primary();
    let [join, root] =
        ["join.pem", "root.pem"].map(|name| cluster.daemons.dir().join(name).display().to_string());
    cluster.succeed(
        1,
        &["admin", "cert", "join", "--as", "scm,om,datanode", &join],
    );
    cluster.succeed(1, &["admin", "cert", "client", "root", &root]);
    cluster
        .daemons
        .set("ozone.security.join.certificate.file", &join);
    cluster
        .daemons
        .set("ozone.security.client.certificate.file", &root);
    cluster.join(2);
    cluster.join(3);
    cluster.daemons.start_datanodes_and_oms(3);
    cluster.daemons.start_one(Daemon::Mount);
    cluster
}

fn start_gateway(cluster: &Scms, file_name: &str) -> Gateway {
    let file = cluster.daemons.dir().join(file_name).display().to_string();
    cluster.succeed(
        1,
        &["admin", "cert", "gateway", &file, "--host", "127.0.0.1"],
    );
    let certificate = format!("--set=ozone.security.client.certificate.file={file}");
    Gateway::start_with(&cluster.daemons, "root", &[&certificate])
}

/// Fills an object store with encrypted objects, and with a private and an open directory.
fn write_protected_objects(cluster: &Daemons, s3: &S3) {
    cluster.succeed(&["admin", "encryption", "create", "team"]);
    cluster.succeed(&["sh", "bucket", "create", "--layout", "obs", "s3v/flat"]);
    for (name, key) in [("customer", CUSTOMER_KEY), ("named", NAMED_KEY)] {
        for n in 0..2 {
            let path = format!("/flat/{name}{n}");
            let put = s3.call_with_headers(("PUT", &path, &[]), key, &content(n));
            assert_eq!(put.status, 200, "{}", put.text);
        }
    }
    for (name, mode) in [("private", 0o700), ("open", 0o755)] {
        let dir = cluster.mountpoint().join("s3v/flat").join(name);
        fs::DirBuilder::new().mode(mode).create(&dir).unwrap();
        write_durably(&dir.join("file"), b"text").unwrap();
    }
}

/// Asserts that the objects of [`write_protected_objects`] have kept their content and their protection.
fn assert_protected_objects(cluster: &Daemons, s3: &S3) {
    let volume = cluster.mountpoint().join("s3v");
    let bucket = volume.join("flat");
    for n in 0..2 {
        let path = format!("/flat/customer{n}");
        let get = s3.call_with_headers(("GET", &path, &[]), CUSTOMER_KEY, b"");
        assert!(get.body == content(n), "{} of {path}", get.status);
        assert_eq!(s3.call("GET", &path, b"").status, 400);
        assert!(s3.call("GET", &format!("/flat/named{n}"), b"").body == content(n));
        assert!(fs::read(bucket.join(format!("named{n}"))).unwrap() == content(n));
    }
    let private = fs::metadata(bucket.join("private")).unwrap();
    assert_eq!(private.permissions().mode() & 0o777, 0o700);
    assert_eq!(fs::read(bucket.join("private/file")).unwrap(), b"text");

    for dir in [volume, bucket] {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).unwrap();
    }
    cluster.succeed(&["s3", "setsecret", "-u", "nobody", "-s", &s3.secret]);
    let other = S3 {
        id: "nobody".to_owned(),
        ..s3.clone()
    };
    assert_eq!(other.call("GET", "/flat/open/file", b"").status, 200);
    assert_eq!(other.call("GET", "/flat/private/file", b"").status, 403);
}

/// Before the finalization of layout 18, the OM would convert the files of that rule to stripes.
fn assert_classes_are_refused(cluster: &Daemons) {
    for command in [
        "create --storage-type SSD vol1/fast",
        "set-storage-type vol1/bucket1 SSD",
        "lifecycle set vol1/bucket1 --id cold --transition 1 --keep-redundancy",
    ] {
        let words = Vec::from_iter(["sh", "bucket"].into_iter().chain(command.split(' ')));
        assert_fails(cluster, &words, "need a finalized upgrade");
    }
}

/// An OM of the previous release would create the bucket without that setting.
fn new_bucket_keeps_deleted_files(cluster: &Daemons, name: &str) -> bool {
    let (bucket, file) = (format!("s3v/{name}"), format!("/s3v/{name}/file"));
    cluster.succeed(&["sh", "bucket", "create", &bucket]);
    cluster.succeed(&["fs", "-touch", &file]);
    cluster.succeed(&["fs", "-rm", "-skipTrash", &file]);
    cluster.ozone(&["undelete", &file]).status.success()
}

fn assert_old_mount_has_history_and_undelete(cluster: &mut Daemons, old: &Path, bucket: &Path) {
    cluster.succeed(&["sh", "bucket", "update", "--undelete", "1d", "s3v/bucket"]);
    cluster.stop(Daemon::Mount);
    cluster.set_binary(Some(old.to_owned()));
    cluster.start_one(Daemon::Mount);
    cluster.set_binary(None);
    write_durably(&bucket.join("late"), &content(1)).unwrap();
    wait_for(TIMEOUT, || {
        let history = cluster.succeed(&["history", "--json", "s3v/bucket/late"]);
        let is_announced = history.contains(r#""operation":"write""#);
        is_announced.then_some(()).ok_or(history)
    });
    fs::remove_file(bucket.join("late")).unwrap();
    cluster.succeed(&["undelete", "s3v/bucket/late"]);
    assert!(fs::read(bucket.join("late")).unwrap() == content(1));
}

/// Kills and restarts the servers of one host.
fn restart_host(cluster: &mut Scms, n: usize, load: &Load) {
    cluster.kill9(n);
    cluster.start(n);
    for server in [Daemon::OmNode(n), Daemon::Datanode(n)] {
        cluster.daemons.kill9(server);
        cluster.daemons.start_one(server);
        load.assert_progress(&cluster.daemons);
    }
    cluster.daemons.assert_equal_replicas("scm");
    cluster.daemons.assert_equal_oms();
}

#[test]
#[ignore = "needs the previous release: `make upgrade-test`"]
fn a_cluster_under_load_returns_to_the_previous_release_until_it_is_finalized() {
    let old = PathBuf::from(std::env::var_os("OLD_BINARY").expect("OLD_BINARY"));
    let mut cluster = start_secure(&old);
    cluster
        .daemons
        .doctor()
        .finds("old_server", &["runs release"]);
    let bucket = cluster.daemons.bucket("s3v", "bucket");
    write_durably(&bucket.join("log"), b"first ").unwrap();
    let open_log = || fs::File::options().append(true).open(bucket.join("log"));
    let gateway = start_gateway(&cluster, "old-gateway.pem");
    write_protected_objects(&cluster.daemons, &gateway.s3);
    let load = Load::start(&cluster.daemons, gateway.s3.clone());
    for (binary, snapshot) in [(None, "new"), (Some(&old), "old"), (None, "again")] {
        // The mount of the other release works throughout.
        cluster.daemons.set_binary(binary.cloned());
        for n in ALL {
            if binary.is_none() {
                assert_fails(&cluster.daemons, &FINALIZE, "restart it with");
            }
            restart_host(&mut cluster, n, &load);
        }
        assert!(!new_bucket_keeps_deleted_files(&cluster.daemons, snapshot));
        write!(open_log().unwrap(), "{snapshot} ").unwrap();
        cluster.daemons.stop(Daemon::Mount);
        cluster.daemons.start_one(Daemon::Mount);
        cluster
            .daemons
            .succeed(&["sh", "snapshot", "create", "s3v/bucket", snapshot]);
    }

    // The mount keeps its session and its open file from here on.
    let mut log = open_log().unwrap();
    write!(log, "unfinalized ").unwrap();
    let leader = cluster.daemons.om_leader();
    restart_host(&mut cluster, leader, &load);
    assert_unfinalized(&cluster.daemons, (10, 18));
    finalize(&cluster.daemons);
    write!(log, "finalized").unwrap();
    let leader = cluster.daemons.om_leader();
    restart_host(&mut cluster, leader, &load);
    wait_for_state(&cluster.daemons, "FINALIZED");
    assert_eq!(
        gateway.s3.call("GET", "/bucket/log", &[]).body,
        b"first new old again unfinalized finalized"
    );
    log.sync_all().unwrap();
    drop(log);

    assert!(new_bucket_keeps_deleted_files(
        &cluster.daemons,
        "finalized"
    ));
    assert_old_mount_has_history_and_undelete(&mut cluster.daemons, &old, &bucket);

    let om = Daemon::OmNode(2);
    cluster.daemons.set_binary(Some(old));
    cluster.daemons.kill9(om);
    assert_refused(&cluster.daemons.refused(om), &["start a newer version"]);
    cluster.daemons.set_binary(None);
    cluster.daemons.start_one(om);

    let count = load.finish();
    cluster.daemons.stop(Daemon::Mount);
    cluster.daemons.start_one(Daemon::Mount);
    for n in 0..count {
        assert!(
            fs::read(bucket.join(n.to_string())).unwrap() == content(n),
            "{n}"
        );
    }
    assert!(fs::read(bucket.join(".snapshot/new/1")).unwrap() == content(1));
    let upgraded = start_gateway(&cluster, "new-gateway.pem");
    assert_protected_objects(&cluster.daemons, &upgraded.s3);
    cluster.daemons.succeed(&["admin", "backup", "create"]);
    cluster.daemons.assert_fsck_passes("/");
}
