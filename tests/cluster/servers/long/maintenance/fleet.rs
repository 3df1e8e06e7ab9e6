//! A secure cluster whose datanodes have two disks and an address of their own.

use std::collections::BTreeMap;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use ozone_tests::power::assert_root;
use ozone_tests::{Daemon, DaemonOptions, Daemons, erasure};
use tempfile::TempDir;

use super::disk::Disk;

/// The number at the start. It varies by one.
pub(super) fn datanodes() -> usize {
    if erasure::is_default() {
        erasure::DATANODES.into()
    } else {
        5
    }
}

const PROPERTIES: [(&str, &str); 10] = [
    ("ozone.backup.dir", "{dir}/backups"),
    ("ozone.security.enabled", "true"),
    ("hdds.scm.safemode.min.datanode", "3"),
    ("hdds.datanode.volume.min.free.space", "8MB"),
    ("ozone.scm.container.size", "8MB"),
    ("ozone.scm.block.size", "1MB"),
    ("ozone.om.freed.block.grace", "2s"),
    ("ozone.block.deleting.service.interval", "1s"),
    // The defaults: no step may have to wait for these.
    ("ozone.scm.stale.node.interval", "5m"),
    ("ozone.scm.dead.node.interval", "10m"),
];

/// The fields are dropped in order: the final fsck needs the disks.
pub(super) struct Fleet {
    pub(super) daemons: Daemons,
    /// By the number of a datanode that is switched on.
    pub(super) disks: BTreeMap<usize, [Disk; 2]>,
    mountpoints: TempDir,
    addresses: usize,
}

impl Fleet {
    pub(super) fn start(oms: usize) -> Self {
        assert_root();
        let mut daemons = Daemons::new(DaemonOptions {
            datanodes: 0,
            properties: PROPERTIES.to_vec(),
            old_binary: std::env::var_os("DRILL_BINARY").map(PathBuf::from),
            ..DaemonOptions::default()
        });
        daemons.start_secure_scm();
        daemons.configure_oms(1..=oms);
        daemons.start_datanodes_and_oms(oms);
        let mut fleet = Self {
            daemons,
            disks: BTreeMap::new(),
            mountpoints: TempDir::new().unwrap(),
            addresses: 0,
        };
        (0..datanodes()).for_each(|_| fleet.add());
        fleet.daemons.start_one(Daemon::Mount);
        fleet
    }

    /// Starts a new datanode.
    pub(super) fn add(&mut self) {
        let node = self.daemons.add_datanode();
        let dirs =
            ["a", "b"].map(|slot| format!("{}/{node}{slot}", self.mountpoints.path().display()));
        self.daemons
            .set_datanode_property(node, "hdds.datanode.dir", &dirs.join(","));
        self.disks
            .insert(node, dirs.map(|dir| Disk::new(dir.into())));
        self.assign_address(node);
        self.daemons.start_one(Daemon::Datanode(node));
    }

    /// Gives a datanode an unused address, from its next start on.
    pub(super) fn assign_address(&mut self, node: usize) {
        self.addresses += 1;
        let address = format!(
            "127.1.{}.{}",
            self.addresses / 250,
            self.addresses % 250 + 1
        );
        for key in ["hdds.datanode.client.address", "hdds.datanode.hostname"] {
            self.daemons.set_datanode_property(node, key, &address);
        }
    }

    pub(super) fn disks_of(&mut self, node: usize) -> &mut [Disk; 2] {
        self.disks.get_mut(&node).unwrap()
    }

    /// Stops all datanodes during `look`, so that no repair completes and no replica moves meanwhile.
    pub(super) fn while_paused<T>(&self, look: impl FnOnce() -> T) -> T {
        let signal_all = |signal| {
            for node in self.disks.keys() {
                self.daemons.signal(Daemon::Datanode(*node), signal);
            }
        };
        signal_all(Signal::SIGSTOP);
        let seen = look();
        signal_all(Signal::SIGCONT);
        seen
    }
}
