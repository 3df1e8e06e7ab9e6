//! A mount with the login of an ordinary user.

use std::fs::{self, File};

use super::{ADMIN, OWNER, Secure};

#[test]
fn the_owner_of_a_bucket_keeps_files_that_are_uploaded_after_their_close() {
    let secure = Secure::shared();
    let vol = secure.cluster.volume();
    secure.ok(ADMIN, &format!("sh volume create {vol} --user {OWNER}"));
    secure.ok(OWNER, &format!("sh bucket create {vol}/bucket"));
    let mount = secure.mount(OWNER);
    let bucket = mount.path().join(format!("{vol}/bucket"));
    secure.cluster.await_delegation(&bucket);
    for name in ["a", "b"] {
        fs::write(bucket.join(name), name.repeat(100_000)).unwrap();
    }
    File::open(&bucket).unwrap().sync_all().unwrap();
    for name in ["a", "b"] {
        let stored = secure.ok(OWNER, &format!("sh key cat {vol}/bucket/{name}"));
        assert!(
            stored == name.repeat(100_000),
            "{name} has {} bytes",
            stored.len()
        );
    }
}

#[test]
fn a_mount_sees_the_changes_in_a_directory_that_its_user_may_not_list() {
    let secure = Secure::shared();
    let vol = secure.cluster.volume();
    secure.cluster.bucket(&vol, "tree");
    secure.ok(
        ADMIN,
        &format!("sh bucket create {vol}/flat --layout OBJECT_STORE"),
    );
    assert!(secure.may_in_mount(
        ADMIN,
        &format!("chmod 755 {vol} {vol}/* && mkdir -m 711 {vol}/tree/d {vol}/flat/d")
    ));
    let mount = secure.mount(OWNER);
    for dir in [format!("{vol}/tree/d"), format!("{vol}/flat/d")] {
        for (script, expected) in [
            ("echo 1 >a", [Some("1\n"), None]),
            ("mv a b", [None, Some("1\n")]),
            ("echo 2 >a && mv a b", [None, Some("2\n")]),
            ("rm b", [None, None]),
        ] {
            assert!(secure.may_in_mount(ADMIN, &format!("cd {dir} && umask 22 && {script}")));
            let seen =
                ["a", "b"].map(|it| fs::read_to_string(mount.path().join(&dir).join(it)).ok());
            assert_eq!(
                seen.each_ref().map(Option::as_deref),
                expected,
                "{dir}: {script}"
            );
        }
    }
}
