//! The pages of a listing.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::time::Duration;

use nix::sys::stat::Mode;
use ozone_tests::wait::wait_for;
use serde_json::json;

use super::{Site, assert_throws};

const ITERATORS: [&str; 2] = ["listStatusIterator", "listLocatedStatus"];

/// Returns the names that an iterator yields, and calls `visit` with each path.
fn iterate(site: &Site, method: &str, dir: &str, visit: impl Fn(&str)) -> Vec<String> {
    let (entries, mut names) = (site.ofs.object(method, json!([dir])), Vec::new());
    while entries.call("hasNext", json!([])) == true {
        let entry = entries.call("next", json!([]));
        let path = entry["path"].as_str().unwrap();
        visit(path);
        names.push(path.rsplit('/').next().unwrap().to_owned());
    }
    names
}

pub(super) fn a_loop_that_deletes_sees_every_entry(site: &Site) {
    let names = Vec::from_iter((10..21).map(|n| n.to_string()));
    for (method, dir) in ITERATORS.into_iter().zip(["/vol/loop", "/vol/loop/dir"]) {
        site.create(dir, &names);
        assert_eq!(site.ofs.list(dir).unwrap(), names);
        assert_eq!(iterate(site, method, dir, |_| {}), names);
        assert_eq!(iterate(site, method, &format!("{dir}/10"), |_| {}), ["10"]);
        let delete = |path: &str| assert!(site.ofs.delete(path, false).unwrap());
        assert_eq!(iterate(site, method, dir, delete), names);
        assert_eq!(fs::read_dir(site.mounted(dir)).unwrap().count(), 0);
    }
    assert_throws(site.ofs.list("/vol/loop/missing"), "FileNotFoundException");
}

pub(super) fn entries_that_hadoop_cannot_address_break_no_listing(site: &Site) {
    const DIR: &str = "/vol/odd/dir";
    let longest = "m".repeat(255);
    let shown = [
        " ",
        "#?",
        "%41",
        "*[",
        "a\n",
        "a\\b ",
        "e\u{301}",
        "hard",
        &longest,
        "z",
        "\u{1f600}",
    ];
    site.create(DIR, &shown);
    site.create(DIR, &["12:00", "c\u{2000}", "c\u{2001}"]);
    let escaped = ["12␛3A00", "c␛E2␛80␛80", "c␛E2␛80␛81", "␛FF"];
    let mut shown = [&shown[..], &escaped].concat();
    shown.sort_unstable();
    let sorted = |mut names: Vec<String>| {
        names.sort_unstable();
        names
    };
    let dir = site.mounted(DIR);
    fs::hard_link(dir.join("hard"), site.mounted("/vol/odd/second")).unwrap();
    fs::write(dir.join(OsStr::from_bytes(b"\xff")), "").unwrap();
    nix::unistd::mkfifo(&dir.join("fifo"), Mode::S_IRWXU).unwrap();
    for n in 0..5 {
        symlink("z", dir.join(format!("link{n}"))).unwrap();
    }
    // With the smallest pages, each name is a start key.
    let slow = site
        .jvm
        .connect(&site.cluster.ofs().with("ozone.fs.listing.page.size", "2"));
    assert_eq!(sorted(slow.list(DIR).unwrap()), shown);
    for method in ITERATORS {
        let exists = |path: &str| assert_eq!(site.ofs.status(path).unwrap()["directory"], false);
        assert_eq!(sorted(iterate(site, method, DIR, exists)), shown);
    }
    let [from, to] = ["12␛3A00", "13␛3A00"].map(|it| format!("{DIR}/{it}"));
    assert!(site.ofs.rename(&from, &to).unwrap());
    assert!(dir.join("13:00").exists());
    assert_throws(
        site.ofs.status("/vol/odd/dir/link0"),
        "FileNotFoundException",
    );
    wait_for(Duration::from_secs(120), || {
        let log = site.cluster.log();
        log.contains("a listing omits symbolic links")
            .then_some(())
            .ok_or(log)
    });
    assert!(site.ofs.delete(DIR, true).unwrap());
    assert!(!dir.exists());
    assert_eq!(site.ofs.status("/vol/odd/second").unwrap()["len"], 4);
}

#[test]
#[ignore = "make conformance"]
fn a_call_passes_over_a_bounded_number_of_hidden_entries() {
    let site = Site::start(&[]);
    let dir = site.cluster.bucket("vol", "links");
    site.cluster.await_delegation(&dir);
    for n in 10_000..30_500 {
        symlink("target", dir.join(n.to_string())).unwrap();
    }
    assert_throws(site.ofs.list("/vol/links"), "over 20000 symbolic links");
    site.create("/vol/links", &["2"]);
    let reads = site.cluster.om_requests("ReadDir");
    assert_eq!(site.ofs.list("/vol/links").unwrap(), ["2"]);
    assert!(site.cluster.om_requests("ReadDir") - reads < 200);
}
