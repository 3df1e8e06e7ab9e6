//! Rotates the root CA (ADR 39). The leader records each of the two steps, and every SCM then updates its own files.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::disk::{RealDisk, set_aside};
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::scm::{CertificateList, RotateRootRequest};
use ozone_security::ca::{Grant, TrustLevel};
use ozone_security::credentials::{Credentials, Owner, from_pem, to_pem};
use ozone_security::identity::Role;
use ozone_security::settings::local_hostname;
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_security::summary::Summary;
use tokio_util::sync::CancellationToken;

use super::records::{Record, Status};
use super::{Authority, Dirs, FOLLOW_MS, subject};
use crate::error::ScmError;
use crate::members::Members;
use crate::ops::ChangeTrust;
use crate::rows::RootRow;
use crate::scm::Scm;
use crate::server::{ScmOptions, blocking};
use crate::setup::record_serial;
use crate::storage_dirs::Layout;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long the start of a rotation waits for the leader's new sub-CA.
const SUB_CA_TIMEOUT: Duration = Duration::from_secs(3);
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);

impl Authority {
    /// Creates the next root in a directory of its own, because its rotation may not be committed. Blocking.
    fn stage_root(&self, grant: &Grant) -> Result<RootRow, WorkError> {
        let (root, self_signed) = self
            .root
            .as_ref()
            .unwrap_or(&self.sub)
            .create_next_root(grant)?;
        let dir = Dirs::below(&self.base).next_root;
        set_aside(&RealDisk, &dir, grant.now_ms)?;
        root.credentials().save(&dir, Owner::Root)?;
        Ok(RootRow {
            created_ms: grant.now_ms,
            pem: to_pem(&self_signed),
        })
    }

    /// Moves the staged root into place if it is `next`. Blocking.
    fn promote_root(&self, next: &RootRow) -> Result<(), WorkError> {
        let dirs = Dirs::below(&self.base);
        if let Some(staged) = Credentials::load(&dirs.next_root)?
            && staged.summary()?.root_ms == next.created_ms
        {
            set_aside(&RealDisk, &dirs.root, next.created_ms)?;
            std::fs::rename(&dirs.next_root, &dirs.root)?;
            std::fs::File::open(dirs.root.join(".."))?.sync_all()?;
        }
        Ok(())
    }

    /// Ends the chains at `root`. Its two certificates have one file name, so each directory changes atomically.
    /// Blocking.
    fn retire_before(&self, root: &RootRow) -> Result<(), WorkError> {
        let (dirs, root) = (Dirs::below(&self.base), from_pem(&root.pem)?);
        if let Some(own) = &self.root {
            own.credentials()
                .with_root(&root)?
                .save(&dirs.root, Owner::Root)?;
        }
        Ok(self
            .sub
            .credentials()
            .with_root(&root)?
            .save(&dirs.sub, Owner::Other)?)
    }
}

impl Scm {
    /// Starts or finishes a rotation. Returns the certificates whose holders have none under the new root.
    pub(crate) async fn rotate_root(
        &self,
        request: &RotateRootRequest,
    ) -> Result<CertificateList, ScmError> {
        self.secure_authority()?;
        let _rotating = self.authorities.rotating.lock().await;
        let mut holders = self.certificate_records().await?;
        holders.retain(|it| it.status == Status::Valid && !it.summary.is_root);
        let next = self.store.model().trust().next_root.clone();
        match next {
            None if request.finish => {
                return Err(ScmError::Refused(
                    "no rotation is in progress: start one with `ozone admin cert rotate`"
                        .to_owned(),
                ));
            }
            Some(next) if request.finish || !request.force => {
                let finishes = request.finish && !request.dry_run;
                let unconfirmed = self.authorities.unconfirmed.lock().await.clone();
                let is_renewed = |it: &mut Record| {
                    it.summary.root_ms >= next.created_ms
                        && !unconfirmed.contains(&it.summary.subject.id)
                };
                let renewed: Vec<_> = holders.extract_if(.., is_renewed).collect();
                if finishes {
                    self.check_followed(&next, &holders, &renewed, request.force)?;
                    self.change_trust(ChangeTrust {
                        finish: Some(next),
                        ..ChangeTrust::default()
                    })
                    .await?;
                    holders
                        .iter_mut()
                        .for_each(|it| it.status = Status::Retired);
                    self.retire_old_root().await?;
                }
            }
            _ if request.dry_run => {}
            next => {
                self.start_rotation(next.map_or(0, |it| it.created_ms))
                    .await?
            }
        }
        Ok(self.describe_certificates(&holders))
    }

    async fn start_rotation(&self, unfinished_ms: u64) -> Result<(), ScmError> {
        self.retire_old_root().await?;
        let (serial, newest_ms) = (
            self.next_serial().await?,
            self.trust_list()?.signing_root_ms,
        );
        // A chain is built by names, so each CA needs its own.
        let host = format!("{}-{serial}", local_hostname());
        let grant = Grant {
            subject: subject(
                Role::Scm,
                host,
                self.identity.scm_id.to_string(),
                &self.identity,
            ),
            serial,
            now_ms: self.clock.wall_ms().max(newest_ms.max(unfinished_ms) + 1),
            lifetime: self.authority()?.policy.authority,
            trust_level: TrustLevel::Authenticated,
        };
        let root = self
            .change_authority(move |it| it.stage_root(&grant))
            .await?;
        self.change_trust(ChangeTrust {
            start: Some(root),
            ..ChangeTrust::default()
        })
        .await?;
        // A renewal that follows the reply is then under the new root.
        tokio::select! {
            () = self.authorities.wait_for(|it| self.is_under_newest_root(&it.sub)) => {}
            () = self.clock.sleep(SUB_CA_TIMEOUT) => {}
        }
        Ok(())
    }

    /// Fails if the end of the old root would lock out an SCM, or without `force` any holder.
    fn check_followed(
        &self,
        next: &RootRow,
        old: &[Record],
        new: &[Record],
        force: bool,
    ) -> Result<(), ScmError> {
        for member in self.log.group().members() {
            let id = member.id.to_string();
            if !new
                .iter()
                .any(|it| it.summary.subject.role == Role::ScmSub && it.summary.subject.id == id)
            {
                return Err(ScmError::Refused(format!(
                    "the SCM at {} has no sub-CA under the new root yet: start all SCMs, or decommission it",
                    member.info.address
                )));
            }
        }
        let left = old
            .iter()
            .filter(|it| it.summary.subject.role != Role::Join)
            .count();
        // Clients with a ticket or a token leave no record of their renewal.
        let wait_ms = (next.created_ms + FOLLOW_MS).saturating_sub(self.clock.wall_ms());
        match (left, wait_ms.div_ceil(1000)) {
            _ if force => Ok(()),
            (0, 0) => Ok(()),
            (0, seconds) => Err(ScmError::Refused(format!(
                "running clients are still renewing their certificates: repeat this in {seconds} s"
            ))),
            _ => Err(ScmError::Refused(format!(
                "holders that still depend on the old root: {left}. --dry-run lists them: start them, renew their files with `ozone admin cert renew`, revoke them, or add --force"
            ))),
        }
    }

    /// Applies a finished rotation to this SCM's files.
    async fn retire_old_root(&self) -> Result<(), ScmError> {
        let own = self.trust_list()?;
        let root = self.store.model().trust().root.clone();
        match root
            .filter(|it| own.oldest_root_ms < it.created_ms && it.created_ms <= own.signing_root_ms)
        {
            Some(root) => {
                self.change_authority(move |it| it.retire_before(&root))
                    .await
            }
            None => Ok(()),
        }
    }
}

/// The worker that makes this SCM follow a rotation, and prunes the records on the leader.
pub(crate) struct AuthorityUpkeep {
    scm: Arc<Scm>,
    options: ScmOptions,
    /// Monotonic time.
    pruned: Duration,
}

impl AuthorityUpkeep {
    pub(crate) fn new(scm: Arc<Scm>, options: ScmOptions) -> Self {
        Self {
            pruned: scm.clock.monotonic(),
            scm,
            options,
        }
    }

    async fn follow(&self) -> Result<(), WorkError> {
        let scm = &self.scm;
        scm.retire_old_root().await?;
        let own_ms = scm.trust_list()?.signing_root_ms;
        let next = scm.store.model().trust().next_root.clone();
        let Some(next) = next.filter(|it| it.created_ms > own_ms) else {
            return Ok(());
        };
        let wanted = CertificateSpec {
            role: Role::ScmSub,
            id: scm.identity.scm_id.to_string(),
            hosts: vec![format!(
                "{}-{}",
                local_hostname(),
                Summary::of(&from_pem(&next.pem)?)?.serial
            )],
            valid: None,
        };
        scm.change_authority(move |it| it.promote_root(&next))
            .await?;
        let signer = Signer {
            scm: scm
                .log
                .group()
                .members()
                .into_iter()
                .map(|it| it.info.client_address)
                .collect(),
            net: self.options.net.clone(),
            clock: scm.clock.clone(),
            rng: scm.rng.clone(),
        };
        let sub = signer
            .sign(&wanted, scm.host.transport.client.clone())
            .await?;
        scm.change_authority(move |it| Ok(Authority::save_sub(&it.base, &sub)?))
            .await?;
        tracing::info!("this SCM signs under the new root");
        let (options, policy) = (self.options.clone(), scm.authority()?.policy);
        let record = move || {
            let layout = Layout::new(&options.config, &Members::find(&options.config)?)?;
            record_serial(&layout, policy, options.disk.as_ref())
        };
        Ok(blocking(record).await?)
    }
}

#[async_trait]
impl Worker for AuthorityUpkeep {
    fn name(&self) -> String {
        "authority".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        gate.run_until_cancelled(self.follow()).await.transpose()?;
        let (log, now) = (&self.scm.log, self.scm.clock.monotonic());
        if now > self.pruned + PRUNE_INTERVAL && log.serving_term().is_some() {
            self.pruned = now;
            self.scm.prune_certificates().await?;
        }
        Ok(Next::After(INTERVAL))
    }
}
