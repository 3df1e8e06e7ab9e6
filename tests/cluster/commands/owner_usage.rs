//! `ozone admin namespace users`, `groups` and `dist`.

use std::fs;
use std::os::unix::fs::chown;
use std::time::Duration;

use nix::unistd::{Group, User};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::{Value, json};

fn run(cluster: &Cluster, line: &str) -> String {
    let output = cluster.ozone(&line.split(' ').collect::<Vec<_>>());
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{line}: {output:?}"
    );
    String::from_utf8(output.stdout).unwrap()
}

fn report(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&run(cluster, &format!("admin namespace {line} --json"))).unwrap()
}

/// Returns the name, size, keys and directories of each owner.
fn owners(cluster: &Cluster, line: &str) -> Value {
    let brief = |it: &Value| {
        json!([
            it.get("user").unwrap_or(&it["group"]),
            it["size"],
            it["numKey"],
            it["numDir"]
        ])
    };
    report(cluster, line)
        .as_array()
        .unwrap()
        .iter()
        .map(brief)
        .collect()
}

#[test]
fn the_usage_of_users_and_groups_follows_writes_owners_and_deletions() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let dir = cluster.bucket("vol", "tree").join("dir");
    let uid = User::from_name("games").unwrap().unwrap().uid.as_raw();
    let gid = Group::from_name("staff").unwrap().unwrap().gid.as_raw();
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("small"), [1; 100]).unwrap();
    fs::write(dir.join("large"), [1; 50_000]).unwrap();
    fs::hard_link(dir.join("large"), dir.join("link")).unwrap();
    chown(dir.join("large"), Some(uid), None).unwrap();
    chown(dir.join("small"), None, Some(gid)).unwrap();
    run(&cluster, "sh bucket create vol/flat --layout OBJECT_STORE");
    run(&cluster, "sh bucket link vol/tree vol/link");
    ozone_tests::content::write_durably(&cluster.mountpoint().join("vol/flat/object"), &[1; 1024])
        .unwrap();

    assert_eq!(
        owners(&cluster, "users /vol/tree"),
        json!([["games", 50_000, 1, 0], ["root", 100, 1, 1]])
    );
    assert_eq!(
        owners(&cluster, "groups /vol/link"),
        json!([["root", 50_000, 1, 1], ["staff", 100, 1, 0]])
    );
    cluster.kill9();
    cluster.restart();
    assert_eq!(
        owners(&cluster, "users / --name root"),
        json!([["root", 1124, 2, 1]])
    );
    assert_eq!(owners(&cluster, "users /vol --name game"), json!([]));
    assert!(run(&cluster, "admin namespace groups /vol --name staff").ends_with("staff\n"));
    assert_eq!(
        report(&cluster, "dist /")
            .get("dist")
            .unwrap()
            .as_array()
            .unwrap()[..7],
        [1, 1, 0, 0, 0, 0, 2]
    );
    assert!(run(&cluster, "admin namespace dist /vol/flat").contains("1 KB - 2 KB : 100.00% (1)"));

    run(&cluster, "fs -rm -r -skipTrash /vol/tree/dir");
    wait_for(Duration::from_secs(120), || {
        match owners(&cluster, "users /") {
            left if left == json!([["root", 1024, 1, 0]]) => Ok(()),
            left => Err(left.to_string()),
        }
    });
}
