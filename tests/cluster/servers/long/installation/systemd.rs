//! The hosts with systemd as their first process.

use super::*;
use ozone_tests::hosts::Init;

#[test]
#[ignore = "needs systemd and cgroups: make soak"]
fn services_and_mounts_return_after_a_kill_a_reboot_and_a_power_cut() {
    let mut hosts = Hosts::with_init(4, Init::Systemd);
    let printed = hosts.run(1, &format!("{} --mount /mnt/ozone", page("The first host")));
    let token = hosts.run(1, "ozone host token client,gateway");
    hosts.run(4, &join("A client", &token, 0));
    hosts.run(2, &join(SERVER, &printed, 0));
    hosts.run(3, &join(SERVER, &printed, 1));
    hosts.run(2, &page("First steps"));
    wait_until_managers_are_known(&hosts, 4);

    for service in ["scm", "om", "datanode", "s3g", "recon"] {
        let show = format!("systemctl show --value ozone-{service} -p");
        hosts.run(
            1,
            &format!("kill -9 $(systemctl show --value -p MainPID ozone-{service} | grep -vx 0)"),
        );
        hosts.eventually(
            1,
            &format!("test $({show} NRestarts) = 1; ozone host status"),
        );
    }
    hosts.run(
        4,
        "exec 3>/mnt/ozone/s3v/work/open; echo before >&3
         server=$(pgrep -nf '^[^ ]*ozone .*mount '); systemctl reload mnt-ozone.mount
         timeout 300 tail --pid $server -f /dev/null
         echo after >&3; exec 3>&-; test \"$(xargs </mnt/ozone/s3v/work/open)\" = 'before after'",
    );
    let check = |name| format!("{CONTENT} | cmp - /mnt/ozone/s3v/work/{name}");
    for host in [1, 4] {
        // Without fsync: the shutdown must commit the file.
        hosts.run(host, &format!("{CONTENT} >/mnt/ozone/s3v/work/{host}"));
        hosts.reboot(host);
        hosts.eventually(host, &check(host));
    }
    (1..=4).for_each(|host| hosts.crash(host));
    (1..=4).rev().for_each(|host| hosts.boot(host));
    for (host, other) in [(1, 4), (4, 1)] {
        hosts.eventually(host, &check(other));
        hosts.eventually(host, "ozone host status");
    }
    hosts.eventually(2, "ozone doctor; ozone admin fsck");
    upkeep::assert_one_command_restarts_all(&hosts, 4);
    assert_web_is_separate(&hosts, 1, "/var/lib/ozone /srv/disk?");
    hosts.run(3, "dpkg --no-triggers -r ozone; ! pgrep -x ozone");
}

#[test]
#[ignore = "needs systemd and cgroups: make soak"]
fn a_cluster_from_up_with_three_oms_and_scms_grows() {
    grow_from_up(Hosts::with_init(3, Init::Systemd), 3);
}
