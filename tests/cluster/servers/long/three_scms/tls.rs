//! Three SCMs with security: sub-CAs, enrolment and renewal.

use std::fs;

use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::scms::{ALL, Scms, TIMEOUT};
use ozone_tests::wait::wait_for;

use super::{assert_equal_replicas, assert_readable, file, put, start_other_servers};
use crate::three_scms::{admin, assert_admin_refused, options};

const CLIENT_FILE: &str = "ozone.security.client.certificate.file";
const JOIN_FILE: &str = "ozone.security.join.certificate.file";

#[test]
fn with_tls_servers_enrol_and_serve_while_the_primary_is_down() {
    let mut cluster = Scms::three(options(&[("ozone.security.enabled", "true")]));
    cluster.start_primary();
    assert_refused(
        &Refused::from(&cluster.ozone(2, &["scm", "--init"])),
        &["--bootstrap"],
    );
    assert_refused(
        &Refused::from(&cluster.ozone(2, &["scm", "--bootstrap"])),
        &[JOIN_FILE],
    );
    let [join, root, bilbo] =
        ["join.pem", "root.pem", "bilbo.pem"].map(|name| file(&cluster, name));
    cluster.succeed(1, &["admin", "cert", "join", "--as", "scm", &join]);
    cluster.succeed(1, &["admin", "cert", "client", "root", &root]);
    cluster.daemons.set(JOIN_FILE, &join);
    cluster.daemons.set(CLIENT_FILE, &root);
    cluster.join(2);
    // The root CA signs the third sub-CA although the primary does not lead.
    admin(&cluster, &["scm", "transfer", "-n", "scm2"]);
    cluster.join(3);
    let certificate =
        |n: usize, name: &str| fs::read(cluster.dir(n).join("scm").join(name)).unwrap();
    for n in ALL {
        assert_eq!(
            certificate(n, "sub-ca/certs/CA-1.crt"),
            certificate(1, "ca/certs/certificate.crt")
        );
        certificate(
            n,
            &format!("sub-ca/certs/{}.crt", cluster.version(n, "scmCertSerialId")),
        );
        assert_eq!(
            fs::read_dir(cluster.dir(n).join("scm/sub-ca/certs"))
                .unwrap()
                .count(),
            2
        );
    }

    cluster.kill9(1);
    cluster.succeed(3, &["admin", "cert", "join", "--as=om,datanode", &join]);
    cluster.succeed(3, &["admin", "cert", "client", "bilbo", &bilbo]);
    start_other_servers(&mut cluster);
    put(&cluster, 1);
    assert_readable(&cluster, 1);
    cluster.start(1);
    // Two join files, two users, the OM and the datanode.
    assert_eq!(assert_equal_replicas(&cluster)["validCerts"]["rows"], 6);

    // The new sub-CA of a primary that has lost the root key is trusted too.
    cluster.succeed(3, &["admin", "cert", "join", "--as", "scm", &join]);
    cluster.lose_disk(1);
    cluster.join(1);
    admin(&cluster, &["scm", "transfer", "-n", "scm1"]);
    put(&cluster, 2);

    cluster.daemons.set(CLIENT_FILE, &bilbo);
    let commands: [&[&str]; 5] = [
        &["safemode", "enter"],
        &["safemode", "exit"],
        &["scm", "transfer", "-r"],
        &["scm", "decommission", "--nodeid", "scm3"],
        &["scm", "checksum"],
    ];
    for command in commands {
        assert_admin_refused(&cluster, command, &["not an administrator"]);
    }
    cluster.daemons.set(CLIENT_FILE, &root);
}

#[test]
fn servers_renew_their_certificates_while_the_primary_is_down() {
    let mut cluster = Scms::three(options(&[
        ("ozone.security.enabled", "true"),
        ("hdds.x509.default.duration", "20s"),
    ]));
    cluster.start_primary();
    let [join, root] = ["join.pem", "root.pem"].map(|name| file(&cluster, name));
    cluster.succeed(
        1,
        &["admin", "cert", "join", "--as", "scm,om,datanode", &join],
    );
    cluster.daemons.set(JOIN_FILE, &join);
    cluster.daemons.set(CLIENT_FILE, &root);
    let issue = |cluster: &Scms, n| cluster.succeed(n, &["admin", "cert", "client", "root", &root]);
    cluster.join(2);
    cluster.join(3);
    issue(&cluster, 1);
    start_other_servers(&mut cluster);
    cluster.kill9(1);
    // A certificate that is issued now outlives those of the servers.
    cluster.succeed(
        2,
        &["admin", "cert", "client", "root", &root, "--valid=20s"],
    );
    wait_for(TIMEOUT, || {
        let output = cluster.daemons.ozone(&["sh", "volume", "list"]);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        let has_expired = error.contains("does not accept this side's certificate");
        has_expired.then_some(()).ok_or(error)
    });
    issue(&cluster, 3);
    put(&cluster, 1);
    assert_readable(&cluster, 1);
}
