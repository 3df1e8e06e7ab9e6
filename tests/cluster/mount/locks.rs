//! `flock`, `fcntl` and OFD locks within one mount and between two.

mod deaths;
pub(crate) mod program;

use std::path::PathBuf;

use ozone_tests::Cluster;
use ozone_tests::cluster::{Paused, SecondMount};
use ozone_tests::content::write_durably;

use self::program::{Program, wait_until};

pub(crate) const KINDS: [&str; 3] = ["flock", "fcntl", "ofd"];

/// A bucket on two mounts.
pub(crate) struct TwoMounts {
    pub(crate) second: SecondMount,
    pub(crate) cluster: Cluster,
    pub(crate) buckets: [PathBuf; 2],
}

impl TwoMounts {
    pub(crate) fn shared() -> Self {
        Self::on(Cluster::shared())
    }

    pub(crate) fn on(cluster: Cluster) -> Self {
        let vol = cluster.volume();
        let first = cluster.bucket(&vol, "bucket");
        let second = cluster.mount_again();
        let buckets = [first, second.path().join(format!("{vol}/bucket"))];
        Self {
            second,
            cluster,
            buckets,
        }
    }

    /// A process on each of these mounts, with the file open.
    pub(crate) fn open<const N: usize>(&self, name: &str, mounts: [usize; N]) -> [Program; N] {
        mounts.map(|mount| open_durable(&self.buckets[mount].join(name)))
    }
}

pub(crate) fn open_durable(path: &std::path::Path) -> Program {
    Program::start(path, "start() or os.fsync(fd)")
}

/// Locks and unlocks until that needs no request to the OM.
pub(crate) fn await_lock_delegation(cluster: &Cluster, program: &Program) {
    let requests = || ["SetLocks", "QueryLock"].map(|op| cluster.om_requests(op));
    wait_until("locks are granted in memory", || {
        let before = requests();
        program
            .eval("microseconds_per_pair(20)")
            .parse::<f64>()
            .unwrap();
        before[0] > 0 && requests() == before
    });
}

#[test]
fn a_lock_on_another_file_neither_ends_a_delegation_nor_waits_for_its_paused_mount() {
    let two = TwoMounts::shared();
    let queries = two.cluster.om_requests("QueryLock");
    let ([own], [neighbour]) = (two.open("file", [0]), two.open("other", [1]));
    await_lock_delegation(&two.cluster, &neighbour);
    neighbour.run("lock('flock', 'write')");
    // Recalls the directory, which the other mount may hold since its create.
    own.run("os.close(os.open(path + '.new', os.O_CREAT)) or os.fsync(fd)");
    let paused = Paused::new(two.second.pid());
    own.run("lock('flock', 'write')");
    drop(paused);
    assert_eq!(two.cluster.om_requests("QueryLock"), queries);
    await_lock_delegation(&two.cluster, &own);
    await_lock_delegation(&two.cluster, &neighbour);
    let [rival] = two.open("other", [0]);
    assert_eq!(rival.eval("lock('flock', 'write')"), "EAGAIN");
    neighbour.run("write('kept') or os.fsync(fd)");
}

#[test]
fn the_next_holder_of_a_lock_sees_the_stores_of_a_mapping() {
    let two = TwoMounts::shared();
    let [first] = two.open("file", [0]);
    first.run("write('-') or os.fsync(fd) or map_file()");
    await_lock_delegation(&two.cluster, &first);
    first.run("lock('fcntl', 'write') or store(0, '0') or lock('fcntl', 'none')");
    let [second] = two.open("file", [1]);
    second.run("map_file()");
    for (count, kind) in KINDS.repeat(2).into_iter().enumerate() {
        let program = [&second, &first][count % 2];
        program.run(&format!("lock('{kind}', 'write', wait=True)"));
        assert_eq!(program.eval("chr(mapped[0])"), count.to_string());
        program.run(&format!("store(0, '{}')", count + 1));
        if count >= KINDS.len() {
            program.run(&format!("lock('{kind}', 'read')"));
        }
        program.run(&format!("lock('{kind}', 'none')"));
    }
}

#[test]
fn the_next_holder_of_a_lock_file_sees_the_stores_to_another_file() {
    let two = TwoMounts::shared();
    write_durably(&two.buckets[0].join("lock.data"), &[0]).unwrap();
    let programs = two.open("lock", [0, 1]);
    for program in &programs {
        program.run("map_file(os.open(path + '.data', os.O_RDWR))");
    }
    let releases = ["lock('flock', 'none')", "os.close(fd) or start()"];
    for (count, release) in releases.repeat(6).into_iter().enumerate() {
        let program = &programs[(count + count / 4) % 2];
        program.run("lock('flock', 'write', wait=True)");
        assert_eq!(program.eval("mapped[0]"), count.to_string());
        program.run(&format!("store(0, chr({})) or {release}", count + 1));
    }
}

#[test]
fn an_exec_ends_the_locks_of_the_descriptors_that_it_closes() {
    let two = TwoMounts::shared();
    let [next, holder] = two.open("file", [0, 1]);
    // A lock of another kind, which keeps the file's locks at the OM.
    next.run("lock('flock', 'read')");
    holder
        .run("write('-') or os.fsync(fd) or map_file() or lock('fcntl', 'write') or store(0, 'x')");
    assert_eq!(
        holder.eval("os.execv('/bin/echo', ['echo', 'replaced'])"),
        "replaced"
    );
    assert_eq!(
        next.eval("lock('fcntl', 'write', wait=True) or read()"),
        "x"
    );
}

#[test]
fn an_unlock_keeps_the_pages_of_a_mapping_without_unwritten_stores() {
    let two = TwoMounts::shared();
    let [database, neighbour] = two.open("file", [0, 1]);
    // A lock of another kind, which keeps the file's locks at the OM.
    neighbour.run("lock('flock', 'read')");
    database.run("write('-') or os.fsync(fd) or map_file() or lock('fcntl', 'write')");
    database.run("store(0, 'x') or mapped.flush() or lock('fcntl', 'none')");
    let resident = "open('/proc/self/smaps').read().split(path)[1].split('Rss:')[1].split()[0]";
    assert_ne!(database.eval(resident), "0");
}
