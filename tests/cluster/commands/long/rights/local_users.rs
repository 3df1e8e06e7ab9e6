//! A cluster without security, and the other accounts of its host.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use ozone_tests::cluster::copy_binary;
use ozone_tests::s3::endpoint;
use ozone_tests::webhdfs::HttpFs;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

use crate::rights::{OTHER, script_as};

const REMEDY: &str = "--allow-other-users";

fn printed(cluster: &Cluster, script: &str) -> String {
    let output = script_as(OTHER, cluster.scratch(), script)
        .output()
        .unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn listeners(cluster: &Cluster) -> Vec<String> {
    let all = String::from_utf8(Command::new("ss").arg("-Htlnp").output().unwrap().stdout).unwrap();
    let own = all
        .lines()
        .filter(|line| line.contains(&format!("pid={},", cluster.pid())));
    own.map(|line| line.split_whitespace().nth(3).unwrap().to_owned())
        .collect()
}

#[test]
fn only_s3_admits_another_account_unless_an_option_opens_all_ports() {
    let mut cluster = Cluster::start(ClusterOptions {
        recon: true,
        ..ClusterOptions::single_replica()
    });
    fs::set_permissions(cluster.scratch(), Permissions::from_mode(0o755)).unwrap();
    copy_binary(&cluster.scratch().join("ozone"));
    let file = cluster.bucket("vol", "bucket").join("file");
    fs::write(&file, "my diary").unwrap();
    fs::File::open(file).unwrap().sync_all().unwrap();

    let mut open = listeners(&cluster);
    // The lowest port only reserves the range of the others, and accepts nothing.
    open.sort();
    open.remove(0);
    assert!(open.len() > 10, "{open:?}");
    open.retain(|address| {
        !printed(
            &cluster,
            &format!("curl -s --noproxy '*' http://{address}/"),
        )
        .contains(REMEDY)
    });
    assert!(
        open.len() == 1 && endpoint(&cluster).ends_with(&open[0]),
        "{open:?}"
    );
    assert_eq!(printed(&cluster, "grep -rsl 'my diary' data"), "");

    let read = |cluster: &Cluster| {
        let om = cluster.om_address();
        printed(
            cluster,
            &format!(
                "HADOOP_USER_NAME=root ./ozone sh --set ozone.om.address={om} key cat vol/bucket/file"
            ),
        )
    };
    let refusal = read(&cluster);
    assert!(refusal.contains(REMEDY), "{refusal}");
    cluster.stop();
    cluster.set_args(&[REMEDY]);
    cluster.restart();
    assert_eq!(read(&cluster), "my diary");
}

#[test]
fn separate_servers_refuse_another_account_unless_a_setting_opens_their_ports() {
    const KEY: &str = "ozone.security.allow.other.users";
    for is_open in [false, true] {
        let mut cluster = Daemons::new(DaemonOptions::single_replica());
        if is_open {
            cluster.set(KEY, "true");
        }
        cluster.start_servers();
        cluster.start_one(Daemon::Recon);
        let httpfs = HttpFs::start(&cluster);
        let servers = [Daemon::Scm, Daemon::Om, Daemon::Datanode(1), Daemon::Recon];
        let addresses = servers.map(|it| format!("127.0.0.1:{}", cluster.http_port(it)));
        for address in addresses.iter().chain([&httpfs.client.address]) {
            let script = format!("curl -s --noproxy '*' http://{address}/health");
            let answer = script_as(OTHER, Path::new("/"), &script).output().unwrap();
            let text = String::from_utf8_lossy(&answer.stdout);
            assert!(
                !text.is_empty() && text.contains(KEY) != is_open,
                "{address}: {text}"
            );
        }
    }
}
