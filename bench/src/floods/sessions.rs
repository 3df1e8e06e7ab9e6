//! The cost of idle sessions at the OM. Like a mount, each has its own connection and polls for invalidations.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use ozone_client::{Client, ClientConfig, Session};
use ozone_tests::{Daemon, memory};
use tokio::runtime::Runtime;

use super::site::{Scale, cores, start_servers};
use crate::error::{Result, system_error};

pub(super) const HEADER: [&str; 6] = [
    "idle sessions",
    "lost",
    "OM MiB before",
    "OM MiB",
    "% of a core before",
    "% of a core",
];

/// Returns a row of the table. The cluster is new, because an OM keeps memory after a flood.
/// Only this build is measured: its client takes no leases from an OM of release 0.4.0.
pub(super) fn measure(dir: &Path, scale: Scale) -> Result<Vec<String>> {
    let mut cluster = start_servers(dir, None);
    let om = cluster.pid(Daemon::Om);
    let usage = |millis: usize| -> Result<[String; 2]> {
        thread::sleep(scale.millis(2000));
        let percent = 100.0 * cores(&[om], scale.millis(millis))?;
        Ok([
            (memory::resident_kib(om) >> 10).to_string(),
            format!("{percent:.1}"),
        ])
    };
    let [mib_before, cpu_before] = usage(3000)?;
    let runtime = Runtime::new().map_err(system_error("start threads"))?;
    let mut polls = Vec::new();
    for _ in 0..scale.count(1000) {
        let session = runtime.block_on(open(cluster.property("ozone.om.address")))?;
        polls.push(runtime.spawn(poll(session)));
    }
    let [mib, cpu] = usage(20_000)?;
    let lost = polls.iter().filter(|it| it.is_finished()).count();
    // Without SCM, the harness skips its final fsck.
    cluster.kill9(Daemon::Scm);
    Ok(vec![
        format!("{} of this build", polls.len()),
        lost.to_string(),
        mib_before,
        mib,
        cpu_before,
        cpu,
    ])
}

async fn open(om: &str) -> Result<Arc<Session>> {
    let client = Client::connect(ClientConfig::new(vec![om.to_owned()])).await?;
    Ok(Session::open(&client, "benchmark").await?)
}

/// Ends at the first failure.
async fn poll(session: Arc<Session>) {
    let mut seen = 0;
    while let Ok(renewal) = session.renew_leases(seen).await {
        seen = renewal.seq;
    }
}
