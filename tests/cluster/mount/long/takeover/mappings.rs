//! The long tests of [`crate::takeover::mappings`].

use std::fs;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use ozone_tests::cluster::{EVICTION_TIMEOUT, SecondMount};
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

use crate::locks::program::{Program, wait_until};
use crate::takeover::mappings::mappers;
use crate::takeover::{Fixture, without_resend};

/// The class in `program.py`, and its error on a second mount.
const DATABASES: [(&str, &str); 2] = [("Wal", "disk I/O error"), ("Lmdb", "EBUSY")];

/// Runs `check` with one bucket on two mounts: in both layouts, and with the FUSE of this kernel and of Linux 5.14.
fn in_all_setups(check: impl Fn([PathBuf; 2])) {
    for start in [Fixture::start, without_resend] {
        let it = start();
        let vol = it.cluster.volume();
        it.cluster
            .sh(&format!("bucket create {vol}/flat --layout OBJECT_STORE"));
        for bucket in ["bucket", "flat"] {
            println!("in {bucket}");
            check([
                it.mount.path().join(&vol).join(bucket),
                it.cluster.mountpoint().join(&vol).join(bucket),
            ]);
        }
    }
}

fn assert_content(paths: &[PathBuf; 2], expected: &str) {
    for path in paths {
        let found = fs::read_to_string(path).unwrap();
        let wrong = found
            .bytes()
            .zip(expected.bytes())
            .position(|(a, b)| a != b);
        assert_eq!((wrong, found.len()), (None, expected.len()), "{path:?}");
    }
}

#[test]
fn two_mounts_fill_alternate_rows_of_an_array() {
    in_all_setups(|dirs| {
        // Rows that share pages, and rows of whole pages beyond the copies of a first writer.
        for (row, rows, sync) in [
            (3000, 60, "False"),
            (100, 60, "True"),
            (1 << 20, 4, "False"),
        ] {
            let paths = dirs.each_ref().map(|it| it.join(row.to_string()));
            let hosts = mappers(&paths, row * rows);
            hosts[0].send(&format!("fill(0, 'a' * {row}, {sync})"));
            hosts[1].run(&format!("fill(1, 'b' * {row}, {sync})"));
            assert_eq!(hosts[0].reply(), "ok");
            hosts.iter().for_each(|it| it.send("mapped.flush()"));
            assert_eq!(hosts.each_ref().map(Program::reply), ["ok", "ok"]);
            assert_content(
                &paths,
                &("a".repeat(row) + &"b".repeat(row)).repeat(rows / 2),
            );
        }
    });
}

#[test]
fn a_write_back_undoes_no_write_or_truncation() {
    in_all_setups(|dirs| {
        let paths = dirs.map(|it| it.join("file"));
        let [mapper, other] = mappers(&paths, 6);
        for (store, change, expected) in [
            ("store(1, 'a')", "write('b')", "ba...."),
            ("store(2, 'c')", "os.ftruncate(fd, 4)", "bac."),
        ] {
            mapper.run(store);
            other.run(&format!("{change} or os.fsync(fd)"));
            mapper.run("mapped.flush()");
            assert_content(&paths, expected);
        }
    });
}

#[test]
fn a_write_back_before_the_kernel_knows_the_size_clears_no_append() {
    in_all_setups(|dirs| {
        let paths = dirs.map(|it| it.join("file"));
        let [mapper, other] = mappers(&paths, 2);
        other.run("os.pwrite(fd, b'xx', 2) and os.fsync(fd)");
        mapper.run("store(0, 'a') or mapped.flush() or store(1, 'b')");
        assert_eq!(mapper.eval("os.fstat(fd).st_size"), "4");
        mapper.run("mapped.flush()");
        assert_content(&paths, "abxx");
    });
}

#[test]
fn write_backs_clear_no_concurrent_append_of_their_host() {
    in_all_setups(|dirs| {
        for flags in ["os.O_WRONLY | os.O_APPEND", "os.O_WRONLY"] {
            let paths = dirs.each_ref().map(|it| it.join(flags));
            fs::write(&paths[0], ".").unwrap();
            let mapper = Program::start(&paths[0], "start() or map_file()");
            // The kernel clears the bytes of a cached writer, which only a known mapping can prevent.
            mapper.run("store(0, 'a') or mapped.flush()");
            let writer = Program::start(&paths[0], &format!("start({flags})"));
            assert_eq!(mapper.eval("write_back_until_input()"), "started");
            assert_eq!(
                writer.eval("sum(os.pwrite(fd, b'x', 1 + at) for at in range(200))"),
                "200"
            );
            mapper.send("store(0, 'a') or mapped.flush()");
            assert_eq!([mapper.reply(), mapper.reply()], ["ok", "ok"]);
            assert_content(&paths, &format!("a{}", "x".repeat(200)));
        }
    });
}

#[test]
fn write_backs_fill_no_concurrent_hole_of_their_host() {
    in_all_setups(|dirs| {
        let paths = [0, 0].map(|at| dirs[at].join("file"));
        let [mapper, puncher] = mappers(&paths, 20);
        assert_eq!(mapper.eval("write_back_until_input()"), "started");
        assert_eq!(
            puncher.eval("sum(punch_and_reread(at) for at in range(1, 20))"),
            "0"
        );
        mapper.send("store(0, 'a') or mapped.flush()");
        assert_eq!([mapper.reply(), mapper.reply()], ["ok", "ok"]);
        assert_content(&paths, &format!("a{}", "\0".repeat(19)));
    });
}

#[test]
fn of_two_stores_to_one_byte_the_later_write_back_fails() {
    in_all_setups(|dirs| {
        let paths = dirs.map(|it| it.join("file"));
        let hosts = mappers(&paths, 2);
        // The kernel may write the first store back before the second, which is then no conflict.
        let is_refused = ('a'..='z').any(|letter| {
            let letters = [letter, letter.to_ascii_uppercase()];
            for (host, letter) in hosts.iter().zip(letters) {
                host.run(&format!("store(0, '{letter}')"));
            }
            let replies = hosts.each_ref().map(|it| it.eval("mapped.flush()"));
            let winner = replies.iter().rposition(|it| it == "ok").unwrap();
            assert_content(&paths, &format!("{}.", letters[winner]));
            replies[1 - winner] == "EIO"
        });
        assert!(is_refused);
    });
}

#[test]
fn stores_undo_no_concurrent_writes_to_their_page() {
    in_all_setups(|dirs| {
        for (name, writers_dir) in ["same", "other"].into_iter().zip(&dirs) {
            let paths = [dirs[0].join(name), writers_dir.join(name)];
            let [mapper, writer] = mappers(&paths, 100);
            mapper.send("fill(0, 'a', True)");
            let writes =
                "sum(time.sleep(0.002) or os.pwrite(fd, b'b', at) for at in range(1, 100, 2))";
            assert_eq!([writer.eval(writes), mapper.reply()], ["50", "ok"]);
            assert_content(&paths, &"ab".repeat(50));
        }
    });
}

#[test]
fn appends_through_the_page_cache_stay_whole() {
    let it = Fixture::start();
    let paths = [it.here("log"), it.there("log")];
    let set_append = "start() or fcntl.fcntl(fd, fcntl.F_SETFL, os.O_APPEND) or None";
    let hosts = paths.each_ref().map(|it| Program::start(it, set_append));
    for (host, letter) in hosts.iter().zip(['a', 'b']) {
        host.send(&format!(
            "sum(os.fsync(fd) or os.write(fd, b'{letter}' * 3001) for _ in range(200))"
        ));
    }
    assert_eq!(hosts.each_ref().map(Program::reply), ["600200"; 2]);
    let log = fs::read(&paths[1]).unwrap();
    let whole = log
        .chunks(3001)
        .filter(|it| it.iter().all(|byte| *byte == it[0]));
    assert_eq!(whole.count(), 400);
}

/// Each kind of database, with two rows, open in a process on the first mount. A further process is on the second.
struct Databases([[Program; 2]; 2]);

impl Databases {
    fn open(dirs: &[PathBuf; 2]) -> Self {
        Self(DATABASES.map(|(kind, _)| {
            let [neighbour, first, second] = [0, 0, 1].map(|at| Program::at(&dirs[at].join(kind)));
            assert_eq!(neighbour.eval(&format!("add_row({kind})")), "1");
            assert_eq!(first.eval(&format!("add_row({kind})")), "2");
            [first, second]
        }))
    }

    /// The first mount adds a row, and then has `rows`.
    fn assert_second_is_refused(&self, rows: u32) {
        for ([first, second], (kind, error)) in self.0.iter().zip(DATABASES) {
            assert_eq!(second.eval(&format!("add_row({kind})")), error);
            assert_eq!(first.eval(&format!("add_row({kind})")), rows.to_string());
        }
    }
}

#[test]
fn a_database_with_shared_memory_admits_one_mount_after_another() {
    in_all_setups(|dirs| {
        let mut databases = Databases::open(&dirs);
        for rows in [3, 5] {
            databases.assert_second_is_refused(rows);
            for (hosts, (kind, _)) in databases.0.iter_mut().zip(DATABASES) {
                hosts[0].run("opened.pop().close()");
                hosts.swap(0, 1);
                assert_eq!(
                    hosts[0].eval(&format!("add_row({kind})")),
                    (rows + 1).to_string()
                );
            }
        }
    });
}

#[test]
fn a_database_keeps_its_mount_through_takeovers() {
    let it = Fixture::start();
    let databases = Databases::open(&[it.here(""), it.there("")]);
    for rows in [3, 4] {
        it.upgrade();
        databases.assert_second_is_refused(rows);
    }
    it.crash();
    for ([_, second], (kind, error)) in databases.0.iter().zip(DATABASES) {
        assert_eq!(second.eval(&format!("add_row({kind})")), error);
    }
}

#[test]
fn databases_and_stores_outlast_kill_9_of_the_om() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    let om = daemons.property("ozone.om.address");
    let second = SecondMount::start(om, tempfile::tempdir().unwrap(), "rw");
    let dirs = [
        daemons.bucket("vol", "bucket"),
        second.path().join("vol/bucket"),
    ];
    let databases = Databases::open(&dirs);
    let paths = dirs.map(|it| it.join("array"));
    let hosts = mappers(&paths, 2);
    hosts[0].run("store(0, 'a')");
    hosts[1].run("store(1, 'b')");
    daemons.kill9(Daemon::Om);
    daemons.start_one(Daemon::Om);
    databases.assert_second_is_refused(3);
    hosts.iter().for_each(|it| it.run("mapped.flush()"));
    assert_content(&paths, "ab");
}

#[test]
fn the_database_of_a_dead_host_opens_with_all_commits_after_its_eviction() {
    let cluster = Cluster::start(ClusterOptions::single_replica().evicting_after(EVICTION_TIMEOUT));
    let (bucket, mut dead) = (cluster.bucket("vol", "bucket"), cluster.mount_again());
    cluster.sh("bucket create vol/flat --layout OBJECT_STORE");
    let all = ["bucket", "flat"].map(|name| {
        Databases::open(&[
            dead.path().join("vol").join(name),
            bucket.with_file_name(name),
        ])
    });
    all.iter().for_each(|it| it.assert_second_is_refused(3));
    // A killed mount would report its death.
    dead.signal(Signal::SIGSTOP);
    let mut replies = Vec::new();
    for ([_, second], (kind, error)) in all.iter().flat_map(|it| it.0.iter().zip(DATABASES)) {
        wait_until("the database opens", || {
            let reply = second.eval(&format!("add_row({kind})"));
            let is_open = reply != error;
            replies.extend(is_open.then_some(reply));
            is_open
        });
    }
    dead.kill9();
    assert_eq!(replies, ["4"; 4]);
}
