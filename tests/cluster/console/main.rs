//! The web console in headless Chromium, its types and its committed bundle.
//! The steps in the browser are in `services/recon/console/test`.
//!
//! The screenshots stay in `target/tmp/console`.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod long;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::{Cluster, ClusterOptions};
use tempfile::TempDir;

const SOURCES: [&str; 7] = [
    ".npmrc",
    "package.json",
    "package-lock.json",
    "tsconfig.json",
    "build.js",
    "src",
    "test",
];
const SECURITY: &str = "ozone.security.enabled=true";

pub(crate) fn console() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../services/recon/console")
}

/// Returns the standard output of a command that must succeed.
pub(crate) fn output(command: &mut Command) -> Vec<u8> {
    let program = command.get_program().display().to_string();
    let done = command
        .output()
        .unwrap_or_else(|error| panic!("cannot run {program}: {error}: run make tools"));
    let [printed, errors] = [&done.stdout, &done.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(
        done.status.success(),
        "{program} failed:\n{printed}{errors}"
    );
    done.stdout
}

/// Copies the sources and installs their packages. Tests run concurrently, so each has its own copy.
pub(crate) fn install() -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    output(
        Command::new("cp")
            .arg("-r")
            .args(SOURCES)
            .arg(copy.path())
            .current_dir(console()),
    );
    output(
        Command::new("npm")
            .args([
                "ci",
                "--include=dev",
                "--ignore-scripts",
                "--prefer-offline",
            ])
            .current_dir(&copy),
    );
    copy
}

/// Makes two buckets of root, each with a file of `user` that only a snapshot has.
fn lose_files_of(cluster: &Cluster, user: &str) {
    let sh = |line: &str| cluster.succeed(&Vec::from_iter(format!("sh {line}").split(' ')));
    sh("volume create shared");
    sh(&format!("volume addacl -a user:{user}:rl shared"));
    cluster.succeed(&["admin", "encryption", "create", "secret"]);
    for (name, option) in [
        ("gdpr", "--enforcegdpr"),
        ("encrypted", "--bucketkey secret"),
    ] {
        let (bucket, file) = (
            format!("shared/{name}"),
            format!("shared/{name}/{name}.txt"),
        );
        sh(&format!("bucket create {option} {bucket}"));
        sh(&format!("bucket addacl -a user:{user}:rlwc {bucket}"));
        fs::write(cluster.mountpoint().join(&file), "mine").unwrap();
        cluster.succeed(&["fs", "-chown", user, &format!("/{file}")]);
        sh(&format!("snapshot create {bucket} monday"));
        fs::remove_file(cluster.mountpoint().join(&file)).unwrap();
    }
}

/// Makes a bucket of root that `user` may list, with a file that `user` may not read.
fn hide_file_from(cluster: &Cluster, user: &str) {
    let (bucket, acl) = ("shared/readable", format!("user:{user}:rl"));
    cluster.succeed(&["sh", "bucket", "create", "--layout", "obs", bucket]);
    cluster.succeed(&["sh", "bucket", "addacl", "-a", &acl, bucket]);
    let file = cluster.mountpoint().join("shared/readable/private.txt");
    fs::write(&file, "private").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
}

/// Runs a script of `services/recon/console/test` against a new cluster. With a `user`, security is on and the key is that user's.
pub(crate) fn run_in_browser(script: &str, datanodes: u16, user: Option<&str>) -> Cluster {
    let copy = install();
    let mut sets: Vec<_> = user.iter().map(|_| SECURITY.to_owned()).collect();
    if ["operator.js", "issuer.js"].contains(&script) {
        // SCM then stores settings. Without a directory, the name starts no other part of `ozone init`.
        sets.push("ozone.host.members.file=members.xml".to_owned());
    }
    let cluster = Cluster::start(ClusterOptions {
        datanodes,
        sets,
        recon: true,
        ..ClusterOptions::default()
    });
    if script == "files.js" {
        cluster.sh("volume create archive");
        cluster.sh("bucket create --layout obs --versioning archive/versioned");
        cluster.sh("bucket create --undelete 1d archive/kept");
    }
    if script == "buckets.js" {
        cluster.succeed(&["admin", "encryption", "create", "secret"]);
        cluster.sh("volume create team");
        cluster.sh("bucket create --layout obs --replication ONE team/plain");
        cluster.sh("bucket create --layout obs team/odd");
        let file = cluster.scratch().join("monday.txt");
        fs::write(&file, "with an empty part").unwrap();
        cluster.sh(&format!(
            "key put team/odd/logs//monday.txt {}",
            file.display()
        ));
        cluster.sh("bucket create team/origin");
        cluster.succeed(&["mirror", "run", "/team/origin", "/team/standby"]);
    }
    if script == "operator.js" {
        // Causes a notice.
        cluster.succeed(&["admin", "encryption", "create", "secret"]);
    } else if let Some(user) = user.filter(|_| script != "issuer.js") {
        lose_files_of(&cluster, user);
        hide_file_from(&cluster, user);
    }
    let [access_key, secret] = cluster.create_key(user.unwrap_or("root"));
    let site = cluster.site_file();
    let printed = output(
        Command::new("node")
            .arg(copy.path().join("test").join(script))
            .env(
                "CONSOLE_URL",
                format!("http://127.0.0.1:{}", cluster.recon_port()),
            )
            .env(
                "OZONE",
                serde_json::json!([binary(), "--conf", site]).to_string(),
            )
            .env("ACCESS_KEY", access_key)
            .env("SECRET", secret)
            .env("MOUNT", cluster.mountpoint())
            .env(
                "SCREENSHOTS",
                Path::new(env!("CARGO_TARGET_TMPDIR")).join("console"),
            ),
    );
    print!("{}", String::from_utf8_lossy(&printed));
    cluster
}

#[test]
fn with_security_a_guest_sees_only_the_sign_in_and_a_user_no_cluster_pages() {
    run_in_browser("secure.js", 1, Some("daemon"));
}
