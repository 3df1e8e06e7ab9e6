//! Renames, listings, usage and snapshots.

use std::fs;

use ozone_tests::Cluster;
use ozone_tests::webhdfs::WebHdfs;
use serde_json::{Value, json};

pub(super) fn a_failed_rename_is_false_and_counted_or_an_exception(
    cluster: &Cluster,
    web: &WebHdfs,
) {
    web.write("/vol/move/dir/a", b"a");
    web.write("/vol/move/b", b"b");
    let rename =
        |from: &str, to: &str| format!("PUT /vol/move/{from}?op=RENAME&destination=/vol/move/{to}");
    let hadoop = WebHdfs {
        headers: format!("{}User-Agent: Java/25\r\n", web.headers),
        ..web.clone()
    };
    for (from, to, exception) in [
        ("dir/a", "b", "FileAlreadyExists"),
        ("no", "c", "FileNotFound"),
        ("b", "no/c", "FileNotFound"),
        ("dir", "dir/in", "IO"),
    ] {
        assert_eq!(
            hadoop.ok(&rename(from, to))["boolean"],
            false,
            "{from} {to}"
        );
        web.throws(&rename(from, to), exception);
        web.throws(&(rename(from, to) + "&renameoptions=NONE"), exception);
    }
    assert_eq!(web.ok(&rename("b", "b"))["boolean"], true);
    assert_eq!(cluster.metric_sum("httpfs_false_renames_total"), 4);
    web.throws("DELETE /vol/move/dir?op=DELETE", "PathIsNotEmptyDirectory");
    web.throws("GET /vol/move/dir/a?op=DELETE", "IllegalArgument");
    assert_eq!(web.ok(&rename("dir/a", ""))["boolean"], true);
    web.ok(&(rename("a", "b") + "&renameoptions=OVERWRITE"));
    assert_eq!(web.read("/vol/move/b"), b"a");
    for existed in [true, false] {
        assert_eq!(
            web.ok("DELETE /vol/move/dir?op=DELETE&recursive=true")["boolean"],
            existed
        );
    }
    assert_eq!(
        web.ok("GET /vol/move/b?op=GETTRASHROOT")["Path"],
        "/vol/move/.Trash/root"
    );
}

fn names(listing: &Value) -> Vec<&str> {
    let entries = listing["FileStatuses"]["FileStatus"].as_array().unwrap();
    entries
        .iter()
        .map(|entry| entry["pathSuffix"].as_str().unwrap())
        .collect()
}

pub(super) fn listings_continue_after_a_deleted_name(cluster: &Cluster, web: &WebHdfs) {
    let dir = cluster.bucket("vol", "many");
    cluster.await_delegation(&dir);
    let all: Vec<_> = (0..1002).map(|n| format!("{n:04}")).collect();
    for name in &all {
        std::os::unix::fs::symlink("target", dir.join(name)).unwrap();
    }
    assert_eq!(names(&web.ok("GET /vol/many?op=LISTSTATUS")), all);
    assert_eq!(names(&web.ok("GET /vol/many/0001?op=LISTSTATUS")), [""]);
    assert_eq!(
        web.ok("GET /vol/many/0001?op=GETLINKTARGET")["Path"],
        "target"
    );
    let batch = |after: &str| {
        web.ok(&format!(
            "GET /vol/many?op=LISTSTATUS_BATCH&startAfter={after}"
        ))["DirectoryListing"]
            .take()
    };
    let first = batch("");
    let seen = names(&first["partialListing"]);
    fs::remove_file(dir.join(seen[seen.len() - 1])).unwrap();
    let second = batch(seen[seen.len() - 1]);
    assert_eq!([seen, names(&second["partialListing"])].concat(), all);
    assert!(first["remainingEntries"] == 1 && second["remainingEntries"] == 0);
}

pub(super) fn usage_comes_from_counters_and_quotas_hold(cluster: &Cluster, web: &WebHdfs) {
    web.write("/counted/bucket/dir/sub/f", b"12345");
    web.ok("PUT /counted/bucket/dir?op=SETQUOTA&namespacequota=2");
    let listings = cluster.om_requests("ReadDir");
    let expected = json!({ "directoryCount": 2, "fileCount": 1, "length": 5, "quota": 2, "spaceConsumed": 15, "spaceQuota": -1, "typeQuota": {} });
    assert_eq!(
        web.ok("GET /counted/bucket/dir?op=GETCONTENTSUMMARY")["ContentSummary"],
        expected
    );
    assert_eq!(cluster.om_requests("ReadDir"), listings);
    assert_eq!(
        web.ok("GET /counted?op=GETQUOTAUSAGE")["QuotaUsage"]["fileAndDirectoryCount"],
        5
    );
    web.throws(
        "PUT /counted/bucket/dir/g?op=CREATE&data=true",
        "QuotaExceeded",
    );
}

pub(super) fn snapshots_are_listed_compared_and_read_only(_: &Cluster, web: &WebHdfs) {
    web.write("/vol/snap/old", b"1");
    assert!(names(&web.ok("GET /vol/snap/.snapshot?op=LISTSTATUS")).is_empty());
    assert_eq!(
        web.ok("PUT /vol/snap?op=CREATESNAPSHOT&snapshotname=one")["Path"],
        "/vol/snap/.snapshot/one"
    );
    web.ok("PUT /vol/snap/old?op=RENAME&destination=/vol/snap/new");
    web.ok("PUT /vol/snap?op=CREATESNAPSHOT&snapshotname=tmp");
    web.ok("PUT /vol/snap?op=RENAMESNAPSHOT&oldsnapshotname=tmp&snapshotname=two");
    let diff = web.ok("GET /vol/snap?op=GETSNAPSHOTDIFF&oldsnapshotname=one&snapshotname=two");
    assert_eq!(
        diff["SnapshotDiffReport"]["diffList"],
        json!([{ "type": "RENAME", "sourcePath": "old", "targetPath": "new" }])
    );
    web.append("/vol/snap/new", b"2");
    assert_eq!(web.read("/vol/snap/.snapshot/one/old"), b"1");
    web.throws(
        "POST /vol/snap/.snapshot/one/old?op=APPEND",
        "AccessControl",
    );
    web.ok("DELETE /vol/snap?op=DELETESNAPSHOT&snapshotname=one");
    assert_eq!(
        web.ok("GET /vol/snap?op=GETSNAPSHOTLIST")["SnapshotList"][0]["fullPath"],
        "/vol/snap/.snapshot/two"
    );
    web.throws(
        "GET /vol/snap?op=GETSNAPSHOTDIFF&oldsnapshotname=one&snapshotname=two",
        "FileNotFound",
    );
}
