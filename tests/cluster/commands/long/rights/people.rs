//! The long tests of [`crate::rights::people`].

use crate::rights::*;

#[test]
fn a_team_works_in_its_bucket_through_a_checked_mount() {
    let secure = Secure::start();
    let owner = secure.s3(OWNER);
    secure.ok(
        ADMIN,
        &format!("group add team {OWNER} {MEMBER} --bucket tree"),
    );
    secure.ok(ADMIN, "sh bucket create s3v/flat --layout OBJECT_STORE");
    secure.ok(ADMIN, "group add team --bucket flat");
    let mount = secure.checked_mount();
    for bucket in ["tree", "flat"] {
        assert_eq!(
            owner.signed(&format!("PUT /{bucket}/dir/plan|text")).status,
            200
        );
        let may = |user, script: &str| {
            let script = format!("cd s3v/{bucket} && {script}");
            allowed(
                &script_as(user, mount.path(), &script).output().unwrap(),
                &script,
            )
        };
        let work = "grep -q text dir/plan && mkdir -m 700 new && echo a >new/a && mv new/a new/b && sync new/b";
        assert!(may(MEMBER, work), "{bucket}");
        assert!(may(OWNER, "grep -q a new/b && rm -r new"), "{bucket}");
        let script = format!("stat s3v/{bucket}/dir");
        let output = script_as(OTHER, mount.path(), &script).output().unwrap();
        assert!(!allowed(&output, &script));
    }
}
