//! Two mounts change files while garbage is collected and servers fail. No operation may fail.

mod faults;
mod files;
mod user;

use std::path::PathBuf;
use std::process::{Command, Output};
use std::thread;

use ozone_tests::cluster::binary;
use ozone_tests::content::{number, rng, rounds};
use ozone_tests::fsck::FsckOutcome;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemons, erasure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::faults::Fault;
use self::files::Files;
use self::user::User;
use super::TIMEOUT;

/// Rounds between kills of a mount.
const ROUNDS_PER_MOUNT_KILL: usize = 7;

/// Runs commands with a site file, while another thread owns the cluster.
#[derive(Clone)]
struct Admin(PathBuf);

impl Admin {
    fn run(&self, line: &str) -> Output {
        Command::new(binary())
            .arg("--conf")
            .arg(&self.0)
            .args(line.split(' '))
            .output()
            .unwrap()
    }

    /// Repeats a command through an outage. The error `done` shows that an earlier attempt has taken effect.
    fn repeat(&self, line: &str, done: &str) {
        println!("{line}");
        wait_for(TIMEOUT, || {
            let output = self.run(line);
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            (output.status.success() || error.contains(done))
                .then_some(())
                .ok_or(error)
        });
    }
}

/// Injects the fault and then runs fsck, both during changes and a requested compaction.
fn run_round(cluster: &mut Daemons, disk: &PowerDisk, user: &User, fault: Fault, datanode: usize) {
    let (admin, steps) = (Admin(cluster.site_file()), number("MODEL_STEPS", 8));
    let work = move |files: &mut Files| (0..steps).for_each(|_| files.step());
    user.run(Files::provoke_collection);
    thread::scope(|scope| {
        // The fault may make the command fail.
        scope.spawn(|| admin.run("admin compact /vol"));
        let mut running = [user.begin(work), user.begin(work)].into_iter();
        fault.inject(cluster, disk, datanode, || {
            running.next().unwrap().recv().unwrap()
        });
        let last = user.begin(work);
        FsckOutcome::of(&cluster.site_file()).assert_clean();
        last.recv().unwrap();
    });
}

#[test]
fn files_and_snapshots_equal_a_model_through_compaction_kills_and_power_cuts() {
    let user = User::spawn();
    let (disk, mut rng) = (PowerDisk::new(), rng());
    let mut cluster = faults::start(&disk);
    let empty = cluster.stored_bytes();
    let mut mounts = [(); 2].map(|()| cluster.mount_again());
    let volumes = mounts.each_ref().map(|mount| mount.path().join("vol"));
    let (admin, choices) = (Admin(cluster.site_file()), StdRng::from_rng(&mut rng));
    user.create(|| Files::new(admin, volumes, choices));
    let verify = |cluster: &Daemons| {
        let mount = cluster.mount_again();
        let volume = mount.path().join("vol");
        user.run(move |files| files.verify(&volume));
    };
    for round in rounds(4) {
        let fault = Fault::ALL[round % Fault::ALL.len()];
        println!(
            "round {round}: {fault:?}, rewritten and trimmed {:?}",
            cluster.garbage_totals(["rewritten", "trimmed"])
        );
        let datanode = rng.random_range(cluster.datanode_numbers());
        run_round(&mut cluster, &disk, &user, fault, datanode);
        if (round + 1) % ROUNDS_PER_MOUNT_KILL == 0 {
            mounts[0].kill9();
            user.run(Files::close_all);
            mounts[0] = cluster.mount_again();
            let volume = mounts[0].path().join("vol");
            user.run(|files| files.mounts[0] = volume);
        }
        verify(&cluster);
    }

    // The datanodes must have punched, copied and deleted before the last comparison.
    let counters = ["trimmed", "copied", "deleted"].map(|it| format!("datanode_{it}_bytes_total"));
    let before = counters.each_ref().map(|it| cluster.datanode_metric(it));
    user.run(Files::provoke_collection);
    if erasure::is_default() {
        user.run(Files::provoke_trim_of_stripes);
    }
    for (counter, before) in counters.iter().zip(before) {
        wait_for(TIMEOUT, || {
            (cluster.datanode_metric(counter) > before)
                .then_some(())
                .ok_or(format!("{counter} stays at {before}"))
        });
    }
    // These mounts have cached extent maps from before the rewrites.
    for mount in &mounts {
        let volume = mount.path().join("vol");
        user.run(move |files| files.verify(&volume));
    }

    user.run(Files::remove_files);
    wait_for(TIMEOUT, || {
        match cluster.garbage_totals(["collectable", "freed"]) {
            [0, 0] => Ok(()),
            left => Err(format!("collectable and freed: {left:?}")),
        }
    });
    verify(&cluster);
    cluster.assert_fsck_passes("/");
    user.run(Files::delete_snapshots);
    cluster.await_stored_at_most(empty);
    assert_eq!(
        cluster.garbage_totals(["stored", "garbage", "collectable", "pinned"]),
        [0; 4]
    );
    cluster.assert_equal_oms();
}
