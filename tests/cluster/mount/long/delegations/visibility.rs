//! The long tests of [`crate::delegations::visibility`].

use ozone_tests::java::Jvm;

use crate::delegations::visibility::{CONTENT, assert_has_file, with_buffered};
use crate::delegations::{Team, ensure};

#[test]
fn hadoop_requests_see_buffered_changes_and_recall_no_others() {
    let (jvm, team) = (Jvm::start(), Team::shared());
    let ofs = jvm.connect(&team.cluster.ofs());
    let at = |top: &str, rest: &str| format!("/{}/{top}/{rest}", team.bucket);
    with_buffered(&team, "status", |top| {
        assert_eq!(
            ofs.status(&at(top, "mid/held/sub/file")).unwrap()["len"],
            CONTENT.len()
        );
    });
    with_buffered(&team, "listing", |top| {
        assert_eq!(ofs.list(&at(top, "mid/held")).unwrap(), ["sub"])
    });
    with_buffered(&team, "mkdirs", |top| {
        let refusal = ofs.mkdirs(&at(top, "mid/held/sub/file")).unwrap_err();
        assert_eq!(refusal.class, "FileAlreadyExistsException");
    });
    with_buffered(&team, "rename", |top| {
        assert!(ofs.rename(&at(top, "mid"), &at(top, "moved")).unwrap());
        assert_has_file(&team.holder.join(top).join("moved"));
    });
    with_buffered(&team, "delete", |top| {
        assert!(ofs.delete(&at(top, "mid"), true).unwrap());
        assert!(!team.holder.join(top).join("mid/held/sub/file").exists());
    });
    team.retry(|top| {
        for dir in ["held", "free/into"] {
            ofs.mkdirs(&at(top, dir)).unwrap();
        }
        team.hold(&team.holder.join(top).join("held"));
        ofs.write(&at(top, "free/file"), b"").unwrap();
        team.hold(&team.holder.join(top).join("held"));
        let recalls = team.recalls();
        assert!(ofs.mkdirs(&at(top, "free/into")).unwrap());
        assert!(
            ofs.rename(&at(top, "free/file"), &at(top, "free/into"))
                .unwrap()
        );
        assert_eq!(ofs.list(&at(top, "free/into")).unwrap(), ["file"]);
        assert!(ofs.delete(&at(top, "free/into/file"), false).unwrap());
        ensure(team.recalls() == recalls, "another directory was recalled")
    });
}
