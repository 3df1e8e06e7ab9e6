//! Authentication of SCM's connections: plaintext on loopback, or mutual TLS. SCM's own CA issues its certificate at
//! every start and renews it before it expires.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::rng::Rng;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_security::credentials::CredentialError;
use ozone_security::enrol::renewal_due;
use ozone_security::live::LiveCredentials;
use ozone_security::tls::Transport;
use tokio_util::sync::CancellationToken;

use super::{Authorities, Revocations};
use crate::authority::Authority;
use crate::config::storage_dirs::Identity;
use crate::error::StartError;

/// It bounds the delay of a revocation.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Parameters for issuing this SCM's TLS certificate.
pub(crate) struct OwnCertificate {
    /// Host names and addresses of this SCM.
    pub(crate) hosts: Vec<String>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) rng: Arc<dyn Rng>,
}

impl OwnCertificate {
    /// Issues a certificate. Raft needs it before the replicated counter is available, so the serial number is random,
    /// from a range that the counter never reaches.
    pub(crate) fn issue(
        &self,
        authority: &Authority,
        identity: &Identity,
    ) -> Result<ozone_security::credentials::Credentials, CredentialError> {
        let serial = self.rng.u64() | 1 << 63;
        authority.own_credentials(identity, &self.hosts, serial, self.clock.wall_ms())
    }

    /// Issues renewable credentials for mutual TLS.
    pub(crate) fn live(
        &self,
        authority: Option<&Authority>,
        identity: &Identity,
    ) -> Result<Arc<LiveCredentials>, StartError> {
        let fail = |reason: String| StartError::Tls(reason);
        let authority = authority.ok_or_else(|| {
            fail("this SCM has no sub-CA to issue its TLS certificate: restore scm/sub-ca, or run `ozone scm --bootstrap`".to_owned())
        })?;
        if !authority.is_authenticated() {
            let reason = "this SCM was bootstrapped while security was off: decommission it with security off, \
                          empty its directories, and bootstrap it with a join file";
            return Err(fail(reason.to_owned()));
        }
        let own = self.issue(authority, identity);
        own.and_then(LiveCredentials::new)
            .map_err(|e| fail(e.to_string()))
    }
}

/// Returns a TLS transport for these credentials, or a plaintext transport for `None`.
pub(crate) fn transport(live: Option<&Arc<LiveCredentials>>) -> Result<Transport, StartError> {
    match live {
        Some(live) => Transport::tls(live).map_err(|e| StartError::Tls(e.to_string())),
        None => Ok(Transport::plaintext()),
    }
}

/// Applies the trust list, and renews this SCM's certificate before it expires or when its sub-CA has changed.
pub(crate) struct CertificateRenewal {
    identity: Arc<Identity>,
    authorities: Arc<Authorities>,
    revocations: Arc<Revocations>,
    own: OwnCertificate,
    live: Arc<LiveCredentials>,
    grace: Duration,
    /// The wall time before which no renewal is due. It saves parsing the certificate at each check.
    fresh_until: Duration,
}

impl CertificateRenewal {
    pub(crate) fn new(
        identity: &Arc<Identity>,
        authorities: &Arc<Authorities>,
        revocations: &Arc<Revocations>,
        own: OwnCertificate,
        live: Arc<LiveCredentials>,
        grace: Duration,
    ) -> Self {
        Self {
            identity: identity.clone(),
            authorities: authorities.clone(),
            revocations: revocations.clone(),
            own,
            live,
            grace,
            fresh_until: Duration::ZERO,
        }
    }
}

#[boxed_async]
impl Worker for CertificateRenewal {
    fn name(&self) -> String {
        "certificate".to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        let now_ms = self.own.clock.wall_ms();
        let (current, authority) = (self.live.credentials(), self.authorities.current()?);
        let now = Duration::from_millis(now_ms);
        if now >= self.fresh_until {
            self.fresh_until = now + renewal_due(&current, self.grace, now_ms)?;
        }
        if now >= self.fresh_until || !authority.has_issued(&current) {
            self.fresh_until = Duration::ZERO;
            self.live
                .replace(self.own.issue(&authority, &self.identity)?)?;
        }
        self.live.learn(self.revocations.trust_list()?, now_ms)?;
        Ok(Next::Tick(CHECK_INTERVAL))
    }
}
