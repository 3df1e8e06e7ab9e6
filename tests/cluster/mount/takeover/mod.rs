//! A new server continues a mount after a crash and in an upgrade.

mod drafts;
pub(crate) mod mappings;
pub(crate) mod store;

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use ozone_tests::cluster::{SecondMount, binary, copy_binary};
use ozone_tests::signal::await_exit;
use ozone_tests::{Cluster, ClusterOptions};

use crate::locks::program::{Program, signal, wait_until};

/// So many crashes in a row end a mount.
pub(crate) const CRASH_LOOP: usize = 10;

/// An eviction would hide a session that no server continues.
pub(crate) fn without_evictions() -> ClusterOptions {
    ClusterOptions::single_replica().with("ozone.om.session.eviction.timeout=10h")
}

/// Returns `volume/bucket` for the usual bucket of a test.
fn bucket(cluster: &Cluster) -> String {
    format!("{}/bucket", cluster.volume())
}

/// A mount whose server is replaced, beside that of the cluster.
pub(crate) struct Fixture {
    pub(crate) mount: SecondMount,
    pub(crate) cluster: Cluster,
}

impl Fixture {
    pub(crate) fn start() -> Self {
        Self::with(|_| Command::new(binary()))
    }

    /// `program` returns the command without its arguments.
    fn with(program: impl FnOnce(&Cluster) -> Command) -> Self {
        Self::on(Cluster::shared_with(without_evictions()), program)
    }

    pub(crate) fn on(cluster: Cluster, program: impl FnOnce(&Cluster) -> Command) -> Self {
        fs::create_dir_all(cluster.mountpoint().join(bucket(&cluster))).unwrap();
        let (mut command, dir) = (program(&cluster), tempfile::tempdir().unwrap());
        command
            .args(["mount", cluster.om_address()])
            .arg(dir.path());
        let mount = cluster.adopt(SecondMount::spawn(command, dir));
        await_device(mount.guard_pid());
        Self { mount, cluster }
    }

    pub(crate) fn here(&self, name: &str) -> PathBuf {
        self.mount.path().join(bucket(&self.cluster)).join(name)
    }

    /// The same file on the other mount.
    pub(crate) fn there(&self, name: &str) -> PathBuf {
        self.cluster
            .mountpoint()
            .join(bucket(&self.cluster))
            .join(name)
    }

    pub(crate) fn crash(&self) {
        let server = self.mount.pid();
        signal(server, Signal::SIGKILL);
        self.await_successor(server);
    }

    pub(crate) fn upgrade(&self) {
        let server = self.mount.pid();
        self.mount.signal(Signal::SIGHUP);
        self.await_successor(server);
    }

    fn await_successor(&self, server: u32) {
        await_exit(server).unwrap();
        // The kernel caches no reply to this.
        statvfs(self.mount.path()).unwrap();
    }

    /// Kills the server, and asserts that no other follows and that the lock on `name` ends.
    pub(crate) fn assert_crash_ends_mount(&self, name: &str) {
        signal(self.mount.pid(), Signal::SIGKILL);
        await_exit(self.mount.guard_pid()).unwrap();
        wait_until("the mount is disconnected", || {
            statvfs(self.mount.path()).err() == Some(Errno::ENOTCONN)
        });
        Program::open(&self.there(name)).run("lock('flock', 'write', wait=True)");
    }
}

/// Waits until a process holds the connection of a mount.
pub(crate) fn await_device(process: u32) {
    wait_until("the process holds /dev/fuse", || {
        let open = fs::read_dir(format!("/proc/{process}/fd")).unwrap();
        let mut targets = open.flatten().flat_map(|it| fs::read_link(it.path()));
        targets.any(|it| it == Path::new("/dev/fuse"))
    });
}

/// Returns a process that has stored "old" in a file, and has an `flock` on it.
pub(crate) fn lock_holder(path: &Path) -> Program {
    Program::start(
        path,
        "start() or write('old') or os.fsync(fd) or lock('flock', 'write')",
    )
}

#[test]
fn descriptors_working_directories_and_mappings_survive_a_crash() {
    let fixture = Fixture::start();
    fs::create_dir(fixture.here("dir")).unwrap();
    let [program, unnamed] = ["dir/file", "unnamed"].map(|name| lock_holder(&fixture.here(name)));
    program.run("os.chdir(os.path.dirname(path))");
    program.run("globals().update(mapped=__import__('mmap').mmap(fd, 3))");
    unnamed.run("os.unlink(path)");
    fixture.crash();
    assert_eq!(unnamed.eval("write('n') or os.fsync(fd) or read()"), "nld");
    assert_eq!(program.eval("mapped[:].decode()"), "old");
    program.run("mapped.__setitem__(0, ord('O')) or mapped.flush()");
    program.run("os.mkdir('relative')");
    assert_eq!(fs::read(fixture.there("dir/file")).unwrap(), b"Old");
    assert!(fixture.there("dir/relative").is_dir());
    // The new server invalidates the pages that the last one has supplied.
    Program::open(&fixture.there("dir/file")).run("write('new') or os.fsync(fd)");
    wait_until("the descriptor shows the change", || {
        program.eval("read()") == "new"
    });
}

#[test]
fn locks_and_their_waiters_survive_a_crash_and_an_upgrade() {
    let fixture = Fixture::start();
    let holder = lock_holder(&fixture.here("file"));
    holder.run("lock('fcntl', 'write')");
    let [waiter, rival] =
        [fixture.here("file"), fixture.there("file")].map(|it| Program::open(&it));
    waiter.block_on("flock");
    for replace in [Fixture::crash, Fixture::upgrade] {
        replace(&fixture);
        assert_eq!(rival.eval("lock('flock', 'write')"), "EAGAIN");
        assert_eq!(rival.eval("lock('fcntl', 'write')"), "EAGAIN");
        waiter.assert_waiting();
    }
    holder.run("os.close(fd)");
    assert_eq!(waiter.reply(), "ok");
    rival.run("lock('fcntl', 'write', wait=True)");
}

#[test]
fn the_next_server_returns_lock_delegations_with_the_locks_in_memory() {
    let fixture = Fixture::start();
    let [held, freed] = ["held", "freed"].map(|name| lock_holder(&fixture.here(name)));
    held.run("lock('fcntl', 'write') or lock('flock', 'none')");
    freed.run("lock('flock', 'none')");
    fixture.crash();
    let [held_there, freed_there] = ["held", "freed"].map(|it| Program::open(&fixture.there(it)));
    assert_eq!(held_there.eval("lock('fcntl', 'write')"), "EAGAIN");
    held_there.run("lock('flock', 'write')");
    freed_there.run("lock('flock', 'write')");
}

#[test]
fn an_upgrade_strands_no_quota_reservation() {
    let fixture = Fixture::start();
    fs::create_dir(fixture.there("limited")).unwrap();
    let bucket = bucket(&fixture.cluster);
    let limit = format!("key setquota {bucket}/limited --space-quota 1GB");
    fixture.cluster.sh(&limit);
    let before = fixture.cluster.om_requests("ReserveQuota");
    wait_until("the mount has a reservation", || {
        fs::write(fixture.here("limited/file"), "x").unwrap();
        fixture.cluster.om_requests("ReserveQuota") > before
    });
    fixture.upgrade();
    fs::rename(fixture.there("limited/file"), fixture.there("file")).unwrap();
}

#[test]
fn names_and_closed_files_survive_a_crash_without_fsync() {
    let fixture = Fixture::start();
    fs::create_dir(fixture.here("dir")).unwrap();
    fixture.cluster.await_delegation(&fixture.here("dir"));
    for round in 0..3 {
        let name = format!("dir/file{round}");
        fs::write(fixture.here("dir/temporary"), &name).unwrap();
        fs::rename(fixture.here("dir/temporary"), fixture.here(&name)).unwrap();
        fixture.crash();
        assert_eq!(fs::read_to_string(fixture.here(&name)).unwrap(), name);
    }
    assert_eq!(fs::read_dir(fixture.there("dir")).unwrap().count(), 3);
    assert_eq!(fs::read(fixture.there("dir/file2")).unwrap(), b"dir/file2");
}

#[test]
fn a_write_that_a_crash_loses_fails_only_its_own_descriptor() {
    let fixture = Fixture::start();
    let [writer, neighbour] = ["file", "other"].map(|name| lock_holder(&fixture.here(name)));
    writer.run("write('new')");
    fixture.crash();
    let synced = writer.eval("os.fsync(fd)");
    let stored = fs::read_to_string(fixture.there("file")).unwrap();
    assert!(
        matches!(
            (synced.as_str(), stored.as_str()),
            ("ok", "new") | ("EIO", "old" | "new")
        ),
        "fsync returns {synced}, and the file has {stored}"
    );
    neighbour.run("write('new') or os.fsync(fd)");
    writer.eval("os.close(fd)");
    assert_eq!(writer.eval("start() or read()"), stored);
}

#[test]
fn the_stores_to_a_closed_file_survive_a_crash_that_loses_the_write_of_another_process() {
    let fixture = Fixture::start();
    let mapper = lock_holder(&fixture.here("file"));
    let writer = Program::open(&fixture.here("file"));
    mapper.run("globals().update(mapped=__import__('mmap').mmap(fd, 3)) or os.close(fd)");
    mapper.run("mapped.__setitem__(0, ord('O'))");
    assert_eq!(writer.eval("os.pwrite(fd, b'lost', 1 << 20)"), "4");
    fixture.crash();
    mapper.eval("mapped.close()");
    assert!(fs::read(fixture.there("file")).unwrap().starts_with(b"Old"));
}

#[test]
fn a_remount_replaces_the_server() {
    let fixture = Fixture::start();
    let (holder, server) = (lock_holder(&fixture.here("file")), fixture.mount.pid());
    let mut helper = Command::new(binary());
    helper.arg0("mount.ozone").arg(fixture.cluster.om_address());
    helper
        .arg(fixture.mount.path())
        .args(["-o", "remount,nosuid,nodev"]);
    assert!(helper.status().unwrap().success());
    fixture.await_successor(server);
    assert_eq!(holder.eval("write('new') or os.fsync(fd) or read()"), "new");
}

#[test]
fn an_upgrade_keeps_buffered_writes() {
    let fixture = Fixture::start();
    let writer = lock_holder(&fixture.here("file"));
    writer.run("write('new')");
    fixture.upgrade();
    writer.run("os.fsync(fd)");
    assert_eq!(fs::read(fixture.there("file")).unwrap(), b"new");
}

/// Returns a mount whose program and log are the files `ozone` and `log` of the scratch directory.
pub(crate) fn with_installed_program() -> Fixture {
    Fixture::with(|cluster| {
        copy_binary(&cluster.scratch().join("ozone"));
        let mut command = Command::new(cluster.scratch().join("ozone"));
        command.stderr(File::create(cluster.scratch().join("log")).unwrap());
        command
    })
}

#[test]
fn a_reload_follows_a_changed_symbolic_link() {
    let fixture = Fixture::with(|cluster| {
        let link = cluster.scratch().join("link");
        std::os::unix::fs::symlink(binary(), &link).unwrap();
        let mut command = Command::new(link);
        command.arg0("ozone");
        command
    });
    let [link, next] = ["link", "ozone"].map(|name| fixture.cluster.scratch().join(name));
    copy_binary(&next);
    fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(&next, &link).unwrap();
    fixture.upgrade();
    let running = fs::read_link(format!("/proc/{}/exe", fixture.mount.pid()));
    assert_eq!(running.unwrap(), next.canonicalize().unwrap());
}

#[test]
fn a_crash_or_a_reload_replaces_a_server_that_never_reaches_the_cluster() {
    for events in [
        [Signal::SIGHUP, Signal::SIGKILL],
        [Signal::SIGKILL, Signal::SIGHUP],
    ] {
        // A successor answers calls before the guard knows that it is ready. After a kill in between, the guard would run
        // its own program instead of the installed one.
        let fixture = with_installed_program();
        let [installed, repaired, pid_file] =
            ["ozone", "repaired", "ozone.pid"].map(|name| fixture.cluster.scratch().join(name));
        let server = fixture.mount.pid();
        let cause = |event| match event {
            Signal::SIGHUP => fixture.mount.signal(event),
            _ => signal(server, event),
        };
        fs::rename(&installed, &repaired).unwrap();
        fs::write(&pid_file, "").unwrap();
        let script = "#!/bin/sh\necho $$ >\"$0.pid\"\nexec cat >/dev/null\n";
        fs::write(&installed, script).unwrap();
        fs::set_permissions(&installed, repaired.metadata().unwrap().permissions()).unwrap();
        cause(events[0]);
        let stuck = || fs::read_to_string(&pid_file).unwrap().trim().parse::<u32>();
        wait_until("the stuck server starts", || stuck().is_ok());
        fs::rename(&repaired, &installed).unwrap();
        cause(events[1]);
        fixture.await_successor(stuck().unwrap());
    }
}

#[test]
fn the_old_server_continues_if_the_configuration_names_another_cluster() {
    let own = Cluster::shared_with(ClusterOptions::single_replica());
    let other = Cluster::shared();
    let [config, log] = ["mount.xml", "log"].map(|name| own.scratch().join(name));
    let configure = |cluster: &Cluster| {
        let properties = [
            ("ozone.om.service.ids", "service"),
            ("ozone.om.nodes.service", "om"),
            ("ozone.om.address.service.om", cluster.om_address()),
        ]
        .map(|(key, value)| {
            format!("<property><name>{key}</name><value>{value}</value></property>")
        });
        fs::write(
            &config,
            format!("<configuration>{}</configuration>", properties.concat()),
        )
        .unwrap();
    };
    configure(&own);
    let (mut command, dir) = (Command::new(binary()), tempfile::tempdir().unwrap());
    command
        .arg("--conf")
        .arg(&config)
        .args(["mount", "service"])
        .arg(dir.path());
    command.stderr(File::create(&log).unwrap());
    let mount = own.adopt(SecondMount::spawn(command, dir));
    await_device(mount.guard_pid());
    let server = mount.pid();
    configure(&other);
    mount.signal(Signal::SIGHUP);
    wait_until("the upgrade is refused", || {
        let log = fs::read_to_string(&log).unwrap();
        log.contains("it has the cluster") && log.contains("the old one continues")
    });
    assert_eq!(mount.pid(), server);
    fs::create_dir_all(mount.path().join(bucket(&own))).unwrap();
}

pub(crate) fn without_resend() -> Fixture {
    Fixture::with(|_| {
        let mut command = Command::new(binary());
        command.env("OZONE_TEST_LINUX_5_14", "1");
        command
    })
}

#[test]
fn the_waiters_for_locks_outlast_upgrades_on_a_kernel_without_resend() {
    let fixture = without_resend();
    let local = lock_holder(&fixture.here("file"));
    let remote = Program::open(&fixture.there("file"));
    remote.run("lock('fcntl', 'write')");
    let [by_flock, by_fcntl, interrupted, killed] =
        ["flock", "fcntl", "fcntl", "flock"].map(|kind| {
            let waiter = Program::open(&fixture.here("file"));
            waiter.block_on(kind);
            waiter
        });
    fixture.upgrade();
    signal(interrupted.pid(), Signal::SIGUSR1);
    assert_eq!(interrupted.reply(), "EINTR");
    killed.kill9();
    fixture.upgrade();
    for (holder, waiter, kind) in [(&local, &by_flock, "flock"), (&remote, &by_fcntl, "fcntl")] {
        waiter.assert_waiting();
        holder.run(&format!("lock('{kind}', 'none')"));
        assert_eq!(waiter.reply(), "ok");
        assert_eq!(remote.eval(&format!("lock('{kind}', 'read')")), "EAGAIN");
        waiter.run(&format!("lock('{kind}', 'none')"));
        remote.run(&format!("lock('{kind}', 'write', wait=True)"));
    }
}

#[test]
fn a_kernel_without_resend_allows_an_upgrade_but_no_crash() {
    let fixture = without_resend();
    let holder = lock_holder(&fixture.here("file"));
    holder.run("write('new')");
    fixture.upgrade();
    assert_eq!(holder.eval("os.fsync(fd) or read()"), "new");
    fixture.assert_crash_ends_mount("file");
}
