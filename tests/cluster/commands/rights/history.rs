//! `ozone history` for several users.

use ozone_tests::follower::{Follower, paths, records};

use super::listings::shared_buckets;
use super::*;

#[test]
fn a_member_sees_the_removal_of_a_shared_directory_and_a_stranger_does_not() {
    let (secure, [tree, flat]) = shared_buckets();
    for bucket in [&tree, &flat] {
        let dir = format!("s3v/{bucket}/team");
        let script = format!("mkdir -m 770 {dir} && echo text >{dir}/plan");
        assert!(secure.may_in_mount(OWNER, &script));
        secure.ok(MEMBER, &format!("history /{dir}"));
        assert!(secure.may_in_mount(OWNER, &format!("rm -r {dir}")));
        assert!(secure.may_in_mount(OTHER, &format!("mkdir -m 755 {dir}")));

        let in_mount = secure.cluster.mountpoint().join(&dir).join("plan");
        let all = records(&secure.ok(MEMBER, &format!("history {} --json", in_mount.display())));
        let path = format!("/{dir}/plan");
        let mut own = all.iter().filter(|it| it["path"] == *path);
        let deletion = own.find(|it| it["operation"] == "delete").expect(bucket);
        let origin = ["user", "host", "interface"].map(|field| deletion[field].as_str().unwrap());
        assert_eq!(origin, [OWNER, "127.0.0.1", "mount"]);

        let table = secure.ok(OTHER, &format!("history /s3v/{bucket} --since 1h"));
        assert!(
            table.contains("team/") && !table.contains("plan"),
            "{table}"
        );
    }
}

#[test]
fn a_waiting_follower_gets_nothing_after_its_user_has_left_the_group_or_is_disabled() {
    let secure = Secure::start_with(ClusterOptions::single_replica(), Login::Name);
    let ann = secure.s3("ann");
    secure.ok(
        ADMIN,
        &format!("group add team ann {MEMBER} {OTHER} --bucket shared"),
    );
    let put = |key| assert_eq!(ann.signed(&format!("PUT /shared/{key}|text")).status, 200);
    let followers =
        [MEMBER, OTHER].map(|it| Follower::spawn(secure.command(it, "history /s3v/shared")));
    put("before");
    for follower in &followers {
        follower.await_write("/s3v/shared/before");
    }
    secure.ok(ADMIN, &format!("group leave team {MEMBER}"));
    secure.ok(ADMIN, &format!("user disable {OTHER}"));
    put("after");
    for mut follower in followers {
        assert!(follower.await_failure().contains("PERMISSION_DENIED"));
        assert_eq!(paths(&follower.records(), "write"), ["/s3v/shared/before"]);
    }
}
