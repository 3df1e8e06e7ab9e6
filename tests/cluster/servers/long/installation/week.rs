//! The ordinary tasks of an operator, with the commands of the manual, while a user writes and verifies files.
//!
//! The hosts 1 to 3 are managers, 4 has a datanode, and 5 has a mount.

use std::thread;
use std::time::Instant;

use ozone_tests::network::Subnet;
use ozone_tests::pages::commands_under;

use super::assert_three_managers;
use ozone_tests::hosts::Hosts;
use ozone_tests::hosts::manual::{SERVER, fill_in, join, page, wait_until_managers_are_known};

const CLIENT: usize = 5;
/// Is set for the cluster at its installation.
const KEY: &str = "ozone.backup.keep";
const WRITERS: [&str; 2] = ["mount", "s3"];
const ACCOUNT: &str = "id ann || useradd -M -u 4321 ann";
const AS_ANN: &str = "setpriv --reuid=ann --regid=$(id -g ann) --clear-groups";

fn address(host: usize) -> String {
    Subnet::Private.address(host).to_string()
}

/// Returns the commands of a task. The manual may use at most three, and none that edits a file.
fn task(name: &str, heading: &str) -> String {
    let commands = commands_under(&format!("docs/operations/{name}.md"), heading);
    let is_plain = |line: &str| {
        let line = line.trim_start_matches("echo TOKEN | ");
        line.starts_with("ozone ") && !line.contains([';', '&', '|', '>'])
    };
    assert!(
        commands.lines().count() <= 3 && commands.lines().all(is_plain),
        "{heading:?} of {name}.md needs more than three ozone commands:\n{commands}"
    );
    commands
}

#[test]
fn the_tasks_of_the_manual_disturb_no_writer() {
    let began = Instant::now();
    let announce = |step: &str| eprintln!("=== {} s: {step}", began.elapsed().as_secs());
    announce("install");
    let mut hosts = install();
    announce("add a user");
    add_user(&hosts);
    for writer in WRITERS {
        start(&hosts, CLIENT, writer);
    }
    assert_writers_advance(&hosts);

    announce("find the busiest client");
    find_busiest_client(&hosts);
    assert_writers_advance(&hosts);
    announce("add and replace a disk");
    change_disks(&hosts);
    assert_writers_advance(&hosts);
    announce("replace a dead manager");
    replace_manager(&mut hosts);
    assert_writers_advance(&hosts);
    announce("change a setting, and restart all");
    change_setting(&hosts);
    assert_writers_advance(&hosts);

    announce("verify all files");
    for writer in WRITERS {
        stop(&hosts, CLIENT, writer);
    }
    hosts.run(CLIENT, "umount /mnt/ozone; mount /mnt/ozone");
    hosts.run(CLIENT, &format!("cd /srv/ann; {AS_ANN} sh week.sh verify"));
    hosts.eventually(1, "ozone admin fsck");
    announce("done");
}

fn install() -> Hosts {
    let hosts = Hosts::new(CLIENT);
    for host in 1..=CLIENT {
        hosts.run(host, ACCOUNT);
    }
    let printed = hosts.run(1, &format!("{} --set {KEY}=7", page("The first host")));
    thread::scope(|scope| {
        for host in 2..CLIENT {
            let (hosts, command) = (&hosts, join(SERVER, &printed, host - 2));
            scope.spawn(move || hosts.run(host, &command));
        }
    });
    hosts.run(CLIENT, &join("A client", &printed, 3));
    (1..=CLIENT).for_each(|host| wait_until_managers_are_known(&hosts, host));
    hosts.run(2, &page("First steps"));
    hosts
}

/// Gives the printed key and the user's programs to two hosts.
fn add_user(hosts: &Hosts) {
    let printed = hosts.run(2, &format!("cd /srv\n{}", task("users", "Add a user")));
    let [id, secret] = ["S3 key", "S3 secret"].map(|row| {
        let value = printed
            .lines()
            .find_map(|line| line.trim().strip_prefix(row));
        value
            .unwrap_or_else(|| panic!("no {row} in\n{printed}"))
            .trim()
    });
    let script = format!(
        "mkdir /srv/ann; cd /srv/ann; touch mount.done s3.done
         echo \"KEY='{id}:{secret}' GATEWAYS='{} {}'\" >key
         cat >week.sh <<'END'\n{}END\nchown -R ann .",
        address(2),
        address(3),
        include_str!("week.sh"),
    );
    hosts.run(CLIENT, &script);
    hosts.copy("ann", CLIENT, 4);
}

fn start(hosts: &Hosts, host: usize, role: &str) {
    hosts.run(
        host,
        &format!("cd /srv/ann; {AS_ANN} sh week.sh {role} >{role}.out 2>&1 &"),
    );
}

/// Returns a script that tests `condition`, and explains a failure by the last output of a program.
fn check(role: &str, condition: &str) -> String {
    format!("cd /srv/ann; {condition} || {{ date +%T; tail {role}.out; false; }}")
}

fn stop(hosts: &Hosts, host: usize, role: &str) {
    hosts.eventually(
        host,
        &check(role, &format!("touch stop; test -s {role}.ended")),
    );
    hosts.run(host, &check(role, &format!("grep -x 0 {role}.ended")));
}

/// Waits until each writer has verified an inline file and a larger one. A writer ends at its first error.
#[track_caller]
fn assert_writers_advance(hosts: &Hosts) {
    for role in WRITERS {
        let goal = hosts
            .run(CLIENT, &format!("cat /srv/ann/{role}.done"))
            .lines()
            .count()
            + 2;
        let advanced = format!("grep -x {goal} {role}.done || test -e {role}.ended");
        hosts.eventually(CLIENT, &check(role, &advanced));
        hosts.run(CLIENT, &check(role, &format!("test ! -e {role}.ended")));
    }
}

fn find_busiest_client(hosts: &Hosts) {
    let write = "dd if=/dev/urandom of=/mnt/ozone/s3v/ann/large bs=1M count=16 conv=fsync";
    hosts.run(CLIENT, &format!("{AS_ANN} {write}"));
    start(hosts, 4, "download");
    let script = format!(
        "({}\n) >/srv/top; cat /srv/top
         grep -m1 -A1 'WRITTEN.*CLIENT' /srv/top | grep -wF {}
         grep -m1 -A1 'WRITTEN.*USER' /srv/top | grep -w ann",
        task("monitoring", "Find the source of load"),
        address(4),
    );
    hosts.eventually(2, &script);
    stop(hosts, 4, "download");
}

fn change_disks(hosts: &Hosts) {
    let commands = task("hosts", "Replacing a working disk").replace("HOST", &address(3));
    assert!(
        commands.contains(&task("hosts", "Adding a disk")),
        "no disk is added by\n{commands}"
    );
    hosts.run(3, "mkdir /srv/disk3");
    for command in commands.lines() {
        hosts.run(3, command);
    }
    hosts.run(3, "rm -r /srv/disk2; test -f /srv/disk3/hdds/VERSION");
    let disks = hosts.run(3, "ozone getconf confKey hdds.datanode.dir");
    assert!(
        disks.contains("disk3") && !disks.contains("disk2"),
        "{disks}"
    );
}

fn replace_manager(hosts: &mut Hosts) {
    let dead = address(1);
    let commands = task("hosts", "Replacing a dead manager").replace("HOST", &dead);
    let (on_manager, on_new_host) = commands.rsplit_once('\n').unwrap();
    let list = "ozone host list >/srv/list; cat /srv/list";
    // The crash must be the only fault.
    hosts.eventually(1, "ozone host ok-to-stop");
    hosts.crash(1);
    assert_writers_advance(hosts);
    hosts.eventually(2, &format!("{list}; grep '^{dead}  *down' /srv/list"));
    let printed = hosts.run(2, on_manager);

    hosts.erase(1);
    hosts.boot(1);
    hosts.run(1, ACCOUNT);
    hosts.run(1, &fill_in(on_new_host, &printed, 0));
    assert_three_managers(hosts, 1);
    hosts.eventually(
        2,
        &format!("{list}; test $(grep -c '^[0-9.]*  *up ' /srv/list) = 4"),
    );
    // No manager has restarted since its join, so each has had the settings at its first start.
    assert_eq!(hosts.run(1, &format!("ozone config get {KEY}")), "7\n");
    hosts.eventually(1, "ozone config diff; ozone config diff | grep '^All'");
}

/// The task includes the restart of all services.
fn change_setting(hosts: &Hosts) {
    let commands = task("installation", "Changing a setting everywhere");
    assert!(
        commands.contains(&task("hosts", "Restarting the cluster")),
        "no restart in\n{commands}"
    );
    let servers = |host| hosts.run(host, "pgrep -f '^[^ ]*ozone (scm|om|datanode|s3g|recon)$'");
    let before = Vec::from_iter((1..CLIENT).map(servers));
    for command in commands.lines() {
        hosts.run(2, command);
    }
    for (host, old) in (1..CLIENT).zip(before) {
        let new = servers(host);
        let restarted = new.lines().filter(|pid| !old.lines().any(|it| it == *pid));
        assert_eq!(
            restarted.count(),
            old.lines().count(),
            "host {host} ran {old:?}, and runs {new:?}"
        );
    }
    for host in 1..=CLIENT {
        hosts.eventually(
            host,
            "ozone getconf confKey ozone.administrators | grep -x ann",
        );
    }
    hosts.eventually(
        1,
        "ozone config diff; ozone config diff --json | grep -F 'differences\": []'",
    );
}
