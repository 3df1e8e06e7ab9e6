//! Changes of the settings, the disks and the managers of a running cluster.

use ozone_tests::network::Subnet;
use ozone_tests::pages::commands_under;

use super::{CONTENT, findings, installed};
use ozone_tests::hosts::Hosts;

const SERVERS: &str = "pgrep -f '^[^ ]*ozone (scm|om|datanode|s3g|recon)$'";
const COMPARE_FILE: &str = "ozone fs -cat /s3v/work/file | cmp - /srv/file";
const SITE: &str = "/etc/ozone/ozone-site.xml";

#[test]
fn a_restart_with_bad_settings_stops_nothing() {
    let (hosts, _) = installed(3);
    let host = 2;
    let running = hosts.run(host, &format!("cp {SITE} /srv/site.xml; {SERVERS}"));
    for (key, value, reason) in [
        ("ozone.backup.remote", "/srv", "ozone.backup.key.file"),
        ("ozone.scm.min.replication", "TWO", "ONE or THREE"),
        ("ozone.http.policy", "HTTPS_ONLY", "not enforced"),
        ("ozone.backup.intervall", "30m", "unknown key"),
    ] {
        let property = format!("<property><name>{key}</name><value>{value}</value></property>");
        hosts.run(
            host,
            &format!("sed 's|</configuration>|{property}&|' /srv/site.xml >{SITE}"),
        );
        hosts.refuses(host, "ozone host restart", reason);
        hosts.refuses(3, "ozone host restart --all", reason);
        assert_eq!(hosts.run(host, SERVERS), running);
    }
    hosts.eventually(host, "ozone host status");
    hosts.run(host, "ozone host stop recon");
    hosts.refuses(host, "ozone host status", "stopped");
    hosts.run(
        host,
        &format!("cp /srv/site.xml {SITE}; ozone host restart recon"),
    );
}

#[test]
fn settings_reach_all_hosts_and_differences_are_reported() {
    const KEY: &str = "ozone.recon.session.lifetime";
    let (hosts, _) = installed(4);
    hosts.run(1, "ozone user disable sync");
    for (pair, reason) in [
        ("ozone.administrators=sync", "user enable"),
        ("hdds.datanode.dir=/srv", "belongs to a host"),
        ("hadoop.rpc.protection=none", "nothing was changed"),
        ("hdds.scm.safemode.min.datanode=9", "number of datanodes"),
        ("hdds.block.token.expiry.time=1ms", "at least 10s"),
        (
            "ozone.s3g.volume.name=A_/",
            "ozone.s3g.volume.name must name a volume: ",
        ),
        (
            "hdds.datanode.disk.balancer.volume.density.threshold=x",
            "above 0 and below 100",
        ),
        (
            "ozone.om.encryption.key.file=/srv/absent",
            "cannot read /srv/absent",
        ),
    ] {
        hosts.refuses(1, &format!("ozone config set {KEY}=1h {pair}"), reason);
    }
    assert_eq!(hosts.run(2, &format!("ozone config get {KEY}")), "8h\n");
    let console =
        "--set ozone.security.client.certificate.file=/var/lib/ozone-web/credentials/recon.pem";
    hosts.refuses(
        1,
        &format!("ozone {console} config set --force ozone.administrators=eve"),
        "only root",
    );

    let printed = hosts.run(1, &format!("ozone config set {KEY}=9h"));
    assert!(printed.contains("need a restart: recon."), "{printed}");
    hosts.run(3, "ozone config history | grep root");
    hosts.eventually(4, &format!("test $(ozone getconf confKey {KEY}) = 9h"));
    let pending =
        |count: usize| format!("test $(ozone config diff | grep -c 'needs a restart') = {count}");
    let doctor = |text: &str| format!("(ozone doctor || true) | grep 'WARNING.*{text} {KEY}'");
    hosts.eventually(1, &pending(3));
    hosts.run(3, "ozone host restart recon");
    hosts.eventually(1, &format!("{} && {}", pending(2), doctor("pending for")));

    hosts.run(2, &format!("ozone config unset {KEY}"));
    let property = format!("<property><name>{KEY}</name><value>7h</value></property>");
    hosts.run(
        3,
        &format!("sed -i.old 's|</configuration>|{property}&|' {SITE}; ozone host restart recon"),
    );
    hosts.finds(
        "settings_differ",
        &format!("WARNING.*own values of {KEY}"),
        1,
    );
    hosts.run(
        3,
        &format!("mv {SITE}.old {SITE}; ozone host restart recon"),
    );
    hosts.eventually(1, "ozone config diff --json | grep -F 'differences\": []'");
    assert_administrators_need_no_restart(&hosts);
}

/// Tries a user's certificate at the OM and at SCM.
fn assert_administrators_need_no_restart(hosts: &Hosts) {
    const ANN: &str = "ozone --set ozone.security.client.certificate.file=/srv/ann.pem";
    let commands = [
        ("s3 createkey -u root", "administrator privilege"),
        ("admin safemode exit", "not an administrator"),
    ];
    hosts.run(1, "ozone user add ann --certificate /srv/ann.pem");
    hosts.run(1, "ozone config set ozone.administrators=ann");
    for (line, _) in commands {
        hosts.eventually(1, &format!("{ANN} {line}"));
    }
    hosts.run(1, "ozone config unset ozone.administrators");
    for (line, reason) in commands {
        hosts.refuses(1, &format!("{ANN} {line}"), reason);
    }
    let printed = hosts.run(1, "ozone user disable ann");
    assert!(
        printed.contains("ann created these access keys"),
        "{printed}"
    );
}

#[test]
fn a_stopped_om_keeps_the_other_managers_and_the_console_forgets_a_removed_one() {
    let (hosts, key) = installed(3);
    let [first, second] = [1, 2].map(|host| Subnet::Private.address(host).to_string());
    let om = format!("om-{}", first.replace('.', "-"));
    let findings = format!(
        "{key}\ncurl -fsS --cacert /etc/ozone/ca.crt -u $awsAccessKey:$awsSecret \
         https://{second}:9888/api/v1/findings >/srv/findings"
    );
    let is_missed = format!("grep '{om}[^\"]* is out of service' /srv/findings");
    hosts.run(1, "ozone host stop om");
    hosts.refuses(2, "ozone host ok-to-stop", "OMs would have no quorum");
    hosts.refuses(
        3,
        &format!("ozone host remove {second}"),
        "OMs would have no quorum",
    );
    hosts.eventually(2, &format!("{findings}; {is_missed}"));
    hosts.eventually(2, &format!("ozone admin om decommission -nodeid {om}"));
    hosts.eventually(
        2,
        &format!("{findings}; ! grep no_leader /srv/findings && ! {is_missed}"),
    );
}

#[test]
fn one_command_adds_or_replaces_a_disk() {
    let (hosts, _) = installed(4);
    let host = 4;
    let page = |heading: &str| commands_under("docs/operations/hosts.md", heading);
    hosts.refuses(host, &page("Adding a disk"), "correct the name");
    hosts.run(host, "mkdir /srv/disk3 /srv/disk4");
    hosts.run(host, &page("Adding a disk"));
    let running = hosts.run(host, SERVERS);
    hosts.run(host, &page("Adding a disk"));
    let printed = hosts.run(host, "ozone disk add /srv/disk3 --json");
    assert!(printed.contains("\"changed\": false"), "{printed}");

    let container = "$(echo /srv/disk3/hdds/*/current)/containerDir9/4608";
    hosts.run(host, &format!("mkdir -p /srv/foreign/photos {container}"));
    for (arguments, reason) in [
        ("add /srv/foreign", "holds other data"),
        ("add /srv/disk3/below", "overlaps"),
        ("add /dev/null", "not a directory"),
        ("replace /srv/foreign", "no disk of this host"),
        ("replace /srv/disk3 /srv/disk4", "last copy"),
    ] {
        hosts.refuses(host, &format!("ozone disk {arguments}"), reason);
    }
    assert_eq!(hosts.run(host, "stat -c %U /srv/foreign"), "root\n");

    hosts.run(host, "mv /srv/disk3 /srv/failed; mkdir /srv/disk3");
    let replace = page("Replacing a failed disk").replace("disk2", "disk3");
    let printed = hosts.run(host, &format!("{replace} 2>&1"));
    assert!(printed.contains("is the new disk mounted?"), "{printed}");
    hosts.run(host, "test -f /srv/disk3/hdds/VERSION");
    assert_eq!(hosts.run(host, SERVERS), running);

    let printed = hosts.run(host, "ozone disk replace /srv/disk3 /srv/disk4 --json");
    assert!(
        printed.starts_with('{') && printed.contains("\"replaced\": \"/srv/disk3\""),
        "{printed}"
    );
    let disks = hosts.run(host, "ozone getconf confKey hdds.datanode.dir");
    assert!(
        disks.contains("disk4") && !disks.contains("disk3"),
        "{disks}"
    );
}

fn write_file(hosts: &Hosts) {
    hosts.run(
        2,
        &format!("{CONTENT} >/srv/file; ozone sh key put s3v/work/file /srv/file"),
    );
    hosts.eventually(2, "ozone admin fsck");
}

#[test]
fn one_command_restarts_all_services() {
    let (hosts, _) = installed(4);
    write_file(&hosts);
    assert_one_command_restarts_all(&hosts, 4);
    hosts.run(2, COMPARE_FILE);
}

#[test]
fn a_restart_undoes_a_setting_that_keeps_scm_in_safe_mode() {
    const KEY: &str = "hdds.scm.safemode.min.datanode";
    let (hosts, _) = installed(3);
    hosts.run(1, &format!("ozone config set --force {KEY}=9"));
    for host in 1..=3 {
        hosts.eventually(host, &format!("test $(ozone getconf confKey {KEY}) = 9"));
    }
    for host in 1..=3 {
        hosts.run(host, "kill -9 $(pgrep -f '^[^ ]*ozone scm$')");
    }
    hosts.eventually(1, "ozone admin safemode status | grep 'is in safe mode'");
    hosts.run(1, &format!("ozone config unset {KEY}"));
    hosts.run(1, "ozone host restart --all scm");
    write_file(&hosts);
}

/// The hosts up to `last` have services.
pub(super) fn assert_one_command_restarts_all(hosts: &Hosts, last: usize) {
    let before = Vec::from_iter((1..=last).map(|host| hosts.run(host, SERVERS)));
    hosts.eventually(last, "ozone host ok-to-stop");
    hosts.run(
        2,
        &commands_under("docs/operations/hosts.md", "Restarting the cluster"),
    );
    for (host, old) in (1..=last).zip(before) {
        let new = hosts.run(host, SERVERS);
        assert_eq!(new.lines().count(), old.lines().count());
        assert!(
            new.lines().all(|pid| !old.lines().any(|it| it == pid)),
            "{old}, {new}"
        );
    }
}

#[test]
fn a_dead_manager_is_one_finding_and_one_command_removes_it() {
    let (mut hosts, _) = installed(4);
    write_file(&hosts);
    hosts.crash(1);
    findings::assert_dead_host_is_one_finding(&hosts);
    let dead = Subnet::Private.address(1);
    hosts.eventually(2, &format!("ozone host list | grep '^{dead}  *down .*s3g'"));
    hosts.run(2, &format!("ozone host remove {dead}"));
    assert_first_host_is_removed(&hosts);
}

#[test]
fn one_command_drains_and_removes_a_running_manager() {
    let (mut hosts, _) = installed(4);
    write_file(&hosts);
    let remove = format!("ozone host remove {}", Subnet::Private.address(1));
    hosts.refuses(1, &remove, "cannot remove itself");
    hosts.run(2, &remove);
    hosts.crash(1);
    assert_first_host_is_removed(&hosts);
}

#[test]
fn a_host_that_may_have_the_last_copy_is_not_removed() {
    let (hosts, _) = installed(3);
    write_file(&hosts);
    // The doctor waits for new reports, so SCM knows of the data.
    hosts.eventually(2, "ozone doctor");
    for host in 1..=3 {
        hosts.run(host, "ozone host stop datanode");
    }
    let remove = format!("ozone host remove {}", Subnet::Private.address(1));
    hosts.refuses(2, &remove, "may have the last copy");
    for host in 1..=3 {
        hosts.run(host, "ozone host start");
    }
    hosts.eventually(2, COMPARE_FILE);
    let listed = hosts.run(2, "ozone admin datanode list");
    assert!(!listed.contains("DECOMMISSION"), "{listed}");
}

fn assert_first_host_is_removed(hosts: &Hosts) {
    let dead = Subnet::Private.address(1);
    for list in [
        "host list",
        "admin om roles",
        "admin scm roles",
        "admin datanode list",
    ] {
        hosts.eventually(
            2,
            &format!("ozone {list} >/srv/list; ! grep -wF {dead} /srv/list"),
        );
    }
    hosts.run(
        2,
        &format!("ozone admin cert list | grep -wF {dead} | grep ' dn .*revoked'"),
    );
    // This wait is shorter than SCM's dead interval.
    hosts.eventually(2, "ozone admin fsck");
    hosts.run(2, COMPARE_FILE);
    findings::assert_removed_host_has_no_finding(hosts);
}
