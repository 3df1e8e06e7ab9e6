//! ACLs and policies, for users that do not own the bucket.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::Duration;

use ozone_tests::hadoop::FileSystem;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use serde_json::json;

use super::{Site, assert_throws};

const TIMEOUT: Duration = Duration::from_secs(180);
const DENIED: &str = "PERMISSION_DENIED";

#[test]
#[ignore = "make conformance"]
fn other_users_have_only_the_rights_that_they_were_granted() {
    let site = Site::start(&["ozone.acl.enabled=true"]);
    let [games, sync] =
        ["games", "sync"].map(|user| site.jvm.as_user(user).connect(&site.cluster.ofs()));
    site.ofs.mkdirs("/vol/team").unwrap();
    assert_throws(games.list("/vol/team"), DENIED);
    assert_throws(games.mkdirs("/own/bucket"), DENIED);
    let volume = site.object_store().object("getVolume", json!(["vol"]));
    let bucket = volume.object("getBucket", json!(["team"]));
    let acl = |text: &str| {
        json!([site
            .jvm
            .class("org.apache.hadoop.ozone.OzoneAcl")
            .object("parseAcl", json!([text]))
            .handle()])
    };
    assert_eq!(volume.call("addAcl", acl("world::r")), true);
    for entry in ["user:games:rwlc", "user:sync:rl"] {
        assert_eq!(bucket.call("addAcl", acl(entry)), true);
    }
    assert!(
        bucket
            .call("getAcls", json!([]))
            .to_string()
            .contains("games")
    );

    a_reader_changes_nothing(&games, &sync);
    a_tree_is_deleted_only_as_far_as_the_rights_reach(&site, &games);
    a_directory_that_leaves_a_tree_during_its_deletion_keeps_its_files(&site, &games);
    the_trash_is_private(&site, &games, &sync);
    a_policy_opens_and_closes_keys(&site, &sync);
    assert_eq!(bucket.call("removeAcl", acl("user:sync:rl")), true);
    assert_throws(sync.status("/vol/team/job"), DENIED);
}

fn a_reader_changes_nothing(writer: &FileSystem, reader: &FileSystem) {
    writer.mkdirs("/vol/team/job/out").unwrap();
    assert_eq!(reader.list("/vol/team/job").unwrap(), ["out"]);
    assert_eq!(reader.status("/vol/team/job").unwrap()["owner"], "games");
    assert_throws(reader.mkdirs("/vol/team/other"), DENIED);
    assert_throws(reader.rename("/vol/team/job", "/vol/team/other"), DENIED);
    assert_throws(
        reader.try_call("setTimes", json!(["/vol/team/job", 1, 1])),
        DENIED,
    );
    assert_throws(
        reader.try_call("createSnapshot", json!(["/vol/team", "mine"])),
        DENIED,
    );
    assert!(!reader.delete("/vol/team/job", true).unwrap());
    assert_eq!(writer.list("/vol/team/job").unwrap(), ["out"]);
}

fn a_tree_is_deleted_only_as_far_as_the_rights_reach(site: &Site, user: &FileSystem) {
    // As in a job, the parents appear with the files.
    for key in ["a/b/part", "a/c/part", "d"] {
        user.write(&format!("/vol/team/task/{key}"), b"").unwrap();
    }
    assert!(user.rename("/vol/team/task/a/c", "/vol/team/job").unwrap());
    assert!(user.delete("/vol/team/task", true).unwrap());
    assert!(!site.mounted("/vol/team/task").exists());

    site.create(
        "/vol/team/job/out",
        &Vec::from_iter((0..70).map(|n| n.to_string())),
    );
    assert!(user.delete("/vol/team/job/out", true).unwrap());
    site.create("/vol/team/job", &["roots/file"]);
    assert!(!user.delete("/vol/team/job", true).unwrap());
    assert_eq!(site.content("/vol/team/job/roots/file"), "roots/file");
}

fn a_directory_that_leaves_a_tree_during_its_deletion_keeps_its_files(
    site: &Site,
    user: &FileSystem,
) {
    let mut round = 0;
    wait_for(TIMEOUT, || {
        round += 1;
        let (tree, saved) = (
            format!("/vol/team/tree{round}"),
            format!("/vol/team/saved{round}"),
        );
        // The OM empties the last directory of a page first.
        let (waiting, first) = (format!("{tree}/a"), format!("{tree}/z"));
        user.write(&format!("{waiting}/file"), b"kept").unwrap();
        user.mkdirs(&first).unwrap();
        site.create(&first, &Vec::from_iter((0..1000).map(|n| n.to_string())));
        let is_in_time = std::thread::scope(|scope| {
            let deletion = scope.spawn(|| assert!(user.delete(&tree, true).unwrap()));
            while !deletion.is_finished() && site.ofs.status(&format!("{first}/0")).is_ok() {}
            user.rename(&waiting, &saved).unwrap() && site.ofs.status(&first).is_ok()
        });
        if !is_in_time {
            return Err("the deletion was faster than the rename".to_owned());
        }
        assert_eq!(site.content(&format!("{saved}/file")), "kept");
        Ok(())
    });
}

fn the_trash_is_private(site: &Site, user: &FileSystem, other: &FileSystem) {
    let mounted = site.mounted("/vol/team/.Trash/games");
    for _ in 0..2 {
        user.write("/vol/team/note", b"").unwrap();
        assert_eq!(
            site.trash(user)
                .call("moveToTrash", json!(["/vol/team/note"])),
            true
        );
        assert_eq!(fs::metadata(&mounted).unwrap().mode() & 0o777, 0o700);
        fs::set_permissions(&mounted, Permissions::from_mode(0o755)).unwrap();
    }
    assert_eq!(
        user.list("/vol/team/.Trash/games/Current").unwrap().len(),
        2
    );
    assert_throws(other.list("/vol/team/.Trash/games"), DENIED);
    assert_throws(other.status("/vol/team/.Trash/games/Current/note"), DENIED);
}

fn a_policy_opens_and_closes_keys(site: &Site, user: &FileSystem) {
    site.ofs.mkdirs("/s3v/site").unwrap();
    site.create("/s3v/site", &["dir/closed", "dir/open"]);
    assert_throws(user.list("/s3v/site"), DENIED);
    let statement = |effect: &str, action: &str, keys: &str| json!({"Effect": effect, "Principal": "*", "Action": action, "Resource": format!("arn:aws:s3:::site{keys}")});
    let statements = [
        statement("Allow", "s3:ListBucket", ""),
        statement("Allow", "s3:GetObject", "/*"),
        statement("Deny", "s3:GetObject", "/dir/closed"),
    ];
    let policy = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    let set = S3::of(&site.cluster, "root").call_with_query(
        "PUT",
        ("/site", &[("policy", "")]),
        policy.as_bytes(),
    );
    assert!(set.status < 300, "{}", set.text);
    assert_eq!(user.list("/s3v/site").unwrap(), ["dir"]);
    assert_eq!(user.list("/s3v/site/dir").unwrap(), ["closed", "open"]);
    assert_eq!(user.status("/s3v/site/dir/open").unwrap()["len"], 8);
    assert_throws(user.status("/s3v/site/dir/closed"), DENIED);
}
