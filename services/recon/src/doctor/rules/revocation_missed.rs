//! A server does not know the newest revocation.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

/// The time in which a revocation reaches all servers.
const DELAY_MS: u64 = 10_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let servers = super::servers(seen);
    let known = servers.iter().filter_map(|(name, server)| {
        Some((name, server.wall_ms, server.certificate?.last_revocation_ms))
    });
    let newest_ms = known
        .clone()
        .map(|(_, _, last_ms)| last_ms)
        .max()
        .unwrap_or(0);
    known
        .filter(|(_, now_ms, last_ms)| {
            *last_ms < newest_ms && now_ms.saturating_sub(newest_ms) > DELAY_MS
        })
        .map(|(name, ..)| {
            Finding::new(
                Warning,
                format!("{name} has missed the revocation of a certificate"),
            )
            .about(name)
            .cause("it cannot reach the security service of SCM's leader")
            .effect("this server still accepts the revoked certificate")
            .command(format!(
                "ozone getconf confKey ozone.scm.security.service.address   # on the host of {name}"
            ))
        })
        .collect()
}
