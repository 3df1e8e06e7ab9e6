//! TLS at the S3 gateway, HttpFS and the console, with curl as the client.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use ozone_tests::clock::{Clock, build_library};
use ozone_tests::content::bytes;
use ozone_tests::credentials::self_signed;
use ozone_tests::s3::Gateway;
use ozone_tests::wait::wait_for;
use ozone_tests::webhdfs::HttpFs;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::json;

use crate::fixture::{TIMEOUT, secure_daemons, with_recon};

const ENABLED: &str = "ozone.web.tls.enabled";
const CERTIFICATE: &str = "ozone.web.tls.certificate.file";

/// Fails unless `ca` has signed the server's certificate. Any status is a success.
fn curl(ca: &Path, args: &[&str]) -> Result<Vec<u8>, String> {
    let mut command = Command::new("curl");
    command
        .args(["-sSL", "--noproxy", "*", "--cacert"])
        .arg(ca)
        .args(args);
    let done = command.output().expect("curl: run scripts/setup.sh test");
    match done.status.success() {
        true => Ok(done.stdout),
        false => Err(String::from_utf8_lossy(&done.stderr).into_owned()),
    }
}

fn await_text(ca: &Path, args: &[&str], wanted: &str) {
    wait_for(TIMEOUT, || {
        let text = String::from_utf8_lossy(&curl(ca, args)?).into_owned();
        text.contains(wanted).then_some(()).ok_or(text)
    });
}

fn await_log(daemons: &Daemons, words: &str) {
    wait_for(TIMEOUT, || {
        let log = daemons.log(Daemon::Recon);
        log.contains(words).then_some(()).ok_or(log)
    });
}

fn assert_refused(daemons: &Daemons, words: &str) {
    let text = daemons.refused(Daemon::Recon).text;
    assert!(text.contains(words), "{text}");
}

#[test]
fn the_operators_certificate_is_reloaded_once_its_key_fits_and_reported_before_it_expires() {
    let mut daemons = Daemons::new(DaemonOptions::single_replica());
    daemons.start_servers();
    let [used, old, new] = ["used", "old", "new"].map(|name| self_signed(daemons.dir(), name));
    daemons.set(CERTIFICATE, used[0].to_str().unwrap());
    assert_refused(&daemons, "has no effect without ozone.web.tls.enabled");
    daemons.set(ENABLED, "true");
    assert_refused(&daemons, "no unencrypted PEM private key");
    daemons.set("ozone.web.tls.key.file", used[1].to_str().unwrap());
    fs::copy(&old[0], &used[0]).unwrap();
    assert_refused(&daemons, "the key does not fit");
    fs::copy(&old[1], &used[1]).unwrap();

    build_library(daemons.dir());
    let mut recon = daemons.daemon_command(Daemon::Recon);
    let clock = Clock::preload(&mut recon, daemons.dir(), "recon");
    daemons.spawn_command(Daemon::Recon, recon);
    let (gateway, httpfs) = (Gateway::start(&daemons, "root"), HttpFs::start(&daemons));
    let console = daemons.property("ozone.recon.http-address");
    let addresses = [console, &gateway.s3.endpoint, &httpfs.client.address];
    let urls = addresses.map(|address| format!("https://{address}/"));
    for address in addresses {
        await_text(&old[0], &[&format!("http://{address}/")], "only HTTPS");
    }
    let _silent = addresses.map(|address| TcpStream::connect(address).unwrap());

    fs::copy(&new[0], &used[0]).unwrap();
    await_log(&daemons, "keeping the previous one");
    for url in &urls {
        curl(&old[0], &[url]).unwrap();
    }
    fs::copy(&new[1], &used[1]).unwrap();
    for url in &urls {
        wait_for(TIMEOUT, || curl(&new[0], &[url]));
        assert!(curl(&old[0], &[url]).is_err());
    }

    let mut doctor = daemons.command(&["doctor"]);
    let clocks = [clock, Clock::preload(&mut doctor, daemons.dir(), "doctor")];
    let mut diagnosis = || String::from_utf8(doctor.output().unwrap().stdout).unwrap();
    assert!(!diagnosis().contains("used.crt"));
    // The certificate lasts 120 hours.
    clocks.iter().for_each(|clock| clock.shift(100));
    wait_for(TIMEOUT, || {
        let text = diagnosis();
        text.contains("used.crt").then_some(()).ok_or(text)
    });
    await_text(
        &new[0],
        &[&format!("{}api/v1/findings", urls[0])],
        "used.crt expires in",
    );
    await_log(&daemons, "at the end of its life");
}

#[test]
fn certificates_of_the_clusters_ca_protect_transfers_and_the_sign_in() {
    let mut daemons = secure_daemons(1);
    daemons.set(ENABLED, "true");
    daemons.set("ozone.security.simple.networks", "127.0.0.0/8");
    daemons.set("ozone.s3g.default.bucket.layout", "FILE_SYSTEM_OPTIMIZED");
    assert_refused(&daemons, "is not for a server");
    let ca = daemons.dir().join("ca.crt");
    fs::write(&ca, daemons.succeed(&["admin", "cert", "root"])).unwrap();
    let [as_gateway, as_recon] = ["gateway", "recon"].map(|role| {
        let file = format!("{}/{role}.pem", daemons.dir().display());
        daemons.succeed(&["admin", "cert", role, &file, "--host", "127.0.0.1"]);
        format!("--set=ozone.security.client.certificate.file={file}")
    });
    daemons.spawn_with(Daemon::Recon, &[&as_recon]);
    let gateway = Gateway::start_with(&daemons, "ann", &[&as_gateway]);
    let httpfs = HttpFs::start_with(&daemons, &mut daemons.command(&["httpfs", &as_gateway]));

    let (file, content) = (daemons.dir().join("upload"), bytes(1, 3 << 20));
    fs::write(&file, &content).unwrap();
    let (s3, file) = (&gateway.s3, file.to_str().unwrap());
    let user = format!("{}:{}", s3.id, s3.secret);
    let signed = |args: &[&str]| {
        let payload = "x-amz-content-sha256: UNSIGNED-PAYLOAD";
        let sign = [
            "-f",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "-u",
            &user,
            "-H",
            payload,
        ];
        curl(&ca, &[&sign[..], args].concat()).unwrap()
    };
    let object = |key: &str| format!("https://{}/bucket/{key}", s3.endpoint);
    let webhdfs = |rest: &str| {
        let address = &httpfs.client.address;
        format!("https://{address}/webhdfs/v1/s3v/bucket/{rest}&user.name=ann")
    };
    signed(&["-XPUT", &object("")]);
    signed(&["-T", file, &object("a")]);
    assert!(curl(&ca, &["-f", &webhdfs("a?op=OPEN")]).unwrap() == content);
    // Follows a redirect, which must keep the scheme.
    let binary = "content-type: application/octet-stream";
    curl(&ca, &["-fT", file, "-H", binary, &webhdfs("b?op=CREATE")]).unwrap();
    assert!(signed(&[&object("b")]) == content);

    let key = json!({ "accessKey": s3.id, "secret": s3.secret }).to_string();
    let url = format!(
        "https://{}/api/v1/session",
        daemons.property("ozone.recon.http-address")
    );
    await_text(
        &ca,
        &["-iH", "x-csrf-token: new", "-d", &key, &url],
        "; Secure",
    );
}

#[test]
fn ozone_up_issues_and_renews_its_own_certificate_for_https() {
    let cluster = with_recon(
        1,
        &[
            "ozone.security.enabled=true",
            "ozone.web.tls.enabled=true",
            "hdds.x509.default.duration=20s",
        ],
    );
    let ca = cluster.scratch().join("ca.crt");
    let site = cluster.site_file();
    let root = cluster.ozone(&["--conf", site.to_str().unwrap(), "admin", "cert", "root"]);
    fs::write(&ca, root.stdout).unwrap();
    let words = cluster.summary().iter().flat_map(|line| line.split(' '));
    let urls: Vec<_> = words.filter(|word| word.starts_with("https://")).collect();
    assert_eq!(urls.len(), 3);
    let chain = |url: &str| curl(&ca, &["-o", "/dev/null", "-w", "%{certs}", url]);
    let first = wait_for(TIMEOUT, || chain(urls[0]));
    for url in urls {
        wait_for(TIMEOUT, || {
            (chain(url)? != first)
                .then_some(())
                .ok_or_else(|| format!("{url} has not renewed"))
        });
    }
}
