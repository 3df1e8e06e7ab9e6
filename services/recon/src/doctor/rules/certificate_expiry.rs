//! A certificate of a server, of an authority or for HTTPS is about to expire.

use ozone_proto::monitor::ServerReport;
use ozone_security::https::{CERTIFICATE_FILE, Expiring};

use super::time;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// Only an administrator rotates the root.
const AUTHORITY_NOTICE_MS: u64 = 60 * DAY_MS;
const SERVER_NOTICE_MS: u64 = 7 * DAY_MS;
/// A server renews its certificate when a third of its lifetime is left, unless the grace period is shorter.
const OVERDUE_DIVISOR: u64 = 4;
const EFFECT: &str = "new connections will be refused once the certificate has expired";

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let servers = super::servers(seen);
    let authority = servers
        .iter()
        .filter_map(|(_, server)| {
            Some(
                server
                    .certificate?
                    .authority_expires_ms
                    .saturating_sub(server.wall_ms),
            )
        })
        .min();
    let authority = authority
        .filter(|left| *left < AUTHORITY_NOTICE_MS)
        .map(|left| {
            Finding::new(
                Warning,
                format!(
                    "a certificate authority of the cluster expires in {}",
                    time(left)
                ),
            )
            .cause("it was issued for hdds.x509.max.duration, and is not renewed automatically")
            .effect(EFFECT)
            .command("ozone admin cert rotate")
        });
    authority
        .into_iter()
        .chain(servers.iter().filter_map(|it| overdue(seen, it)))
        .chain(seen.https.as_ref().map(https))
        .collect()
}

fn overdue(seen: &Observation, (name, server): &(String, &ServerReport)) -> Option<Finding> {
    let certificate = server
        .certificate
        .filter(|it| it.expires_ms < it.authority_expires_ms)?;
    let left = certificate.expires_ms.saturating_sub(server.wall_ms);
    let finding = Finding::new(Warning, format!("the certificate of {name} expires in {}", time(left)))
        .about(name)
        .cause("it has not been renewed: SCM's security service cannot be reached, or hdds.x509.renew.grace.duration is too short")
        .effect(EFFECT)
        .command(super::show_log(seen, "*", name));
    (left < SERVER_NOTICE_MS.min(certificate.lifetime_ms / OVERDUE_DIVISOR)).then_some(finding)
}

fn https(certificate: &Expiring) -> Finding {
    let file = certificate.file.display();
    let state = match certificate.left.as_secs() {
        0 => "has expired".to_owned(),
        seconds => format!("expires in {}", time(seconds * 1000)),
    };
    Finding::new(Warning, format!("the HTTPS certificate in {file} {state}"))
        .about(&file)
        .cause(format!("the cluster does not renew {CERTIFICATE_FILE}"))
        .effect("clients of S3, HttpFS and the console refuse an expired certificate")
        .command(format!(
            "openssl x509 -noout -issuer -enddate -in {file}   # then replace the file and its key"
        ))
}
