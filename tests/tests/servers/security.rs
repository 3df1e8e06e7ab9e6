//! Certificates, mutual TLS, block tokens, and request id propagation.

use std::fs;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use ozone_tests::blocks::BlockLocation;
use ozone_tests::cluster::binary;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::credentials::{assert_keys_and_certificates, own_certificates};
use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

const SECURE: (&str, &str) = ("ozone.security.enabled", "true");
const CLIENT_FILE: &str = "ozone.security.client.certificate.file";
const JOIN_FILE: &str = "ozone.security.join.certificate.file";
/// Relative to the cluster's directory.
const OM: &str = "metadata/om";
const DATANODE: &str = "datanode-1/metadata";
const TIMEOUT: Duration = Duration::from_secs(120);

/// Creates a cluster without starting it.
fn daemons(properties: &[(&'static str, &'static str)]) -> Daemons {
    Daemons::new(DaemonOptions {
        properties: properties.to_vec(),
        log_requests: true,
        ..DaemonOptions::single_replica()
    })
}

/// Starts SCM with security enabled.
fn secure_scm(more: &[(&'static str, &'static str)]) -> Daemons {
    let mut daemons = daemons(&[&[SECURE], more].concat());
    daemons.succeed(&["scm", "--init"]);
    daemons.start_one(Daemon::Scm);
    daemons
}

/// Starts SCM, the OM and a datanode with security enabled, and issues `client.pem`.
fn secure_daemons(more: &[(&'static str, &'static str)]) -> Daemons {
    let mut daemons = secure_scm(more);
    let join = file(&daemons, "join.pem");
    daemons.succeed(&["admin", "cert", "join", "--as=om,datanode", &join]);
    daemons.set(JOIN_FILE, &join);
    daemons.succeed(&["om", "--init"]);
    daemons.start_one(Daemon::Om);
    daemons.start_one(Daemon::Datanode(1));
    issue_client_cert(&daemons, "root", &file(&daemons, "client.pem"));
    daemons
}

/// Issues a client certificate bundle for `user`.
fn issue_client_cert(daemons: &Daemons, user: &str, file: &str) {
    daemons.succeed(&["admin", "cert", "client", user, file]);
}

fn file(daemons: &Daemons, name: &str) -> String {
    daemons.dir().join(name).display().to_string()
}

fn with_client<'a>(file: &'a str, args: &[&'a str]) -> Vec<String> {
    let set = format!("{CLIENT_FILE}={file}");
    let start = ["--set".to_owned(), set];
    let args = args.iter().map(|arg| (*arg).to_owned());
    start.into_iter().chain(args).collect()
}

/// Runs `ozone` with the certificate in `bundle`.
fn run_with_cert(daemons: &Daemons, bundle: &str, args: &[&str]) -> Output {
    let bundle = file(daemons, bundle);
    let args = with_client(&bundle, args);
    let args: Vec<_> = args.iter().map(String::as_str).collect();
    daemons.ozone(&args)
}

fn run_as_root(daemons: &Daemons, args: &[&str]) {
    let output = run_with_cert(daemons, "client.pem", args);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {text}");
}

fn assert_failed(output: &Output, words: &[&str]) {
    assert_refused(&Refused::from(output), words);
}

#[test]
fn secure_daemons_serve_only_authenticated_clients() {
    let daemons = secure_daemons(&[]);
    run_as_root(&daemons, &["sh", "volume", "create", "vol"]);
    run_as_root(&daemons, &["sh", "bucket", "create", "vol/bucket"]);
    let (source, fetched) = (file(&daemons, "file"), file(&daemons, "back"));
    fs::write(&source, bytes(7, 3 << 20)).unwrap();
    run_as_root(&daemons, &["sh", "key", "put", "vol/bucket/key", &source]);
    run_as_root(&daemons, &["sh", "key", "get", "vol/bucket/key", &fetched]);
    assert_eq!(fs::read(source).unwrap(), fs::read(fetched).unwrap());

    // Keys and certificates are at their documented paths, and the serial numbers are recorded.
    let (om, datanode) = (daemons.dir().join(OM), daemons.dir().join(DATANODE));
    assert_keys_and_certificates(&om);
    assert_keys_and_certificates(&datanode.join("dn"));
    let version = fs::read_to_string(om.join("current/VERSION")).unwrap();
    let own = own_certificates(&om);
    let serial = own[0].trim_end_matches(".crt");
    assert!(
        version.contains(&format!("omCertSerialId={serial}\n")),
        "{version}"
    );
    let id = fs::read_to_string(datanode.join("datanode.id")).unwrap();
    assert!(id.contains("certSerialId"), "{id}");

    // Three clients: without a certificate, without TLS, and from another cluster.
    issue_client_cert(&secure_scm(&[]), "root", &file(&daemons, "stranger.pem"));
    let anonymous = daemons.ozone(&["sh", "volume", "info", "vol"]);
    assert_failed(&anonymous, &[CLIENT_FILE, "ozone admin cert client"]);
    let off = [
        "--set",
        "ozone.security.enabled=false",
        "sh",
        "volume",
        "list",
    ];
    let plaintext = daemons.ozone(&off);
    assert_failed(&plaintext, &["speaks TLS", "ozone.security.enabled"]);
    let refused = run_with_cert(&daemons, "stranger.pem", &["sh", "volume", "list"]);
    assert_failed(&refused, &["root certificate that this side trusts"]);
    // A client that retries until its deadline reports one of these errors.
    for output in [anonymous, plaintext, refused] {
        let text = Refused::from(&output).text;
        assert!(
            !text.contains("cannot reach an OM") && !text.contains("timed out"),
            "a rejected client kept retrying: {text}"
        );
    }

    // A user's certificate grants only that user's rights, and a join bundle allows only joining.
    issue_client_cert(&daemons, "bilbo", &file(&daemons, "bilbo.pem"));
    let refused = run_with_cert(&daemons, "bilbo.pem", &["sh", "volume", "create", "other"]);
    assert_failed(&refused, &["PERMISSION_DENIED"]);
    let refused = run_with_cert(&daemons, "join.pem", &["sh", "volume", "list"]);
    assert_failed(&refused, &["is not authorized for this call"]);
}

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
fn a_request_id_appears_in_the_logs_of_all_involved_servers() {
    let daemons = secure_daemons(&[]);
    run_as_root(&daemons, &["sh", "volume", "create", "vol"]);
    run_as_root(&daemons, &["sh", "bucket", "create", "vol/bucket"]);
    let source = file(&daemons, "file");
    fs::write(&source, bytes(7, 3 << 20)).unwrap();
    run_as_root(&daemons, &["sh", "key", "put", "vol/bucket/key", &source]);
    let committed = daemons.request_ids(Daemon::Om, "CommitKey");
    assert_eq!(committed.len(), 1, "{committed:?}");
    for (server, op) in [
        (Daemon::Om, "CreateKey"),
        (Daemon::Om, "AllocateBlocks"),
        (Daemon::Scm, "AllocateScmBlock"),
        (Daemon::Datanode(1), "WriteChunk"),
        (Daemon::Datanode(1), "PutBlock"),
    ] {
        let ids = daemons.request_ids(server, op);
        assert!(
            ids.contains(&committed[0]),
            "{server} {op}: {ids:?}, not {committed:?}"
        );
    }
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
fn a_server_without_a_join_certificate_fails_with_a_remedy() {
    let mut daemons = secure_scm(&[]);
    for refused in [
        Refused::from(&daemons.ozone(&["om", "--init"])),
        daemons.refused(Daemon::Datanode(1)),
    ] {
        assert_refused(&refused, &[JOIN_FILE, "ozone admin cert join"]);
    }
    // A datanode join bundle cannot enrol an OM.
    let join = file(&daemons, "join.pem");
    daemons.succeed(&["admin", "cert", "join", &join, "--as", "datanode"]);
    daemons.set(JOIN_FILE, &join);
    let refused = daemons.ozone(&["om", "--init"]);
    assert_failed(&refused, &["may not request a certificate for OM"]);
    let own = own_certificates(&daemons.dir().join(OM));
    assert_eq!(own, Vec::<String>::new());
}

#[test]
fn without_security_nothing_but_loopback_is_served() {
    let daemons = daemons(&[]);
    daemons.succeed(&["scm", "--init"]);
    let open = ["--set", "ozone.scm.client.address=0.0.0.0:0", "scm"];
    let refused = daemons.ozone(&open);
    assert_failed(&refused, &["0.0.0.0", "ozone.security.enabled"]);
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
