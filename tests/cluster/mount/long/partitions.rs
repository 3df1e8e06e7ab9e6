//! A host that has lost the network keeps running its programs.

use std::fs;
use std::time::Duration;

use ozone_tests::content::write_durably;
use ozone_tests::network::HUB;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, metrics};

use super::stalls::{Site, WRITER};
use crate::locks::program::Program;

const TIMEOUT: Duration = Duration::from_secs(180);

/// Overwrites a file that the cut-off host has cached. `between` runs after the cut.
fn a_cached_read_gives_no_old_data(between: impl FnOnce(&mut Site)) {
    let mut site = Site::start();
    write_durably(&site.here("fso/flag"), b"old").unwrap();
    let path = site.second.path().join("vol/fso/flag");
    let reader = Program::start(&path, "start(os.O_RDONLY)");
    assert_eq!(reader.eval("read()"), "old");
    site.network.set_plugged(WRITER, false);
    between(&mut site);
    Program::open(&site.here("fso/flag")).run("write('new') or os.fsync(fd)");
    // The reply shows that the program is about to read.
    reader.send("print('reading', flush=True) or os.pread(fd, 3, 0).decode()");
    assert_eq!(reader.reply(), "reading");
    site.network.set_plugged(WRITER, true);
    assert_eq!(reader.reply(), "new");
}

#[test]
fn a_host_that_is_cut_off_reads_no_old_data_after_an_fsync_elsewhere() {
    a_cached_read_gives_no_old_data(|_| ());
}

#[test]
fn a_new_leader_waits_for_the_pages_of_a_host_that_is_cut_off() {
    a_cached_read_gives_no_old_data(|site| {
        site.cluster.kill9(Daemon::Om);
        site.cluster.start_one(Daemon::Om);
    });
}

#[test]
fn a_large_file_that_was_closed_without_the_om_is_uploaded_again_after_the_eviction() {
    const SIZE: usize = 3 << 20;
    let site = Site::start();
    let mut attempts = 0..;
    // On a busy machine, the lease can end before the close. That then waits for the OM, and fails.
    let path = wait_for(TIMEOUT, || {
        let dir = format!("fso/try{}", attempts.next().unwrap());
        let there = site.second.path().join("vol").join(&dir);
        fs::create_dir(&there).unwrap();
        metrics::await_delegation(site.cluster.http_port(Daemon::Om), &there);
        // Leaves blocks in the pool of the session.
        write_durably(&there.join("first"), &vec![1; SIZE]).unwrap();
        let writer = Program::open(&there.join("file"));
        writer.run(&format!("write('x' * {SIZE})"));
        site.network.set_linked(WRITER, HUB, false);
        writer.send("os.close(fd)");
        fs::read_dir(site.here(&dir)).unwrap().for_each(drop);
        site.network.set_linked(WRITER, HUB, true);
        match writer.reply().as_str() {
            "ok" => Ok(format!("{dir}/file")),
            error => Err(format!("the close has failed with {error}")),
        }
    });
    let there = site.second.path().join("vol").join(&path);
    Program::open(&there).run("os.fsync(fd)");
    assert!(fs::read(site.here(&path)).unwrap() == vec![b'x'; SIZE]);
}
