//! The pool of shared clusters, which outlives the processes of the tests.
//!
//! A test connects to the pool's socket and names its options. The pool lends it an idle cluster with those options,
//! or starts one, and takes it back when the test has passed. After a failure it ends the cluster instead, so that one
//! fault fails one test. Each other cluster must pass a deep fsck before it ends.

use std::io::{BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::sharing::{Grant, PASSED, POOL_VARIABLE, Request, suffix};
use super::{Cluster, ClusterOptions, send_signal};
use crate::fsck::responds;

/// The timers of an idle cluster use as much CPU time in half a minute as the start of a new one.
const MAX_IDLE_CLUSTERS: usize = 6;
/// The data of all tests stays until the cluster ends, usually in memory.
const MAX_TESTS_PER_CLUSTER: usize = 150;
/// Ends a final check that hangs, as nextest ends a test.
const CHECK_TIMEOUT: Duration = Duration::from_mins(15);

/// Runs a command whose tests can borrow clusters. Returns whether it has succeeded, and each cluster has passed fsck.
pub fn run_with_pool(command: &mut Command) -> bool {
    let dir = tempfile::tempdir().expect("a directory for the socket");
    let socket = dir.path().join("pool");
    let listener = UnixListener::bind(&socket).expect("a socket");
    let (pool, is_over) = (&Pool::default(), AtomicBool::new(false));
    let status = thread::scope(|scope| {
        scope.spawn(|| {
            let connections = listener.incoming().map_while(Result::ok);
            let mut tests = Vec::new();
            for test in connections.take_while(|_| !is_over.load(Ordering::Acquire)) {
                let test = Arc::new(test);
                tests.push(Arc::downgrade(&test));
                scope.spawn(move || pool.serve(&test));
            }
            // A test that waits for a deadlocked mount survives SIGKILL, and keeps its connection until its cluster ends.
            for test in tests.iter().filter_map(|test| test.upgrade()) {
                let _ = test.shutdown(Shutdown::Both);
            }
        });
        let status = command.env(POOL_VARIABLE, &socket).status();
        is_over.store(true, Ordering::Release);
        UnixStream::connect(&socket).expect("wake the listener");
        status
    });
    pool.close() & status.expect("the command starts").success()
}

#[derive(Default)]
struct Pool {
    /// The cluster that has been idle for the longest time comes first.
    idle: Mutex<Vec<Member>>,
    turns: AtomicU32,
    clusters: AtomicU32,
    /// The clusters that have ended without fsck, because a test had failed on them.
    unchecked: AtomicU32,
    has_failed: AtomicBool,
}

struct Member {
    options: ClusterOptions,
    cluster: Cluster,
    /// The end of the unique names of each test, with its name.
    tests: Vec<String>,
}

impl Pool {
    fn serve(&self, mut test: &UnixStream) {
        let mut lines = BufReader::new(test).lines().map_while(Result::ok);
        let Some(line) = lines.next() else { return };
        // The options hold static strings. A run leaks one line for each test.
        let request: Request = serde_json::from_str(line.leak()).expect("a request");
        // A failed start has printed its cause. The test fails when the connection closes.
        let Ok(mut member) = catch_unwind(AssertUnwindSafe(|| self.take(request.options))) else {
            return;
        };
        let number = self.turns.fetch_add(1, Ordering::Relaxed) + 1;
        member
            .tests
            .push(format!("*{}: {}", suffix(number), request.test));
        let grant = serde_json::json!(Grant::new(&member.cluster, number));
        let has_passed =
            writeln!(test, "{grant}").is_ok() && lines.next().is_some_and(|line| line == PASSED);
        if !has_passed {
            // A test that was killed has printed no log.
            let log = member.cluster.log_tail();
            eprintln!(
                "{} has failed on a shared cluster, whose log ends with:\n{log}",
                request.test
            );
            // An fsck of the test's remains could hang.
            self.unchecked.fetch_add(1, Ordering::Relaxed);
            member.cluster.kill9();
        }
        let surplus = if has_passed {
            self.put_back(member)
        } else {
            Some(member)
        };
        let _ = writeln!(test);
        if let Some(member) = surplus {
            self.retire(member);
        }
    }

    fn take(&self, options: ClusterOptions) -> Member {
        let mut idle = self.idle.lock().unwrap();
        if let Some(at) = idle.iter().rposition(|member| member.options == options) {
            return idle.remove(at);
        }
        drop(idle);
        self.clusters.fetch_add(1, Ordering::Relaxed);
        Member {
            cluster: Cluster::start_for_sharing(options.clone()),
            options,
            tests: Vec::new(),
        }
    }

    /// Returns a cluster that must end to keep the pool within its bounds.
    fn put_back(&self, member: Member) -> Option<Member> {
        if member.tests.len() >= MAX_TESTS_PER_CLUSTER || !responds(member.cluster.pid()) {
            return Some(member);
        }
        let mut idle = self.idle.lock().unwrap();
        idle.push(member);
        (idle.len() > MAX_IDLE_CLUSTERS).then(|| idle.remove(0))
    }

    /// Ends a cluster, which runs fsck and looks for panics of the servers.
    fn retire(&self, Member { cluster, tests, .. }: Member) {
        let pid = cluster.running.as_ref().map(|it| it.pid);
        let (_checking, checked) = mpsc::channel::<()>();
        thread::spawn(move || {
            if let (Err(RecvTimeoutError::Timeout), Some(pid)) =
                (checked.recv_timeout(CHECK_TIMEOUT), pid)
            {
                // Without its servers, fsck fails.
                send_signal(pid, Signal::SIGKILL);
            }
        });
        let check = move || {
            assert!(
                pid.is_none_or(responds),
                "the cluster has stopped: {}",
                cluster.errors()
            );
            drop(cluster);
        };
        if catch_unwind(AssertUnwindSafe(check)).is_err() {
            eprintln!(
                "that shared cluster had the volumes and buckets of these tests:\n  {}",
                tests.join("\n  ")
            );
            self.has_failed.store(true, Ordering::Relaxed);
        }
    }

    /// Ends all clusters, and returns whether each one so far has passed its checks.
    fn close(&self) -> bool {
        let idle = std::mem::take(&mut *self.idle.lock().unwrap());
        thread::scope(|scope| {
            for member in idle {
                scope.spawn(|| self.retire(member));
            }
        });
        let [turns, clusters, unchecked] = [&self.turns, &self.clusters, &self.unchecked]
            .map(|count| count.load(Ordering::Relaxed));
        let has_failed = self.has_failed.load(Ordering::Relaxed);
        let outcome = match (has_failed, unchecked) {
            (true, _) => "a final check has failed, see above".to_owned(),
            (false, 0) => "each has passed a deep fsck".to_owned(),
            (false, _) => format!("{unchecked} had a failed test and no fsck"),
        };
        eprintln!("shared clusters: {clusters} served {turns} tests, and {outcome}");
        !has_failed
    }
}
