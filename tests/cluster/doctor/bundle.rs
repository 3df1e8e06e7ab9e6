//! `ozone doctor --bundle`.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::credentials::self_signed;
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn a_bundle_has_no_secret_of_the_settings_the_logs_or_the_environment() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let [_, s3_secret] = cluster.create_key("ann");
    let pem = self_signed(cluster.scratch(), "web")
        .map(|it| fs::read_to_string(it).unwrap())
        .concat();
    let [report, credentials] = ["report", "credentials"].map(|it| cluster.scratch().join(it));
    fs::write(&credentials, "id:in-a-file\n").unwrap();
    let plain = [
        "in-a-file",
        "in-a-setting",
        "in-a-variable",
        "in-a-url",
        &s3_secret,
    ];
    let mut log = File::options()
        .append(true)
        .open(cluster.dir().join("ozone.log"))
        .unwrap();
    log.write_all(format!("leaked {}\n{pem}still here\n", plain.join(" ")).as_bytes())
        .unwrap();

    let mut command = Command::new(binary());
    command.env("OZONE_CONF_DIR", cluster.dir().join("conf"));
    command
        .env("AWS_SECRET_ACCESS_KEY", "in-a-variable")
        .env("OZONE_ODD", "oddly-named");
    command.args([
        "-Dfs.s3a.secret.key=in-a-setting",
        "-Dfs.azure.account.key.a=oddly-named",
    ]);
    command.arg("-Dozone.backup.remote=https://ann:in-a-url@127.0.0.1/backups");
    command.arg(format!(
        "-Dozone.backup.s3.credentials.file={}",
        credentials.display()
    ));
    command.args(["doctor", "--bundle"]).arg(&report);
    assert!(command.status().unwrap().success());
    let text = fs::read_to_string(&report).unwrap();
    let keys = pem
        .lines()
        .filter(|it| !it.starts_with('-') && it.len() > 4);
    for secret in plain.into_iter().chain(keys).chain(["oddly-named"]) {
        assert!(!text.contains(secret), "{secret} in {text}");
    }
    for part in [
        "The data survives",
        "# TYPE",
        "@127.0.0.1/backups",
        "OZONE_ODD=",
        "leaked <redacted>",
        "still here",
    ] {
        assert!(text.contains(part), "no {part} in {text}");
    }
    assert_eq!(fs::metadata(&report).unwrap().mode() & 0o777, 0o600);
    assert_eq!(command.status().unwrap().code(), Some(3), "the file exists");

    fs::remove_file(&report).unwrap();
    assert!(command.arg("-Dozone.no.such=1").status().unwrap().success());
    let text = fs::read_to_string(&report).unwrap();
    assert!(
        text.contains("unknown key ozone.no.such") && text.contains("MemTotal"),
        "{text}"
    );
}
