//! The audit logs of the OM and the gateway.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::{Value, json};

/// Waits for a line that has all fields of `expected`, and `name` in its parameters.
fn await_line(dir: &Path, expected: Value, name: &str) -> Value {
    wait_for(Duration::from_secs(60), || {
        let files = fs::read_dir(dir).unwrap().flatten();
        let text: String = files
            .map(|file| fs::read_to_string(file.path()).unwrap())
            .collect();
        let matches = |line: &Value| {
            let mut fields = expected.as_object().unwrap().iter();
            fields.all(|(key, value)| line[key] == *value)
                && line["params"].to_string().contains(name)
        };
        let found = text.lines().flat_map(serde_json::from_str).find(matches);
        found.ok_or(format!("no {expected} in {text}"))
    })
}

fn start(dir: &Path) -> Cluster {
    Cluster::start(ClusterOptions {
        sets: vec![
            format!("ozone.audit.dir={}", dir.display()),
            "ozone.audit.format=JSON".into(),
        ],
        ..ClusterOptions::default()
    })
}

#[test]
fn each_buffered_change_of_a_mount_has_its_operation_and_its_path_of_that_time() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path());
    let bucket = cluster.bucket("vol", "files");
    cluster.await_delegation(&bucket);
    let script = "mkdir -p new/sub && echo text >new/sub/file && mv new old && chmod 600 old/sub/file && rm -r old";
    ozone_tests::shell::run(&bucket, "sh", &["-c", script]);
    for (op, targets) in [
        ("CREATE", r#""/vol/files/new/sub"]"#),
        ("COMMIT", r#""/vol/files/new/sub/file"]"#),
        ("RENAME", r#"["/vol/files/new","/vol/files/old"]"#),
        ("SET_ATTR", r#""/vol/files/old/sub/file"]"#),
        ("UNLINK", r#""/vol/files/old/sub/file"]"#),
        ("UNLINK", r#""/vol/files/old"]"#),
    ] {
        let expected = json!({ "user": "root", "op": op, "ret": "SUCCESS" });
        await_line(dir.path(), expected, targets);
    }
}

#[test]
fn every_interface_leaves_its_user_target_address_and_result() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path());
    let line = |expected, name| await_line(dir.path(), expected, name);

    let s3 = S3::of(&cluster, "bilbo");
    s3.call("PUT", "/bucket", b"");
    s3.call("PUT", "/bucket/ring", b"one");
    let gateway = json!({ "logger": "S3GAudit", "user": "bilbo", "ip": "127.0.0.1", "op": "PUT", "ret": "SUCCESS" });
    let id = &line(gateway, "/bucket/ring")["params"]["requestId"];
    let om = line(
        json!({ "logger": "OMAudit", "user": "bilbo", "op": "PUT_KEY" }),
        "/s3v/bucket/ring",
    );
    assert_eq!(om["params"]["requestId"], *id);
    cluster.ozone(&["s3", "revokesecret", "-y", "-u", "bilbo"]);
    wait_for(Duration::from_secs(60), || {
        match s3.call("GET", "/bucket/ring", b"").status {
            403 => Ok(()),
            status => Err(status.to_string()),
        }
    });
    line(
        json!({ "user": "bilbo", "op": "GET", "error": "403 Forbidden" }),
        "/bucket/ring",
    );

    cluster.sh_refused("volume delete s3v");
    let refusal = line(
        json!({ "user": "root", "ip": "127.0.0.1", "op": "DELETE_VOLUME", "ret": "FAILURE" }),
        "/s3v",
    );
    assert!(
        refusal["error"]
            .as_str()
            .unwrap()
            .starts_with("VOLUME_NOT_EMPTY")
    );

    fs::write(cluster.bucket("vol", "files").join("from-the-mount"), "x").unwrap();
    line(
        json!({ "logger": "OMAudit", "ret": "SUCCESS" }),
        "from-the-mount",
    );
}
