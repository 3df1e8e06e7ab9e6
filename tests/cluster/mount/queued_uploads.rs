//! Closed files that are too large or too many to be stored inline: their upload runs behind the program, in the write-back queue.

use std::fs::{self, File};
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::blocks::in_blocks;
use ozone_tests::content::bytes;
use ozone_tests::signal::kill;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, metrics};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const SIZE: usize = 200 << 10;
pub(crate) const FILES: u64 = 40;

#[test]
fn a_closed_file_becomes_durable_while_its_only_datanode_hangs() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    let bucket = daemons.bucket("vol", "bucket");
    let datanode = Pid::from_raw(daemons.pid(Daemon::Datanode(1)).cast_signed());
    let (new, published) = (bucket.join("new"), bucket.join("published"));
    let replace = |seed| {
        fs::write(&new, bytes(seed, SIZE)).unwrap();
        fs::rename(&new, &published).unwrap();
        File::open(&bucket).unwrap().sync_all().unwrap();
    };
    // Without the directory delegation, which a stall of the machine can end, close waits for the datanode.
    let mut seeds = 1..;
    let seed = wait_for(TIMEOUT, || {
        replace(0);
        metrics::await_delegation(daemons.http_port(Daemon::Om), &bucket);
        let seed = seeds.next().unwrap();
        kill(datanode, Signal::SIGSTOP).unwrap();
        std::thread::scope(|scope| {
            let (done, finished) = std::sync::mpsc::channel();
            scope.spawn(move || {
                replace(seed);
                done.send(())
            });
            let finished = finished.recv_timeout(Duration::from_secs(10));
            kill(datanode, Signal::SIGCONT).unwrap();
            finished
                .map(|()| seed)
                .map_err(|_| "the program waits".to_owned())
        })
    });
    daemons.kill9(Daemon::Datanode(1));
    let read = daemons.ozone(&["sh", "key", "cat", "vol/bucket/published"]);
    assert!(read.stdout == bytes(seed, SIZE));
    daemons.stop_all();
}

#[test]
fn many_small_files_go_straight_to_blocks_and_survive_a_kill() {
    const SMALL: usize = 16 << 10;
    const MANY: u64 = 100;
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    // A stall of the machine empties the queue.
    let mut rounds = 0..;
    let dir = wait_for(TIMEOUT, || {
        cluster.await_delegation(&bucket);
        let name = rounds.next().unwrap().to_string();
        let dir = bucket.join(&name);
        fs::create_dir(&dir).unwrap();
        for n in 0..MANY {
            fs::write(dir.join(n.to_string()), bytes(n, SMALL)).unwrap();
        }
        File::open(&dir).unwrap().sync_all().unwrap();
        // Inline packing takes only older files.
        match [0, MANY / 2].map(|n| in_blocks(&cluster, &format!("vol/bucket/{name}/{n}"))) {
            [0, later] if later == SMALL as u64 => Ok(dir),
            found => Err(format!("bytes in blocks: {found:?}")),
        }
    });
    cluster.kill9();
    cluster.restart();
    for n in 0..MANY {
        assert!(fs::read(dir.join(n.to_string())).unwrap() == bytes(n, SMALL));
    }
}
