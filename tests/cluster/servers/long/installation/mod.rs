//! `ozone init` and `ozone join`, with the commands of the installation page.

mod declared;
mod findings;
mod https;
mod restore;
mod revocation;
mod support;
mod systemd;
mod upkeep;
mod week;

use std::net::TcpListener;
use std::process::Command;
use std::{fs, thread};

use ozone_tests::cluster::binary;
use ozone_tests::hosts::Hosts;
use ozone_tests::hosts::manual::{SERVER, join, page, wait_until_managers_are_known};
use ozone_tests::network::{HUB, Network, Subnet};
use ozone_tests::pages::commands_under;

/// Prints the content of the test's files, which is too large to be inline.
const CONTENT: &str = "seq 100000";

fn assert_three_managers(hosts: &Hosts, host: usize) {
    for service in ["om", "scm"] {
        let roles = ozone_tests::wait::wait_for(ozone_tests::scms::TIMEOUT, || {
            let roles = hosts.run(host, &format!("ozone admin {service} roles"));
            match roles.contains("UNAVAILABLE") {
                true => Err(roles),
                false => Ok(roles),
            }
        });
        assert_eq!(
            (roles.lines().count(), roles.matches("FOLLOWER").count()),
            (3, 2),
            "{roles}"
        );
    }
}

/// Returns a healthy cluster without data, and a script that sets a key of the console. The hosts 1 to 3 are managers. A
/// fourth has only a datanode.
fn installed(count: usize) -> (Hosts, String) {
    let hosts = Hosts::new(count);
    let printed = hosts.run(1, &page("The first host"));
    for host in 2..=count {
        hosts.run(host, &join(SERVER, &printed, host - 2));
    }
    (1..=count).for_each(|host| wait_until_managers_are_known(&hosts, host));
    let key = hosts.run(2, &page("First steps"));
    hosts.eventually(1, "ozone doctor");
    (hosts, key)
}

/// Tries the servers' files with the user of the running gateway, and with that of the console.
fn assert_web_is_separate(hosts: &Hosts, host: usize, dirs: &str) {
    for service in ["s3g", "recon"] {
        let script = format!(
            "ids=$(stat -c '--reuid=%u --regid=%g' /proc/$(pgrep -f '^[^ ]*ozone {service}$'))
             setpriv $ids --clear-groups find /etc/ozone/* /etc/ozone/cluster/* -maxdepth 0 -writable
             find {dirs} /etc/ozone/host.xml -type f |
               setpriv $ids --clear-groups sh -c 'while read -r file; do test ! -r $file || echo $file; done'"
        );
        assert_eq!(hosts.run(host, &script), "/etc/ozone/host.xml\n");
    }
}

#[test]
fn after_one_command_on_each_host_a_file_survives_the_loss_of_any() {
    let mut hosts = Hosts::new(5);
    let in_rack = |command: &str| command.replacen("--disk", "--rack r1 --disk", 1);
    hosts.refuses(
        1,
        "ozone init --set hdds.scm.safemode.min.datanode=3",
        "number of datanodes",
    );
    let printed = hosts.run(1, &in_rack(&page("The first host")));
    // The datanode and the client come first, so they must learn of the other managers.
    let commands = [
        (4, join(SERVER, &printed, 2)),
        (5, join("A client", &printed, 3)),
        (2, join(SERVER, &printed, 0)),
        (3, join(SERVER, &printed, 1)),
    ];
    for (host, command) in &commands {
        hosts.run(*host, &in_rack(command));
    }
    hosts.eventually(1, "test $(ozone admin printTopology | grep -c /r1$) = 4");
    assert_three_managers(&hosts, 3);
    let key = hosts.run(2, &page("First steps"));
    let write = |name| format!("{CONTENT} | dd of=/mnt/ozone/s3v/work/{name} conv=fsync");
    hosts.run(5, &write(0));

    hosts.run(1, &page("The first host"));
    for (host, command) in &commands {
        hosts.run(*host, command);
    }
    assert_eq!(hosts.run(5, "grep -c ozone /etc/fstab"), "1\n");
    hosts.refuses(1, "ozone init --disk /srv/other", "already set up");
    hosts.refuses(4, "ozone init", "has joined a cluster");
    hosts.refuses(5, "ozone admin safemode enter", "not authorized");
    hosts.eventually(1, "ozone doctor");
    assert_web_is_separate(&hosts, 1, "/var/lib/ozone /srv/disk?");
    (2..=5).for_each(|host| wait_until_managers_are_known(&hosts, host));

    let expected = hosts.run(5, &format!("{CONTENT} | cksum"));
    // `make soak` loses each of the four servers in turn.
    let last: usize = std::env::var("LOST_HOSTS").map_or(1, |count| count.parse().unwrap());
    for lost in 1..=last {
        hosts.crash(lost);
        hosts.run(5, &write(lost));
        let (other, curl) = (
            lost % 3 + 1,
            "curl --fail-with-body -sS --cacert /etc/ozone/ca.crt",
        );
        let address = Subnet::Private.address(other);
        let by_s3 = format!(
            "{key}\n{curl} --aws-sigv4 aws:amz:us-east-1:s3 -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY \
             -H x-amz-content-sha256:UNSIGNED-PAYLOAD https://{address}:9878/work/{lost} >/srv/got \
             || {{ head -c 999 /srv/got; exit 1; }}; cksum </srv/got"
        );
        assert_eq!(hosts.run(5, &by_s3), expected);
        hosts.run(5, &format!("{curl} https://{address}:9888/health"));
        let console = format!("{curl} -u $awsAccessKey:$awsSecret https://{address}:9888/api/v1");
        hosts.eventually(5, &format!("{key}\n{console}/volumes | grep s3v"));
        let uncached = "umount /mnt/ozone; mount /mnt/ozone; cksum </mnt/ozone/s3v/work/0";
        assert_eq!(hosts.run(5, uncached), expected);
        hosts.boot(lost);
        hosts.run(lost, "ozone host start");
        hosts.eventually(lost, "ozone host status");
        hosts.eventually(other, "ozone doctor");
    }
    // The doctor does not wait for the replicas of open containers to catch up.
    hosts.eventually(3, "ozone admin fsck");

    hosts.crash(5);
    hosts.erase(5);
    hosts.boot(5);
    hosts.refuses(5, &commands[1].1, "used");
    let printed = hosts.run(3, &page("More tokens"));
    hosts.run(5, &join("A client", &printed, 2));
    assert_eq!(hosts.run(5, "cksum </mnt/ozone/0"), expected);
}

#[test]
fn a_cluster_from_up_grows_and_outlives_its_first_host() {
    grow_from_up(Hosts::new(3), 1);
}

/// `members` is the number of OMs, and of SCMs, in `ozone up`.
fn grow_from_up(mut hosts: Hosts, members: usize) {
    let (up, grow) = (
        "ozone up --dir /srv/cluster",
        page("Growing a cluster from `ozone up`"),
    );
    hosts.run(
        1,
        &format!("{CONTENT} >/srv/file; flock /srv/running {up} --oms {members} --scms {members} >/srv/out 2>&1 &"),
    );
    hosts.eventually(1, "cat /srv/out; grep S3 /srv/out");
    hosts.run(
        1,
        "ozone sh volume create vol; ozone sh bucket create vol/old
         for copies in ONE THREE; do ozone sh key put -t RATIS -r $copies vol/old/$copies /srv/file; done",
    );
    let shrink = format!("{up} --shrink");
    hosts.refuses(
        1,
        &grow,
        if members > 1 {
            &shrink
        } else {
            "in use by another"
        },
    );
    hosts.run(
        1,
        "kill $(cat /srv/cluster/up.lock); flock /srv/running true",
    );
    let plan = hosts.run(1, &format!("{shrink} --dry-run"));
    assert_eq!(
        plan.contains("Would decommission om2"),
        members > 1,
        "{plan}"
    );
    if members > 1 {
        hosts.run(1, &shrink);
    }

    let printed = hosts.run(1, &grow);
    hosts.refuses(1, up, "ozone host start");
    hosts.eventually(1, "ozone doctor | grep '3 datanodes share the host'");
    thread::scope(|scope| {
        for host in [2, 3] {
            let (hosts, command) = (&hosts, join(SERVER, &printed, host - 2));
            scope.spawn(move || hosts.run(host, &command));
        }
    });
    hosts.eventually(1, "! ozone host status | grep drain");
    hosts.eventually(2, "ozone doctor");
    assert_web_is_separate(&hosts, 1, "/srv/cluster");
    (2..=3).for_each(|host| wait_until_managers_are_known(&hosts, host));

    hosts.crash(1);
    let expected = hosts.run(2, &format!("{CONTENT} | cksum"));
    for key in ["ONE", "THREE"] {
        assert_eq!(
            hosts.run(2, &format!("ozone fs -cat /vol/old/{key} | cksum")),
            expected
        );
    }
    hosts.erase(1);
    hosts.boot(1);
    hosts.run(
        1,
        &join(SERVER, &hosts.run(3, "ozone host token manager"), 0),
    );
    assert_three_managers(&hosts, 1);
    hosts.eventually(1, "ozone admin fsck");
}

#[test]
fn the_files_of_a_host_follow_a_rotation_of_the_root() {
    let hosts = Hosts::new(2);
    hosts.run(1, &page("The first host"));
    hosts.run(
        1,
        "cp /etc/ozone/ca.crt /srv/old.crt; ozone admin cert rotate",
    );
    hosts.eventually(1, "ozone admin cert rotate --finish");
    let address = Subnet::Private.address(1);
    let curl = |roots| format!("curl -sS --cacert {roots} https://{address}:9878");
    hosts.eventually(1, &format!("! {}", curl("/srv/old.crt")));
    hosts.eventually(1, &curl("/etc/ozone/ca.crt"));

    let printed = hosts.run(1, "ozone host token client");
    hosts.run(2, &join("A client", &printed, 0));
    hosts.run(2, &curl("/etc/ozone/ca.crt"));
}

#[test]
fn a_host_that_fails_the_checks_stays_unchanged() {
    let _network = Network::new(Subnet::Private, 0);
    let dir = tempfile::tempdir().unwrap();
    let address = Subnet::Private.address(HUB).to_string();
    let refuses = |address: &str, reasons: &[&str]| {
        let mut init = Command::new(binary());
        init.args([
            "init",
            "--address",
            address,
            "--dir",
            "state",
            "--disk",
            "disk",
            "--disk",
            "/dev/null",
        ]);
        let output = init
            .env("OZONE_CONF_DIR", dir.path())
            .current_dir(&dir)
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && reasons.iter().all(|it| error.contains(it)),
            "{error}"
        );
    };
    fs::create_dir_all(dir.path().join("disk/photos")).unwrap();
    let _taken = TcpListener::bind((address.as_str(), 9862)).unwrap();
    refuses(
        &address,
        &["port 9862", "photos", "/dev/null is not a directory"],
    );
    refuses("10.9.0.7", &["not an address of this host"]);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);

    fs::create_dir(dir.path().join("disk/hdds")).unwrap();
    fs::write(dir.path().join("disk/hdds/VERSION"), "").unwrap();
    refuses(&address, &["holds the data of a cluster", "--restore"]);

    let site = "<configuration><property><name>ozone.om.address</name><value>om</value></property></configuration>";
    fs::write(dir.path().join("ozone-site.xml"), site).unwrap();
    refuses(&address, &["edited by hand"]);
}
