//! Rotates the root CA (docs/design/security.md). The leader records each of the two steps, and every SCM then updates its own files.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::worker::WorkError;
use ozone_disk::{RealDisk, set_aside};
use ozone_proto::scm::{CertificateList, RotateRootRequest};
use ozone_security::ca::{Grant, TrustLevel};
use ozone_security::credentials::{Credentials, Owner, from_pem, to_pem};
use ozone_security::identity::Role;
use ozone_security::oids::Oids;
use ozone_security::settings::local_hostname;

use super::records::{Record, Status};
use super::{
    Authorities, Authority, CertificateRecords, Dirs, FOLLOW_MS, Issuer, Revocations, allowed_oids,
    subject,
};
use crate::config::storage_dirs::Identity;
use crate::error::ScmError;
use crate::log::Log;
use crate::state::machine::Store;
use crate::state::ops::ChangeTrust;
use crate::state::rows::RootRow;

/// How long the start of a rotation waits for the leader's new sub-CA.
const SUB_CA_TIMEOUT: Duration = Duration::from_secs(3);

impl Authority {
    /// Creates the next root in a directory of its own, because its rotation may not be committed. Blocking.
    fn stage_root(&self, grant: &Grant, oids: Oids) -> Result<RootRow, WorkError> {
        let (root, self_signed) = self
            .root
            .as_ref()
            .unwrap_or(&self.sub)
            .create_next_root(grant, oids)?;
        let dir = Dirs::below(&self.base).next_root;
        set_aside(&RealDisk, &dir, grant.now_ms)?;
        root.credentials().save(&dir, Owner::Root)?;
        Ok(RootRow {
            created_ms: grant.now_ms,
            pem: to_pem(&self_signed),
        })
    }

    /// Moves the staged root into place if it is `next`. Blocking.
    pub(super) fn promote_root(&self, next: &RootRow) -> Result<(), WorkError> {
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

    /// Gives short OIDs to a root from a finished rotation of 0.5.0, if this SCM has its key. Blocking.
    pub(super) fn shorten_root_oids(&self) -> Result<(), WorkError> {
        if let Some(root) = &self.root
            && root.credentials().authorities().is_empty()
            && !root.credentials().has_short_oids()
        {
            root.root_with_short_oids()?
                .save(&Dirs::below(&self.base).root, Owner::Root)?;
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

/// Starts and finishes rotations.
pub(crate) struct RootRotation {
    identity: Arc<Identity>,
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    authorities: Arc<Authorities>,
    records: Arc<CertificateRecords>,
    revocations: Arc<Revocations>,
    issuer: Arc<Issuer>,
    /// Held during an administrator's request.
    rotating: tokio::sync::Mutex<()>,
}

impl RootRotation {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        identity: &Arc<Identity>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        authorities: &Arc<Authorities>,
        records: &Arc<CertificateRecords>,
        revocations: &Arc<Revocations>,
        issuer: &Arc<Issuer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            identity: identity.clone(),
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            authorities: authorities.clone(),
            records: records.clone(),
            revocations: revocations.clone(),
            issuer: issuer.clone(),
            rotating: tokio::sync::Mutex::default(),
        })
    }

    /// Starts or finishes a rotation. Returns the certificates whose holders have none under the new root.
    pub(crate) async fn rotate_root(
        &self,
        request: &RotateRootRequest,
    ) -> Result<CertificateList, ScmError> {
        self.authorities.secure_authority()?;
        let _rotating = self.rotating.lock().await;
        let mut holders = self.records.certificate_records().await?;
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
                let unconfirmed = self.issuer.unconfirmed_servers().await;
                let is_renewed = |it: &mut Record| {
                    it.summary.root_ms >= next.created_ms
                        && !unconfirmed.contains(&it.summary.subject.id)
                };
                let renewed: Vec<_> = holders.extract_if(.., is_renewed).collect();
                if finishes {
                    self.check_followed(&next, &holders, &renewed, request.force)?;
                    self.records
                        .change_trust(ChangeTrust {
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
        Ok(self.records.describe_certificates(&holders))
    }

    async fn start_rotation(&self, unfinished_ms: u64) -> Result<(), ScmError> {
        self.retire_old_root().await?;
        let (serial, newest_ms) = (
            self.issuer.next_serial().await?,
            self.revocations.trust_list()?.signing_root_ms,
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
            lifetime: self.authorities.current()?.policy.authority,
            trust_level: TrustLevel::Authenticated,
        };
        let oids = allowed_oids(self.log.layout());
        let root = self
            .authorities
            .change_authority(move |it| it.stage_root(&grant, oids))
            .await?;
        self.records
            .change_trust(ChangeTrust {
                start: Some(root),
                ..ChangeTrust::default()
            })
            .await?;
        // A renewal that follows the reply is then under the new root.
        tokio::select! {
            () = self.authorities.wait_for(|it| self.issuer.is_under_newest_root(&it.sub)) => {}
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
    pub(super) async fn retire_old_root(&self) -> Result<(), ScmError> {
        let own = self.revocations.trust_list()?;
        let root = self.store.model().trust().root.clone();
        match root
            .filter(|it| own.oldest_root_ms < it.created_ms && it.created_ms <= own.signing_root_ms)
        {
            Some(root) => {
                self.authorities
                    .change_authority(move |it| it.retire_before(&root))
                    .await
            }
            None => Ok(()),
        }
    }
}
