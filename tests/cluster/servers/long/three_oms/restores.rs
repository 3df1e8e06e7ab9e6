//! A restore across the death of the leader.

use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons, metrics};
use serde_json::Value;

use crate::three_oms::{TIMEOUT, start};

const NAMES: u64 = 8002;

fn await_job(cluster: &Daemons, is_reached: impl Fn(&Value) -> bool) -> Value {
    wait_for(TIMEOUT, || {
        let printed = cluster.succeed(&["sh", "snapshot", "restore", "vol/data", "--status"]);
        serde_json::from_str(&printed)
            .ok()
            .filter(&is_reached)
            .ok_or(printed)
    })
}

fn commands_of(cluster: &Daemons, om: usize) -> u64 {
    let labels = ["op=\"AdvanceRestore\"", "status=\"OK\""].map(str::to_owned);
    metrics::sum(
        cluster.http_port(Daemon::OmNode(om)),
        "om_requests_total",
        &labels,
    )
}

#[test]
fn the_next_leader_completes_a_restore() {
    let mut cluster = start(&[], 3);
    cluster.start_one(Daemon::Mount);
    let bucket = cluster.bucket("vol", "data");
    run(
        &bucket,
        "sh",
        &[
            "-ec",
            "mkdir dir; cd dir; seq 8000 | xargs touch; echo x > 1; ln 1 last",
        ],
    );
    cluster.succeed(&["sh", "snapshot", "create", "vol/data", "good"]);
    // The job can end before the kill.
    let was_interrupted = (0..10).any(|attempt| {
        cluster.succeed(&["fs", "-rm", "-r", "-skipTrash", "ofs://oms/vol/data/dir"]);
        let leader = cluster.om_leader();
        let of_others = |cluster: &Daemons| {
            (1..=3)
                .filter(|om| *om != leader)
                .map(|om| commands_of(cluster, om))
                .sum::<u64>()
        };
        let before = of_others(&cluster);
        cluster.succeed(&["sh", "snapshot", "restore", "vol/data", "good", "--no-wait"]);
        if attempt < 2 {
            await_job(&cluster, |job| job["restored"] != 0);
        }
        cluster.kill9(Daemon::OmNode(leader));
        let job = await_job(&cluster, |job| job["state"] != "RUNNING");
        assert!(job["state"] == "DONE" && job["restored"] == NAMES, "{job}");
        cluster.start_one(Daemon::OmNode(leader));
        of_others(&cluster) > before
    });
    assert!(was_interrupted);
    let found = run(
        &bucket,
        "sh",
        &[
            "-ec",
            "find dir | wc -l; test dir/1 -ef dir/last; cat dir/last",
        ],
    );
    assert_eq!(found, format!("{NAMES}\nx\n"));
    cluster.assert_equal_oms();
}
