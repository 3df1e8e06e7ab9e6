//! `ozone-simulation SEED DIR` runs a cluster under the faults that the seed chooses, and checks the outcome. `DIR` is
//! an empty directory. See docs/design/testing.md.

// The binary replaces functions of the C library, so it cannot host a test harness.
#![cfg(not(test))]
#![allow(clippy::unwrap_used, clippy::expect_used)]
// The futures of workloads are deeply nested, and the compiler recurses to lay them out.
#![recursion_limit = "256"]

mod admin;
#[allow(dead_code, reason = "parts of the model describe mounts")]
#[path = "../../cluster/history/check/mod.rs"]
mod check;
mod cluster;
mod disk;
mod faults;
mod fuse;
mod hosts;
mod kernel;
mod mounts;
mod network;
mod plan;
mod preemption;
mod rocksdb;
mod server;
mod trace;
mod wal;
mod workload;

use std::path::Path;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::plan::{Fault, Feature, Plan};
use crate::workload::Workloads;

/// The simulated time during which faults start.
const FAULT_TIME: Duration = Duration::from_secs(8);
/// The simulated time after which a phase counts as stuck. On the narrowest links, the largest object needs over two minutes
/// to reach three datanodes.
const PHASE_LIMIT: Duration = Duration::from_secs(300);

/// A runtime without I/O waits only for timers and wakes, which the kernel simulates.
fn runtime() -> Runtime {
    let runtime = Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime")
}

fn main() {
    let arguments: Vec<_> = std::env::args().collect();
    let [_, seed, dir] = &arguments[..] else {
        eprintln!("usage: ozone-simulation SEED DIR");
        kernel::exit(2);
    };
    // The recorder of metrics calibrates its clock.
    kernel::boot(seed.parse().expect("the seed is a number"), || {
        ozone_telemetry::metrics_handle().expect("a recorder");
    });
    trace::install();
    ozone_scm::enforce_lock_order();
    // Messages contain paths, so the length of `dir` would change the run.
    std::env::set_current_dir(dir).expect("DIR is a directory");
    runtime().block_on(simulate(Path::new(hosts::ROOT_DIR)));
}

async fn phase<T>(name: &str, work: impl Future<Output = T>) -> T {
    trace::event("phase", name);
    let done = tokio::time::timeout(PHASE_LIMIT, work).await;
    done.unwrap_or_else(|_| panic!("the phase \"{name}\" is stuck after {PHASE_LIMIT:?}"))
}

async fn simulate(dir: &Path) -> ! {
    let plan = Plan::draw();
    trace::event("plan", format_args!("{plan:?}"));
    let site = hosts::site(&plan);
    let mut cluster = Cluster::start(&plan, &site, dir);
    let admin = phase("form the groups", Admin::connect(&plan, &site)).await;
    let workloads = phase(
        "start the workloads",
        Workloads::start(&plan, &site, &admin),
    )
    .await;
    let mut workloads = workloads.expect("the workloads start");

    let end = kernel::now() + FAULT_TIME;
    if plan.injects(Fault::Preemption) {
        preemption::enable(end);
    }
    let faults = faults::inject(&plan, &mut cluster, &admin, end);
    phase("inject faults", async {
        tokio::join!(faults, workloads.run(end))
    })
    .await;

    phase("repair", admin.wait_for_clean_fsck()).await;
    phase("read everything", workloads.verify()).await;
    if plan.has(Feature::Quotas) {
        let recounted = phase("recount the usage", admin.assert_exact_usage()).await;
        recounted.expect("the buckets are recounted");
    }
    phase("restore the groups", admin.wait_for_voters()).await;
    phase("compare the replicas", admin.assert_equal_replicas()).await;
    if let Some(archive) = &mut workloads.archive {
        phase("move the archive", archive.age()).await;
        phase(
            "restore a backup",
            archive.restore(&mut cluster.oms, &admin),
        )
        .await;
    }
    trace::summarize();
    kernel::exit(0)
}
