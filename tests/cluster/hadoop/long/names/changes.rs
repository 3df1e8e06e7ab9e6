//! mkdirs, rename, delete and setTimes, as the mount sees them.

use std::fs;
use std::os::unix::fs::MetadataExt;

use serde_json::json;

use super::{Site, assert_throws};

pub(super) fn mkdirs_creates_parents_and_stops_at_files(site: &Site) {
    let ofs = &site.ofs;
    site.create("/vol/mkdirs", &["file"]);
    assert!(!site.mounted("/vol/mkdirs/a").exists());
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert!(ofs.mkdirs("/vol/mkdirs/a/b/c").unwrap()));
        }
    });
    assert_eq!(
        fs::metadata(site.mounted("/vol/mkdirs/a/b/c"))
            .unwrap()
            .mode(),
        0o40755
    );
    for path in ["/vol/mkdirs/file", "/vol/mkdirs/file/a/b"] {
        assert_throws(ofs.mkdirs(path), "FileAlreadyExistsException");
    }
}

pub(super) fn a_rename_replaces_nothing(site: &Site) {
    site.create("/vol/rename", &["a", "b", "dir/b", "dir/sub/c"]);
    let rename = |from: &str, to: &str| {
        site.ofs
            .rename(&format!("/vol/rename/{from}"), &format!("/vol/rename/{to}"))
            .unwrap()
    };
    for (from, to) in [
        ("a", "b"),
        ("b", "dir"),
        ("missing", "c"),
        ("a", "missing/a"),
        ("a", "b/a"),
        ("dir", "dir/sub"),
        ("dir", "a"),
    ] {
        assert!(!rename(from, to), "{from} to {to}");
    }
    assert!(rename("a", "dir") && rename("dir/sub", ""));
    for (key, origin) in [
        ("dir/a", "a"),
        ("b", "b"),
        ("dir/b", "dir/b"),
        ("sub/c", "dir/sub/c"),
    ] {
        assert_eq!(site.content(&format!("/vol/rename/{key}")), origin);
    }
    assert!(!site.mounted("/vol/rename/a").exists());
}

pub(super) fn a_tree_moves_and_is_deleted_with_one_command(site: &Site) {
    let ofs = &site.ofs;
    site.create("/vol/tree", &["from/a", "from/sub/b", "into/c"]);
    assert_throws(
        ofs.delete("/vol/tree/from", false),
        "PathIsNotEmptyDirectoryException",
    );
    assert!(!ofs.delete("/vol/tree/missing", true).unwrap());
    let counts = || ["RenameKey", "DeleteKey", "Unlink"].map(|op| site.cluster.om_requests(op));
    let [renames, deletions, unlinks] = counts();
    assert!(ofs.rename("/vol/tree/from", "/vol/tree/into").unwrap());
    assert!(ofs.delete("/vol/tree/into", true).unwrap());
    assert_eq!(counts(), [renames + 1, deletions + 1, unlinks]);
    assert_eq!(fs::read_dir(site.mounted("/vol/tree")).unwrap().count(), 0);
}

pub(super) fn times_reach_the_mount(site: &Site) {
    site.create("/vol/times", &["dir/file"]);
    for path in ["/vol/times/dir/file", "/vol/times/dir", "/vol/times"] {
        site.ofs.call("setTimes", json!([path, 5000, -1]));
        site.ofs.call("setTimes", json!([path, -1, 7000]));
        let seen = fs::metadata(site.mounted(path)).unwrap();
        assert_eq!((seen.mtime(), seen.atime()), (5, 7), "{path}");
        assert_eq!(site.ofs.status(path).unwrap()["modificationTime"], 5000);
    }
    assert_throws(
        site.ofs
            .try_call("setTimes", json!(["/vol/times/dir", -2, -1])),
        "out of range",
    );
}
