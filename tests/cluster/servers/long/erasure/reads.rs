//! Reads while units are slow, missing or damaged, and the options that select a scheme.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::cluster::SecondMount;
use ozone_tests::content::bytes;
use ozone_tests::corrupt::flip;
use ozone_tests::erasure::SCHEME;
use ozone_tests::s3::Gateway;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::{Value, json};

const MIB: usize = 1 << 20;
const DECODED: &str = "erasure_decoded_bytes_total";

fn run(cluster: &Daemons, line: &str) -> String {
    cluster.succeed(&Vec::from_iter(line.split_whitespace()))
}

fn put(cluster: &Daemons, key: &str, content: &[u8]) {
    let file = cluster.dir().join("upload");
    fs::write(&file, content).unwrap();
    run(cluster, &format!("sh key put {key} {}", file.display()));
}

fn first_block(cluster: &Daemons, key: &str) -> BlockLocation {
    BlockLocation::parse_all(&run(cluster, &format!("sh key info {key}"))).remove(0)
}

/// Returns the datanode and the file of the unit whose first cell has the start of `content`.
fn unit_with(cluster: &Daemons, key: &str, content: &[u8]) -> (Daemon, PathBuf) {
    let block = first_block(cluster, key);
    let start = BlockLocation {
        offset: block.offset % MIB as u64,
        length: 64,
        ..block
    };
    let holder = cluster.datanode_numbers().find_map(|n| {
        let file = start.file(&cluster.data_dir(n))?;
        content
            .starts_with(&start.read_file(&file)?)
            .then_some((Daemon::Datanode(n), file))
    });
    holder.unwrap_or_else(|| panic!("no unit of {key} has the data"))
}

/// Starts five datanodes, which leave no place for a reconstructed unit. The tokens of `user.pem` are limited to ranges.
fn start_secure() -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 5,
        replication: SCHEME,
        properties: vec![
            ("ozone.security.enabled", "true"),
            ("ozone.acl.enabled", "true"),
            ("ozone.readonly.administrators", "daemon"),
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
        ],
        ..DaemonOptions::default()
    });
    cluster.start_secure_scm();
    run(&cluster, "om --init");
    cluster.start_one(Daemon::Om);
    for n in cluster.datanode_numbers() {
        cluster.start_one(Daemon::Datanode(n));
    }
    run(
        &cluster,
        &format!(
            "admin cert client daemon {}/user.pem",
            cluster.dir().display()
        ),
    );
    run(&cluster, "sh volume create vol");
    run(&cluster, "sh bucket create vol/plain");
    run(&cluster, "sh bucket create --enforcegdpr=true vol/secret");
    cluster
}

#[track_caller]
fn assert_reads(cluster: &Daemons, certificate: &str, keys: &[(&str, Vec<u8>)]) {
    let identity = format!(
        "ozone.security.client.certificate.file={}",
        cluster.dir().join(certificate).display()
    );
    for (key, content) in keys {
        let read = cluster.ozone(&["--set", &identity, "sh", "key", "cat", key]);
        assert!(
            read.stdout == *content,
            "{key}: {}",
            String::from_utf8_lossy(&read.stderr)
        );
    }
}

fn mount_with_disk_cache(cluster: &Daemons) -> SecondMount {
    let (point, cache) = (tempfile::tempdir().unwrap(), cluster.dir().join("cache"));
    fs::create_dir(&cache).unwrap();
    let options = format!("cache_dir={},cache_size=256M", cache.display());
    let mut command = cluster.command(&[
        "mount",
        "-o",
        &options,
        cluster.property("ozone.om.address"),
    ]);
    command.arg(point.path());
    SecondMount::spawn(command, point)
}

#[test]
fn reads_survive_two_bad_units_in_each_stripe_and_fail_with_three() {
    let mut cluster = start_secure();
    // The small keys become a partial stripe with a full, a short and an empty cell.
    let keys = [
        ("vol/plain/a", bytes(1, 700_001)),
        ("vol/plain/b", bytes(2, 600_002)),
        ("vol/plain/large", bytes(3, 6 * MIB)),
        ("vol/secret/large", bytes(4, 3 * MIB)),
    ];
    let damaged = ("vol/plain/damaged", bytes(5, 6 * MIB));
    for (key, content) in keys.iter().chain([&damaged]) {
        put(&cluster, key, content);
    }
    run(&cluster, "admin compact vol/plain");
    let [a, b] = [0, 1].map(|n| first_block(&cluster, keys[n].0));
    assert_eq!(a.local, b.local, "the small keys share no block");

    let (first, _) = unit_with(&cluster, keys[0].0, &keys[0].1);
    cluster.signal(first, Signal::SIGSTOP);
    assert_reads(&cluster, "shell.pem", &keys[..2]);
    assert_reads(&cluster, "user.pem", &keys[..2]);
    cluster.signal(first, Signal::SIGCONT);
    assert!(
        cluster.datanode_metric(DECODED) > 0,
        "the user has read the parity of another key"
    );

    let data_units = |cluster: &Daemons, (key, content): &(&str, Vec<u8>)| {
        [0, 1, 2].map(|cell| unit_with(cluster, key, &content[cell * MIB..]))
    };
    let mut lost = Vec::from(data_units(&cluster, &keys[2]).map(|(datanode, _)| datanode));
    lost.retain(|datanode| *datanode != first);
    lost.insert(0, first);
    cluster.kill9(lost[0]);
    cluster.kill9(lost[1]);
    assert_reads(&cluster, "user.pem", &keys[..3]);
    let mount = mount_with_disk_cache(&cluster);
    for (key, content) in &keys {
        assert!(
            fs::read(mount.path().join(key)).unwrap() == *content,
            "{key}"
        );
    }

    cluster.kill9(lost[2]);
    let mut cat = std::process::Command::new("cat");
    cat.arg(mount.path().join(damaged.0));
    let waiting = std::thread::spawn(move || cat.output().unwrap());
    let refused = cluster.ozone(&["sh", "key", "cat", damaged.0]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && error.contains("only 2 of the 3 units"),
        "{error}"
    );
    assert!(damaged.1.starts_with(&refused.stdout));

    for datanode in &lost[..3] {
        cluster.start_one(*datanode);
    }
    assert!(waiting.join().unwrap().stdout == damaged.1);
    let units = data_units(&cluster, &damaged);
    let intact = units.each_ref().map(|(_, file)| fs::read(file).unwrap());
    for ((_, file), offset) in units.iter().zip([5, 5, MIB + 5]) {
        flip(file, offset as u64);
    }
    assert_reads(&cluster, "shell.pem", &[damaged]);
    for ((_, file), intact) in units.iter().zip(intact) {
        wait_for(Duration::from_secs(120), || {
            let is_repaired = fs::read(file).is_ok_and(|found| found == intact);
            is_repaired
                .then_some(())
                .ok_or(format!("{} is damaged", file.display()))
        });
    }
}

#[test]
fn options_and_storage_classes_stripe_single_keys_of_a_replicated_bucket() {
    const CLASS: &str = "x-amz-storage-class";
    const COLD: (&str, &str) = (CLASS, "STANDARD_IA");
    let cluster = super::start(&[
        ("ozone.scm.stale.node.interval", "5m"),
        ("ozone.scm.dead.node.interval", "10m"),
    ]);
    let (gateway, content) = (Gateway::start(&cluster, "root"), bytes(1, 3 * MIB));
    let call =
        |method, key: &str, query: &[(&str, &str)], headers: &[(&str, &str)], body: &[u8]| {
            let response = gateway.s3.call_with_headers(
                (method, &format!("/mixed{key}"), query),
                headers,
                body,
            );
            assert_eq!(response.status, 200, "{}", response.text);
            response
        };
    run(&cluster, "sh volume create s3v");
    run(
        &cluster,
        "sh bucket create --layout FILE_SYSTEM_OPTIMIZED s3v/mixed",
    );
    put(&cluster, "-t EC -r rs-3-2-1024k s3v/mixed/shell", &content);
    call("PUT", "/put", &[], &[COLD], &content);
    put(&cluster, "s3v/mixed/changed", &content);
    assert_eq!(
        call("HEAD", "/changed", &[], &[], b"").header(CLASS),
        Some("STANDARD")
    );
    for target in ["/copied", "/changed"] {
        call(
            "PUT",
            target,
            &[],
            &[COLD, ("x-amz-copy-source", "mixed/changed")],
            b"",
        );
    }
    let begun = call("POST", "/parts", &[("uploads", "")], &[COLD], b"");
    let id = ("uploadId", begun.element("UploadId"));
    let part = call("PUT", "/parts", &[("partNumber", "1"), id], &[], &content);
    assert_eq!(
        call("GET", "/parts", &[id], &[], b"").element("StorageClass"),
        COLD.1
    );
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag").unwrap()
    );
    call("POST", "/parts", &[id], &[], parts.as_bytes());

    for key in ["/shell", "/put", "/copied", "/changed", "/parts"] {
        let read = call("GET", key, &[], &[], b"");
        assert!(
            read.body == content && read.header(CLASS) == Some(COLD.1),
            "{key}"
        );
        unit_with(&cluster, &format!("s3v/mixed{key}"), &content[MIB..]);
    }
    assert_eq!(
        call("GET", "", &[], &[], b"").element("StorageClass"),
        COLD.1
    );
    let info: Value = serde_json::from_str(&run(&cluster, "sh key info s3v/mixed/put")).unwrap();
    let scheme = json!({
        "data": 3, "parity": 2, "ecChunkSize": MIB, "codec": "RS",
        "requiredNodes": 5, "minimumNodes": 3, "replicationType": "EC",
    });
    assert_eq!(info["replicationConfig"], scheme);
    let path = format!(
        "ofs://{}/s3v/mixed/put",
        cluster.property("ozone.om.address")
    );
    assert!(run(&cluster, &format!("fs -ls -e {path}")).contains(SCHEME));
    assert!(run(&cluster, &format!("fs -du {path}")).contains(&(5 * MIB).to_string()));

    for (scheme, reason) in [
        ("rs-6-3-1024k", "9 datanodes"),
        ("THREE", "InvalidStorageClass"),
    ] {
        let headers = [COLD, ("x-amz-meta-storage-config", scheme)];
        let refused = gateway
            .s3
            .call_with_headers(("PUT", "/mixed/refused", &[]), &headers, b"x");
        assert!(
            refused.status == 400 && refused.text.contains(reason),
            "{}",
            refused.text
        );
    }
}
