//! The long tests of [`crate::security`].

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use ozone_tests::blocks::BlockLocation;
use ozone_tests::cluster::binary;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::credentials::{assert_keys_and_certificates, own_certificates};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon};

use crate::security::{
    CLIENT_FILE, DATANODE, OM, SECURE, assert_failed, file, issue_client_cert, run_as_root,
    run_with_cert, secure_daemons, with_client,
};
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn restarts_of_up_leave_no_certificate_that_holds_up_a_rotation() {
    let mut cluster = Cluster::new(ClusterOptions::single_replica());
    cluster.set("ozone.security.enabled=true");
    cluster.set("ozone.web.tls.enabled=true");
    cluster.restart();
    cluster.stop();
    cluster.restart();
    let admin = |options: &[&str]| {
        let mut command = Command::new(binary());
        command.env("OZONE_CONF_DIR", cluster.dir().join("conf"));
        let output = command.arg("admin").args(options).output().unwrap();
        match output.status.success() {
            true => Ok(()),
            false => Err(format!("{output:?}")),
        }
    };
    admin(&["backup", "create"]).unwrap();
    admin(&["cert", "rotate"]).unwrap();
    wait_for(TIMEOUT, || admin(&["cert", "rotate", "--finish"]));

    // SCM backs up the new authority by itself.
    let read = |dir: &str, folder: &str| -> Vec<Vec<u8>> {
        let is_wanted = |path: &std::path::Path| path.parent().unwrap().ends_with(folder);
        let files = ozone_tests::corrupt::find(&cluster.dir().join(dir), &is_wanted);
        files
            .iter()
            .filter_map(|it| std::fs::read(it).ok())
            .collect()
    };
    wait_for(TIMEOUT, || {
        let (chain, chunks) = (read("scm", "sub-ca/certs"), read("backups", "chunks"));
        let is_stored = |pem: &Vec<u8>| chunks.iter().any(|it| it.ends_with(pem));
        (!chain.is_empty() && chain.iter().all(is_stored))
            .then_some(())
            .ok_or("no backup has the new chain".to_owned())
    });
}

#[test]
fn inline_packing_works_with_security_enabled() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec![format!("{}={}", SECURE.0, SECURE.1)],
        ..ClusterOptions::default()
    });
    let small = cluster.bucket("vol", "bucket").join("small");
    let content = bytes(7, 5000);
    write_durably(&small, &content).unwrap();
    let client = cluster.dir().join("client.pem").display().to_string();
    let info = with_client(&client, &["sh", "key", "info", "/vol/bucket/small"]);
    let on = [&format!("--set={}={}", SECURE.0, SECURE.1)];
    let info: Vec<_> = on.into_iter().chain(&info).map(String::as_str).collect();
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&info);
        assert!(output.status.success(), "{output:?}");
        let info = String::from_utf8(output.stdout).unwrap();
        match BlockLocation::parse_all(&info).is_empty() {
            true => Err("the file is still inline".to_owned()),
            false => Ok(()),
        }
    });
    assert_eq!(fs::read(&small).unwrap(), content);
}

#[test]
fn certificates_are_renewed_while_the_cluster_runs() {
    let mut daemons = secure_daemons(&[("hdds.x509.default.duration", "40s")]);
    run_as_root(&daemons, &["sh", "volume", "create", "vol"]);
    let dirs = [OM.into(), format!("{DATANODE}/dn")].map(|dir| daemons.dir().join(dir));
    let certificates = || dirs.each_ref().map(|dir| own_certificates(dir));
    // A running client renews its file, and an unused file expires.
    let mounted = file(&daemons, "mount.pem");
    issue_client_cert(&daemons, "root", &mounted);
    daemons.spawn_with(Daemon::Mount, &[&format!("--set={CLIENT_FILE}={mounted}")]);
    let first = certificates();
    let issued_at = Instant::now();
    // Wait until the initial server and client certificates have expired. Validity has a granularity of seconds.
    wait_for(TIMEOUT, || {
        daemons.assert_running();
        let now = certificates();
        let renewed = now.iter().zip(&first).all(|(now, first)| now != first);
        match renewed && issued_at.elapsed() > Duration::from_secs(42) {
            true => Ok(()),
            false => Err(format!("{now:?} after {first:?}")),
        }
    });
    let refused = run_with_cert(&daemons, "client.pem", &["sh", "volume", "list"]);
    assert_failed(&refused, &["does not accept this side's certificate"]);
    let renewed = run_with_cert(&daemons, "mount.pem", &["sh", "volume", "list"]);
    assert!(renewed.status.success(), "{renewed:?}");
    issue_client_cert(&daemons, "root", &file(&daemons, "client.pem"));
    run_as_root(&daemons, &["sh", "volume", "info", "vol"]);
    run_as_root(&daemons, &["sh", "bucket", "create", "vol/bucket"]);
    let source = file(&daemons, "file");
    fs::write(&source, bytes(7, 1 << 20)).unwrap();
    run_as_root(&daemons, &["sh", "key", "put", "vol/bucket/key", &source]);
}

#[test]
fn security_can_be_switched_on_and_off_for_a_cluster_that_has_data() {
    let mut cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        ..ClusterOptions::default()
    });
    let om = cluster.dir().join("om/ozone-metadata/om");
    let datanode = cluster.dir().join("datanode-1/ozone-metadata/dn");
    // Servers get certificates even with security disabled.
    wait_for(TIMEOUT, || {
        match [&om, &datanode].map(|dir| own_certificates(dir).len()) {
            [1, 1] => Ok(()),
            found => Err(format!("{found:?} certificates")),
        }
    });
    assert_keys_and_certificates(&om);
    let unauthenticated = own_certificates(&om);
    let content = bytes(9, 1 << 20);
    fs::write(cluster.bucket("vol", "bucket").join("f"), &content).unwrap();
    cluster.stop();
    cluster.set("ozone.security.enabled=true");
    cluster.restart();
    assert_ne!(
        own_certificates(&om),
        unauthenticated,
        "the certificate issued without authentication must be replaced"
    );
    let file = cluster.mountpoint().join("vol/bucket/f");
    assert_eq!(fs::read(&file).unwrap(), content);
    let client = cluster.dir().join("client.pem").display().to_string();
    let secure = ["--set", "ozone.security.enabled=true"];
    let args = with_client(
        &client,
        &[&secure[..], &["sh", "key", "cat", "vol/bucket/f"]].concat(),
    );
    let args: Vec<_> = args.iter().map(String::as_str).collect();
    assert_eq!(cluster.ozone(&args).stdout, content);
    assert!(!cluster.ozone(&["sh", "volume", "list"]).status.success());
    fs::write(&file, b"written with security on").unwrap();
    cluster.stop();
    cluster.set("ozone.security.enabled=false");
    cluster.restart();
    assert_eq!(fs::read(&file).unwrap(), b"written with security on");
}
