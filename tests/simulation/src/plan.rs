//! The plan of a run: the datanodes, features and faults that the seed chooses.
//!
//! A run has only some of each, because one fault can hide another: a server that is often killed never gets to its
//! background jobs.

use std::collections::BTreeSet;
use std::fmt::Debug;

use crate::kernel::{below, one_in, pick};

/// The faults that the product does not survive yet, or whose outcome the checks cannot judge, each with its reason. No
/// seed chooses them, but `WITH=NAME` does. A fix removes its line.
pub(crate) const DISABLED: &[(Fault, &str)] = &[];

/// Defines an enum, and the percentage of the seeds that choose each variant.
macro_rules! choices {
    ($name:ident { $($(#[$doc:meta])* $variant:ident: $percent:literal,)* }) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum $name { $($(#[$doc])* $variant,)* }

        impl $name {
            const ODDS: &[(Self, u64)] = &[$((Self::$variant, $percent),)*];
        }
    };
}

choices!(Feature {
    /// The workload of clients that share four keys and one file.
    Keys: 35,
    /// The workload of S3 clients.
    Gateway: 40,
    /// The workload that overwrites parts of a file.
    Overwrites: 40,
    /// The workload of programs on mounts.
    Mounts: 45,
    /// Mounts run no workload but `Unlinks`, whose races need many attempts.
    OnlyUnlinks: 10,
    /// The same for `Replacements`, unless the plan has `OnlyUnlinks`.
    OnlyReplacements: 10,
    /// The same for `Log` and `Strides`, which read through older descriptors, unless the plan has one of those two.
    OnlyReaders: 10,
    Snapshots: 50,
    Versions: 50,
    Encryption: 35,
    ErasureCoding: 40,
    Quotas: 40,
    /// Compaction, conversion, deletion and defragmentation are due after seconds.
    EagerJobs: 80,
    /// Blocks and containers fill up.
    SmallContainers: 50,
    /// The bucket of the mounts is an object store.
    MountedObjects: 30,
    /// The OMs take backups, and the run ends with a restore. Implies `EagerJobs`.
    Backups: 15,
});

choices!(Fault {
    Kill: 60,
    PowerCut: 70,
    Stop: 50,
    Pause: 50,
    /// Fsyncs of some servers take up to 400 ms, for seconds.
    SlowDisk: 50,
    /// An OM or an SCM starts again with an empty disk.
    LostDisk: 40,
    /// An empty datanode replaces another one.
    LostDatanode: 40,
    /// One bit of a stored block changes.
    FlippedBit: 50,
    /// The administrator moves leaders.
    Transfer: 60,
    Partition: 70,
    Reset: 60,
    /// Packets take up to 150 ms, for seconds.
    Delay: 60,
    /// Each host sends as little as 200 kB/s, for seconds.
    NarrowLinks: 50,
    /// Wall clocks differ by seconds, and jump at a restart.
    ClockSkew: 70,
    /// Threads and requests of servers and mounts stand still for up to 60 ms.
    Preemption: 70,
    /// A mount dies, and its reaper reports that.
    MountKill: 40,
    /// The server of a mount dies or is upgraded, and the next one takes over.
    MountTakeover: 25,
    /// A mount stops for up to 1.5 s. Its leases last a second.
    ShortMountPause: 50,
    /// A mount stops for up to 20 s. This and the next three are rare, because simulated waiting costs CPU time.
    LongMountPause: 3,
    /// A mount reaches no server for up to 20 s.
    MountPartition: 3,
    /// A mount stops or is cut off for so long that a rival gets it evicted.
    MountEviction: 1,
    /// A mount dies with its reaper, so its rivals wait for the eviction.
    UnreportedMountKill: 1,
    /// A client removes a file while a mount still waits for the reply to its create.
    UnlinkDuringCreate: 80,
    /// In a run without outages, the mounts stay until the OM has freed all closed files that have no name.
    LateUnmount: 100,
    /// All fsyncs take up to a second, until the end of the run.
    LastingSlowDisks: 10,
    /// A round trip takes 350 ms on average, until the end of the run.
    LastingDelays: 10,
    /// Each host sends 50 kB/s, until the end of the run.
    LastingNarrowLinks: 10,
    /// A server may restart with a wall clock that is 40 days ahead.
    ClockDaysAhead: 10,
});

const WORKLOADS: [Feature; 4] = [
    Feature::Keys,
    Feature::Gateway,
    Feature::Overwrites,
    Feature::Mounts,
];

/// The faults that excuse a failed call.
const OUTAGES: [Fault; 20] = {
    use Fault::*;
    [
        Kill,
        PowerCut,
        Stop,
        Pause,
        SlowDisk,
        LostDisk,
        LostDatanode,
        Transfer,
        Partition,
        Reset,
        Delay,
        NarrowLinks,
        ClockDaysAhead,
        MountKill,
        MountTakeover,
        ShortMountPause,
        LongMountPause,
        MountPartition,
        MountEviction,
        UnreportedMountKill,
    ]
};
/// One seed in this many has no outage, so its workloads get far.
const CALM_ONE_IN: u64 = 5;

#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) datanodes: usize,
    pub(crate) disks_per_datanode: usize,
    features: BTreeSet<Feature>,
    faults: BTreeSet<Fault>,
}

impl Plan {
    /// Draws a plan. It then loses the names in the variable `WITHOUT`, which may be `all`, and gains those in `WITH`.
    pub(crate) fn draw() -> Self {
        let mut plan = Self {
            datanodes: pick(&[5, 5, 6, 7]),
            disks_per_datanode: pick(&[1, 1, 2]),
            features: subset(Feature::ODDS),
            faults: subset(Fault::ODDS),
        };
        if !WORKLOADS.iter().any(|workload| plan.has(*workload)) {
            plan.features.insert(pick(&WORKLOADS));
        }
        if one_in(CALM_ONE_IN) {
            plan.faults.retain(|fault| !OUTAGES.contains(fault));
        }
        for (fault, _) in DISABLED {
            plan.faults.remove(fault);
        }
        plan.force("WITHOUT", false);
        plan.force("WITH", true);
        if plan.has(Feature::Backups) {
            plan.features.insert(Feature::EagerJobs);
        }
        plan
    }

    fn force(&mut self, variable: &str, on: bool) {
        let names = std::env::var(variable).unwrap_or_default();
        for name in names.split_terminator(',') {
            let is_feature = switch(&mut self.features, Feature::ODDS, name, on);
            let is_fault = switch(&mut self.faults, Fault::ODDS, name, on);
            assert!(
                is_feature || is_fault,
                "{variable} has {name:?}: use the names in {}",
                file!()
            );
        }
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(crate) fn injects(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    /// Whether a mount or its server may die, or be evicted.
    pub(crate) fn crashes_mounts(&self) -> bool {
        use Fault::*;
        [MountKill, MountTakeover, UnreportedMountKill, MountEviction]
            .iter()
            .any(|fault| self.injects(*fault))
    }

    /// Whether servers, mounts or the network fail in this run.
    pub(crate) fn has_outages(&self) -> bool {
        OUTAGES.iter().any(|fault| self.injects(*fault))
    }

    /// Returns one of `faults` that this run injects.
    pub(crate) fn pick_fault(&self, faults: &[Fault]) -> Option<Fault> {
        let mut faults = faults.to_vec();
        faults.retain(|fault| self.injects(*fault));
        (!faults.is_empty()).then(|| pick(&faults))
    }
}

fn subset<T: Copy + Ord>(odds: &[(T, u64)]) -> BTreeSet<T> {
    let chosen = odds.iter().filter(|(_, percent)| below(100) < *percent);
    chosen.map(|(choice, _)| *choice).collect()
}

/// Returns whether `name` is among the choices.
fn switch<T: Copy + Ord + Debug>(
    chosen: &mut BTreeSet<T>,
    odds: &[(T, u64)],
    name: &str,
    on: bool,
) -> bool {
    let is_named = |choice: &T| name == "all" || format!("{choice:?}") == name;
    let named: BTreeSet<T> = odds.iter().map(|it| it.0).filter(is_named).collect();
    *chosen = if on {
        &*chosen | &named
    } else {
        &*chosen - &named
    };
    !named.is_empty()
}
