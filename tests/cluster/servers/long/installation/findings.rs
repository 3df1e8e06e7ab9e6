//! The findings that need the record of hosts, and muting.

use ozone_tests::hosts::Hosts;
use ozone_tests::network::Subnet;

use super::installed;

#[test]
fn stopped_services_are_named_and_only_notices_are_muted() {
    let (hosts, key) = installed(3);
    let [second, third] = [2, 3].map(|host| Subnet::Private.address(host));
    let console = format!(
        "{key}\ncurl -fsS --cacert /etc/ozone/ca.crt -u $awsAccessKey:$awsSecret https://{second}:9888"
    );
    let alerts =
        |count: usize| format!("{console}/prom | grep service_down | grep 'notice.* {count}'");
    hosts.run(3, "ozone host stop s3g; ozone host stop recon");
    hosts.eventually(2, &alerts(1));

    hosts.refuses(1, "ozone doctor mute service_dawn", "no such rule");
    hosts.run(1, "ozone doctor mute service_down");
    hosts.finds("service_down", &format!("gateway is down on {third}"), 2);
    hosts.run(
        2,
        "grep 'Muted: 1 notice' /srv/doctor && ! grep 'Recon is down' /srv/doctor",
    );
    hosts.eventually(2, "(ozone doctor --muted || true) | grep 'Recon is down'");
    hosts.eventually(
        2,
        &format!("(ozone status || true) | grep 's3g  *2 of 3 .*{third}'"),
    );
    hosts.eventually(
        2,
        &format!("{console}/api/v1/findings | grep 'Muted: 1 notice'"),
    );
    hosts.eventually(2, &alerts(0));

    let unmute = r#"-H X-CSRF-Token:1 -H Content-Type:application/json -d '{"action":"unmute","rule":"service_down"}'"#;
    hosts.run(2, &format!("{console}/api/v1/actions {unmute}"));
    hosts.finds("service_down", "Recon is down", 1);

    hosts.finds("service_down", "gateway is down", 1);
    hosts.run(1, "grep 'ozone host remove HOST --service s3g' /srv/doctor");
    hosts.run(3, &format!("ozone host remove {third} --service s3g"));
    hosts.eventually(
        1,
        "ozone doctor >/srv/doctor && grep 'Recon is down' /srv/doctor",
    );
    hosts.run(3, "ozone host start");
    hosts.eventually(1, "ozone status");
    hosts.eventually(1, &format!("ozone host list | grep '^{third}  *up .*s3g'"));
}

/// Host 1 has crashed.
pub(super) fn assert_dead_host_is_one_finding(hosts: &Hosts) {
    let dead = Subnet::Private.address(1);
    hosts.finds("host_down", &format!("{dead} is down"), 2);
    hosts.run(2, &format!("grep 'ozone host remove {dead}' /srv/doctor"));
    assert_eq!(
        hosts.run(2, &format!("grep ^WARNING /srv/doctor | grep -cwF {dead}")),
        "1\n"
    );
    hosts.refuses(2, "ozone doctor mute host_down", "only notices");
}

/// Host 1 was removed.
pub(super) fn assert_removed_host_has_no_finding(hosts: &Hosts) {
    let removed = Subnet::Private.address(1);
    hosts.eventually(
        2,
        &format!("ozone doctor >/srv/doctor || test $? = 1 && ! grep -wF {removed} /srv/doctor"),
    );
}
