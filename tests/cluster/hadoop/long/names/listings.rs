//! The pages of a listing.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

use nix::sys::stat::Mode;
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
    let special = ["fifo", "link0", "link1", "link2", "link3", "link4"];
    let mut shown = [&shown[..], &escaped, &special].concat();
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
    // DistCp fails on exactly these entries.
    for name in ["fifo", "link0"] {
        let path = format!("{DIR}/{name}");
        assert_eq!(site.ofs.status(&path).unwrap()["len"], 1);
        assert_throws(
            site.ofs.open(&path).map(drop),
            "symbolic link or a special file",
        );
    }
    assert!(site.ofs.delete(DIR, true).unwrap());
    assert!(!dir.exists());
    assert_eq!(site.ofs.status("/vol/odd/second").unwrap()["len"], 4);
}
