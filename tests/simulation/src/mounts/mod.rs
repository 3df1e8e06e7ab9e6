//! Three mounts of one bucket: their programs, their faults, and the checks of both.

mod mount;
mod program;
mod round;
mod workloads;

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join_all;
use ozone_client::Client;
use ozone_client::wire::om::BucketLayoutProto;
use ozone_common::config::Config;
use tokio::time::sleep;

use self::mount::Mount;
use self::program::Program;
use self::round::Round;
use self::workloads::Workload;
use crate::admin::Admin;
use crate::hosts::MOUNTS;
use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::plan::{Fault, Plan};
use crate::{network, trace};

const BUCKET: &str = "mounted";
const PROGRAMS: usize = 6;
/// The faults of mounts, with the limits of their durations in milliseconds. A lease lasts a second.
const FAULTS: [(Fault, u64); 4] = [
    (Fault::MountKill, 500),
    (Fault::ShortMountPause, 300),
    (Fault::LongMountPause, 20_000),
    (Fault::MountPartition, 20_000),
];

pub(crate) struct Mounts {
    site: Config,
    /// Uses the bucket without a mount.
    client: Client,
    faults: Vec<(Fault, u64)>,
    plan: Plan,
    mounts: RefCell<Vec<Mount>>,
    rounds: RefCell<Vec<(Workload, Round)>>,
}

impl Mounts {
    pub(crate) async fn start(plan: &Plan, site: &Config, admin: &Admin) -> Self {
        admin
            .create_bucket(BUCKET, BucketLayoutProto::FileSystemOptimized)
            .await;
        let mounts = join_all(MOUNTS.map(|host| Mount::start(host, site))).await;
        Self {
            site: site.clone(),
            client: admin.client().clone(),
            faults: FAULTS
                .into_iter()
                .filter(|(fault, _)| plan.injects(*fault))
                .collect(),
            plan: plan.clone(),
            mounts: mounts.into(),
            rounds: RefCell::default(),
        }
    }

    /// Starts rounds and faults until the time `end`. All mounts run again on return.
    pub(crate) async fn run(&self, end: Duration) {
        let rounds = async {
            while kernel::now() < end {
                self.run_round(Workload::choose(&self.plan)).await;
            }
        };
        tokio::join!(rounds, self.disturb(end));
    }

    async fn run_round(&self, workload: Workload) {
        let round = Round::new(self.rounds.borrow().len(), &self.client, &self.plan);
        trace::event("round", format_args!("{workload:?} in {}", round.dir()));
        // Races within one mount need more programs on it.
        let (first, used) = (below(3) as usize, pick(&[2, 3]));
        let programs = (0..PROGRAMS).map(|id| {
            let mount = &self.mounts.borrow()[(first + id % used) % MOUNTS.len()];
            Program::new(id, mount.via, mount.driver.thread(id), &round)
        });
        workload.run(programs.collect()).await;
        round.assert_failures_explained();
        self.rounds.borrow_mut().push((workload, round));
    }

    async fn disturb(&self, end: Duration) {
        while kernel::now() < end {
            let victim = below(MOUNTS.len() as u64) as usize;
            self.mounts.borrow()[victim].driver.drop_caches();
            sleep(up_to_ms(1000)).await;
            if !self.faults.is_empty() && one_in(4) {
                let (fault, limit_ms) = pick(&self.faults);
                self.inject(fault, victim, up_to_ms(limit_ms)).await;
            }
        }
    }

    async fn inject(&self, fault: Fault, victim: usize, duration: Duration) {
        let host = self.mounts.borrow()[victim].host;
        match fault {
            Fault::MountKill => {
                trace::event("killed mount", host);
                self.mounts.borrow()[victim].kill();
                sleep(duration).await;
                let next = Mount::start(host, &self.site).await;
                self.mounts.borrow_mut()[victim] = next;
            }
            Fault::MountPartition => {
                trace::event("isolated mount", format_args!("{host} for {duration:?}"));
                network::isolate(host, true);
                sleep(duration).await;
                network::isolate(host, false);
            }
            _ => {
                self.mounts.borrow()[victim].pause(duration);
                sleep(duration).await;
            }
        }
    }

    /// Unmounts, and checks each history together with the state that the cluster has stored.
    pub(crate) async fn verify(&self) {
        let rounds = self.rounds.take();
        // The end of a session would hide a leak. A killed mount may keep its files.
        if self.plan.injects(Fault::LateUnmount) && !self.plan.has_outages() {
            for (_, round) in &rounds {
                round.assert_orphans_released().await;
            }
        }
        join_all(self.mounts.take().into_iter().map(Mount::unmount)).await;
        for (workload, round) in rounds {
            workload.observe_stored(&round).await;
            round.assert_linearizable();
        }
    }
}
