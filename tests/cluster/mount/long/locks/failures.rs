//! Locks while a mount or the OM is killed or stopped.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use ozone_tests::cluster::{EVICTION_TIMEOUT, Paused, SecondMount};
use ozone_tests::content::write_durably;
use ozone_tests::network::HUB;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, metrics};

use crate::locks::program::{Program, wait_until};
use crate::locks::{KINDS, TwoMounts, await_lock_delegation, open_durable};
use crate::long::stalls::{Site, WRITER};

/// The last renewal of a mount is at most this much older than its pause.
const LEASE: Duration = Duration::from_secs(1);

fn start() -> TwoMounts {
    let options = ClusterOptions::default().evicting_after(EVICTION_TIMEOUT);
    TwoMounts::on(Cluster::start(options))
}

#[test]
fn a_delegated_lock_of_a_silent_mount_lasts_until_its_eviction() {
    let mut two = start();
    let [waiter, holder] = two.open("file", [0, 1]);
    await_lock_delegation(&two.cluster, &holder);
    holder.run("lock('flock', 'write')");
    let alive = Instant::now();
    let [neighbour] = two.open("file", [1]);
    neighbour.block_on("flock");
    two.second.signal(Signal::SIGSTOP);
    waiter.run("lock('flock', 'write', wait=True)");
    assert!(alive.elapsed() + LEASE >= EVICTION_TIMEOUT);
    two.second.kill9();
    assert_ne!(neighbour.reply(), "ok");
}

#[test]
fn refused_locks_evict_a_paused_holder_whose_descriptors_then_fail_until_they_are_closed() {
    let two = start();
    let [next, holder] = two.open("file", [0, 1]);
    holder.run("lock('fcntl', 'write')");
    assert_eq!(next.eval("lock('fcntl', 'write')"), "EAGAIN");
    let alive = Instant::now();
    // No other client accesses this file.
    let [alone] = two.open("alone", [1]);
    alone.run("lock('flock', 'write') or write('old') or os.fsync(fd) or write('mid')");
    let paused = Paused::new(two.second.pid());
    wait_until("the lock is free", || {
        let reply = next.eval("lock('fcntl', 'write')");
        assert!(reply == "ok" || reply == "EAGAIN", "{reply}");
        reply == "ok"
    });
    assert!(alive.elapsed() + LEASE >= EVICTION_TIMEOUT);
    next.run("write('new') or os.fsync(fd) or lock('fcntl', 'none')");
    // These reach the mount before it learns of the loss.
    holder.send("os.ftruncate(fd, 1)");
    alone.send("write('bad') or os.fsync(fd)");
    drop(paused);
    assert_eq!([holder.reply(), alone.reply()], ["EIO", "EIO"]);
    assert_eq!(holder.eval("lock('fcntl', 'write')"), "EIO");
    for program in [&holder, &alone] {
        // An unlock does not end the errors.
        program.eval("lock('fcntl', 'none') or lock('flock', 'none')");
        for call in ["write('bad')", "read()", "os.fsync(fd)"] {
            assert_eq!(program.eval(call), "EIO", "{call}");
        }
        program.eval("os.close(fd)");
        program.run("start()");
    }

    assert_eq!(holder.eval("lock('fcntl', 'write') or read()"), "new");
    holder.run("write('end') or os.fsync(fd) or lock('fcntl', 'none')");
    assert_eq!(next.eval("lock('fcntl', 'read') or read()"), "end");
    let content = Program::open(&two.buckets[0].join("alone")).eval("read()");
    // "mid" may have been committed before the stop.
    assert!(content == "old" || content == "mid", "{content}");
    assert_eq!(alone.eval("read()"), content);
}

#[test]
fn a_job_that_has_lost_its_lock_changes_no_other_file() {
    let two = start();
    let [next, holder, shell] = two.open("lock", [0, 1, 1]);
    let [bystander] = two.open("unrelated", [1]);
    let sums = two.buckets.each_ref().map(|it| it.join("sum"));
    write_durably(&sums[0], b"100").unwrap();
    let sum = sums[1].display();
    holder.run(&format!(
        "globals().update(out=os.open('{sum}', os.O_WRONLY))"
    ));
    holder.run("lock('fcntl', 'write')");
    // This lock outlives the process that has taken it.
    shell.run("os.set_inheritable(fd, True) or os.system(f'flock {fd}') or None");
    let paused = Paused::new(two.second.pid());
    next.run("lock('fcntl', 'write', wait=True)");
    write_durably(&sums[0], b"110").unwrap();
    // This reaches the mount before it learns of the loss.
    holder.send(&format!("os.unlink('{sum}')"));
    drop(paused);
    assert_eq!(holder.reply(), "EIO");
    assert_eq!(holder.eval("os.write(out, b'101')"), "EIO");
    let save = |name: &str| {
        format!(
            "os.system('echo 101 >{sum}.{name} && mv {sum}.{name} {sum}.done') and 'failed' or None"
        )
    };
    for job in [&holder, &shell] {
        assert_eq!(job.eval(&save("new")), "failed");
    }
    bystander.run(&save("other"));
    assert_eq!(std::fs::read(&sums[0]).unwrap(), b"110");
    for job in [&holder, &shell] {
        job.eval("os.close(fd)");
    }
    wait_until("the locks have ended", || holder.eval(&save("new")) == "ok");
}

#[test]
fn a_job_of_an_ordinary_user_that_has_lost_its_lock_stores_to_no_mapping() {
    let two = start();
    let [next, holder] = two.open("lock", [0, 1]);
    let sums = two.buckets.each_ref().map(|it| it.join("sum"));
    write_durably(&sums[0], b"100").unwrap();
    std::fs::set_permissions(&sums[0], Permissions::from_mode(0o666)).unwrap();
    holder.run(&format!("os.chdir({:?})", two.buckets[1]));
    holder.run("os.chmod('.', 0o755) or os.seteuid(65534)");
    holder.run("lock('fcntl', 'write') or map_file(os.open('sum', os.O_RDWR))");
    let paused = Paused::new(two.second.pid());
    next.run("lock('fcntl', 'write', wait=True)");
    drop(paused);
    assert_eq!(holder.eval("store(2, '1') or mapped.flush()"), "EIO");
    assert_eq!(std::fs::read(&sums[0]).unwrap(), b"100");
}

#[test]
fn a_change_that_waits_through_the_loss_of_its_lock_fails() {
    let site = Site::start();
    let there = site.second.path().join("vol/fso");
    std::fs::create_dir(there.join("own")).unwrap();
    let holder = open_durable(&there.join("lock"));
    holder.run("lock('fcntl', 'write')");
    write_durably(&site.here("fso/sum"), b"100").unwrap();
    metrics::await_delegation(site.cluster.http_port(Daemon::Om), &there.join("own"));
    holder.run(&format!("os.chdir({there:?}) or os.stat('sum') and None"));
    site.network.set_linked(WRITER, HUB, false);
    // The removal waits for the new directory to be sent.
    holder.send("os.mkdir('own/new') or os.unlink('sum')");
    let next = Program::open(&site.here("fso/lock"));
    next.run("lock('fcntl', 'write', wait=True)");
    site.network.set_linked(WRITER, HUB, true);
    assert_eq!(holder.reply(), "EIO");
    assert!(site.here("fso/sum").exists());
}

#[test]
fn locks_and_waiters_survive_kill_9_of_the_om() {
    let mut daemons = Daemons::start(DaemonOptions::default());
    let om = daemons.property("ozone.om.address");
    let second = SecondMount::start(om, tempfile::tempdir().unwrap(), "rw");
    let pairs = KINDS.map(|kind| {
        let holder = open_durable(&daemons.bucket("vol", kind).join("file"));
        let other = Program::open(&second.path().join(format!("vol/{kind}/file")));
        holder.eval("microseconds_per_pair(20)");
        holder.run(&format!("lock('{kind}', 'write')"));
        (kind, holder, other)
    });
    // The first restart finds the locks delegated; the second finds them in the table, with waiters.
    daemons.kill9(Daemon::Om);
    daemons.start_one(Daemon::Om);
    for (kind, _, other) in &pairs {
        assert_eq!(other.eval(&format!("lock('{kind}', 'read')")), "EAGAIN");
        other.block_on(kind);
    }
    daemons.kill9(Daemon::Om);
    daemons.start_one(Daemon::Om);
    for (kind, holder, other) in pairs {
        let third = Program::open(&second.path().join(format!("vol/{kind}/file")));
        assert_eq!(third.eval(&format!("lock('{kind}', 'read')")), "EAGAIN");
        other.assert_waiting();
        holder.run(&format!("write('kept') or lock('{kind}', 'none')"));
        assert_eq!(other.reply(), "ok");
        assert_eq!(other.eval("read()"), "kept");
    }
}
