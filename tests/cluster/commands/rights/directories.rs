//! The directories of object stores, and those that an upload implies.

use super::listings::shared_buckets;
use super::{ADMIN, OTHER, OWNER, Signed};

#[test]
fn a_folder_gives_no_rights_on_the_keys_of_other_users() {
    let (secure, [_, flat]) = shared_buckets();
    let (owner, other) = (secure.s3(OWNER), secure.s3(OTHER));
    assert_eq!(
        owner.signed(&format!("PUT /{flat}/reports/q1|text")).status,
        200
    );
    assert!(secure.may_in_mount(OTHER, &format!("mkdir s3v/{flat}/mine")));
    assert!(!secure.may(OTHER, &format!("sh key rename s3v/{flat} mine/ reports/")));
    assert_eq!(other.signed(&format!("PUT /{flat}/reports/")).status, 200);
    for script in [
        "rm -f reports/q1",
        "mv reports/q1 mine/",
        "mv reports mine/",
        "chmod 700 reports",
    ] {
        assert!(
            !secure.may_in_mount(OTHER, &format!("cd s3v/{flat} && {script}")),
            "{script}"
        );
    }
    assert_eq!(
        other.signed(&format!("DELETE /{flat}/reports/")).status,
        204
    );
    assert_eq!(owner.signed(&format!("GET /{flat}/reports/q1")).status, 200);
}

#[test]
fn a_private_directory_of_an_object_store_is_closed_for_s3() {
    let (secure, [_, flat]) = shared_buckets();
    let (owner, other) = (secure.s3(OWNER), secure.s3(OTHER));
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(
        secure
            .s3(ADMIN)
            .signed(&format!("PUT /{flat}?versioning|{versioning}"))
            .status,
        200
    );
    let fill = format!(
        "cd s3v/{flat} && umask 022 && mkdir -m 700 own && for n in 1 2; do echo x | tee own/diary own/diary$n shown; done"
    );
    assert!(secure.may_in_mount(OWNER, &fill));
    assert_eq!(
        owner
            .signed(&format!("PUT /{flat}/own/|x-amz-acl: private"))
            .status,
        200
    );
    assert!(secure.may_in_mount(
        ADMIN,
        &format!("chmod 0777 s3v/{flat} && mkdir s3v/{flat}/.snapshot/first")
    ));
    for call in [
        format!("GET /{flat}/own/diary"),
        format!("GET /{flat}/.snapshot/first/own/diary"),
        format!("GET /{flat}?prefix=own/"),
        format!("PUT /{flat}/own/new"),
        format!("PUT /{flat}/own/"),
        format!("DELETE /{flat}/own/diary"),
        format!("DELETE /{flat}/own/"),
    ] {
        assert_eq!(other.signed(&call).status, 403, "{call}");
    }
    assert!(!secure.may(OTHER, &format!("sh key rename s3v/{flat} own/ away/")));
    for query in ["max-keys=2", "versions", "prefix=.snapshot/first/"] {
        let list = format!("GET /{flat}?{query}");
        let seen = other.signed(&list).text;
        assert!(seen.contains("shown") && !seen.contains("diary"), "{seen}");
        assert!(owner.signed(&list).text.contains("diary"));
    }
    assert!(
        !secure
            .ok(OTHER, &format!("sh key list s3v/{flat}"))
            .contains("diary")
    );
}

#[test]
fn the_directories_of_an_upload_follow_their_parent_on_a_mount() {
    let (secure, [tree, _]) = shared_buckets();
    let other = secure.s3(OTHER);
    let may = |user, script: &str| secure.may_in_mount(user, &format!("cd s3v/{tree} && {script}"));
    for (dir, grant) in [
        ("group", "chgrp games"),
        ("named", "setfacl -m u:games:rwx"),
    ] {
        assert!(may(ADMIN, &format!("mkdir -m 2771 {dir} && {grant} {dir}")));
        for key in ["a", "b"] {
            assert_eq!(
                other
                    .signed(&format!("PUT /{tree}/{dir}/job/out/{key}"))
                    .status,
                200
            );
        }
        assert!(may(
            OTHER,
            &format!("cd {dir}/job/out && ls && mv a c && rm c && echo >new")
        ));
        assert!(!may(OWNER, &format!("cd {dir}/job/out && (ls || rm -f b)")));
        assert!(may(ADMIN, &format!("chmod g-w {dir}")));
        assert!(!may(OTHER, &format!("echo >{dir}/job/out/late")));
    }
}

#[test]
fn the_versions_of_a_private_directory_stay_private_after_its_move() {
    let (secure, [_, flat]) = shared_buckets();
    let (owner, other) = (secure.s3(OWNER), secure.s3(OTHER));
    let enable = format!(
        "PUT /{flat}?versioning|<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    );
    assert!(secure.may_in_mount(
        OWNER,
        &format!(
            "cd s3v/{flat} && umask 022 && mkdir -m 700 own && echo x >own/diary && sync own/diary"
        )
    ));
    assert_eq!(secure.s3(ADMIN).signed(&enable).status, 200);
    assert!(secure.may_in_mount(OWNER, &format!("cd s3v/{flat} && mv own moved")));
    let get = format!("GET /{flat}/own/diary?versionId=null");
    assert_eq!(owner.signed(&get).status, 200);
    for script in ["true", &format!("mkdir s3v/{flat}/own")] {
        assert!(secure.may_in_mount(OTHER, script));
        assert_eq!(other.signed(&get).status, 403);
        assert!(
            !other
                .signed(&format!("GET /{flat}?versions"))
                .text
                .contains("<Version><Key>own/diary")
        );
    }
    assert!(
        owner
            .signed(&format!("GET /{flat}?versions"))
            .text
            .contains("<Version><Key>own/diary")
    );
}

#[test]
fn an_implied_directory_of_an_object_store_has_the_rights_of_the_one_above() {
    let (secure, [_, flat]) = shared_buckets();
    let may = |user, script: &str| secure.may_in_mount(user, &format!("cd s3v/{flat} && {script}"));
    assert!(may(OWNER, "mkdir -m 755 own && mkdir -m 777 open"));
    assert_eq!(
        secure
            .s3(OWNER)
            .signed(&format!("PUT /{flat}/own/job/out"))
            .status,
        200
    );
    assert!(!may(OTHER, "touch own/job/new"));
    assert!(may(OWNER, "touch own/job/new own/job && chmod 700 own/job"));
    assert_eq!(
        secure
            .s3(OTHER)
            .signed(&format!("GET /{flat}?prefix=own/job/"))
            .status,
        403
    );
}

#[test]
fn new_rights_hold_for_an_object_and_for_its_unpublished_changes() {
    let (secure, [_, flat]) = shared_buckets();
    let (path, other) = (
        secure.cluster.mountpoint().join(format!("s3v/{flat}/log")),
        secure.s3(OTHER),
    );
    assert!(secure.may_in_mount(OWNER, &format!("umask 022 && echo old >s3v/{flat}/log")));
    secure.ok(
        OWNER,
        &format!("sh key addacl -a user:{OTHER}:r s3v/{flat}/log"),
    );
    let file = std::fs::File::options().append(true).open(&path).unwrap();
    file.set_len(2).unwrap();
    assert!(secure.may_in_mount(OWNER, &format!("chmod 640 s3v/{flat}/log")));
    assert!(
        other
            .signed(&format!("GET /{flat}/log"))
            .text
            .ends_with("\nold\n")
    );
    secure.ok(
        OWNER,
        &format!("sh key removeacl -a user:{OTHER}:r s3v/{flat}/log"),
    );
    assert_eq!(other.signed(&format!("GET /{flat}/log")).status, 403);
    drop(file);
    assert!(
        secure
            .s3(OWNER)
            .signed(&format!("GET /{flat}/log"))
            .text
            .ends_with("\nol")
    );
    assert_eq!(other.signed(&format!("GET /{flat}/log")).status, 403);
}

#[test]
fn only_owners_list_recover_and_delete_a_draft() {
    let (secure, [_, flat]) = shared_buckets();
    assert!(secure.may_in_mount(OWNER, &format!("umask 0 && echo old >s3v/{flat}/log")));
    let path = secure.cluster.mountpoint().join(format!("s3v/{flat}/log"));
    let file = std::fs::File::options().append(true).open(path).unwrap();
    file.set_len(2).unwrap();
    assert_eq!(
        secure
            .s3(OWNER)
            .signed(&format!("PUT /{flat}/log|new"))
            .status,
        200
    );
    for (user, sees) in [(OWNER, true), (ADMIN, true), (OTHER, false)] {
        assert_eq!(
            secure
                .ok(user, &format!("sh draft list s3v/{flat}"))
                .contains("log"),
            sees,
            "{user}"
        );
    }
    for line in [
        format!("sh draft recover s3v/{flat}/log --to stolen"),
        format!("sh draft delete s3v/{flat}/log"),
    ] {
        assert!(
            !secure
                .command(OTHER, &line)
                .output()
                .unwrap()
                .status
                .success()
        );
    }
    assert!(secure.may_in_mount(OTHER, &format!("mkdir -m 755 s3v/{flat}/foreign")));
    assert!(!secure.may(
        OWNER,
        &format!("sh draft recover s3v/{flat}/log --to foreign/log")
    ));
    secure.ok(
        OWNER,
        &format!("sh draft recover s3v/{flat}/log --to found"),
    );
    assert_eq!(
        secure.ok(OWNER, &format!("sh key cat s3v/{flat}/found")),
        "ol"
    );
    assert!(!secure.may(OTHER, &format!("sh key cat s3v/{flat}/found")));
}
