//! Three mounts of one bucket: their programs, their faults, and the checks of both.

mod faults;
mod lapses;
mod mount;
mod program;
mod round;
mod workloads;

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join_all;
use ozone_client::wire::om::BucketLayoutProto;
use ozone_config::Config;

use self::mount::Mount;
use self::program::Program;
use self::round::{Crash, Round};
use self::workloads::Workload;
use crate::admin::Admin;
use crate::check::Lapse;
use crate::hosts::MOUNTS;
use crate::kernel::{self, below, pick};
use crate::plan::{Fault, Feature, Plan};
use crate::trace;

const BUCKET: &str = "mounted";
const PROGRAMS: usize = 6;

pub(crate) struct Mounts<'a> {
    site: Config,
    /// Its client uses the bucket without a mount.
    admin: &'a Admin,
    plan: &'a Plan,
    mounts: RefCell<Vec<Mount>>,
    rounds: RefCell<Vec<(Workload, Round)>>,
    /// Each with the time at which the host served new work again, if it does.
    crashes: RefCell<Vec<(Crash, Option<Duration>)>>,
    /// Those of the mounts that were killed.
    lapses: RefCell<Vec<Lapse>>,
    /// The client ids of the mounts that have died together with their reapers.
    unreported: RefCell<Vec<[u8; 16]>>,
}

impl<'a> Mounts<'a> {
    pub(crate) async fn start(plan: &'a Plan, site: &Config, admin: &'a Admin) -> Self {
        let layout = if plan.has(Feature::MountedObjects) {
            BucketLayoutProto::ObjectStore
        } else {
            BucketLayoutProto::FileSystemOptimized
        };
        admin.create_bucket(BUCKET, layout).await;
        let mounts = join_all(MOUNTS.map(|host| Mount::start(host, site))).await;
        Self {
            site: site.clone(),
            admin,
            plan,
            mounts: mounts.into(),
            rounds: RefCell::default(),
            crashes: RefCell::default(),
            lapses: RefCell::default(),
            unreported: RefCell::default(),
        }
    }

    /// Starts rounds and faults until the time `end`. All mounts run again on return.
    pub(crate) async fn run(&self, end: Duration) {
        let rounds = async {
            while kernel::now() < end {
                self.run_round().await;
            }
        };
        let ((), had_long_fault) = tokio::join!(rounds, self.disturb(end));
        // Such a fault outlasts all other rounds.
        if had_long_fault {
            self.run_round().await;
        }
        // A dead mount without a rival would postpone the OM's jobs for a day.
        for client_id in self.unreported.take() {
            self.report_death(client_id).await;
        }
    }

    async fn run_round(&self) {
        let (workload, start) = (Workload::choose(self.plan), kernel::now());
        let round = Round::new(self.rounds.borrow().len(), self.admin.client(), self.plan);
        trace::event("round", format_args!("{workload:?} in {}", round.dir()));
        // Races within one mount need more programs on it.
        let (first, used) = (below(3) as usize, pick(&[2, 3]));
        let programs = (0..PROGRAMS).map(|id| {
            let mount = &self.mounts.borrow()[(first + id % used) % MOUNTS.len()];
            Program::new(id, mount.via, mount.driver.thread(id), &round)
        });
        workload.run(programs.collect()).await;
        for (crash, recovered) in self.crashes.borrow().iter() {
            if recovered.is_none_or(|at| at >= start) {
                round.add_crash(*crash);
            }
        }
        round.assert_failures_explained();
        self.rounds.borrow_mut().push((workload, round));
    }

    /// Unmounts, and checks each history together with the state that the cluster has stored.
    pub(crate) async fn verify(&self) {
        let rounds = self.rounds.take();
        join_all(rounds.iter().map(|it| it.1.assert_pages_current())).await;
        for index in 0..MOUNTS.len() {
            // The reply shows whether the mount has leases.
            let thread = self.mounts.borrow()[index].driver.thread(PROGRAMS);
            _ = Box::pin(thread.stat(rounds[0].1.dir())).await;
        }
        let mut lapses = self.lapses.take();
        lapses.extend(self.mounts.borrow().iter().flat_map(Mount::lapses));
        for lapse in &lapses {
            trace::event("lapse", format_args!("{lapse:?}"));
        }
        // The end of a session would hide a leak. A killed mount may keep its files.
        if self.plan.injects(Fault::LateUnmount) && !self.plan.has_outages() {
            for (_, round) in &rounds {
                round.assert_orphans_released().await;
            }
        }
        join_all(self.mounts.take().into_iter().map(Mount::unmount)).await;
        for (workload, round) in rounds {
            workload.observe_stored(&round).await;
            round.assert_linearizable(&lapses);
        }
    }
}
