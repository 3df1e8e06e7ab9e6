//! All copies of some containers are damaged, or more units than the parity covers.

use super::containers;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Critical;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let damaged = seen.survey().and_then(|survey| survey.damaged.as_ref());
    let finding = damaged.map(|sample| {
        Finding::new(Critical, format!("there is no intact copy of {}", containers(sample)))
            .cause("the datanodes that store these containers have found blocks with wrong checksums or missing files, or have lost the disk")
            .effect("a read fails with EIO if the block is damaged in every copy, or if too few shards of an erasure-coded stripe are intact. Recon lists the affected files at /api/v1/containers/ID/keys. If all copies lack the last commits, `ozone admin container abandon` accepts that loss")
            .command(format!("ozone admin container info {}", sample.ids.first().unwrap_or(&0)))
    });
    finding.into_iter().collect()
}
