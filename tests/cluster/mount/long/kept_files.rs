//! The long tests of [`crate::kept_files`].

use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};

/// Commits with a rollback journal, and builds that replace and remove their outputs. Each round ends with an fsync.
const CHURN: &str = r#"
import os, shutil, sqlite3
database = sqlite3.connect("data.db", isolation_level=None)
database.execute("create table if not exists t(a primary key, b)")
for _ in range(12):
    database.execute("replace into t values(1, randomblob(100))")
    os.makedirs("build/objects")
    for n in range(30):
        with open("build/temporary", "wb") as file:
            file.write(bytes(1000))
        os.rename("build/temporary", f"build/objects/{n}.o")
    shutil.rmtree("build")
    os.fsync(os.open(".", os.O_RDONLY))
"#;

#[test]
fn kept_files_and_the_journal_level_off_under_sqlite_and_repeated_builds() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let (bucket, address) = (cluster.bucket(&vol, "bucket"), format!("{vol}/bucket"));
    cluster.sh(&format!(
        "bucket update --undelete 1d --journal-size 64KB {address}"
    ));
    let count = |args: &[&str]| cluster.ozone(args).stdout.split(|it| *it == b'\n').count();
    let [early, late] = [(); 2].map(|()| {
        run(&bucket, "python3", &["-c", CHURN]);
        let names = count(&["undelete", "--list", &address]);
        (names, count(&["history", "--json", &address]))
    });
    // Four each of the objects, their two directories and SQLite's journal; and the table's header.
    assert!((4 * 33..4 * 33 + 4).contains(&early.0), "{early:?}");
    assert_eq!(late.0, early.0);
    assert!(
        early.1 > 100 && late.1 < early.1 * 5 / 4,
        "{early:?} {late:?}"
    );
}
