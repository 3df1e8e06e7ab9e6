//! The state of a mount that outlives a leader: locks, open files without a name, and the write-back queue.

use std::thread;

use nix::sys::signal::Signal;
use ozone_tests::wait::wait_for;

use super::cluster::{Cluster, Role, Server};
use super::faults::Failure;
use crate::long::TIMEOUT;
use crate::long::process::Mount;
use crate::long::worker::Worker;

const FAILURES: [Failure; 4] = [
    Failure::Kill,
    Failure::Stop,
    Failure::Isolate,
    Failure::Split,
];
/// The holder is alone in the first bucket, and gets the lock delegation there.
const BUCKETS: [&str; 2] = ["delegated", "contended"];

/// Starts a program in the directory of the S3 volume.
pub(super) fn program(mount: &Mount) -> Worker {
    let mut worker = Worker::start();
    worker.enter(&mount.root("").path).unwrap();
    worker
}

/// Runs requests that are separated by semicolons. Returns the result of the last.
#[track_caller]
pub(super) fn run(worker: &mut Worker, requests: &str) -> String {
    let mut result = String::new();
    for request in requests.split("; ") {
        match worker.call(request) {
            Ok(text) => result = text,
            Err(errno) => panic!("{request}: {errno}"),
        }
    }
    result
}

/// Makes the leading OM fail, and runs `meanwhile` once another leads. Then repairs the old one.
fn depose(cluster: &mut Cluster, failure: Failure, meanwhile: impl FnOnce(&Cluster, Server)) {
    let old = cluster.leader(Role::Om);
    println!("{failure:?} of {old}");
    failure.begin(cluster, old);
    meanwhile(cluster, cluster.leader_among(&cluster.peers(old)));
    failure.end(cluster, old);
    cluster.await_health(old);
}

/// Two programs on two mounts. The first holds locks and open files.
struct Holdings {
    holder: Worker,
    rival: Worker,
}

impl Holdings {
    /// Takes locks of both kinds, and opens files that then lose or change their names. Each has a new name with `tag`.
    fn acquire(&mut self, tag: &str) {
        let Self { holder, rival } = self;
        run(rival, &format!("store contended/orphan-{tag} 7 100000"));
        run(
            holder,
            &format!("open theirs contended/orphan-{tag} RDONLY"),
        );
        run(rival, &format!("unlink contended/orphan-{tag}"));
        run(
            holder,
            &format!("open moved contended/old-{tag} RDWR CREAT EXCL; write moved 4 10"),
        );
        run(
            rival,
            &format!(
                "mkdir contended/dir-{tag}; rename contended/old-{tag} contended/dir-{tag}/new"
            ),
        );
        for bucket in BUCKETS {
            let path = format!("{bucket}/{tag}");
            run(
                holder,
                &format!("open own-{bucket} {path} RDWR CREAT EXCL; write own-{bucket} 8 100000"),
            );
            run(holder, &format!("fsync own-{bucket}; unlink {path}"));
            for kind in ["Flock", "Posix"] {
                let label = format!("{bucket}-{kind}");
                run(
                    holder,
                    &format!("store {path}-{kind} 1 10; open {label} {path}-{kind} RDWR"),
                );
                run(holder, &format!("lock {label} {kind} EX false 0 0"));
            }
        }
        self.assert_locked("contended", tag);
    }

    fn assert_locked(&mut self, bucket: &str, tag: &str) {
        for kind in ["Flock", "Posix"] {
            run(
                &mut self.rival,
                &format!("open file {bucket}/{tag}-{kind} RDWR"),
            );
            let attempt = self.rival.call(&format!("lock file {kind} EX false 0 0"));
            assert_eq!(attempt, Err("EAGAIN".to_owned()), "{kind} in {bucket}");
        }
    }

    /// Uses everything that `acquire` took, and hands the locks over.
    fn use_and_release(&mut self, tag: &str) {
        assert_eq!(run(&mut self.holder, "read theirs"), "7:100000");
        run(&mut self.holder, "write moved 5 10; fsync moved");
        assert_eq!(
            run(&mut self.rival, &format!("cat contended/dir-{tag}/new")),
            "4:10 5:10"
        );
        for bucket in BUCKETS {
            self.assert_locked(bucket, tag);
            let Self { holder, rival } = self;
            let own = format!("own-{bucket}");
            let content = run(
                holder,
                &format!("write {own} 9 50000; fsync {own}; read {own}"),
            );
            assert_eq!(content, "8:100000 9:50000");
            for kind in ["Flock", "Posix"] {
                let label = format!("{bucket}-{kind}");
                run(
                    holder,
                    &format!("write {label} 2 10; fsync {label}; lock {label} {kind} UN false 0 0"),
                );
                run(rival, &format!("open file {bucket}/{tag}-{kind} RDWR"));
                let content = run(rival, &format!("lock file {kind} EX false 0 0; read file"));
                assert_eq!(content, "2:10");
            }
        }
    }
}

#[test]
fn locks_their_waiters_and_unlinked_open_files_survive_the_failure_of_a_leader() {
    let mut cluster = Cluster::start(&BUCKETS);
    let mounts = [(); 2].map(|()| cluster.mount(&[], None));
    let [holder, rival] = mounts.each_ref().map(program);
    let (mut holdings, mut waiter) = (Holdings { holder, rival }, program(&mounts[1]));
    for failure in FAILURES {
        let tag = format!("{failure:?}");
        holdings.acquire(&tag);
        let take = format!(
            "open awaited contended/{tag}-awaited RDWR CREAT; lock awaited Flock EX true 0 0"
        );
        run(&mut holdings.holder, &take);
        let waiting =
            thread::spawn(move || (run(&mut waiter, &format!("{take}; read awaited")), waiter));
        depose(&mut cluster, failure, |_, _| holdings.use_and_release(&tag));
        run(&mut holdings.holder, "write awaited 3 10; close awaited");
        let content;
        (content, waiter) = waiting.join().unwrap();
        assert_eq!(content, "3:10", "the waiter got the lock too early");
    }
    cluster.assert_equal_replicas();
}

#[test]
fn an_om_that_leads_again_keeps_sessions_and_forgets_the_state_of_its_earlier_term() {
    let mut cluster = Cluster::start(&BUCKETS);
    let [first, second, doomed] = [(); 3].map(|()| cluster.mount(&[], None));
    let [holder, rival, mut victim] = [&first, &second, &doomed].map(program);
    let mut holdings = Holdings { holder, rival };
    let take = "open expiring contended/expiring RDWR CREAT; lock expiring Flock EX true 0 0";
    run(&mut victim, take);
    holdings.acquire("before");
    let home = cluster.leader(Role::Om);
    cluster.transfer_to(cluster.peers(home)[0]);

    // The lock of a silent mount ends with its eviction, so the first OM is away for longer than the timeout of that.
    doomed.process.signal(Signal::SIGSTOP);
    let mut other = Holdings {
        holder: program(&second),
        rival: program(&first),
    };
    run(&mut other.holder, take);
    drop(doomed);
    other.acquire("meanwhile");
    assert_eq!(
        run(
            &mut other.rival,
            "store contended/cached 1 10; cat contended/cached"
        ),
        "1:10"
    );

    cluster.transfer_to(home);
    cluster.succeed(&["fs", "-rm", "/s3v/contended/cached"]);
    assert_eq!(
        other.rival.call("size contended/cached"),
        Err("ENOENT".to_owned())
    );
    holdings.use_and_release("before");
    other.use_and_release("meanwhile");
    cluster.assert_equal_replicas();
}

#[test]
fn queued_changes_reach_the_next_leader_once_and_in_order() {
    let mut cluster = Cluster::start(&["queue"]);
    let mount = cluster.mount(&[], None);
    let (mut writer, mut attempts) = (program(&mount), 0);
    let batches = |cluster: &Cluster, om| cluster.requests(om, "Batch");
    for failure in FAILURES {
        // On a busy machine the queue may reach the old leader first.
        wait_for(TIMEOUT, || {
            attempts += 1;
            let (dir, leader) = (format!("queue/{attempts}"), cluster.leader(Role::Om));
            cluster.await_delegation(leader, &mount.root("queue").path);
            let before: Vec<_> = cluster
                .peers(leader)
                .into_iter()
                .map(|om| (om, batches(&cluster, om)))
                .collect();
            run(&mut writer, &format!("mkdir {dir}; open dir {dir} RDONLY"));
            for (value, size) in [(1, 10), (2, 3000), (3, 100_000)] {
                run(
                    &mut writer,
                    &format!("open file {dir}/new WRONLY CREAT EXCL; write file {value} {size}"),
                );
                run(
                    &mut writer,
                    &format!("close file; rename {dir}/new {dir}/{value}"),
                );
            }
            run(&mut writer, &format!("rename {dir}/2 {dir}/1"));
            let mut was_queued = false;
            depose(&mut cluster, failure, |cluster, new| {
                run(&mut writer, "fsync dir");
                was_queued = !before.contains(&(new, batches(cluster, new)));
            });
            let content = cluster.succeed(&["fs", "-cat", &format!("/s3v/{dir}/*")]);
            assert_eq!(
                crate::long::remote::runs_of(content.as_bytes()),
                [(2, 3000), (3, 100_000)]
            );
            was_queued
                .then_some(())
                .ok_or("the queue was empty when the leader failed".to_owned())
        });
    }
    cluster.assert_equal_replicas();
}

#[test]
fn two_mounts_send_their_buffers_to_the_next_leader_without_waiting_for_each_other() {
    let mut cluster = Cluster::start(&BUCKETS);
    let mounts = [(); 2].map(|()| cluster.mount(&[], None));
    let mut writers = mounts.each_ref().map(program);
    let leader = cluster.leader(Role::Om);
    for (mount, bucket) in std::iter::zip(&mounts, BUCKETS) {
        cluster.await_delegation(leader, &mount.root(bucket).path);
    }
    for (writer, bucket) in std::iter::zip(&mut writers, BUCKETS) {
        run(
            writer,
            &format!("open file {bucket}/dirty WRONLY CREAT EXCL; write file 1 100000"),
        );
    }
    depose(&mut cluster, Failure::Kill, |cluster, new| {
        let content = cluster.succeed(&["fs", "-cat", "/s3v/*/dirty"]);
        assert_eq!(
            crate::long::remote::runs_of(content.as_bytes()),
            [(1, 200_000)]
        );
        assert!(!cluster.log(new).contains("evicting a client"));
    });
}

#[test]
fn the_holders_of_two_directories_see_each_others_queued_changes_at_the_next_leader() {
    let mut cluster = Cluster::start(&["team"]);
    let mounts = [(); 2].map(|()| cluster.mount(&[], None));
    let mut writers = mounts.each_ref().map(program);
    let mut attempts = 0;
    // On a busy machine the queues may reach the old leader first.
    wait_for(TIMEOUT, || {
        attempts += 1;
        let dirs = ["a", "b"].map(|name| format!("team/{name}{attempts}"));
        let leader = cluster.leader(Role::Om);
        let peers = cluster.peers(leader);
        let batches = |cluster: &Cluster| {
            peers
                .iter()
                .map(|om| cluster.requests(*om, "Batch"))
                .sum::<u64>()
        };
        let before = batches(&cluster);
        for (n, dir) in dirs.iter().enumerate() {
            run(&mut writers[n], &format!("mkdir {dir}"));
            cluster.await_delegation(leader, &mounts[n].root(dir).path);
        }
        for (writer, dir) in std::iter::zip(&mut writers, &dirs) {
            run(
                writer,
                &format!("open dir {dir} RDONLY; fsync dir; mkdir {dir}/sub"),
            );
            run(
                writer,
                &format!("open file {dir}/new WRONLY CREAT EXCL; write file 1 10; close file"),
            );
            run(writer, &format!("rename {dir}/new {dir}/sub/job"));
        }
        depose(&mut cluster, Failure::Kill, |_, _| {
            thread::scope(|scope| {
                for (n, writer) in writers.iter_mut().enumerate() {
                    let (own, other) = (&dirs[n], &dirs[1 - n]);
                    let take =
                        format!("rename {other}/sub/job {own}/taken; fsync dir; cat {own}/taken");
                    scope.spawn(move || assert_eq!(run(writer, &take), "1:10"));
                }
            });
        });
        (batches(&cluster) >= before + 2)
            .then_some(())
            .ok_or("a queue was empty when the leader failed".to_owned())
    });
    cluster.assert_equal_replicas();
}

#[test]
fn new_files_in_a_shared_directory_and_the_reservations_of_its_quota_survive_the_leader() {
    const NAMES: usize = 120;
    let mut cluster = Cluster::start(&["team"]);
    let mounts = [(); 2].map(|()| cluster.mount(&[], None));
    let mut writers = mounts.each_ref().map(program);
    run(
        &mut writers[0],
        "mkdir team/dir; open dir team/dir RDONLY; fsync dir",
    );
    run(&mut writers[1], "open dir team/dir RDONLY");
    cluster.succeed(&[
        "sh",
        "key",
        "setquota",
        "s3v/team/dir",
        "--namespace-quota",
        &NAMES.to_string(),
        "--space-quota",
        "1GB",
    ]);
    // The mounts take turns, so that neither holds the directory. The last file of each stays in its queue.
    let before = 8;
    for n in 0..before {
        run(
            &mut writers[n % 2],
            &format!("open file team/dir/{n} WRONLY CREAT EXCL; write file 1 10; close file"),
        );
    }
    depose(&mut cluster, Failure::Kill, |_, _| {
        for n in before..NAMES {
            run(&mut writers[0], &format!("mkdir team/dir/{n}"));
        }
        for writer in &mut writers {
            assert_eq!(
                writer.call("mkdir team/dir/excess"),
                Err("EDQUOT".to_owned())
            );
            run(writer, "fsync dir");
        }
        for n in 0..before {
            assert_eq!(
                run(&mut writers[1 - n % 2], &format!("cat team/dir/{n}")),
                "1:10"
            );
        }
    });
    cluster.assert_equal_replicas();
}

/// One of the three receives the chunks first, and reports the two others as failed.
#[test]
fn writes_continue_while_any_datanode_is_cut_off_from_the_others_but_not_from_the_client() {
    let mut cluster = Cluster::start(&BUCKETS);
    for (n, datanode) in cluster.all(Role::Datanode).into_iter().enumerate() {
        let mount = cluster.mount(&[], None);
        let mut writer = program(&mount);
        let mut write = |name: &str| {
            let open = format!("open file {}/{name}-{n} WRONLY CREAT EXCL", BUCKETS[0]);
            run(
                &mut writer,
                &format!("{open}; write file 1 100000; fsync file; close file"),
            );
        };
        write("before");
        Failure::Split.begin(&mut cluster, datanode);
        write("during");
        Failure::Split.end(&mut cluster, datanode);
    }
}
