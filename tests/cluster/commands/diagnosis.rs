//! `ozone debug`, `ozone admin om list-open-files` and `fetch-key`, and unknown commands.

use std::fs;
use std::io::Write;
use std::process::{Command, Output};
use std::time::Duration;

use ozone_tests::cluster::binary;
use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

fn crc32c(data: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    !data
        .iter()
        .fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

#[test]
fn only_an_unknown_top_level_command_exits_with_1() {
    for (line, code) in [
        ("classpath x", 1),
        ("-D a=b envvars", 1),
        ("admin envvars", 2),
        ("--envvars", 2),
    ] {
        let output = Command::new(binary())
            .args(line.split(' '))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}");
        assert!(stderr(&output).contains("Usage: "), "{line}");
    }
}

#[test]
fn chunk_info_shows_the_file_and_the_checksums_of_each_replica() {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 3,
        replication: "THREE",
        ..DaemonOptions::default()
    });
    cluster.start_servers();
    let (source, content) = (cluster.dir().join("source"), bytes(1, 5 << 20));
    fs::write(&source, &content).unwrap();
    cluster.succeed(&["admin", "safemode", "wait"]);
    cluster.succeed(&["sh", "volume", "create", "/vol"]);
    cluster.succeed(&["sh", "bucket", "create", "/vol/bucket"]);
    cluster.succeed(&[
        "sh",
        "key",
        "put",
        "/vol/bucket/key",
        source.to_str().unwrap(),
    ]);
    let line = ["debug", "replicas", "chunk-info", "/vol/bucket/key"];
    let replicas = wait_for(TIMEOUT, || {
        let info = json(&cluster.succeed(&line));
        let replicas = info["keyLocations"][0].as_array().unwrap().clone();
        let whole = replicas
            .iter()
            .filter(|it| it["blockData"]["size"] == content.len());
        (whole.count() == 3)
            .then_some(replicas)
            .ok_or(info.to_string())
    });
    for replica in &replicas {
        assert!(
            fs::read(replica["file"].as_str().unwrap())
                .unwrap()
                .starts_with(&content)
        );
        let chunk = replica["blockData"]["chunks"]
            .as_array()
            .unwrap()
            .last()
            .unwrap();
        let number = |name: &str| chunk[name].as_u64().unwrap() as usize;
        assert_eq!(number("offset") + number("len"), content.len());
        let crc = crc32c(&content[number("offset")..][..number("bytesPerChecksum")]);
        assert_eq!(
            chunk["checksums"][0],
            format!("{crc:08x}"),
            "{}",
            chunk["checksumType"]
        );
    }

    cluster.kill9(Daemon::Datanode(1));
    let info = json(&cluster.succeed(&line));
    assert_eq!(info["keyLocations"][0].as_array().unwrap().len(), 2);
}

#[test]
fn open_keys_and_the_open_files_of_a_mount_are_listed_in_pages() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    fs::create_dir(bucket.join("dir")).unwrap();
    let files = ["dir/a", "b"].map(|name| fs::File::create(bucket.join(name)).unwrap());
    let pipe = cluster.scratch().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let lof = ["admin", "om", "lof", "--service-host", cluster.om_address()];
    let await_names = |prefix: &str, expected: &[&str]| {
        wait_for(TIMEOUT, || {
            let (mut names, mut token) = (Vec::new(), Some(String::new()));
            while let Some(start) = token {
                let options = ["--json", "-l", "1", "-p", prefix, "-s", &start];
                let page = json(&cluster.succeed(&[&lof[..], &options].concat()));
                let opens = page["openKeys"].as_array().unwrap();
                assert!(opens.len() <= 1, "{page}");
                names.extend(opens.iter().map(|it| it["keyInfo"]["keyName"].clone()));
                token = page["contToken"].as_str().map(str::to_owned);
            }
            (names == expected)
                .then_some(())
                .ok_or(format!("{names:?}"))
        })
    };
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.sh(&format!("key put /vol/bucket/key {}", pipe.display())));
        let mut writer = fs::File::options().write(true).open(&pipe).unwrap();
        writer.write_all(&bytes(1, 2 << 20)).unwrap();
        await_names("/vol/bucket", &["key", "dir/a", "b"]);
        await_names("/vol/bucket/dir/", &["dir/a"]);
        let text = cluster.succeed(&lof);
        for part in [
            "3 total open files. Showing 3 open files under",
            "\tNo\t\t/vol/bucket/key\n",
            "\tYes\t\t/vol/bucket/b\n",
        ] {
            assert!(text.contains(part), "{text}");
        }
    });
    drop(files);
    await_names("/vol/bucket", &[]);
}

#[test]
fn fetch_key_needs_a_named_om_and_a_running_scm() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.start_servers();
    let om = cluster.property("ozone.om.address").to_owned();
    for command in ["fetch-key", "lof"] {
        let output = cluster.ozone(&["admin", "om", command]);
        assert_eq!(output.status.code(), Some(255));
        assert!(
            stderr(&output).contains(&format!("--service-host {om}")),
            "{output:?}"
        );
    }
    let line = ["admin", "om", "fetch-key", "--service-host", &om];
    let printed = wait_for(TIMEOUT, || match cluster.ozone(&line) {
        output if output.status.success() => Ok(String::from_utf8(output.stdout).unwrap()),
        output => Err(stderr(&output)),
    });
    let id = printed.strip_prefix("Current Secret Key ID: ").unwrap();
    assert_eq!(id.trim().len(), 36, "{id}");

    cluster.kill9(Daemon::Scm);
    let output = cluster.ozone(&line);
    assert!(
        stderr(&output).contains("cannot fetch the secret key from SCM"),
        "{output:?}"
    );
}

#[test]
fn an_unenforced_restriction_of_servers_stops_no_client() {
    let is_refused = |set: &str, command| {
        let output = Command::new(binary())
            .args(["--set", set, command])
            .output()
            .unwrap();
        let key = set.split('=').next().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        !output.status.success() && text.lines().last().unwrap().contains(key)
    };
    for set in [
        "ozone.http.policy=HTTPS_ONLY",
        "ozone.om.https-bind-host=127.0.0.1",
    ] {
        assert!(
            is_refused(set, "om") && !is_refused(set, "version"),
            "{set}"
        );
    }
    assert!(is_refused(
        "ozone.om.http-bind-host.svc.om1=127.0.0.1",
        "om"
    ));
    assert!(is_refused("fs.permissions.umask-mode=077", "version"));
}
