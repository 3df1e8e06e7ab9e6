//! A fatal signal ends a program that waits.

use std::os::unix::process::ExitStatusExt;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ozone_tests::{Daemon, DaemonOptions};

use super::{Program, keep_waiting, start};

fn send(program: &Program, signal: Signal) {
    kill(Pid::from_raw(program.0.id().cast_signed()), signal).unwrap();
}

fn end_all(programs: &mut [Program], signal: Signal) {
    programs.iter().for_each(|program| send(program, signal));
    for program in programs {
        assert_eq!(
            program.status().signal(),
            Some(signal as i32),
            "{}",
            program.1
        );
    }
}

#[test]
fn programs_that_wait_for_the_om_can_be_killed_and_leave_nothing_behind() {
    let mut cluster = start(DaemonOptions::single_replica());
    Program::start(&cluster, "mkdir fso/{a,b}; cp data fso/cut; sync mnt").succeeds();
    let mut calls = [
        "fso/locked 'fcntl.lockf(file, fcntl.LOCK_EX)'",
        "fso/cut 'os.ftruncate(file, 1)'",
    ]
    .map(|it| Program::paused(&cluster, &format!("exec $PY calls {it}")));
    let mut commands = [
        "df mnt",
        "ls -l fso/a",
        "touch fso/b/new",
        "ls obs/",
        "cat obs/data",
    ]
    .map(|it| Program::paused(&cluster, &format!("echo; cat; exec {it}")));
    let mut later = Program::paused(&cluster, "exec $PY calls fso/cut 'os.write(file, DATA)'");
    cluster.kill9(Daemon::Om);
    // The leases end.
    keep_waiting(&mut calls, 2);
    calls
        .iter_mut()
        .chain(&mut commands)
        .for_each(Program::resume);
    keep_waiting(&mut commands, 2);
    end_all(&mut commands, Signal::SIGTERM);
    // The kernel reports only the first signal.
    send(&calls[1], Signal::SIGUSR1);
    keep_waiting(&mut calls, 2);
    end_all(&mut calls, Signal::SIGKILL);
    later.resume();
    cluster.start_one(Daemon::Om);
    later.succeeds();
    let check = "cmp data fso/cut; ls fso/a; $PY calls fso/locked 'fcntl.lockf(file, fcntl.LOCK_EX)' </dev/null";
    Program::start(&cluster, check).succeeds();
    cluster.stop(Daemon::Mount);
}

#[test]
fn programs_that_wait_for_datanodes_can_be_killed_and_keep_their_writes() {
    let mut cluster = start(DaemonOptions::single_replica());
    super::remount(&mut cluster, "dirty_mb=4");
    cluster.kill9(Daemon::Datanode(1));
    let synced = "exec $PY calls fso/synced '[os.write(file, DATA), print(flush=True), os.fsync(file)]' </dev/null";
    let mut programs = vec![Program::paused(&cluster, synced)];
    programs[0].await_line();
    programs.extend(
        [
            "exec cat fso/data",
            "exec dd if=obs/data of=/dev/null bs=1M iflag=direct",
            "exec dd if=/dev/zero of=fso/endless bs=1M",
            "exec dd if=data of=obs/new bs=1M",
        ]
        .map(|it| Program::start(&cluster, it)),
    );
    keep_waiting(&mut programs, 3);
    end_all(&mut programs, Signal::SIGKILL);
    cluster.start_one(Daemon::Datanode(1));
    Program::start(
        &cluster,
        "sync fso/synced; for f in fso/synced {fso,obs}/data; do cmp data $f; done",
    )
    .succeeds();
}

#[test]
fn a_second_opener_of_a_stuck_file_can_be_killed() {
    let mut cluster = start(DaemonOptions::single_replica());
    cluster.kill9(Daemon::Datanode(1));
    let mut first = [Program::paused(
        &cluster,
        "exec <obs/data; echo; exec cmp data -",
    )];
    keep_waiting(&mut first, 2);
    let mut second = [Program::start(&cluster, "exec cat obs/data")];
    keep_waiting(&mut second, 2);
    end_all(&mut second, Signal::SIGKILL);
    cluster.start_one(Daemon::Datanode(1));
    first.into_iter().for_each(Program::succeeds);
}

#[test]
fn stuck_releases_and_direct_reads_leave_slots_for_other_files() {
    let mut cluster = start(DaemonOptions::single_replica());
    Program::start(&cluster, "echo healthy >fso/small").succeeds();
    super::remount(&mut cluster, "hard");
    cluster.kill9(Daemon::Datanode(1));
    let mut programs = [
        "syncs_with_many_handles fso/synced",
        "reads_directly fso/data",
    ]
    .map(|it| Program::paused(&cluster, &format!("ulimit -Sn 2048; exec $PY {it}")));
    keep_waiting(&mut programs, 2);
    end_all(&mut programs[..1], Signal::SIGKILL);
    Program::start(&cluster, "exec $PY reads_with_a_slot fso/small").succeeds();
    end_all(&mut programs[1..], Signal::SIGKILL);
    cluster.start_one(Daemon::Datanode(1));
    Program::start(&cluster, "sync fso/synced; cmp data fso/synced").succeeds();
}

#[test]
fn the_object_of_a_killed_writer_can_be_removed_and_is_never_published() {
    let mut cluster = start(DaemonOptions::single_replica());
    cluster.kill9(Daemon::Datanode(1));
    // The first waits in a write, and the second in its close. After a truncation, a delegation would let that close return.
    let mut writers = [
        "exec dd if=/dev/zero of=obs/new bs=1M",
        "exec dd if=data of=obs/data bs=100K count=1 seek=30 conv=notrunc",
    ]
    .map(|it| Program::start(&cluster, it));
    let written = "until [ -e obs/new ] && [ $(stat -c%s obs/data) = 3174400 ]; do sleep .1; done";
    Program::start(&cluster, written).succeeds();
    keep_waiting(&mut writers, 3);
    end_all(&mut writers, Signal::SIGKILL);
    let remove = "rm obs/{new,data}; echo hi >obs/new; mv obs/{new,kept}; [ $(ls obs/) = kept ]";
    Program::start(&cluster, remove).succeeds();
    cluster.start_one(Daemon::Datanode(1));
    Program::start(&cluster, "cp data fso/new; sync fso/new").succeeds();
    super::remount(&mut cluster, "hard");
    Program::start(&cluster, "[ $(ls obs/) = kept ]; grep -q hi obs/kept").succeeds();
}

#[test]
fn a_small_file_is_writable_while_stuck_writes_fill_the_dirty_budget() {
    let mut cluster = start(DaemonOptions::single_replica());
    super::remount(&mut cluster, "dirty_mb=4");
    cluster.kill9(Daemon::Datanode(1));
    let mut stuck = [Program::paused(
        &cluster,
        "exec 3>fso/large; echo; exec dd if=/dev/zero bs=1M count=16 >&3",
    )];
    keep_waiting(&mut stuck, 3);
    Program::start(
        &cluster,
        "echo hi >fso/new; sync fso/new; grep -q hi fso/new",
    )
    .succeeds();
    stuck[0].assert_runs();
    cluster.start_one(Daemon::Datanode(1));
    stuck.into_iter().for_each(Program::succeeds);
}
