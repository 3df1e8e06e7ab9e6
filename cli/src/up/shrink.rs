//! `ozone up --shrink`: leaves one OM and one SCM, so that `ozone init` can take over the directory.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use ozone_common::clock::{Clock, SystemClock};
use ozone_disk::{RealDisk, set_aside};
use ozone_raft::RaftError;

use super::plan::Plan;
use super::ports::{self, Counts};
use super::start::member_dir;
use super::{Cluster, print_status, stop};
use crate::daemon::blocking;
use crate::output;

const RETRY_DELAY: Duration = Duration::from_millis(500);
/// For each member. A transfer is refused while its target catches up.
const PATIENCE: Duration = Duration::from_secs(120);

pub(super) fn print_plan(plan: &Plan) -> Result<()> {
    for (kind, count) in [("om", plan.counts.oms), ("scm", plan.counts.scms)] {
        output::line(format_args!("Would keep {kind}1."))?;
        for node in 1..count {
            let dir = plan.dir.join(member_dir(kind, node));
            output::line(format_args!(
                "Would decommission {kind}{}, and set {} aside.",
                node + 1,
                dir.display()
            ))?;
        }
    }
    Ok(())
}

/// Stops `cluster`, also after a failure.
pub(super) async fn run(cluster: Cluster, plan: Plan) -> Result<()> {
    let mut left = plan.counts;
    let outcome = remove_members(&cluster, &plan.dir, &mut left).await;
    stop(cluster).await;
    blocking(move || forget(&plan, left)).await??;
    outcome
}

async fn remove_members(cluster: &Cluster, dir: &Path, left: &mut Counts) -> Result<()> {
    while left.oms > 1 {
        decommission(dir, "om", left.oms).await?;
        left.oms -= 1;
    }
    for scm in cluster.servers.scms.iter().skip(1).rev() {
        tokio::select! {
            outcome = decommission(dir, "scm", left.scms) => outcome?,
            // After a lost reply, SCM refuses the repetition.
            RaftError::Removed = scm.fatal_error() => {}
        }
        left.scms -= 1;
    }
    Ok(())
}

/// `number` counts from 1.
async fn decommission(dir: &Path, kind: &str, number: u16) -> Result<()> {
    print_status(format!("decommissioning {kind}{number}"));
    let began = Instant::now();
    loop {
        let attempt = async {
            admin(dir, format!("{kind} transfer -n {kind}1")).await?;
            admin(dir, format!("{kind} decommission --nodeid {kind}{number}")).await
        };
        let outcome = attempt.await;
        if outcome.is_ok() || began.elapsed() > PATIENCE {
            return outcome;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn admin(dir: &Path, words: String) -> Result<()> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .env("OZONE_CONF_DIR", dir.join("conf"))
        .arg("admin")
        .args(words.split(' '));
    let output = blocking(move || command.output()).await??;
    anyhow::ensure!(
        output.status.success(),
        "`ozone admin {words}` has failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

/// Sets the directories of the removed members aside, and drops their ports. Blocks.
fn forget(plan: &Plan, left: Counts) -> Result<()> {
    let now_ms = SystemClock::new().wall_ms();
    for (kind, nodes) in [
        ("om", left.oms..plan.counts.oms),
        ("scm", left.scms..plan.counts.scms),
    ] {
        for node in nodes {
            if let Some(kept) =
                set_aside(&RealDisk, &plan.dir.join(member_dir(kind, node)), now_ms)?
            {
                print_status(format_args!("{} can be deleted", kept.display()));
            }
        }
    }
    ports::record(&plan.dir, &ports::reduced(plan.ports.clone(), left))
}
