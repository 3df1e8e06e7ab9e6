//! Reads and writes.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::FileExt;

use ozone_tests::content::bytes;
use ozone_tests::webhdfs::{HttpFs, Response, WebHdfs};
use ozone_tests::{Cluster, Daemon, DaemonOptions, Daemons};
use serde_json::json;

pub(super) fn files_larger_than_the_memory_limit_are_streamed(cluster: &Cluster, web: &WebHdfs) {
    let (dir, content) = (cluster.bucket("vol", "stream"), bytes(1, 5 << 20));
    web.write("/vol/stream/new/a+b%20c", &content);
    fs::rename(dir.join("new/a+b c"), dir.join("f")).unwrap();
    assert!(fs::read(dir.join("f")).unwrap() == content && web.read("/vol/stream/f") == content);
    assert_eq!(
        web.send("GET /vol/stream/f?op=open&offset=7&length=9", b"")
            .body,
        content[7..16]
    );
    let located = web.ok("GET /vol/stream/f?op=GETFILEBLOCKLOCATIONS&offset=9");
    let block = &located["BlockLocations"]["BlockLocation"][0];
    assert!(
        block["length"] == content.len() && block["hosts"][2].is_string(),
        "{located}"
    );
    assert_eq!(
        web.ok("POST /vol/stream/f?op=TRUNCATE&newlength=100")["boolean"],
        true
    );
    assert_eq!(fs::read(dir.join("f")).unwrap(), content[..100]);
    web.throws(
        "POST /vol/stream/f?op=TRUNCATE&newlength=101",
        "IllegalArgument",
    );
    assert_eq!(
        web.send("GET /vol/stream/f?op=OPEN&offset=101", b"").body,
        b""
    );
    web.throws("GET /vol/stream/new?op=OPEN", "FileNotFound");
    web.throws("PUT /vol/stream/f/a/b?op=CREATE", "ParentNotDirectory");
    web.throws(
        "PUT /vol/stream/no/f?op=CREATE&createparent=false",
        "FileNotFound",
    );
    fs::write(dir.join("digits"), "123456789").unwrap();
    let check_value = json!({ "algorithm": "COMPOSITE-CRC32C", "bytes": "e3069283", "length": 4 });
    assert_eq!(
        web.ok("GET /vol/stream/digits?op=GETFILECHECKSUM")["FileChecksum"],
        check_value
    );
}

pub(super) fn only_a_complete_body_is_committed(_: &Cluster, web: &WebHdfs) {
    web.write("/vol/cut/f", b"old");
    for line in [
        "PUT /vol/cut/f?op=CREATE&overwrite=true",
        "POST /vol/cut/f?op=APPEND",
    ] {
        assert_eq!(web.send(line, b"first step").status, 307);
        let mut stream = web.begin(&format!("{line}&data=true"), 100_001);
        stream.write_all(&bytes(1, 100_000)).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        // The gateway may close the connection with or without a response.
        let _ = stream.read_to_end(&mut Vec::new());
        assert_eq!(web.read("/vol/cut/f"), b"old");
    }
}

pub(super) fn of_two_exclusive_creates_one_commits(_: &Cluster, web: &WebHdfs) {
    web.ok("PUT /vol/race?op=MKDIRS");
    let streams =
        [b"a", b"b"].map(|content| (web.begin("PUT /vol/race/f?op=CREATE&data=true", 1), content));
    let [first, second] = streams.map(|(mut stream, content)| {
        stream.write_all(content).unwrap();
        Response::read(stream)
    });
    assert_eq!(first.status, 201);
    assert_eq!(
        second.json()["RemoteException"]["exception"],
        "FileAlreadyExistsException"
    );
    assert_eq!(web.read("/vol/race/f"), b"a");
}

pub(super) fn a_small_append_is_one_command_and_follows_a_rename(cluster: &Cluster, web: &WebHdfs) {
    web.write("/vol/log/f", b"a");
    let counts = || ["Commit", "PutKey", "ReadKey"].map(|op| cluster.om_requests(op));
    let [commits, puts, reads] = counts();
    web.append("/vol/log/f", b"b");
    assert_eq!(counts(), [commits + 1, puts, reads]);
    let opened = web.ok("POST /vol/log/f?op=APPEND&noredirect=true");
    let target = opened["Location"]
        .as_str()
        .unwrap()
        .strip_prefix(&format!("http://{}/webhdfs/v1", web.address));
    let second_step = format!("POST {}", target.unwrap());
    web.ok("PUT /vol/log/f?op=RENAME&destination=/vol/log/rotated");
    web.write("/vol/log/f", b"new");
    assert_eq!(web.send(&second_step, b"c").status, 200);
    assert_eq!(
        [web.read("/vol/log/rotated"), web.read("/vol/log/f")],
        [b"abc", b"new"]
    );
    web.ok("DELETE /vol/log/rotated?op=DELETE");
    assert_eq!(web.send(&second_step, b"d").status, 404);
}

pub(super) fn concat_moves_extents_or_changes_nothing(cluster: &Cluster, web: &WebHdfs) {
    cluster.sh("bucket create --enforcegdpr vol/secret");
    web.write("/vol/elsewhere/f", b"x");
    for name in ["plain", "secret"] {
        let (dir, at, large) = (
            cluster.bucket("vol", name),
            format!("/vol/{name}"),
            bytes(2, 300_000),
        );
        web.write(&format!("{at}/target"), b"head");
        web.write(&format!("{at}/parts/large"), &large);
        let sparse = File::create(dir.join("sparse")).unwrap();
        sparse.set_len(9).unwrap();
        sparse.write_all_at(b"mid", 3).unwrap();
        let mut reader = File::open(dir.join("parts/large")).unwrap();
        let concat =
            |last: &str| format!("POST {at}/target?op=CONCAT&sources={at}/parts/large,{last}");
        web.throws(&concat(&format!("{at}/missing")), "FileNotFound");
        web.throws(&concat(&format!("{at}/target")), "IllegalArgument");
        web.throws(&concat(&format!("{at}/parts/large")), "IllegalArgument");
        web.throws(&concat("/vol/elsewhere/f"), "IO");
        assert_eq!(fs::read(dir.join("target")).unwrap(), b"head");
        // The quota has no room for a second copy.
        web.ok(&format!("PUT {at}?op=SETQUOTA&storagespacequota=1000000"));
        web.ok(&concat(&format!("{at}/sparse")));
        assert!(
            fs::read(dir.join("target")).unwrap()
                == [&b"head"[..], &large, b"\0\0\0mid\0\0\0"].concat()
        );
        assert!(!dir.join("sparse").exists() && !dir.join("parts/large").exists());
        let mut still_open = Vec::new();
        reader.read_to_end(&mut still_open).unwrap();
        assert!(still_open == large);
    }
}

#[test]
#[ignore = "part of make conformance"]
fn appends_of_gateways_and_a_mount_are_stored_once_and_whole_through_kills() {
    const RECORD: usize = 20_000;
    let mut cluster = Daemons::start(DaemonOptions::default());
    let file = cluster.bucket("vol", "bucket").join("log");
    let gateways = [HttpFs::start(&cluster), HttpFs::start(&cluster)];
    let mut mounted = File::options()
        .create(true)
        .append(true)
        .open(&file)
        .unwrap();
    let (progress, appended) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        for (gateway, ids) in gateways.iter().zip([0..40_u8, 40..80]) {
            let progress = progress.clone();
            scope.spawn(move || {
                for id in ids {
                    gateway.client.append("/vol/bucket/log", &vec![id; RECORD]);
                    progress.send(()).unwrap();
                }
            });
        }
        drop(progress);
        scope.spawn(move || {
            (80..120_u8).for_each(|id| mounted.write_all(&vec![id; RECORD]).unwrap());
            mounted.sync_all().unwrap();
        });
        for victim in [Daemon::Om, Daemon::Datanode(1)] {
            appended.iter().take(10).for_each(drop);
            cluster.kill9(victim);
            cluster.start_one(victim);
        }
    });
    drop(gateways);
    let stored = HttpFs::start(&cluster).client.read("/vol/bucket/log");
    let mut records: Vec<_> = stored.chunks(RECORD).collect();
    records.sort_unstable();
    assert!(records == (0..120_u8).map(|id| vec![id; RECORD]).collect::<Vec<_>>());
}
