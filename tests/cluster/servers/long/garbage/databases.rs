//! Databases of constant size write `DISK_WRITES` times the capacity of disks of `DISK_MIB`, with default settings.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Instant;

use nix::mount::{MntFlags, umount2};
use ozone_tests::content::number;
use ozone_tests::shell::run;
use ozone_tests::site::SHORT_INTERVALS;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use tempfile::TempDir;

use super::MIB;

/// A tmpfs.
struct Disk(TempDir);

impl Disk {
    fn new(capacity: usize) -> Self {
        let (dir, size) = (TempDir::new().unwrap(), format!("size={capacity}"));
        run(
            dir.path(),
            "mount",
            &["-t", "tmpfs", "-o", &size, "disk", "."],
        );
        Self(dir)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = umount2(self.0.path(), MntFlags::MNT_DETACH);
    }
}

/// The fields are dropped in order: the final fsck needs the disks.
struct Fixture {
    cluster: Daemons,
    _disks: Vec<Disk>,
    capacity: usize,
}

impl Fixture {
    fn start() -> Self {
        let capacity = number("DISK_MIB", 1024) * MIB;
        let mut cluster = Daemons::new(DaemonOptions::default());
        SHORT_INTERVALS
            .iter()
            .for_each(|(key, _)| cluster.unset(key));
        let disks = cluster
            .datanode_numbers()
            .map(|n| {
                let disk = Disk::new(capacity);
                cluster.set_datanode_property(
                    n,
                    "hdds.datanode.dir",
                    disk.0.path().to_str().unwrap(),
                );
                disk
            })
            .collect();
        cluster.start_servers();
        cluster.start_one(Daemon::Mount);
        Self {
            cluster,
            _disks: disks,
            capacity,
        }
    }

    /// Repeats `work` until enough has reached each datanode, not counting the writes of compaction.
    fn wear(&self, mut work: impl FnMut()) {
        let (start, goal) = (Instant::now(), number("DISK_WRITES", 20) as u64);
        let mut fills = 0;
        while fills < goal {
            work();
            let [written, rewritten] = self.cluster.garbage_totals(["written", "rewritten"]);
            if written / self.capacity as u64 > fills {
                fills = written / self.capacity as u64;
                println!(
                    "{fills} times the disk after {:.0?}: {} MiB stored, write amplification {:.2}",
                    start.elapsed(),
                    self.cluster.stored_bytes() / MIB as u64,
                    1.0 + rewritten as f64 / written as f64
                );
            }
        }
    }

    /// Makes later reads come from the datanodes.
    fn remount(&mut self) {
        self.cluster.stop(Daemon::Mount);
        self.cluster.start_one(Daemon::Mount);
    }
}

#[test]
#[ignore = "takes minutes: make soak runs it"]
fn sqlite_writes_many_times_its_disks() {
    const ROWS_PER_TRANSACTION: usize = 100;
    const TRANSACTIONS_PER_STEP: usize = 20;
    let mut it = Fixture::start();
    let bucket = it.cluster.bucket("vol", "sqlite");
    // A row fills a page.
    let page = number("SQLITE_PAGE", 4096);
    let rows = it.capacity / 16 / page;
    let value = |version| format!("printf('%0{}d', id * 1000000 + {version})", page - 100);
    let create = format!(
        "PRAGMA page_size={page}; PRAGMA journal_mode=WAL; CREATE TABLE t (id INTEGER PRIMARY KEY, version, v);
         INSERT INTO t SELECT id, 0, {} FROM (SELECT value AS id FROM generate_series(1, {rows}));",
        value("0")
    );
    run(&bucket, "sqlite3", &["data.db", &create]);
    let mut sqlite = Command::new("stdbuf")
        .args(["-oL", "sqlite3", "-bail"])
        .arg(bucket.join("data.db"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = sqlite.stdin.take().unwrap();
    let mut replies = BufReader::new(sqlite.stdout.take().unwrap()).lines();
    let update = format!(
        "UPDATE t SET version = version + 1, v = {} WHERE id IN
         (SELECT abs(random() % {rows}) + 1 FROM generate_series(1, {ROWS_PER_TRANSACTION}));\n",
        value("version + 1")
    );
    let mut changes = String::new();
    it.wear(|| {
        writeln!(
            input,
            "{}SELECT total_changes();",
            update.repeat(TRANSACTIONS_PER_STEP)
        )
        .unwrap();
        changes = replies.next().expect("sqlite3 has failed").unwrap();
    });
    drop(input);
    assert!(sqlite.wait().unwrap().success());
    it.remount();
    let check = format!(
        "PRAGMA integrity_check; SELECT count(*), sum(version) FROM t WHERE v = {};",
        value("version")
    );
    assert_eq!(
        run(&bucket, "sqlite3", &["data.db", &check]),
        format!("ok\n{rows}|{changes}\n")
    );
}

/// A PostgreSQL server, which is stopped on drop.
struct Postgres {
    programs: PathBuf,
    data: PathBuf,
    /// A local directory for the socket, the log and scripts.
    home: TempDir,
}

impl Postgres {
    /// PostgreSQL refuses to run as root.
    const USER: u32 = 65534;

    fn create(data: PathBuf) -> Self {
        let versions =
            fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL: run scripts/setup.sh soak");
        let programs = versions
            .map(|it| it.unwrap().path().join("bin"))
            .max()
            .unwrap();
        let home = TempDir::new().unwrap();
        fs::create_dir(&data).unwrap();
        for dir in [data.as_path(), home.path()] {
            chown(dir, Some(Self::USER), Some(Self::USER)).unwrap();
        }
        let server = Self {
            programs,
            data,
            home,
        };
        server.run("initdb --data-checksums --wal-segsize=4 --no-locale --no-sync");
        server
    }

    fn command(&self, line: &str) -> Command {
        let (program, args) = line.split_once(' ').unwrap();
        let mut command = Command::new(self.programs.join(program));
        command
            .args(args.split(' '))
            .uid(Self::USER)
            .gid(Self::USER)
            .current_dir(&self.home);
        command
            .env("PGDATA", &self.data)
            .env("PGHOST", self.home.path())
            .env("PGDATABASE", "postgres");
        command
    }

    fn run(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        let log = fs::read_to_string(self.home.path().join("log")).unwrap_or_default();
        let has_failed = log.contains("ERROR:") || log.contains("PANIC:");
        assert!(
            output.status.success() && !has_failed,
            "{line}: {output:?}\n{log}"
        );
        String::from_utf8(output.stdout).unwrap()
    }

    fn query(&self, sql: &str) -> String {
        fs::write(self.home.path().join("query"), sql).unwrap();
        self.run("psql -XAt -v ON_ERROR_STOP=1 -f query")
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let _ = self.command("pg_ctl stop -m immediate").output();
    }
}

#[test]
#[ignore = "takes minutes: make soak runs it"]
fn pgbench_writes_many_times_its_disks() {
    const ROWS_PER_TRANSACTION: usize = 64;
    let mut it = Fixture::start();
    fs::set_permissions(it.cluster.dir(), Permissions::from_mode(0o755)).unwrap();
    let server = Postgres::create(it.cluster.bucket("vol", "postgres").join("data"));
    let settings = format!(
        "listen_addresses=''\nunix_socket_directories='{}'\nmin_wal_size=8MB\nmax_wal_size={}MB\n\
         checkpoint_warning=0\nlog_checkpoints=off\n",
        server.home.path().display(),
        it.capacity / 16 / MIB
    );
    fs::write(server.data.join("postgresql.auto.conf"), settings).unwrap();
    server.run("pg_ctl start -t 600 -l log");
    server.run("pgbench --initialize");
    // The built-in transaction writes little, so a second one updates wide rows. Each has a page for its versions.
    let rows = it.capacity / 32 / 8192;
    let value = |version| format!("repeat(md5(id || '/' || {version}), 80)");
    server.query(&format!(
        "CREATE TABLE wide (id int PRIMARY KEY, version int, v text) WITH (fillfactor = 40);
         ALTER TABLE wide ALTER v SET STORAGE PLAIN;
         INSERT INTO wide SELECT id, 0, {} FROM generate_series(0, {rows} - 1) id;",
        value("0")
    ));
    let script = format!(
        "\\set first random(0, {rows} - {ROWS_PER_TRANSACTION})
         WITH locked AS (SELECT id FROM wide WHERE id >= :first ORDER BY id LIMIT {ROWS_PER_TRANSACTION} FOR UPDATE)
         UPDATE wide SET version = version + 1, v = {} WHERE id = ANY(ARRAY(TABLE locked));",
        value("(version + 1)")
    );
    fs::write(server.home.path().join("wide"), script).unwrap();
    let mut transactions = 0;
    it.wear(|| {
        server.run(
            "pgbench --no-vacuum --client=2 --transactions=200 --builtin=tpcb-like --file=wide",
        );
        transactions += 2 * 200;
    });
    server.run("pg_ctl stop -t 600");
    it.remount();
    server.run("pg_checksums --check");
    server.run("pg_ctl start -t 600 -l log");
    server.run("pg_amcheck --install-missing --heapallindexed");
    let found = server.query(&format!(
        "SELECT count(*), sum(version) / {ROWS_PER_TRANSACTION} + (SELECT count(*) FROM pgbench_history),
           (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history)
         FROM wide WHERE v = {};",
        value("version")
    ));
    assert_eq!(found, format!("{rows}|{transactions}|t\n"));
}
