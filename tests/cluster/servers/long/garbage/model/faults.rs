//! Three OMs, SCM and the datanodes on a disk that can lose power, and their faults.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use ozone_tests::ageing::EAGER;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::long::garbage::TIMEOUT;

/// Longer than the grace period of freed ranges, and than an election.
const PAUSE: Duration = Duration::from_millis(2500);

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    KillLeader,
    PauseDatanode,
    PowerCut,
    KillDatanode,
    PauseLeader,
    KillScm,
}

pub(super) fn start(disk: &PowerDisk) -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        // The blocks of a killed mount are released with its session, also if its guard reaches no OM.
        properties: [&EAGER[..], &[("ozone.om.session.retention", "70s")]].concat(),
        datanodes_in: Some(disk.path()),
        ..DaemonOptions::default()
    });
    for name in ["metadata", "om1", "om2", "om3"] {
        fs::create_dir(disk.path().join(name)).unwrap();
        symlink(disk.path().join(name), cluster.dir().join(name)).unwrap();
    }
    cluster.start_with_oms(3);
    cluster
}

impl Fault {
    pub(super) const ALL: [Self; 6] = [
        Self::KillLeader,
        Self::PauseDatanode,
        Self::PowerCut,
        Self::KillDatanode,
        Self::PauseLeader,
        Self::KillScm,
    ];

    /// Returns once all servers run again. `meanwhile` runs while the cluster serves without a killed server.
    pub(super) fn inject(
        self,
        cluster: &mut Daemons,
        disk: &PowerDisk,
        datanode: usize,
        meanwhile: impl FnOnce(),
    ) {
        let (leader, datanode) = (
            Daemon::OmNode(cluster.om_leader()),
            Daemon::Datanode(datanode),
        );
        let victims = match self {
            Self::PauseDatanode => return cluster.pause(datanode, PAUSE),
            Self::PauseLeader => return cluster.pause(leader, PAUSE),
            Self::KillLeader => vec![leader],
            Self::KillDatanode => vec![datanode],
            Self::KillScm => vec![Daemon::Scm],
            Self::PowerCut => (1..=3)
                .map(Daemon::OmNode)
                .chain(cluster.datanode_numbers().map(Daemon::Datanode))
                .chain([Daemon::Scm])
                .collect(),
        };
        victims.iter().for_each(|victim| cluster.kill9(*victim));
        match self {
            Self::PowerCut => disk.cut(),
            Self::KillScm => {}
            _ => meanwhile(),
        }
        victims.iter().for_each(|victim| cluster.spawn(*victim));
        for victim in victims {
            wait_for(TIMEOUT, || cluster.ready(victim));
        }
    }
}
