//! SCM allocates no blocks.

use crate::Action;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Critical;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let waiting = seen.status().filter(|status| status.safe_mode);
    let finding = waiting.map(|status| {
        let finding = Finding::new(Critical, "SCM is in safe mode")
            .cause(&status.safe_mode_reason)
            .effect("writes that need new blocks wait or fail, and lost copies are not replaced");
        // A forced exit does not bring back the datanodes that SCM waits for.
        if status.safe_mode_manual {
            finding
                .command("ozone admin safemode exit")
                .action("Leave safe mode", Action::LeaveSafeMode {})
        } else {
            finding.command("ozone admin datanode list   # start those that are missing")
        }
    });
    finding.into_iter().collect()
}
