//! `ozone host run`, as containers and pods run it: without root, and with all files in one directory.

use ozone_tests::network::Subnet;

use super::CONTENT;
use ozone_tests::hosts::Hosts;

const KEY: &str = "OZONE_ACCESS_KEY=ann OZONE_SECRET_KEY=first-secret";
const AS_USER: &str =
    "OZONE_CONF_DIR=/var/lib/ozone/conf setpriv --reuid ozone --regid ozone --clear-groups";
const RUN: &str = "ozone host run --dir /var/lib/ozone/host";
const CURL: &str = "curl --cacert /var/lib/ozone/conf/ca.crt";
const CLUSTER_ID: &str = "cat /var/lib/ozone/host/credentials/cluster-id";
const PRIVATE_KEY: &str = "MC4CAQAwBQYDK2VwBCIEIETw2uW8Nrd3nY8Bg7oV3h3JDJ7shLF/Kof9Mbwj5eFc";
const PUBLIC_KEY: &str = "MCowBQYDK2VwAyEATgjvlo3m1a4q4jYW6fT3mKVh5lyFBmw+hkDngNtWdDA=";

fn address(host: usize) -> String {
    Subnet::Private.address(host).to_string()
}

/// Returns the variables with the secrets of these kinds of hosts.
fn secrets(kinds: &[&str]) -> String {
    let variables = kinds.iter().map(|&kind| match kind {
        "MANAGER" => format!("OZONE_MANAGER_SECRET={PRIVATE_KEY}"),
        _ => format!("OZONE_{kind}_SECRET={kind:-<32} OZONE_MANAGER_PUBLIC_KEY={PUBLIC_KEY}"),
    });
    Vec::from_iter(variables).join(" ")
}

fn start(hosts: &Hosts, host: usize, variables: &str, options: &str) {
    let script = format!(
        "rm -f /srv/status; : >/srv/errors
         (set +e; {variables} {AS_USER} {RUN} {options} >/srv/out 2>/srv/errors & echo $! >/srv/pid
          wait $!; echo $? >/srv/status) >/dev/null 2>&1 &"
    );
    hosts.run(host, &script);
}

fn probe(path: &str) -> String {
    format!("curl -fsS http://127.0.0.1:9899/{path}")
}

fn wait_until_ready(hosts: &Hosts, host: usize) {
    hosts.eventually(host, &format!("tail -n5 /srv/errors; {}", probe("ready")));
}

fn wait_for_notice(hosts: &Hosts, host: usize, text: &str) {
    let script = format!("tail -n5 /srv/errors; grep -Fe '{text}' /srv/errors");
    hosts.eventually(host, &script);
}

/// Waits until `host` has found a `reason` against a new cluster.
fn assert_waits(hosts: &Hosts, host: usize, reason: &str) {
    wait_for_notice(hosts, host, &format!("no cluster, because {reason}"));
    hosts.run(host, &probe("live"));
    hosts.refuses(host, &probe("ready"), "503");
    hosts.run(host, "test ! -e /var/lib/ozone/conf/ozone-site.xml");
}

fn lose_volume(hosts: &mut Hosts, host: usize) {
    hosts.crash(host);
    hosts.erase(host);
    hosts.boot(host);
}

fn s3(key: &str) -> String {
    format!(
        "{CURL} --fail-with-body -sS --aws-sigv4 aws:amz:us-east-1:s3 -u {key} -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
    )
}

/// Landlock demands that flag. The unit tests of the confinement check its rules.
fn assert_web_is_confined(hosts: &Hosts) {
    for service in ["s3g", "recon"] {
        let script = format!(
            "cd /proc/$(pgrep -f '^[^ ]*ozone {service}$'); grep '^NoNewPrivs:.1' status
             if grep -a _SECRET environ; then exit 1; fi"
        );
        hosts.run(1, &script);
    }
}

#[test]
fn a_sole_manager_serves_its_public_name_and_copies_its_backups_under_its_secret() {
    let hosts = Hosts::new(1);
    let manager = address(1);
    hosts.run(1, "install -d -o ozone /srv/disk");
    let options = format!(
        "--managers {manager} --address {manager} --auto-create --disk /srv/disk --public-name localhost"
    );
    let variables = format!("{KEY} {}", secrets(&["MANAGER"]));
    start(&hosts, 1, &variables, &options);
    wait_until_ready(&hosts, 1);
    assert_web_is_confined(&hosts);
    hosts.run(
        1,
        &format!(
            "{} https://localhost:9878/
             {CURL} -fsS -u ann:first-secret https://localhost:9888/api/v1/session",
            s3("ann:first-secret")
        ),
    );
    // The agent of a confined service checks the settings with another process.
    hosts.run(
        1,
        &format!("{AS_USER} ozone host restart --all --force s3g recon"),
    );
    assert_web_is_confined(&hosts);

    hosts.run(1, &format!("{AS_USER} ozone admin backup create"));
    let listed = hosts.run(
        1,
        &format!(
            "echo {PRIVATE_KEY} >/srv/key; if grep -F {PRIVATE_KEY} /srv/out /srv/errors; then exit 1; fi
             ozone admin backup verify --from /srv/disk/backups --set ozone.backup.key.file=/srv/key"
        ),
    );
    assert!(
        listed.contains("\nom-") && listed.contains("\nscm-"),
        "{listed}"
    );
}

#[test]
fn one_container_serves_only_the_holder_of_its_latest_key() {
    let hosts = Hosts::new(2);
    hosts.refuses(1, &format!("{AS_USER} {RUN}"), "OZONE_SECRET_KEY");
    hosts.refuses(1, &format!("{KEY} {RUN}"), "would replace /etc/ozone");
    hosts.run(2, "mkdir /var/lib/ozone/metadata /var/lib/ozone/hdds");
    hosts.refuses(2, &format!("{KEY} {AS_USER} {RUN}"), "configured by hand");
    start(&hosts, 1, KEY, "--set ozone.backup.interval=7h");
    wait_until_ready(&hosts, 1);
    let roots = hosts.run(1, "cat /var/lib/ozone/conf/ca.crt");
    hosts.run(2, &format!("echo '{roots}' >/var/lib/ozone/conf/ca.crt"));
    // Host 2 has published the ports of the container on its loopback address.
    let published = format!("--connect-to ::{}: https://127.0.0.1", address(1));
    let (bucket, console) = (
        format!("{published}:9878/work"),
        format!("{published}:9888/api/v1"),
    );
    let ann = s3("ann:first-secret");
    hosts.run(2, &format!("{CONTENT} >/srv/file; {ann} -X PUT {bucket}"));
    hosts.eventually(2, &format!("{ann} -T /srv/file {bucket}/file"));
    hosts.refuses(2, &format!("{CURL} -fsS {bucket}/file"), "403");
    hosts.refuses(2, &format!("{CURL} -fsS {console}/volumes"), "401");
    let sign_in = format!("{CURL} -fsS -u ann:first-secret {console}/session | grep ann");
    hosts.eventually(2, &sign_in);
    for url in [&bucket, &console] {
        let plain = url.replace("https", "http");
        hosts.run(2, &format!("if {ann} {plain}; then exit 1; fi"));
    }
    assert_web_is_confined(&hosts);
    hosts.run(1, "grep '^om: ' /srv/out; ! grep oz1 /srv/out /srv/errors");
    let interval = format!("{AS_USER} ozone getconf confKey ozone.backup.interval");
    assert_eq!(hosts.run(1, &interval), "7h\n");

    hosts.run(1, "kill $(cat /srv/pid)");
    hosts.eventually(1, "grep -x 0 /srv/status");
    hosts.run(1, "! pgrep -f '^[^ ]*ozone (scm|om|datanode|s3g|recon)$'");
    // This is a volume of release 0.6.0.
    hosts.run(
        1,
        "cd /var/lib/ozone; mv host/web/credentials/* host/credentials; rm -r host/web
         perl -0pi -e 's|<property>\\s*<name>ozone.host.web.dir<.*?</property>||s or die' conf/host.xml",
    );
    let root = "OZONE_ACCESS_KEY=root OZONE_SECRET_KEY=second-secret";
    start(&hosts, 1, root, "");
    wait_until_ready(&hosts, 1);
    assert_web_is_confined(&hosts);
    let read = format!("{} {bucket}/file", s3("root:second-secret"));
    hosts.eventually(2, &format!("{read} | cmp - /srv/file"));
    hosts.refuses(2, &format!("{ann} {bucket}/file"), "InvalidAccessKeyId");
    assert_ne!(hosts.run(1, &interval), "7h\n");
}

#[test]
fn the_only_server_creates_no_second_cluster_after_the_loss_of_its_volume() {
    let mut hosts = Hosts::new(2);
    let (manager, secret) = (address(1), secrets(&["MANAGER"]));
    let start_manager = |hosts: &Hosts| {
        let options = format!("--managers {manager} --address {manager}");
        start(hosts, 1, &format!("{KEY} {secret}"), &options);
    };
    start_manager(&hosts);
    hosts.run(
        2,
        &format!("{secret} timeout 240 ozone host create {manager}"),
    );
    hosts.run(1, CLUSTER_ID);

    lose_volume(&mut hosts, 1);
    start_manager(&hosts);
    assert_waits(&hosts, 1, "it may have lost one");
}

#[test]
fn a_holder_of_the_clients_secret_cannot_pose_as_their_manager() {
    let hosts = Hosts::new(2);
    let (impostor, secret) = (address(1), secrets(&["CLIENT"]));
    let own_key = PRIVATE_KEY.replace('/', "+");
    let variables = format!("{KEY} {secret} OZONE_MANAGER_SECRET={own_key}");
    let options = format!("--managers {impostor} --address {impostor} --auto-create");
    start(&hosts, 1, &variables, &options);
    wait_until_ready(&hosts, 1);
    start(
        &hosts,
        2,
        &secret,
        &format!("--managers {impostor} --kind client"),
    );
    wait_for_notice(&hosts, 2, "is no manager of this cluster");
    hosts.run(2, &format!("! {CLUSTER_ID}"));
}

#[test]
fn the_only_manager_creates_no_second_cluster_beside_its_datanode() {
    let mut hosts = Hosts::new(3);
    let [manager, datanode, stranger] = [1, 2, 3].map(address);
    let start_manager = |hosts: &Hosts| {
        hosts.run(1, &format!("echo {datanode} >/srv/datanodes"));
        let variables = format!(
            "{KEY} {}",
            secrets(&["MANAGER", "DATANODE", "ADMINISTRATOR"])
        );
        let options = format!(
            "--managers {manager} --address {manager} --datanodes /srv/datanodes --auto-create"
        );
        start(hosts, 1, &variables, &options);
    };
    let start_datanode = |hosts: &Hosts, host: usize| {
        let options = format!(
            "--managers {manager} --address {} --kind datanode",
            address(host)
        );
        start(hosts, host, &secrets(&["DATANODE"]), &options);
    };
    start_manager(&hosts);
    start_datanode(&hosts, 2);
    (1..=2).for_each(|host| wait_until_ready(&hosts, host));

    start_datanode(&hosts, 3);
    wait_for_notice(&hosts, 3, &format!("--datanodes lacks {stranger}"));
    lose_volume(&mut hosts, 3);
    let options = format!("--managers {manager} --kind administrator");
    let stolen = secrets(&["DATANODE"]).replacen("DATANODE", "ADMINISTRATOR", 1);
    start(&hosts, 3, &stolen, &options);
    wait_for_notice(&hosts, 3, "has another OZONE_ADMINISTRATOR_SECRET");
    lose_volume(&mut hosts, 3);
    let enrol = format!("{} {AS_USER} {RUN} {options}", secrets(&["ADMINISTRATOR"]));
    hosts.run(3, &enrol);
    let listed = hosts.run(3, &format!("{AS_USER} ozone admin datanode list"));
    assert!(listed.contains(&datanode), "{listed}");

    hosts.crash(2);
    lose_volume(&mut hosts, 1);
    // A host that has joined does not need the cluster for its start.
    hosts.run(3, &enrol);
    start_manager(&hosts);
    assert_waits(&hosts, 1, &format!("{datanode} does not answer"));
    hosts.boot(2);
    start_datanode(&hosts, 2);
    assert_waits(&hosts, 1, &format!("{datanode} is not empty"));
    hosts.run(2, &probe("live"));
}

#[test]
fn the_first_of_three_managers_rejoins_with_an_empty_volume_and_stops_in_turn() {
    let mut hosts = Hosts::new(3);
    let start_manager = |hosts: &Hosts, host: usize| {
        let variables = format!("{KEY} {}", secrets(&["MANAGER"]));
        let options = format!(
            "--managers /srv/managers --auto-create --address {}",
            address(host)
        );
        start(hosts, host, &variables, &options);
    };
    let declare = |hosts: &Hosts, host: usize, count: usize| {
        let managers = Vec::from_iter((1..=count).map(address)).join(",");
        hosts.run(host, &format!("echo {managers} >/srv/managers"));
    };
    // The first manager learns of the third while it runs.
    for (host, count) in [(1, 2), (2, 3), (3, 3)] {
        declare(&hosts, host, count);
        start_manager(&hosts, host);
    }
    hosts.eventually(1, CLUSTER_ID);
    declare(&hosts, 1, 3);
    (1..=3).for_each(|host| wait_until_ready(&hosts, host));
    let cluster = hosts.run(1, CLUSTER_ID);
    hosts.run(
        2,
        &format!("{CONTENT} >/srv/file; {AS_USER} ozone sh bucket create s3v/work"),
    );
    hosts.eventually(
        2,
        &format!("{AS_USER} ozone sh key put s3v/work/file /srv/file"),
    );
    for host in [2, 3] {
        let known = "test $(grep -c 'm.address.' /var/lib/ozone/conf/cluster/members.xml) = 6";
        hosts.eventually(host, known);
    }

    hosts.crash(2);
    hosts.crash(3);
    lose_volume(&mut hosts, 1);
    declare(&hosts, 1, 3);
    start_manager(&hosts, 1);
    assert_waits(&hosts, 1, &format!("{} does not answer", address(2)));
    for host in [2, 3] {
        hosts.boot(host);
        start_manager(&hosts, host);
    }
    (1..=3).for_each(|host| wait_until_ready(&hosts, host));
    assert_eq!(hosts.run(1, CLUSTER_ID), cluster);
    let read = format!("{AS_USER} ozone sh key cat s3v/work/file | cksum");
    assert_eq!(
        hosts.run(1, &read),
        hosts.run(1, &format!("{CONTENT} | cksum"))
    );

    hosts.run(3, &format!("{AS_USER} ozone host stop s3g"));
    hosts.eventually(3, &format!("! {}", probe("ready")));
    hosts.eventually(2, &format!("{} && kill $(cat /srv/pid)", probe("ready")));
    wait_for_notice(&hosts, 2, &format!("{} must return first", address(3)));
    hosts.run(2, &format!("{AS_USER} ozone host status"));
    // No ready manager is left, so waiting protects nothing.
    hosts.run(1, "kill $(cat /srv/pid)");
    hosts.eventually(2, "grep -x 0 /srv/status");
}

#[test]
fn a_manager_stops_without_waiting_for_a_dead_datanode() {
    let mut hosts = Hosts::new(4);
    let (managers, datanode) = ([1, 2, 3].map(address).join(","), address(4));
    let options = |host, rest| format!("--managers {managers} --address {} {rest}", address(host));
    let of_manager =
        "--datanodes /srv/datanodes --auto-create --set ozone.scm.stale.node.interval=15s";
    let variables = format!("{KEY} {}", secrets(&["MANAGER", "DATANODE"]));
    for host in 1..=3 {
        hosts.run(host, &format!("echo {datanode} >/srv/datanodes"));
        start(&hosts, host, &variables, &options(host, of_manager));
    }
    start(
        &hosts,
        4,
        &secrets(&["DATANODE"]),
        &options(4, "--kind datanode"),
    );
    (1..=4).for_each(|host| wait_until_ready(&hosts, host));

    hosts.crash(4);
    hosts.eventually(
        2,
        &format!("{AS_USER} ozone host list | grep '^{datanode} *down'"),
    );
    hosts.eventually(2, &format!("{AS_USER} ozone host ok-to-stop"));
    hosts.eventually(2, &format!("{} && kill $(cat /srv/pid)", probe("ready")));
    hosts.eventually(2, "grep -x 0 /srv/status");
    hosts.run(
        2,
        &format!("! grep -F '{datanode} must return first' /srv/errors"),
    );
}
