//! Certificates, mutual TLS, block tokens, and request id propagation.

use std::fs;
use std::process::Output;

use ozone_tests::content::bytes;
use ozone_tests::credentials::{assert_keys_and_certificates, own_certificates};
use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::{Daemon, DaemonOptions, Daemons};

pub(crate) const SECURE: (&str, &str) = ("ozone.security.enabled", "true");
pub(crate) const CLIENT_FILE: &str = "ozone.security.client.certificate.file";
const JOIN_FILE: &str = "ozone.security.join.certificate.file";
/// Relative to the cluster's directory.
pub(crate) const OM: &str = "metadata/om";
pub(crate) const DATANODE: &str = "datanode-1/metadata";

/// Creates a cluster without starting it.
pub(crate) fn daemons(properties: &[(&'static str, &'static str)]) -> Daemons {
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
pub(crate) fn secure_daemons(more: &[(&'static str, &'static str)]) -> Daemons {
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
pub(crate) fn issue_client_cert(daemons: &Daemons, user: &str, file: &str) {
    daemons.succeed(&["admin", "cert", "client", user, file]);
}

pub(crate) fn file(daemons: &Daemons, name: &str) -> String {
    daemons.dir().join(name).display().to_string()
}

pub(crate) fn with_client<'a>(file: &'a str, args: &[&'a str]) -> Vec<String> {
    let set = format!("{CLIENT_FILE}={file}");
    let start = ["--set".to_owned(), set];
    let args = args.iter().map(|arg| (*arg).to_owned());
    start.into_iter().chain(args).collect()
}

/// Runs `ozone` with the certificate in `bundle`.
pub(crate) fn run_with_cert(daemons: &Daemons, bundle: &str, args: &[&str]) -> Output {
    let bundle = file(daemons, bundle);
    let args = with_client(&bundle, args);
    let args: Vec<_> = args.iter().map(String::as_str).collect();
    daemons.ozone(&args)
}

pub(crate) fn run_as_root(daemons: &Daemons, args: &[&str]) {
    let output = run_with_cert(daemons, "client.pem", args);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {text}");
}

pub(crate) fn assert_failed(output: &Output, words: &[&str]) {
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
