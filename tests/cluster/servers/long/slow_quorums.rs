//! Three OMs, three SCMs and three datanodes on slow disks, on slow links, or short of CPU.
//!
//! With `MINUTES`, the writers run for so long, and a failover may take only a few elections and no timeout of a
//! writer. Such a run needs an idle machine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use nix::sys::signal::Signal;
use ozone_tests::hangs::{assert_no_timeout, log_failed_reads};
use ozone_tests::scms::{ALL, Scms, TIMEOUT};
use ozone_tests::slow::{SlowDisks, SlowLinks};
use ozone_tests::wait::{SetOnDrop, wait_for};
use ozone_tests::{Daemon, DaemonOptions, Daemons, content};

const OM_TENURE: &str = "this OM is the leader";
const SCM_TENURE: &str = "became the leader";
/// The most elections that may replace one leader. Each further one follows a split vote.
const MAX_ELECTIONS: u64 = 5;

fn start(scms: &mut Scms) {
    scms.start_primary();
    (2..=3).for_each(|n| scms.join(n));
    let cluster = &mut scms.daemons;
    cluster.configure_oms(1..=3);
    cluster.start_datanodes_and_oms(3);
    log_failed_reads(cluster);
    cluster.start_one(Daemon::Mount);
    cluster.bucket("vol", "bucket");
}

fn om_logs(cluster: &Daemons) -> String {
    ALL.map(|n| cluster.log(Daemon::OmNode(n))).concat()
}

/// Returns the Raft term of each tenure of the OMs and of the SCMs.
fn terms(scms: &Scms) -> [Vec<u64>; 2] {
    let scm_logs = ALL.map(|n| scms.log(n)).concat();
    [(om_logs(&scms.daemons), OM_TENURE), (scm_logs, SCM_TENURE)].map(|(log, message)| {
        let term = |line: &str| {
            let (_, rest) = line.split_once(&format!("{message} term="))?;
            rest.split(' ').next()?.parse().ok()
        };
        log.lines().filter_map(term).collect()
    })
}

/// Counts the tenures of the OMs and of the SCMs.
fn tenures(scms: &Scms) -> [usize; 2] {
    terms(scms).map(|terms| terms.len())
}

fn latest_terms(scms: &Scms) -> [u64; 2] {
    terms(scms).map(|terms| terms.into_iter().max().unwrap())
}

/// Returns the id and the leader of each pipeline.
fn pipeline_leaders(cluster: &Daemons) -> Vec<String> {
    let list = cluster.succeed(&["admin", "pipeline", "list", "--json"]);
    let list: Vec<serde_json::Value> = serde_json::from_str(&list).unwrap();
    let leader = |it: &serde_json::Value| format!("{} {}", it["id"], it["leaderId"]);
    let mut leaders = Vec::from_iter(list.iter().map(leader));
    leaders.sort();
    leaders
}

/// Writes an inline file and a block through the mount, and a block through the shell. The other client verifies each.
fn write_and_verify(cluster: &Daemons, round: &str) {
    let write = |size: usize, by_mount: bool| {
        let key = format!("vol/bucket/{round}-{size}");
        let (path, data) = (
            cluster.mountpoint().join(&key),
            content::bytes(rand::random(), size),
        );
        let local = cluster.dir().join(format!("{round}-{size}"));
        let (from, verb, to) = match by_mount {
            true => (&path, "get", &local),
            false => (&local, "put", &path),
        };
        content::write_durably(from, &data).unwrap();
        cluster.succeed(&["sh", "key", verb, &key, local.to_str().unwrap()]);
        assert!(fs::read(to).unwrap() == data, "{key} differs");
        fs::remove_file(local).unwrap();
    };
    let began = Instant::now();
    thread::scope(|scope| {
        for (size, by_mount) in [(1000, true), (200_000, true), (300_000, false)] {
            scope.spawn(move || write(size, by_mount));
        }
    });
    println!("round {round}: {:.1?}", began.elapsed());
}

fn keeps_and_replaces_leaders(scms: &mut Scms) {
    let (before, is_long) = (tenures(scms), content::number("MINUTES", 0) > 0);
    let mut pipelines = None;
    for round in content::rounds(2) {
        write_and_verify(&scms.daemons, &round.to_string());
        // The first round may create pipelines.
        pipelines.get_or_insert_with(|| pipeline_leaders(&scms.daemons));
    }
    assert_eq!(tenures(scms), before, "a leader has not stayed");
    if is_long {
        assert_eq!(pipelines, Some(pipeline_leaders(&scms.daemons)));
    }

    let (om, scm) = (Daemon::OmNode(scms.daemons.om_leader()), scms.leader());
    let (killed, old) = (Instant::now(), latest_terms(scms));
    scms.daemons.kill9(om);
    scms.kill9(scm);
    wait_for(TIMEOUT, || {
        let now = tenures(scms);
        (now[0] > before[0] && now[1] > before[1])
            .then_some(())
            .ok_or(format!("tenures: {now:?}"))
    });
    let new = latest_terms(scms);
    let elections = (new[0] - old[0]).max(new[1] - old[1]);
    println!(
        "new leaders after {:.1?} and {elections} elections",
        killed.elapsed()
    );
    assert!(
        !is_long || elections <= MAX_ELECTIONS,
        "terms {old:?} and {new:?}"
    );
    write_and_verify(&scms.daemons, "failover");

    // A long run kills each datanode, and so the leader of each pipeline.
    for datanode in ALL.map(Daemon::Datanode) {
        scms.daemons.kill9(datanode);
        write_and_verify(&scms.daemons, &format!("without-{datanode}"));
        if !is_long {
            break;
        }
        assert_no_timeout(&scms.daemons);
        scms.daemons.start_one(datanode);
    }
    assert!(!om_logs(&scms.daemons).contains("--recover"));
}

#[test]
fn with_fsyncs_of_500_ms_leaders_stay_and_dead_ones_are_replaced() {
    let mut scms = Scms::three(DaemonOptions::default());
    let disks = SlowDisks::new(scms.daemons.dir(), "slow");
    scms.daemons.environment.extend(disks.environment());
    start(&mut scms);
    disks.set_fsync(Duration::from_millis(500));
    keeps_and_replaces_leaders(&mut scms);
    disks.set_fsync(Duration::ZERO);
}

#[test]
fn with_round_trips_of_350_ms_leaders_stay_and_dead_ones_are_replaced() {
    let links = SlowLinks::new();
    links.delay_all();
    let mut scms = Scms::three(DaemonOptions::default());
    start(&mut scms);
    links.set_round_trip(Duration::from_millis(350));
    keeps_and_replaces_leaders(&mut scms);
    links.set_round_trip(Duration::ZERO);
}

#[test]
fn with_round_trips_of_a_second_the_log_names_the_key_to_raise() {
    let links = SlowLinks::new();
    links.delay_all();
    let cluster = Daemons::with_oms(DaemonOptions::single_replica(), 2);
    let leader = Daemon::OmNode(cluster.om_leader());
    links.set_round_trip(Duration::from_secs(1));
    wait_for(TIMEOUT, || {
        let log = cluster.log(leader);
        let is_named = log.contains("raise ozone.om.ratis.minimum.timeout");
        is_named.then_some(()).ok_or(log)
    });
    links.set_round_trip(Duration::ZERO);
    cluster.om_leader();
}

#[test]
fn a_pipeline_is_created_on_slow_disks() {
    let mut cluster = Daemons::new(DaemonOptions::default());
    let disks = SlowDisks::new(cluster.dir(), "slow");
    cluster.environment.extend(disks.environment());
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    cluster.bucket("vol", "bucket");
    cluster.succeed(&["admin", "safemode", "wait"]);
    disks.set_fsync(Duration::from_millis(500));
    cluster.succeed(&["admin", "pipeline", "close", "--all"]);
    write_and_verify(&cluster, "new");
    disks.set_fsync(Duration::ZERO);
}

#[test]
#[ignore = "takes all cores; `make soak` runs it"]
fn writers_see_no_error_beside_fifty_busy_threads() {
    let mut scms = Scms::three(DaemonOptions::default());
    start(&mut scms);
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = SetOnDrop(&done);
        for _ in 0..50 {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        content::rounds(2).for_each(|round| write_and_verify(&scms.daemons, &round.to_string()));
    });
    println!("tenures of OMs and SCMs: {:?}", tenures(&scms));
}

#[test]
fn a_leader_that_regains_its_quorum_keeps_its_tenure_and_its_sessions() {
    let mut cluster = Daemons::with_oms(DaemonOptions::single_replica(), 2);
    cluster.start_one(Daemon::Mount);
    let path = cluster.bucket("vol", "bucket").join("file");
    let mut file = fs::File::create(path).unwrap();
    file.lock().unwrap();
    let leader = cluster.om_leader();
    let follower = Daemon::OmNode(3 - leader);
    let count = |words| cluster.log(Daemon::OmNode(leader)).matches(words).count();
    let (tenures, notices) = (count(OM_TENURE), count("no leader"));

    cluster.signal(follower, Signal::SIGSTOP);
    // Three notices take longer than the timeout of a session.
    wait_for(TIMEOUT, || {
        (count("no leader") >= notices + 3)
            .then_some(())
            .ok_or("too few notices".to_owned())
    });
    cluster.signal(follower, Signal::SIGCONT);

    std::io::Write::write_all(&mut file, b"under the lock").unwrap();
    file.sync_all().unwrap();
    assert_eq!(
        cluster.succeed(&["sh", "key", "cat", "vol/bucket/file"]),
        "under the lock"
    );
    assert_eq!((cluster.om_leader(), count(OM_TENURE)), (leader, tenures));
    assert_eq!(count("--recover"), 0);
}

#[test]
fn the_configured_timeouts_delay_elections() {
    let mut scms = Scms::three(DaemonOptions::single_replica());
    scms.daemons.set("ozone.om.ratis.minimum.timeout", "6s");
    scms.daemons
        .set("ozone.scm.ha.ratis.leader.election.timeout", "6s");
    start(&mut scms);
    let (om, scm, before) = (scms.daemons.om_leader(), scms.leader(), tenures(&scms));
    let killed = Instant::now();
    scms.daemons.kill9(Daemon::OmNode(om));
    scms.kill9(scm);
    wait_for(TIMEOUT, || {
        (tenures(&scms) != before)
            .then_some(())
            .ok_or("no new leader".to_owned())
    });
    assert!(killed.elapsed() > Duration::from_secs(4));
}
