//! The long tests of [`crate::locks`].

mod failures;

use nix::sys::signal::Signal;
use ozone_tests::{Cluster, content};

use crate::locks::program::{Program, signal};
use crate::locks::{KINDS, TwoMounts, await_lock_delegation};

fn rounds() -> usize {
    std::env::var("LOCK_ROUNDS").map_or(10, |rounds| rounds.parse().unwrap())
}

#[test]
fn random_lock_requests_on_two_mounts_have_the_same_results_as_on_a_local_disk() {
    let two = TwoMounts::shared();
    let mounted = two.open("file", [0, 0, 1]);
    let local = [(); 3].map(|()| Program::open(&two.cluster.scratch().join("file")));
    let random = content::bytes(19, rounds() * 60 * 6);
    for (step, bytes) in random.chunks(6).enumerate() {
        let pick = |at: usize, choices: usize| usize::from(bytes[at]) % choices;
        // The second mount joins later, and recalls the locks that the first has in memory.
        let process = pick(0, if step < 300 { 2 } else { 3 });
        let (kind, mode) = (KINDS[pick(1, 3)], ["read", "write", "none"][pick(2, 3)]);
        let (first, length) = (pick(3, 24), pick(4, 8));
        let command = match pick(5, 20) {
            0 => "os.close(os.dup(fd))".to_owned(),
            1..5 if mode != "none" => format!("test('{mode}', {first}, {length}) == 'none'"),
            _ => format!("lock('{kind}', '{mode}', {first}, {length})"),
        };
        assert_eq!(
            mounted[process].eval(&command),
            local[process].eval(&command),
            "step {step}: {command}"
        );
    }
}

#[test]
fn a_mount_alone_locks_in_memory_and_another_mount_sees_those_locks() {
    let two = TwoMounts::shared();
    let [holder, same_mount, other_mount] = two.open("file", [0, 0, 1]);
    await_lock_delegation(&two.cluster, &holder);
    let alone = holder.eval("microseconds_per_pair(1000)");
    holder.run("lock('flock', 'write') or write('data') or lock('flock', 'none')");
    holder.run("lock('fcntl', 'write', 10, 10)");
    holder.run("lock('fcntl', 'write', 20, 10)");
    assert_eq!(
        same_mount.eval("test('read')"),
        format!("write 10 20 {}", holder.pid())
    );
    assert_eq!(other_mount.eval("test('read')"), "write 10 20 0");
    assert_eq!(other_mount.eval("lock('flock', 'read') or read()"), "data");
    holder.run("lock('fcntl', 'read', 0, 15)");
    assert_eq!(other_mount.eval("test('read')"), "write 15 15 0");
    assert_eq!(other_mount.eval("test('write', 3, 1)"), "read 0 15 0");
    let shared = holder.eval("microseconds_per_pair(50)");
    let local =
        Program::open(&two.cluster.scratch().join("file")).eval("microseconds_per_pair(1000)");
    println!("lock and unlock, µs: alone {alone}, shared file {shared}, local disk {local}");
}

#[test]
fn a_waiter_can_be_interrupted_and_killed_and_gets_the_lock_when_the_holder_is_killed() {
    let two = TwoMounts::shared();
    for mount in [0, 1] {
        for kind in KINDS {
            let [holder, waiter, victim] = two.open(&format!("{kind}{mount}"), [0, mount, mount]);
            holder.run(&format!("lock('{kind}', 'write')"));
            waiter.block_on(kind);
            signal(waiter.pid(), Signal::SIGUSR1);
            assert_eq!(waiter.reply(), "EINTR");
            victim.block_on(kind);
            waiter.block_on(kind);
            victim.kill9();
            holder.run("write('last')");
            waiter.assert_waiting();
            holder.kill9();
            assert_eq!(waiter.reply(), "ok");
            assert_eq!(waiter.eval("read()"), "last");
        }
    }
}

#[test]
fn one_process_of_a_cycle_gets_edeadlk_within_and_across_mounts() {
    let two = TwoMounts::shared();
    for mounts in [[0, 0, 0], [0, 0, 1], [0, 1, 0]] {
        let programs = two.open("file", mounts);
        for (byte, program) in programs.iter().enumerate() {
            program.run(&format!("lock('fcntl', 'write', {byte}, 1)"));
        }
        for (byte, program) in programs.iter().enumerate() {
            program.send(&format!("wait_then_unlock_all({})", (byte + 1) % 3));
        }
        let mut replies = programs.each_ref().map(Program::reply);
        replies.sort();
        assert_eq!(replies, ["EDEADLK", "ok", "ok"], "{mounts:?}");
    }
}

fn run_concurrently(programs: &[Program], command: &str) {
    let began = std::time::Instant::now();
    for program in programs {
        program.send(command);
    }
    for program in programs {
        assert_eq!(program.reply(), "ok", "{command}");
    }
    println!("{command}: {:.1?}", began.elapsed());
}

#[test]
fn counters_under_locks_and_in_sqlite_lose_no_update_from_two_mounts() {
    let (two, rounds) = (TwoMounts::shared(), rounds());
    let total = (3 * rounds).to_string();
    for kind in KINDS {
        let programs = two.open(kind, [0, 0, 1]);
        run_concurrently(&programs, &format!("count('{kind}', {rounds})"));
        programs[0].run(&format!("lock('{kind}', 'read')"));
        assert_eq!(programs[0].eval("read()").len(), 3 * rounds, "{kind}");
    }
    let programs = two.open("data.db", [0, 0, 1]);
    run_concurrently(&programs, "connect()");
    programs[0].run("sql('CREATE TABLE t (n INTEGER PRIMARY KEY, v)')");
    let insert = "INSERT INTO t SELECT count(*), randomblob(1500) FROM t";
    run_concurrently(&programs, &format!("sql('{insert}', {rounds})"));
    for program in &programs {
        assert_eq!(program.eval("sql('SELECT count(*) FROM t')"), total);
        program.run("sql('PRAGMA integrity_check')");
    }
}

#[test]
fn objects_take_all_locks_and_files_in_snapshots_only_shared_ones() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let shell = |line: &str| {
        assert!(
            cluster
                .ozone(&line.split(' ').collect::<Vec<_>>())
                .status
                .success()
        )
    };
    let bucket = cluster.bucket(&vol, "bucket");
    shell(&format!("sh bucket create --layout obs {vol}/objects"));
    let object = cluster.mountpoint().join(format!("{vol}/objects/file"));
    for path in [&object, &bucket.join("file")] {
        Program::start(path, "start(os.O_WRONLY | os.O_CREAT)").run("write('x') or os.fsync(fd)");
    }
    shell(&format!("sh snapshot create {vol}/bucket snap1"));
    let reader = Program::start(&bucket.join(".snapshot/snap1/file"), "start(os.O_RDONLY)");
    assert_eq!(reader.eval("lock('flock', 'write')"), "EROFS");
    for kind in KINDS {
        reader.run(&format!("lock('{kind}', 'read') or lock('{kind}', 'none')"));
    }
    let [holder, waiter] = [(); 2].map(|()| Program::start(&object, "start(os.O_RDONLY)"));
    holder.run("lock('flock', 'write') or lock('fcntl', 'read')");
    assert_eq!(waiter.eval("lock('flock', 'read')"), "EAGAIN");
    assert_eq!(
        waiter.eval("test('write')"),
        format!("read 0 0 {}", holder.pid())
    );
    waiter.block_on("flock");
    holder.run("os.close(fd)");
    assert_eq!(waiter.reply(), "ok");
    assert_eq!(waiter.eval("test('write')"), "none");
}
