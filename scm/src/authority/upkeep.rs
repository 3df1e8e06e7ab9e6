//! Keeps the files and records of the CA up to date.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_security::credentials::from_pem;
use ozone_security::identity::Role;
use ozone_security::settings::local_hostname;
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_security::summary::Summary;
use ozone_security::tls::Transport;
use tokio_util::sync::CancellationToken;

use super::{Authorities, Authority, CertificateRecords, Revocations, RootRotation, record_serial};
use crate::config::members::Members;
use crate::config::options::{ScmOptions, blocking};
use crate::config::storage_dirs::{Identity, Layout};
use crate::log::Log;
use crate::state::machine::Store;

const INTERVAL: Duration = Duration::from_secs(1);
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);

/// The worker that makes this SCM follow a rotation, and prunes the records on the leader.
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
        }
    }

    async fn follow(&self) -> Result<(), WorkError> {
        self.rotation.retire_old_root().await?;
        let own_ms = self.revocations.trust_list()?.signing_root_ms;
        let next = self.store.model().trust().next_root.clone();
        let Some(next) = next.filter(|it| it.created_ms > own_ms) else {
            return Ok(());
        };
        let wanted = CertificateSpec {
            role: Role::ScmSub,
            id: self.identity.scm_id.to_string(),
            hosts: vec![format!(
                "{}-{}",
                local_hostname(),
                Summary::of(&from_pem(&next.pem)?)?.serial
            )],
            valid: None,
        };
        self.authorities
            .change_authority(move |it| it.promote_root(&next))
            .await?;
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
        let sub = signer.sign(&wanted, self.transport.client.clone()).await?;
        self.authorities
            .change_authority(move |it| Ok(Authority::save_sub(&it.base, &sub)?))
            .await?;
        tracing::info!("this SCM signs under the new root");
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
        Ok(Next::Tick(INTERVAL))
    }
}
