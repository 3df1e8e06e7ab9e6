//! A mount with the login of an ordinary user.

use std::fs::{self, File};

use super::{ADMIN, OWNER, Secure};

#[test]
fn the_owner_of_a_bucket_keeps_files_that_are_uploaded_after_their_close() {
    let secure = Secure::start();
    secure.ok(ADMIN, &format!("sh volume create vol --user {OWNER}"));
    secure.ok(OWNER, "sh bucket create vol/bucket");
    let mount = secure.mount(OWNER);
    let bucket = mount.path().join("vol/bucket");
    secure.cluster.await_delegation(&bucket);
    for name in ["a", "b"] {
        fs::write(bucket.join(name), name.repeat(100_000)).unwrap();
    }
    File::open(&bucket).unwrap().sync_all().unwrap();
    for name in ["a", "b"] {
        let stored = secure.ok(OWNER, &format!("sh key cat vol/bucket/{name}"));
        assert!(
            stored == name.repeat(100_000),
            "{name} has {} bytes",
            stored.len()
        );
    }
}
