//! The steps of the drill.

use std::fs::{self, File};

use ozone_tests::Daemon;
use ozone_tests::corrupt::flip;
use ozone_tests::wait::wait_for;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::disk::Disk;
use super::fleet::{Fleet, datanodes};
use super::stored::{container_dirs, stored_part};
use super::{Drill, TIMEOUT};

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Wipe,
    Fill,
    /// Replaces a disk with an empty one.
    Swap,
    /// Mounts each disk of a datanode in the place of the other.
    Exchange,
    Corrupt,
    Unmount,
    Add,
    Readdress,
    Reinstall,
    Decommission,
}

impl Step {
    pub(super) const ALL: [Self; 10] = [
        Self::Wipe,
        Self::Fill,
        Self::Swap,
        Self::Exchange,
        Self::Corrupt,
        Self::Unmount,
        Self::Add,
        Self::Readdress,
        Self::Reinstall,
        Self::Decommission,
    ];
}

/// The state of a datanode while the operator changes it.
#[derive(Debug, Clone, Copy)]
enum During {
    Running,
    Stopped,
    Killed,
}

impl Drill<'_> {
    pub(super) fn take(&mut self, step: Step) {
        let node = *self.fleet.disks.keys().choose(&mut self.rng).unwrap();
        let slot = self.rng.random_range(0..2);
        let off = [During::Stopped, During::Killed][self.rng.random_range(0..2)];
        let any = [During::Running, off][self.rng.random_range(0..2)];
        let step = match step {
            Step::Add if self.fleet.disks.len() > datanodes() => Step::Decommission,
            Step::Decommission if self.fleet.disks.len() < datanodes() => Step::Add,
            step => step,
        };
        println!("{step:?}, datanode {node}, disk {slot}");
        match step {
            Step::Wipe => self.change(node, any, |fleet| fleet.disks_of(node)[slot].wipe()),
            Step::Fill => {
                let _filler = self.fleet.disks_of(node)[slot].fill();
                self.await_copies_elsewhere();
            }
            Step::Swap => self.change(node, any, |fleet| {
                let disk = &mut fleet.disks_of(node)[slot];
                *disk = Disk::new(disk.unmount());
            }),
            Step::Exchange => self.change(node, off, |fleet| {
                let [a, b] = fleet.disks_of(node);
                let (first, second) = (a.unmount(), b.unmount());
                a.mount(second);
                b.mount(first);
            }),
            Step::Corrupt => self.corrupt(node),
            Step::Unmount => {
                let at = self.change(node, any, |fleet| fleet.disks_of(node)[slot].unmount());
                self.await_copies_elsewhere();
                self.fleet.disks_of(node)[slot].mount(at);
            }
            Step::Add => self.fleet.add(),
            Step::Readdress => self.change(node, off, |fleet| fleet.assign_address(node)),
            Step::Reinstall => {
                let wipes_disks = self.rng.random();
                println!("  wipes the disks too: {wipes_disks}");
                self.change(node, off, |fleet| {
                    fs::remove_dir_all(
                        fleet.daemons.datanode_property(node, "ozone.metadata.dirs"),
                    )
                    .unwrap();
                    if wipes_disks {
                        fleet.disks_of(node).iter().for_each(Disk::wipe);
                    }
                });
            }
            Step::Decommission => self.decommission(node),
        }
    }

    /// Does not wait for a restarted datanode: that is the doctor's duty.
    fn change<T>(
        &mut self,
        node: usize,
        during: During,
        change: impl FnOnce(&mut Fleet) -> T,
    ) -> T {
        println!("  the datanode is {during:?}");
        let daemon = Daemon::Datanode(node);
        match during {
            During::Running => return change(self.fleet),
            During::Stopped => self.fleet.daemons.stop(daemon),
            During::Killed => self.fleet.daemons.kill9(daemon),
        }
        let changed = change(self.fleet);
        self.fleet.daemons.spawn(daemon);
        changed
    }

    /// Flips a byte of one block, cuts another short and deletes a third. Only a read can find such damage.
    fn corrupt(&mut self, node: usize) {
        // The number of files depends on timing, and must not change the later steps of a seed.
        let mut rng = StdRng::from_rng(&mut self.rng);
        self.fleet.while_paused(|| {
            let stored_on = |node| {
                let disks = self.fleet.disks[node].iter().filter_map(Disk::mountpoint);
                let files = disks.flat_map(container_dirs).flat_map(|dir| {
                    self.oracle.ranges().filter_map(move |range| {
                        Some((
                            dir.join(range.location.path()),
                            stored_part(&dir, &range.location)?,
                        ))
                    })
                });
                files.collect::<Vec<_>>()
            };
            // A datanode that has just joined may have no data yet.
            let nodes = [&node].into_iter().chain(self.fleet.disks.keys());
            let stored = nodes
                .map(stored_on)
                .find(|stored| !stored.is_empty())
                .unwrap();
            let chosen = stored.into_iter().sample(&mut rng, 3);
            for (n, (file, location)) in chosen.into_iter().enumerate() {
                let offset = location.offset + rng.random_range(0..location.length);
                println!("  damages {}", location.path().display());
                match n {
                    0 => flip(&file, offset),
                    1 => File::options()
                        .write(true)
                        .open(file)
                        .unwrap()
                        .set_len(offset)
                        .unwrap(),
                    _ => fs::remove_file(file).unwrap(),
                }
            }
        });
        let fsck = self.fleet.daemons.ozone(&["admin", "fsck", "--deep"]);
        match fsck.status.code() {
            // A reader or the scrubber was first, or the replica was a fourth one.
            Some(0) => assert_eq!(self.faults(), [""; 0], "{fsck:?}"),
            code => assert_eq!(code, Some(1), "{fsck:?}"),
        }
    }

    fn decommission(&mut self, node: usize) {
        let host = self
            .fleet
            .daemons
            .datanode_property(node, "hdds.datanode.hostname")
            .to_owned();
        self.fleet
            .daemons
            .succeed(&["admin", "datanode", "decommission", &host]);
        wait_for(TIMEOUT, || {
            let said = self.diagnose();
            let draining = self.fleet.daemons.succeed(&[
                "admin",
                "datanode",
                "status",
                "decommission",
                "--json",
            ]);
            (!draining.contains(&host))
                .then_some(())
                .ok_or(format!("{draining}\n{said:?}"))
        });
        wait_for(TIMEOUT, || {
            let output = self
                .fleet
                .daemons
                .ozone(&["admin", "datanode", "ok-to-stop", &host]);
            let (is_ok, said) = (output.status.success(), format!("{output:?}"));
            // Only a datanode that is too slow for the survey justifies a refusal.
            assert!(is_ok || said.contains("does not count"), "{said}");
            is_ok.then_some(()).ok_or(said)
        });
        self.fleet.daemons.retire_datanode(node);
        self.fleet.disks.remove(&node);
        let faults = self.faults();
        assert!(
            faults.is_empty(),
            "the decommission has ended too early: {faults:#?}"
        );
    }
}
