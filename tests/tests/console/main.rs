//! The web console in headless Chromium, its types and its committed bundle.
//! The steps in the browser are in `recon/console/test`.
//!
//! The screenshots stay in `target/tmp/console`.

#![allow(clippy::unwrap_used, clippy::expect_used)]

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
const MAX_COMPRESSED_BYTES: usize = 500_000;
const SECURITY: &str = "ozone.security.enabled=true";

fn console() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../recon/console")
}

/// Returns the standard output of a command that must succeed.
fn output(command: &mut Command) -> Vec<u8> {
    let program = command.get_program().display().to_string();
    let done = command
        .output()
        .unwrap_or_else(|error| panic!("cannot run {program}: {error}: run make long-tools"));
    let [printed, errors] = [&done.stdout, &done.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(
        done.status.success(),
        "{program} failed:\n{printed}{errors}"
    );
    done.stdout
}

/// Copies the sources and installs their packages. Tests run concurrently, so each has its own copy.
fn install() -> TempDir {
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

/// Runs a script of `recon/console/test` against a new cluster. With a `user`, security is on and the key is that user's.
fn run_in_browser(script: &str, datanodes: u16, user: Option<&str>) -> Cluster {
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
fn each_page_works_and_is_accessible_at_desktop_and_phone_width() {
    run_in_browser("pages.js", 3, None);
}

#[test]
fn an_uploaded_file_is_found_in_the_mount_deleted_and_restored_by_the_slider() {
    run_in_browser("files.js", 1, None);
}

#[test]
fn a_bucket_is_configured_and_its_files_are_searched_selected_and_shared() {
    let cluster = run_in_browser("buckets.js", 3, None);
    for (command, wanted) in [
        ("bucket info", r#""replicationFactor" : "THREE""#),
        ("bucket info", r#""encryptionKeyName" : "secret""#),
        ("bucket info", r#""mode" : "GOVERNANCE""#),
        ("bucket lifecycle list", r#""days" : 90"#),
        ("snapshot schedule get", r#""daily" : 7"#),
    ] {
        let printed = cluster.sh(&format!("{command} team/plain"));
        assert!(printed.contains(wanted), "{command}: {printed}");
    }
}

#[test]
fn with_security_a_guest_sees_only_the_sign_in_and_a_user_no_cluster_pages() {
    run_in_browser("secure.js", 1, Some("daemon"));
}

#[test]
fn an_administrator_sees_hosts_and_load_and_changes_users_settings_and_muting() {
    run_in_browser("operator.js", 1, Some("root"));
}

#[test]
fn people_sign_in_at_a_real_issuer_by_the_code_flow() {
    run_in_browser("issuer.js", 1, Some("root"));
}

#[test]
fn the_committed_bundle_is_small_and_equals_a_fresh_build() {
    let copy = install();
    output(Command::new("node").arg("build.js").current_dir(&copy));
    let mut compressed = 0;
    for built in fs::read_dir(copy.path().join("bundle"))
        .unwrap()
        .map(Result::unwrap)
    {
        let committed = console().join("bundle").join(built.file_name());
        assert!(
            fs::read(built.path()).unwrap() == fs::read(&committed).unwrap(),
            "{} is out of date: run `npm ci && npm run build` in recon/console/",
            committed.display()
        );
        compressed += output(Command::new("gzip").arg("-c").arg(&committed)).len();
    }
    println!("the bundle has {compressed} bytes with gzip");
    assert!(
        (1..MAX_COMPRESSED_BYTES).contains(&compressed),
        "{compressed} bytes"
    );
}

#[test]
fn the_sources_are_formatted() {
    let (copy, check) = (install(), ["run", "prettier", "--", "--check"]);
    output(Command::new("npm").args(check).current_dir(&copy));
}

#[test]
fn the_console_fits_the_types_of_the_api_and_a_misspelt_name_does_not() {
    // A field of a reply, a parameter, a path and a field of an action.
    let typos = [
        ("live.tsx", "mount.leases", "mount.leeses", "leeses"),
        ("home.tsx", "{ span }", "{ spann: span }", "spann"),
        ("cluster.tsx", "'pipelines'", "'pipelins'", "pipelins"),
        ("people.tsx", "names: Number", "naems: Number", "naems"),
    ];
    let copy = install();
    let tool = |name: &str| {
        let mut command = Command::new(copy.path().join("node_modules/.bin").join(name));
        command.current_dir(&copy);
        command
    };
    output(
        tool("openapi-typescript")
            .arg(console().join("../openapi.json"))
            .args(["--output", "src/openapi.d.ts"]),
    );
    output(&mut tool("tsc"));

    for (page, right, wrong, _) in typos {
        let path = copy.path().join("src/pages").join(page);
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(right), "{page} lacks {right}");
        fs::write(&path, text.replace(right, wrong)).unwrap();
    }
    let checked = tool("tsc").output().unwrap();
    let errors = String::from_utf8_lossy(&checked.stdout);
    assert!(!checked.status.success());
    for (.., name) in typos {
        assert!(errors.contains(name), "{name} is accepted:\n{errors}");
    }
}
