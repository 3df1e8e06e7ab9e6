//! Other clients wait for a silent mount that may have unsent changes or locks. Only a rival evicts it.
//!
//! Descriptors and waiting calls belong to other processes, so that the test itself never waits for the paused mount.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::cluster::{EVICTION_KEY, EVICTION_MESSAGE, EVICTION_TIMEOUT, Paused, SecondMount};
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::tree::compare;
use ozone_tests::wait::{outlast, wait_for};
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, metrics};

use crate::locks::program::Program;

const TIMEOUT: Duration = Duration::from_secs(180);
/// An eviction timeout that no test reaches.
const NEVER: Duration = Duration::from_secs(3600);
/// A silence that ends all leases.
const BEYOND_LEASES: Duration = Duration::from_secs(3);
/// A silence during which a rival would evict the mount, and which would end the session of a gateway.
const BEYOND_EVICTION: Duration = Duration::from_secs(13);
/// Assumption: an idle mount has returned its delegations after this time, and the OM has recorded that.
const IDLE: Duration = Duration::from_secs(25);
/// The size of a file whose content goes to the datanodes.
const UPLOAD: usize = 200 << 10;

/// One bucket on the cluster's own mount, `here`, and on a mount that the test pauses, `there`.
pub(crate) struct TwoMounts {
    pub(crate) here: PathBuf,
    pub(crate) there: PathBuf,
    pub(crate) second: SecondMount,
    pub(crate) cluster: Cluster,
}

impl TwoMounts {
    fn start(eviction_timeout: Duration) -> Self {
        let cluster = Cluster::start(ClusterOptions::default().evicting_after(eviction_timeout));
        let here = cluster.bucket("vol", "bucket");
        let second = cluster.mount_again();
        Self {
            here,
            there: second.path().join("vol/bucket"),
            second,
            cluster,
        }
    }
}

/// Opens a new file whose durable content is `old`.
fn open_old(path: &Path) -> Program {
    Program::start(path, "start() or write('old') or os.fsync(fd)")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn a_name_that_a_paused_mount_has_claimed_has_one_winner_and_other_paths_do_not_wait() {
    // Each has a directory, the call of the paused mount, the call of its rival if that differs, and the result.
    const CLAIMS: [[&str; 4]; 5] = [
        ["mkdir", "os.mkdir(path + '/lock')", "", "EEXIST"],
        [
            "create",
            "os.close(os.open(path + '/lock', os.O_CREAT | os.O_EXCL | os.O_WRONLY))",
            "",
            "EEXIST",
        ],
        [
            "link",
            "os.link(path + '/job', path + '/lock')",
            "",
            "EEXIST",
        ],
        [
            "rename",
            "os.rename(path + '/job', path + '/taken')",
            "",
            "ENOENT",
        ],
        [
            "replace",
            "(open(path + '/new', 'w').write('new'), os.rename(path + '/new', path + '/job'))[1]",
            "open(path + '/job').read()",
            "new",
        ],
    ];
    let two = TwoMounts::start(NEVER);
    let free = two.here.join("other/free");
    fs::create_dir_all(&free).unwrap();
    fs::create_dir(two.here.join("claims")).unwrap();
    let programs = CLAIMS.map(|[name, ..]| {
        [&two.there, &two.here].map(|bucket| Program::at(&bucket.join("claims").join(name)))
    });
    let bystander = Program::at(&free.join("file"));
    for [name, ..] in CLAIMS {
        let dir = two.there.join("claims").join(name);
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("job"), "old").unwrap();
        two.cluster.await_delegation(&dir);
    }
    File::open(two.second.path()).unwrap().sync_all().unwrap();
    two.cluster.await_delegation(&free);
    for ([_, claim, ..], [first, _]) in CLAIMS.iter().zip(&programs) {
        first.run(claim);
    }
    let paused = Paused::new(two.second.pid());
    for ([_, claim, other, _], [_, rival]) in CLAIMS.iter().zip(&programs) {
        rival.send(if other.is_empty() { claim } else { other });
    }
    outlast(BEYOND_LEASES, || ());
    bystander.run("start() or write('free') or os.fsync(fd)");
    assert_eq!(two.cluster.sh("key cat vol/bucket/other/free/file"), "free");
    drop(paused);
    for ([name, .., result], [_, rival]) in CLAIMS.iter().zip(&programs) {
        assert_eq!(rival.reply(), *result, "{name}");
    }
    let root = File::open(two.second.path()).unwrap();
    root.sync_all().expect("no claim is lost");
    compare(&two.here, &two.there, "after the pause");
}

#[test]
fn without_a_rival_a_silent_mount_keeps_its_locks_buffers_and_open_objects() {
    const SIZE: usize = 12 << 20;
    let two = TwoMounts::start(EVICTION_TIMEOUT);
    two.cluster.sh("bucket create vol/objects --layout obs");
    let elsewhere = two.cluster.bucket("vol", "elsewhere");
    let names = ["plain", "locked", "removed", "../objects/upload"];
    let programs = names.map(|name| Program::open(&two.there.join(name)));
    let [_, locked, removed, _] = &programs;
    locked.run("lock('fcntl', 'write')");
    removed.run("os.fsync(fd) or os.unlink(path)");
    for program in &programs {
        program.run(&format!("write('x' * {SIZE})"));
    }
    two.cluster.await_delegation(&two.there);
    fs::write(two.there.join("new"), bytes(1, UPLOAD)).unwrap();
    fs::rename(two.there.join("new"), two.there.join("closed")).unwrap();

    let paused = Paused::new(two.second.pid());
    write_durably(&elsewhere.join("file"), b"no conflict").unwrap();
    outlast(BEYOND_EVICTION, || ());
    drop(paused);

    for program in &programs {
        program.run(&format!("os.pwrite(fd, b'more', {SIZE}) and os.fsync(fd)"));
    }
    assert_eq!(removed.eval("os.pread(fd, 3, 0).decode()"), "xxx");
    let rival = Program::open(&two.here.join("locked"));
    assert_eq!(rival.eval("lock('fcntl', 'read')"), "EAGAIN");
    let expected = "x".repeat(SIZE) + "more";
    for name in names.into_iter().filter(|name| *name != "removed") {
        assert!(read(&two.here.join(name)) == expected, "{name}");
    }
    assert!(fs::read(two.here.join("closed")).unwrap() == bytes(1, UPLOAD));
    assert!(!two.cluster.log().contains(EVICTION_MESSAGE));
}

#[test]
fn an_evicted_mount_drops_the_unsent_writes_of_open_files_and_serves_new_work() {
    let two = TwoMounts::start(EVICTION_TIMEOUT);
    let state = |dir: &Path| {
        let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
        let mut files: Vec<_> = entries
            .map(|it| (it.file_name(), fs::read(it.path()).unwrap()))
            .collect();
        files.sort();
        files
    };
    let mut attempts = 0..;
    // On a busy machine, the mount may send some changes before the pause.
    wait_for(TIMEOUT, || {
        let name = format!("try{}", attempts.next().unwrap());
        let (here, there) = (two.here.join(&name), two.there.join(&name));
        fs::create_dir(&there).unwrap();
        let writers = ["wanted", "unwanted"].map(|name| open_old(&there.join(name)));
        let wanted = Program::start(&here.join("wanted"), "start(os.O_RDONLY)");
        two.cluster.await_delegation(&there);
        let root = File::open(two.second.path()).unwrap();
        root.sync_all().unwrap();
        let before = state(&there);
        for writer in &writers {
            writer.run("write('lost')");
        }
        let unborn = File::create_new(there.join("open")).unwrap();
        unborn.write_all_at(b"lost", 0).unwrap();

        let paused = Paused::new(two.second.pid());
        if wanted.eval("read()") != "old" || state(&here) != before {
            drop(paused);
            // Reports the loss of this attempt, if it had one.
            let _ = root.sync_all();
            return Err("changes were sent before the pause".to_owned());
        }
        assert!(two.cluster.log().contains(EVICTION_MESSAGE));
        drop(paused);

        assert!(root.sync_all().is_err(), "the loss is not reported");
        for writer in &writers {
            for call in ["os.fsync(fd)", "write('bad')", "read()", "os.fsync(fd)"] {
                assert_eq!(writer.eval(call), "EIO", "{call}");
            }
        }
        assert!(unborn.read_at(&mut [0; 4], 0).is_err());
        assert!(state(&there) == before && state(&here) == before);
        write_durably(&there.join("wanted"), b"new").unwrap();
        assert_eq!(writers[0].eval("write('bad')"), "EIO");
        assert_eq!(read(&here.join("wanted")), "new");
        writers[1].eval("os.close(fd)");
        writers[1].run("start() or write('new')");
        fs::write(there.join("created"), "new").unwrap();
        for name in ["unwanted", "created"] {
            assert_eq!(read(&here.join(name)), "new");
        }
        Ok(())
    });
}

#[test]
fn an_exceeded_quota_evicts_no_mount_that_writes_under_another() {
    let two = TwoMounts::start(EVICTION_TIMEOUT);
    for name in ["alice", "bob"] {
        fs::create_dir(two.here.join(name)).unwrap();
        two.cluster.sh(&format!(
            "key setquota vol/bucket/{name} --space-quota 30MB"
        ));
    }
    let bob = Program::at(&two.here.join("bob/file"));
    let alice = open_old(&two.there.join("alice/file"));
    wait_for(TIMEOUT, || {
        alice.run("os.write(fd, bytes(4096)) and None");
        let has_reserved = two.cluster.om_requests("ReserveQuota") > 0;
        has_reserved
            .then_some(())
            .ok_or("no reservation".to_owned())
    });
    bob.run("start()");
    let paused = Paused::new(two.second.pid());
    outlast(BEYOND_EVICTION, || {
        assert_eq!(
            bob.eval("[os.write(fd, bytes(1 << 19)) for _ in range(99)]"),
            "EDQUOT"
        );
    });
    drop(paused);
    assert!(!two.cluster.log().contains(EVICTION_MESSAGE));
    alice.run("os.fsync(fd)");
}

fn configure(eviction_timeout: Duration, properties: &[(&'static str, &'static str)]) -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        properties: properties.to_vec(),
        ..DaemonOptions::single_replica()
    });
    cluster.set(EVICTION_KEY, &format!("{}s", eviction_timeout.as_secs()));
    cluster
}

fn restart_om(cluster: &mut Daemons) {
    cluster.kill9(Daemon::Om);
    cluster.start_one(Daemon::Om);
}

#[test]
fn a_restarted_om_keeps_the_unpublished_object_of_a_silent_mount() {
    let mut cluster = configure(EVICTION_TIMEOUT, &[]);
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    cluster.bucket("vol", "bucket");
    cluster.succeed(&["sh", "bucket", "create", "vol/objects", "--layout", "obs"]);
    let sleeper = SecondMount::start(
        cluster.property("ozone.om.address"),
        tempfile::tempdir().unwrap(),
        "rw",
    );
    let writer = Program::start(
        &sleeper.path().join("vol/objects/log"),
        "start() or write('kept')",
    );
    outlast(IDLE, || ());
    let paused = Paused::new(sleeper.pid());
    restart_om(&mut cluster);
    outlast(BEYOND_EVICTION, || ());
    drop(paused);
    writer.run("os.fsync(fd)");
    assert_eq!(read(&cluster.mountpoint().join("vol/objects/log")), "kept");
}

/// Pauses a busy and an idle mount, each with a bucket of its own, and then replaces the leader, which `om` finds.
fn a_new_leader_waits_only_for_a_busy_mount(
    mut cluster: Daemons,
    om: fn(&Daemons) -> Daemon,
    replace: fn(&mut Daemons),
) {
    cluster.start_one(Daemon::Mount);
    let [busy, idle, other] = ["busy", "idle", "other"].map(|name| cluster.bucket("vol", name));
    let [worker, sleeper] = [(); 2].map(|()| {
        let address = cluster.property("ozone.om.address");
        SecondMount::start(address, tempfile::tempdir().unwrap(), "rw")
    });
    let (held, left) = (
        worker.path().join("vol/busy"),
        sleeper.path().join("vol/idle"),
    );
    metrics::await_delegation(cluster.http_port(om(&cluster)), &left);
    fs::write(left.join("file"), "slept").unwrap();
    outlast(IDLE, || ());

    let port = cluster.http_port(om(&cluster));
    let [reader, bystander, visitor] =
        [busy.join("open"), other.join("file"), idle.join("file")].map(|path| Program::at(&path));
    let writer = open_old(&held.join("open"));
    metrics::await_delegation(port, &held);
    fs::write(held.join("closed"), "queued").unwrap();
    writer.run("write('new')");
    let paused = [&worker, &sleeper].map(|mount| Paused::new(mount.pid()));
    replace(&mut cluster);

    bystander.run("start() or write('free') or os.fsync(fd)");
    reader.send("start(os.O_RDONLY) or read()");
    outlast(BEYOND_LEASES, || reader.assert_waiting());
    bystander.run("write('more') or os.fsync(fd)");
    assert_eq!(visitor.eval("start() or read()"), "slept");
    visitor.run("write('woken') or os.fsync(fd)");
    reader.assert_waiting();
    drop(paused);

    assert_eq!(reader.reply(), "new");
    assert_eq!(read(&busy.join("closed")), "queued");
    writer.run("write('end') or os.fsync(fd)");
    assert_eq!(read(&left.join("file")), "woken");
}

#[test]
fn a_restarted_om_waits_only_in_the_buckets_in_which_a_paused_mount_may_have_changes() {
    let mut cluster = configure(NEVER, &[]);
    cluster.start_servers();
    a_new_leader_waits_only_for_a_busy_mount(cluster, |_| Daemon::Om, restart_om);
}

#[test]
fn the_next_leader_waits_only_in_the_buckets_in_which_a_paused_mount_may_have_changes() {
    fn leader(cluster: &Daemons) -> Daemon {
        Daemon::OmNode(cluster.om_leader())
    }
    let mut cluster = configure(NEVER, &[]);
    cluster.start_with_oms(3);
    a_new_leader_waits_only_for_a_busy_mount(cluster, leader, |cluster| {
        let old = leader(cluster);
        cluster.kill9(old);
    });
}

#[test]
fn schedules_lifecycle_rules_and_the_trash_evict_no_mount() {
    let properties = [
        ("ozone.lifecycle.day", "100ms"),
        ("ozone.lifecycle.service.interval", "200ms"),
        ("fs.trash.interval", "60"),
    ];
    let mut cluster = configure(EVICTION_TIMEOUT, &properties);
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    let run = |cluster: &Daemons, line: &str| cluster.succeed(&Vec::from_iter(line.split(' ')));
    let (bucket, source) = (cluster.bucket("vol", "bucket"), cluster.dir().join("empty"));
    fs::write(&source, "").unwrap();
    for line in [
        "fs -mkdir -p /vol/bucket/logs /vol/bucket/marks/all",
        "sh snapshot schedule set vol/bucket --every 1s --keep 100",
        // A file is due after six seconds, during the pause.
        "sh bucket lifecycle set /vol/bucket --id logs --prefix logs/ --expire 60",
    ] {
        run(&cluster, line);
    }
    let mut attempts = 0..;
    // A snapshot may recall the write before the pause.
    let log = wait_for(TIMEOUT, || {
        let n = attempts.next().unwrap();
        let (log, mark) = (format!("logs/{n}"), format!("marks/all/{n}"));
        run(&cluster, "fs -mkdir -p /vol/bucket/.Trash/root/Current");
        let writer = open_old(&bucket.join(&log));
        let put = |key: &str| format!("sh key put vol/bucket/{key} {}", source.display());
        // Recalls the directories that the next put needs.
        run(&cluster, &put("marks/all/before"));
        writer.run("write('new')");
        let paused = Paused::new(cluster.pid(Daemon::Mount));
        run(&cluster, &put(&mark));
        outlast(BEYOND_EVICTION, || ());
        // A new leader empties the trash at once.
        restart_om(&mut cluster);
        outlast(BEYOND_EVICTION, || ());
        drop(paused);

        assert!(!cluster.log(Daemon::Om).contains(EVICTION_MESSAGE));
        assert_eq!(writer.eval("os.fsync(fd) or read()"), "new");
        let lacks_the_write = |snapshot: PathBuf| {
            let content = fs::read(snapshot.join(&log));
            snapshot.join(&mark).exists() && content.is_ok_and(|it| it == b"old")
        };
        let mut snapshots = fs::read_dir(bucket.join(".snapshot")).unwrap();
        match snapshots.any(|it| lacks_the_write(it.unwrap().path())) {
            true => Ok(bucket.join(&log)),
            false => Err("no snapshot went without the unsent write".to_owned()),
        }
    });
    wait_for(TIMEOUT, || match log.exists() {
        true => Err("the rule has not removed the file".to_owned()),
        false => Ok(()),
    });
}
