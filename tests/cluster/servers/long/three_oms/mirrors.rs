//! A mirror across the death of the leader.

use std::process::Stdio;

use ozone_tests::Daemon;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::shell::run;
use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;

use crate::three_oms::{TIMEOUT, start};

#[test]
fn a_mirror_continues_its_round_at_the_next_leader() {
    let mut cluster = start(&[], 3);
    cluster.start_one(Daemon::Mount);
    let source = cluster.bucket("vol", "source");
    let target = source.with_file_name("target");
    for round in 0..2 {
        let lines = format!(
            "mkdir new; seq 600 | split -l1 - new/; ln new/aa link{round}; mv * new 2>&1 || mv new {round}"
        );
        run(&source, "sh", &["-ec", &lines]);
        write_durably(&source.join("large"), &bytes(round, 4 << 20)).unwrap();
        let mut mirror = cluster.command(&[]);
        mirror.args("mirror run vol/source vol/target --bandwidth 1MiB".split(' '));
        let mut mirror = mirror.stdout(Stdio::null()).spawn().unwrap();
        wait_for(TIMEOUT, || {
            let has_begun = target.join(round.to_string()).exists();
            has_begun.then_some(()).ok_or("no round has begun".into())
        });
        let leader = cluster.om_leader();
        cluster.kill9(Daemon::OmNode(leader));
        assert!(mirror.wait().unwrap().success());
        assert_same(&capture(&source), &capture(&target), "at the next leader");
        cluster.start_one(Daemon::OmNode(leader));
    }
    cluster.assert_equal_oms();
}
