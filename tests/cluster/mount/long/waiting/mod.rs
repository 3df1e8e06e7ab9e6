//! Calls wait for unreachable servers. Only a loss, `-o soft` or a fatal signal ends the wait.

mod losses;
mod signals;

use std::fs;
use std::io::Read;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::daemons::{is_mounted, unmount};
use ozone_tests::wait::{outlast, wait_for};
use ozone_tests::{Daemon, DaemonOptions, Daemons, content, corrupt};

const TIMEOUT: Duration = Duration::from_secs(120);
const LAYOUTS: [&str; 2] = ["fso", "obs"];

/// A shell script in the cluster's directory. Its files must not be the test's, which restarted servers would inherit.
struct Program(Child, String);

impl Program {
    /// `$PY` runs a function of `programs.py`.
    fn start(cluster: &Daemons, script: &str) -> Self {
        let mut shell = Command::new("bash");
        shell
            .args(["-ec", script])
            .current_dir(cluster.dir())
            .env("PY", "python3 programs.py");
        shell.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(shell.spawn().unwrap(), script.to_owned())
    }

    /// Returns when the script has printed an empty line. It then waits for [`Self::resume`].
    fn paused(cluster: &Daemons, script: &str) -> Self {
        let mut program = Self::start(cluster, script);
        program.await_line();
        program
    }

    fn await_line(&mut self) {
        let output = self.0.stdout.as_mut().unwrap();
        output.read_exact(&mut [0]).expect(&self.1);
    }

    fn resume(&mut self) {
        self.0.stdin = None;
    }

    fn assert_runs(&mut self) {
        assert_eq!(self.0.try_wait().unwrap(), None, "{}", self.1);
    }

    fn status(&mut self) -> ExitStatus {
        wait_for(TIMEOUT, || {
            self.0
                .try_wait()
                .unwrap()
                .ok_or(format!("still runs: {}", self.1))
        })
    }

    fn succeeds(mut self) {
        assert!(self.status().success(), "{}", self.1);
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
    }
}

fn ozone(cluster: &Daemons, line: &str) -> String {
    cluster.succeed(&Vec::from_iter(line.split(' ')))
}

/// Starts a cluster with a bucket of each layout. Each has the key `data`, a copy of the local file of that name.
fn start(options: DaemonOptions) -> Daemons {
    let cluster = Daemons::start(options);
    let (dir, data) = (cluster.dir(), cluster.dir().join("data"));
    fs::write(dir.join("programs.py"), include_str!("programs.py")).unwrap();
    fs::write(&data, content::bytes(1, 3 << 20)).unwrap();
    fs::create_dir_all(cluster.mountpoint().join("s3v/fso")).unwrap();
    ozone(&cluster, "sh bucket create --layout OBJECT_STORE s3v/obs");
    for layout in LAYOUTS {
        std::os::unix::fs::symlink(format!("mnt/s3v/{layout}"), dir.join(layout)).unwrap();
        ozone(
            &cluster,
            &format!("sh key put s3v/{layout}/data {}", data.display()),
        );
    }
    cluster
}

fn remount(cluster: &mut Daemons, options: &str) {
    cluster.stop(Daemon::Mount);
    cluster.spawn_with(Daemon::Mount, &["-o", options]);
    wait_for(TIMEOUT, || cluster.ready(Daemon::Mount));
}

/// Lets an outage last, during which no program may end.
fn keep_waiting(programs: &mut [Program], seconds: usize) {
    outlast(Duration::from_secs(seconds as u64), || {
        programs.iter_mut().for_each(Program::assert_runs);
    });
}

/// Kills the datanodes and `managers` under running programs.
fn programs_outlast(options: DaemonOptions, managers: &[Daemon]) {
    // The header is too large for the mount to fetch it together with `main.c`.
    const PREPARE: &str = "cp data $D/mapped; cp /bin/bash $D/bash; tar cf archive data programs.py
        seq -f 'sum += %1000g;' 3000 >$D/terms.h
        printf 'int main() { int sum = 0;\n#include </dev/stdin>\n#include \"terms.h\"\nreturn sum != 4501500; }' >$D/main.c";
    const SCRIPTS: [&str; 7] = [
        "echo; cc $D/main.c -o $D/main; $D/main",
        "mkdir $D/tree; { head -c 2M archive; echo >&3; cat; tail -c +2097153 archive; } | tar xC $D/tree; cmp data $D/tree/data",
        "$PY mapped $D/mapped",
        "echo; cat; cmp data $D/data",
        "echo; cat; $D/bash -c :",
        "echo; cat; dd if=data of=$D/new bs=1M conv=fsync status=none; cmp data $D/new",
        "$PY handles_signals $D/data $D/signalled",
    ];
    let mut cluster = start(options);
    for layout in LAYOUTS {
        Program::start(&cluster, &format!("D={layout}; {PREPARE}")).succeeds();
    }
    remount(&mut cluster, "hard");
    let mut programs = Vec::new();
    for layout in LAYOUTS {
        programs.extend(
            SCRIPTS.map(|it| Program::paused(&cluster, &format!("exec 3>&1; D={layout}; {it}"))),
        );
    }
    let mut servers = managers.to_vec();
    servers.extend(cluster.datanode_numbers().map(Daemon::Datanode));
    servers.iter().for_each(|server| cluster.kill9(*server));
    programs.iter_mut().for_each(Program::resume);
    // Longer than SCM needs to call a datanode dead.
    keep_waiting(&mut programs, content::number("OUTAGE", 15));
    servers.iter().for_each(|server| cluster.spawn(*server));
    programs.into_iter().for_each(Program::succeeds);
}

fn striped() -> DaemonOptions {
    DaemonOptions {
        datanodes: 5,
        replication: "rs-3-2-1024k",
        ..DaemonOptions::default()
    }
}

#[test]
fn programs_outlast_an_outage_of_all_servers() {
    programs_outlast(DaemonOptions::default(), &[Daemon::Scm, Daemon::Om]);
}

#[test]
fn programs_outlast_an_outage_of_the_datanodes() {
    programs_outlast(DaemonOptions::default(), &[]);
}

#[test]
fn programs_outlast_an_outage_of_the_units_of_their_stripes() {
    programs_outlast(striped(), &[]);
}

#[test]
fn a_file_is_readable_beside_more_stuck_reads_than_the_kernel_has_slots() {
    let mut cluster = start(DaemonOptions::single_replica());
    // The OM holds the content of the small file.
    Program::start(
        &cluster,
        "cat data data data data >large; cp large fso/large",
    )
    .succeeds();
    cluster.signal(Daemon::Datanode(1), Signal::SIGSTOP);
    Program::start(&cluster, "echo healthy >fso/small").succeeds();
    remount(&mut cluster, "hard");
    let mut stuck = Program::paused(&cluster, "exec $PY reads_many_pages fso/large large");
    Program::start(&cluster, "exec $PY reads_with_a_slot fso/small").succeeds();
    stuck.assert_runs();
    cluster.signal(Daemon::Datanode(1), Signal::SIGCONT);
    stuck.succeeds();
}

#[test]
fn three_copies_are_readable_beside_readers_of_a_hung_datanode() {
    let mut cluster = start(DaemonOptions::default());
    let large = cluster.dir().join("large");
    fs::write(&large, content::bytes(2, 12 << 20)).unwrap();
    let put = "sh key put --type RATIS --replication ONE s3v/fso/large";
    ozone(&cluster, &format!("{put} {}", large.display()));
    let is_large = |path: &std::path::Path| {
        path.extension().is_some_and(|it| it == "block")
            && path.metadata().is_ok_and(|it| it.len() > 4 << 20)
    };
    let holds = |n: &usize| !corrupt::find(&cluster.data_dir(*n), &is_large).is_empty();
    let holder = Daemon::Datanode(cluster.datanode_numbers().find(holds).unwrap());
    remount(&mut cluster, "hard");
    cluster.signal(holder, Signal::SIGSTOP);
    let mut stuck = Program::paused(&cluster, "exec $PY reads_many_pages fso/large large");
    Program::start(&cluster, "cmp data fso/data; cmp data obs/data").succeeds();
    stuck.assert_runs();
    cluster.signal(holder, Signal::SIGCONT);
    stuck.succeeds();
}

#[test]
fn stuck_objects_can_be_replaced_and_removed_and_their_directory_renamed() {
    let mut cluster = start(DaemonOptions::single_replica());
    Program::start(&cluster, "mkdir obs/{old,other,third}; cp data obs/old/cut").succeeds();
    let cut = "exec $PY calls obs/old/cut '[os.ftruncate(file, 100), os.write(file, DATA), os.close(file)]'";
    let read = "exec $PY keeps_a_draft obs/old/read 'os.pread(file, len(DATA), 0) == DATA'";
    let mut stuck = Vec::from([read, cut].map(|it| Program::paused(&cluster, it)));
    cluster.kill9(Daemon::Datanode(1));
    stuck.iter_mut().for_each(Program::resume);
    // Each waits in its close. The rename of the last file waits too, and holds its own directory.
    for name in ["old/moved", "old/replaced", "third/file"] {
        let write = format!("exec dd if=data of=obs/{name} bs=3M count=1");
        stuck.push(Program::start(&cluster, &write));
        let written = format!("until [ \"$(stat -c%s obs/{name})\" = 3145728 ]; do sleep .1; done");
        Program::start(&cluster, &written).succeeds();
    }
    keep_waiting(&mut stuck, 2);
    Program::start(&cluster, "exec <obs/old/moved").succeeds();
    stuck.push(Program::start(&cluster, "exec mv obs/third/{file,renamed}"));
    keep_waiting(&mut stuck, 2);
    // The loop gets the delegations that the renames then recall.
    let change = "cd obs; echo hi >old/small; mv old/{small,replaced}; rm old/{read,cut}
        for n in {1..60}; do touch busy old/busy; rm busy old/busy; done
        mv other elsewhere; mv old new";
    Program::start(&cluster, change).succeeds();
    stuck.iter_mut().for_each(Program::assert_runs);

    cluster.start_one(Daemon::Datanode(1));
    stuck.into_iter().for_each(Program::succeeds);
    remount(&mut cluster, "hard");
    let check = "[ \"$(echo obs/*/*)\" = 'obs/new/moved obs/new/replaced obs/third/renamed' ]
        grep -qx hi obs/new/replaced; cmp data obs/new/moved";
    Program::start(&cluster, check).succeeds();
}

#[test]
fn a_child_starts_while_its_parent_waits_for_an_object() {
    let mut cluster = start(DaemonOptions::single_replica());
    let script = "mkfifo go; exec $PY keeps_a_draft obs/new 'spawns_beside_a_stuck_read(file)'";
    let mut parent = [Program::paused(&cluster, script)];
    cluster.kill9(Daemon::Datanode(1));
    parent[0].resume();
    keep_waiting(&mut parent, 2);
    Program::start(&cluster, ": >go; until [ -e spawned ]; do sleep .1; done").succeeds();
    cluster.start_one(Daemon::Datanode(1));
    parent.into_iter().for_each(Program::succeeds);
}

#[test]
fn a_background_mount_appears_when_the_om_starts() {
    let mut cluster = start(DaemonOptions::single_replica());
    cluster.stop(Daemon::Mount);
    cluster.stop(Daemon::Om);
    let (helper, log) = (
        cluster.dir().join("mount.ozone"),
        cluster.dir().join("bg.log"),
    );
    std::os::unix::fs::symlink(cluster.command(&[]).get_program(), helper).unwrap();
    let om = cluster.property("ozone.om.address");
    // `soft` shortens the attempts.
    let line = format!("./mount.ozone {om} mnt -o bg,soft=10,conf=ozone-site.xml,log=bg.log");
    Program::start(&cluster, &line).succeeds();
    wait_for(TIMEOUT, || {
        let log = fs::read_to_string(&log).unwrap();
        log.contains("not mounted yet").then_some(()).ok_or(log)
    });
    cluster.start_one(Daemon::Om);
    wait_for(TIMEOUT, || {
        is_mounted(&cluster.mountpoint())
            .then_some(())
            .ok_or("not mounted".to_owned())
    });
    Program::start(&cluster, "cmp data fso/data").succeeds();
    unmount(&cluster.mountpoint());
}
