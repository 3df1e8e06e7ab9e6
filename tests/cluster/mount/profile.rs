//! `ozone profile` for ordinary users.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use ozone_tests::Cluster;
use ozone_tests::cluster::copy_binary;
use ozone_tests::layout::has_object_stores;
use ozone_tests::shell::run;
use serde_json::Value;

const ANN: u32 = 4001;
const BOB: u32 = 4002;

fn shell(uid: u32, dir: &Path, script: &str) {
    let mut command = Command::new("sh");
    command
        .uid(uid)
        .gid(uid)
        .current_dir(dir)
        .args(["-ec", script]);
    assert!(command.status().unwrap().success(), "{script}");
}

/// Returns the profile that `uid` gets of `work`.
fn profile(program: &Path, uid: u32, dir: &Path, work: impl FnOnce()) -> Value {
    let mut command = Command::new(program);
    command
        .uid(uid)
        .gid(uid)
        .args(["profile", "--json", "-d", "2m"])
        .arg(dir);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut notice = String::new();
    BufReader::new(child.stderr.as_mut().unwrap())
        .read_line(&mut notice)
        .unwrap();
    assert!(notice.starts_with("Recording"), "{notice}");
    work();
    shell(0, dir, &format!("kill -TERM {}", child.id()));
    let output = child.wait_with_output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

/// Sums `field` in the lines whose names contain `name`.
fn sum(lines: &Value, name: &str, field: &str) -> u64 {
    let lines = lines.as_array().unwrap().iter();
    let named = lines.filter(|it| it["name"].as_str().unwrap().contains(name));
    named.map(|it| it[field].as_u64().unwrap()).sum()
}

#[test]
fn a_user_sees_her_own_calls_with_their_waits_and_no_name_of_another_user() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let (dir, program) = (
        cluster.bucket(&vol, "bucket"),
        cluster.scratch().join("ozone"),
    );
    fs::set_permissions(cluster.scratch(), Permissions::from_mode(0o755)).unwrap();
    copy_binary(&program);
    run(&dir, "chmod", &["777", "."]);
    let mut own = Value::Null;
    let all = profile(&program, 0, &dir, || {
        own = profile(&program, ANN, &dir, || {
            shell(
                ANN,
                &dir,
                "dd if=/dev/zero of=data bs=64k count=64 conv=fsync
                              dd if=data of=/dev/null bs=1M iflag=direct
                              umask 0; printf a >moved; printf b >linked",
            );
            shell(
                BOB,
                &dir,
                "mkdir -m 711 bob; echo c | tee hidden-file; mv moved bob/hidden-move",
            );
            if !has_object_stores() {
                shell(BOB, &dir, "ln linked bob/hidden-link; rm linked");
            }
        });
    });
    for word in ["hidden", "tee[", "mkdir"] {
        assert!(all.to_string().contains(word), "{word}: {all}");
        assert!(!own.to_string().contains(word), "{word}: {own}");
    }
    let calls = |name, field| sum(&own["calls"], name, field);
    assert_eq!(calls("", "writtenBytes"), (4 << 20) + 2, "{own}");
    for field in ["readBytes", "writtenBytes"] {
        assert_eq!(sum(&own["processes"], "dd[", field), 4 << 20, "{own}");
        assert_eq!(
            sum(&own["files"], &format!("/{vol}/bucket/data"), field),
            4 << 20,
            "{own}"
        );
    }
    assert!(
        calls("write", "cacheHits") > 0 && calls("fsync", "cacheHits") == 0,
        "{own}"
    );
    assert!(
        calls("fsync", "omNanos") > 0 && calls("read", "datanodeNanos") > 0,
        "{own}"
    );
    assert!(
        calls("", "omNanos") + calls("", "datanodeNanos") <= calls("", "totalNanos"),
        "{own}"
    );
}
