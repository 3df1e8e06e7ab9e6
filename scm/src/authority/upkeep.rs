//! Keeps the files and records of the CA up to date.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_security::credentials::{Credentials, from_pem};
use ozone_security::identity::Role;
use ozone_security::oids::Oids;
use ozone_security::settings::local_hostname;
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_security::summary::Summary;
use ozone_security::tls::Transport;
use tokio_util::sync::CancellationToken;

use super::{
    Authorities, Authority, CertificateRecords, Revocations, RootRotation, allowed_oids,
    primary_of, record_serial,
};
use crate::config::members::Members;
use crate::config::options::{ScmOptions, blocking};
use crate::config::storage_dirs::{Identity, Layout};
use crate::log::Log;
use crate::state::machine::Store;

const INTERVAL: Duration = Duration::from_secs(1);
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);
/// Pacing: each futile request for a sub-CA leaves a record.
const MAX_PAUSE: Duration = Duration::from_secs(24 * 3600);

/// The worker that makes this SCM follow a rotation or an upgrade, and prunes the records on the leader.
pub(crate) struct AuthorityUpkeep {
    identity: Arc<Identity>,
    transport: Transport,
    store: Arc<Store>,
    log: Arc<Log>,
    authorities: Arc<Authorities>,
    records: Arc<CertificateRecords>,
    revocations: Arc<Revocations>,
    rotation: Arc<RootRotation>,
    options: ScmOptions,
    /// Monotonic time.
    pruned: Duration,
    /// The monotonic time of the next request for short OIDs, and the pause before it.
    next_attempt: Duration,
    pause: Duration,
}

impl AuthorityUpkeep {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        identity: &Arc<Identity>,
        transport: &Transport,
        store: &Arc<Store>,
        log: &Arc<Log>,
        authorities: &Arc<Authorities>,
        records: &Arc<CertificateRecords>,
        revocations: &Arc<Revocations>,
        rotation: &Arc<RootRotation>,
        options: &ScmOptions,
    ) -> Self {
        Self {
            identity: identity.clone(),
            transport: transport.clone(),
            store: store.clone(),
            log: log.clone(),
            authorities: authorities.clone(),
            records: records.clone(),
            revocations: revocations.clone(),
            rotation: rotation.clone(),
            options: options.clone(),
            pruned: options.clock.monotonic(),
            next_attempt: Duration::ZERO,
            pause: INTERVAL,
        }
    }

    async fn follow(&self) -> Result<(), WorkError> {
        self.rotation.retire_old_root().await?;
        let own_ms = self.revocations.trust_list()?.signing_root_ms;
        let next = self.store.model().trust().next_root.clone();
        let Some(next) = next.filter(|it| it.created_ms > own_ms) else {
            return Ok(());
        };
        let serial = Summary::of(&from_pem(&next.pem)?)?.serial;
        self.authorities
            .change_authority(move |it| it.promote_root(&next))
            .await?;
        self.install(self.request_sub(serial).await?).await
    }

    /// Replaces a sub-CA of 0.5.0 after the finalization. The holders of certificates then renew theirs.
    async fn shorten_oids(&mut self) -> Result<(), WorkError> {
        let (authority, now) = (self.authorities.current()?, self.options.clock.monotonic());
        let is_rotating = self.store.model().trust().next_root.is_some();
        if authority.has_short_oids
            || allowed_oids(self.log.layout()) == Oids::Long
            || is_rotating
            || now < self.next_attempt
        {
            return Ok(());
        }
        self.authorities
            .change_authority(Authority::shorten_root_oids)
            .await?;
        let own = authority.sub.credentials();
        let (primary, members) = (primary_of(own), self.log.group().members());
        if authority.root.is_some() || members.iter().any(|it| it.id.to_string() == primary) {
            let sub = self.request_sub(own.summary()?.serial).await?;
            if sub.has_short_oids() {
                return self.install(sub).await;
            }
        }
        // The SCM with the root key lags behind the finalization, or the key is lost.
        tracing::warn!(
            "the root has not renewed this sub-CA, so programs in Go refuse its certificates: if this repeats, run `ozone admin cert rotate`"
        );
        self.pause = (self.pause * 2).min(MAX_PAUSE);
        self.next_attempt = now + self.pause;
        Ok(())
    }

    /// A chain is built by names, so each sub-CA of a host needs another `number`.
    async fn request_sub(&self, number: u64) -> Result<Credentials, WorkError> {
        let wanted = CertificateSpec {
            role: Role::ScmSub,
            id: self.identity.scm_id.to_string(),
            hosts: vec![format!("{}-{number}", local_hostname())],
            valid: None,
        };
        let signer = Signer {
            scm: self
                .log
                .group()
                .members()
                .into_iter()
                .map(|it| it.info.client_address)
                .collect(),
            net: self.options.net.clone(),
            clock: self.options.clock.clone(),
            rng: self.options.rng.clone(),
        };
        Ok(signer.sign(&wanted, self.transport.client.clone()).await?)
    }

    async fn install(&self, sub: Credentials) -> Result<(), WorkError> {
        self.authorities
            .change_authority(move |it| Ok(Authority::save_sub(&it.base, &sub)?))
            .await?;
        tracing::info!("this SCM signs with a new sub-CA");
        let (options, policy) = (self.options.clone(), self.authorities.current()?.policy);
        let record = move || {
            let layout = Layout::new(&options.config, &Members::find(&options.config)?)?;
            record_serial(&layout, policy, options.disk.as_ref())
        };
        Ok(blocking(record).await?)
    }
}

#[boxed_async]
impl Worker for AuthorityUpkeep {
    fn name(&self) -> String {
        "authority".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        gate.run_until_cancelled(self.follow()).await.transpose()?;
        let (log, now) = (&self.log, self.options.clock.monotonic());
        if now > self.pruned + PRUNE_INTERVAL && log.serving_term().is_some() {
            self.pruned = now;
            self.records.prune_certificates().await?;
        }
        gate.run_until_cancelled(self.shorten_oids())
            .await
            .transpose()?;
        Ok(Next::Tick(INTERVAL))
    }
}
