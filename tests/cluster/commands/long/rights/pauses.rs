//! A revoked right holds once the command has returned, also while a mount or the leader of the OMs is stopped.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::rights::{OTHER, allowed, script_as};

/// Each refreshes the kernel's attributes in another way before it reads.
const READS: [&str; 3] = [
    "cat vol/bucket/key",
    "stat vol/bucket/key && cat vol/bucket/key",
    "ls -l vol/bucket && cat vol/bucket/key",
];

/// The key keeps an entry for a further user, so that the changes leave its mode alone.
fn start() -> Daemons {
    let options = DaemonOptions {
        properties: vec![("ozone.acl.enabled", "true")],
        ..DaemonOptions::default()
    };
    let mut cluster = Daemons::with_oms(options, 3);
    fs::set_permissions(cluster.dir(), Permissions::from_mode(0o755)).unwrap();
    cluster.start_one(Daemon::Mount);
    let key = cluster.bucket("vol", "bucket").join("key");
    fs::write(&key, "content").unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    change(&cluster, "addacl", "lp");
    cluster
}

fn change(cluster: &Daemons, verb: &str, user: &str) {
    let entry = format!("user:{user}:r");
    cluster.succeed(&["sh", "key", verb, "-a", &entry, "vol/bucket/key"]);
}

fn begin(cluster: &Daemons, script: &str) -> Child {
    let mut command = script_as(OTHER, &cluster.mountpoint(), script);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

fn succeeds(reader: Child) -> bool {
    allowed(&reader.wait_with_output().unwrap(), "the read")
}

/// Waits until the process has ended or waits for a reply of the mount.
fn await_blocked(reader: &mut Child) {
    wait_for(Duration::from_secs(60), || {
        let state = fs::read_to_string(format!("/proc/{}/stat", reader.id())).unwrap_or_default();
        let is_waiting = state.contains(") S ") || state.contains(") D ");
        let has_ended = reader.try_wait().unwrap().is_some();
        (is_waiting || has_ended).then_some(()).ok_or(state)
    });
}

#[test]
fn a_mount_that_was_stopped_during_a_change_enforces_the_new_acl() {
    let cluster = start();
    for script in READS {
        for (verb, may_read) in [("addacl", true), ("removeacl", false)] {
            assert_eq!(succeeds(begin(&cluster, script)), !may_read, "{script}");
            cluster.signal(Daemon::Mount, SIGSTOP);
            change(&cluster, verb, OTHER);
            let mut reader = begin(&cluster, script);
            await_blocked(&mut reader);
            cluster.signal(Daemon::Mount, SIGCONT);
            assert_eq!(succeeds(reader), may_read, "{script} after {verb}");
        }
    }
}

#[test]
fn a_right_that_a_new_leader_revokes_is_not_granted_by_the_stopped_one() {
    let cluster = start();
    let may_read = || {
        let mut shell = cluster.command(&["sh", "key", "cat", "vol/bucket/key"]);
        let on_mount = succeeds(begin(&cluster, READS[0]));
        let output = shell.env("HADOOP_USER_NAME", OTHER).output().unwrap();
        [on_mount, allowed(&output, "key cat")]
    };
    change(&cluster, "addacl", OTHER);
    let leader = cluster.om_leader();
    let address = cluster.om_property("ozone.om.address", leader);
    let key = format!("o3://{address}/vol/bucket/key");
    assert_eq!(may_read(), [true; 2]);

    cluster.signal(Daemon::OmNode(leader), SIGSTOP);
    change(&cluster, "removeacl", OTHER);
    assert_eq!(may_read(), [false; 2]);
    let mut shell = cluster.command(&["sh", "key", "cat", &key]);
    shell.env("HADOOP_USER_NAME", OTHER).stderr(Stdio::piped());
    let at_old_leader = shell.spawn().unwrap();
    cluster.signal(Daemon::OmNode(leader), SIGCONT);
    assert!(!succeeds(at_old_leader));
    assert_eq!(may_read(), [false; 2]);
}
