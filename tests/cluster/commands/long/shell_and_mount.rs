//! The long tests of [`crate::shell_and_mount`].

use std::fs;
use std::os::unix::fs::chown;

use ozone_tests::Cluster;

use crate::shell_and_mount::{run_with_answer, succeed, user_name};

#[test]
fn chown_changes_the_owner_that_the_shell_shows() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    let file = bucket.join("file");
    fs::write(&file, "content").unwrap();
    // One uid with a user name, and one without.
    for uid in [1, 61_001] {
        for path in [&file, &bucket, &cluster.mountpoint().join(&vol)] {
            chown(path, Some(uid), None).unwrap();
        }
        fs::File::open(&bucket).unwrap().sync_all().unwrap();
        let owner = format!("\"owner\" : {:?}", user_name(uid));
        for args in [
            ["sh", "volume", "info", &vol],
            ["sh", "bucket", "info", &format!("{vol}/bucket")],
            ["sh", "key", "info", &format!("{vol}/bucket/file")],
        ] {
            let stdout = succeed(&cluster, &args);
            assert!(stdout.contains(&owner), "no {owner} in {args:?}: {stdout}");
        }
    }
}

#[test]
fn buckets_and_volumes_are_deleted_recursively() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    for bucket in ["one", "two"] {
        let bucket = cluster.bucket(&vol, bucket);
        for dir in ["a", "a/b", "a.c", "d"] {
            fs::create_dir(bucket.join(dir)).unwrap();
            for n in 0..3 {
                fs::write(bucket.join(dir).join(format!("f{n}")), "content").unwrap();
            }
        }
        fs::write(bucket.join("a-file"), "content").unwrap();
        fs::File::open(&bucket).unwrap().sync_all().unwrap();
    }
    let delete = ["sh", "bucket", "delete", &format!("{vol}/one")];
    assert_eq!(cluster.ozone(&delete).status.code(), Some(255));
    let recursive = [&delete[..], &["-r"]].concat();
    let unanswered = run_with_answer(&cluster, &recursive, "");
    assert_eq!(unanswered.status.code(), Some(255));
    for answer in ["\n", "no\n"] {
        let output = run_with_answer(&cluster, &recursive, answer);
        assert_eq!(output.status.code(), Some(0));
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("Enter 'yes' to proceed"), "{text}");
        assert!(text.ends_with("Operation cancelled.\n"), "{text}");
        assert!(
            cluster
                .mountpoint()
                .join(format!("{vol}/one/a/b/f0"))
                .exists()
        );
    }
    let output = run_with_answer(&cluster, &recursive, "yes\n");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.ends_with("Bucket one is deleted\n"), "{text}");
    let stdout = succeed(&cluster, &["sh", "volume", "delete", "-r", "--yes", &vol]);
    assert_eq!(stdout, format!("Volume {vol} is deleted\n"));
    assert!(!cluster.mountpoint().join(&vol).exists());
}
