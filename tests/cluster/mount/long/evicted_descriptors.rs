//! The long tests of [`crate::evicted_descriptors`].

use std::fs;

use ozone_tests::cluster::Paused;
use ozone_tests::content::write_durably;
use ozone_tests::{Daemon, metrics};

use crate::evicted_descriptors::{TwoMounts, open_old, read, sync};
use crate::locks::program::{Program, wait_until};

#[test]
fn an_evicted_mount_publishes_no_draft_and_new_descriptors_begin_afresh() {
    let two = TwoMounts::start();
    two.cluster
        .succeed(&["sh", "bucket", "create", "vol/store", "--layout", "obs"]);
    let [here, there] = [&two.here, &two.there].map(|it| it.with_file_name("store"));
    let [synced, edited] = ["synced", "edited"].map(|name| open_old(&there.join(name)));
    let created = Program::open(&there.join("created"));
    for writer in [&synced, &edited, &created] {
        writer.run("write('lost')");
    }
    let paused = Paused::new(two.second.pid());
    two.evict();
    // This reaches the mount before it learns of the eviction.
    synced.send("os.fsync(fd)");
    drop(paused);
    assert_eq!(synced.reply(), "EIO");
    wait_until("the edit is set aside", || {
        read(&here.join("edited")) == "old"
    });
    assert!(
        !two.cluster
            .succeed(&["sh", "key", "list", "vol/store"])
            .contains("created")
    );
    assert_eq!(read(&there.join("edited")), "old");
    assert!(fs::rename(there.join("edited"), there.join("synced")).is_err());
    for (name, writer) in [("edited", edited), ("created", created)] {
        let next = Program::start(&there.join(name), "start() or write('next')");
        for call in [
            "write('bad')",
            "read()",
            "os.ftruncate(fd, 1)",
            "os.close(fd)",
        ] {
            assert_eq!(writer.eval(call), "EIO", "{name}: {call}");
        }
        next.run("os.close(fd)");
        assert_eq!(read(&here.join(name)), "next");
    }
    assert_eq!(read(&here.join("synced")), "old");
}

#[test]
fn a_closed_file_that_has_lost_writes_takes_new_ones_and_reports_the_loss_unless_it_is_emptied() {
    let two = TwoMounts::start();
    let names = ["emptied", "patched", "renamed"];
    let [emptied, patched, renamed] = names.map(|name| two.there.join(name));
    // On a busy machine, the mount may send the writes before the pause.
    wait_until("the writes are lost", || {
        let _ = sync(two.second.path());
        metrics::await_delegation(two.cluster.http_port(Daemon::Om), &two.there);
        let writers = [&emptied, &patched, &renamed].map(|path| {
            Program::start(
                path,
                "start() or os.ftruncate(fd, 0) or write('old') or os.fsync(fd)",
            )
        });
        for writer in &writers {
            writer.run("write('lost') or os.close(fd)");
        }
        let _paused = Paused::new(two.second.pid());
        two.evict();
        names.iter().all(|name| read(&two.here.join(name)) == "old")
    });
    two.await_loss();
    write_durably(&emptied, b"new").unwrap();
    Program::open(&patched).run("write('b') or os.close(fd)");
    assert!(sync(&patched).is_err() && sync(&patched).is_ok());
    assert!(fs::rename(&renamed, &emptied).is_err());
    assert_eq!(
        names.map(|name| read(&two.here.join(name))),
        ["new", "bld", "old"]
    );
}
