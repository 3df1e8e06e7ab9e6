//! Revokes certificates, and supplies the trust list.

use ozone_proto::scm::{CertificateList, Revocation, RevokeCertificatesRequest, TrustList};
use ozone_security::identity::Role;
use ozone_security::summary::Summary;
use ozone_security::trust::{covers, missing_from};

use super::millis;
use super::records::{Record, Status};
use super::signing::is_unrecorded;
use crate::error::ScmError;
use crate::ops::ChangeTrust;
use crate::scm::Scm;

/// The longest user name or server id in a revocation, in bytes.
const MAX_ID: usize = 256;

/// Returns the serial number and the id that the revocation for `request` has.
fn target(
    request: &RevokeCertificatesRequest,
    records: &[Record],
) -> Result<(u64, String), ScmError> {
    let RevokeCertificatesRequest {
        serial, id, force, ..
    } = request.clone();
    if (serial == 0) == id.is_empty() || id.len() > MAX_ID || id.starts_with('/') {
        return Err(ScmError::BadRequest(
            "name one serial number, user or server UUID: see `ozone admin cert list`".to_owned(),
        ));
    }
    let mut known = records.iter().map(|it| &it.summary);
    if serial == 0 {
        return match force || known.any(|it| it.subject.id == id || it.issuer_id == id) {
            true => Ok((0, id)),
            false => Err(ScmError::NotFound(format!(
                "no certificate of {id} is on record: see `ozone admin cert list --all`, or add --force, as for a user of Kerberos"
            ))),
        };
    }
    match known.find(|it| it.serial == serial || it.lineage.serial == serial) {
        Some(it) if it.is_root => Err(ScmError::Refused(
            "a root cannot be revoked: replace it with `ozone admin cert rotate`".to_owned(),
        )),
        Some(it) if it.subject.role == Role::ScmSub => Ok((0, it.subject.id.clone())),
        Some(it) => Ok((it.lineage.serial, id)),
        None if is_unrecorded(serial) => Ok((serial, id)),
        // It may be that of a sub-CA in use, or of a future certificate.
        None => Err(ScmError::NotFound(format!(
            "no certificate {serial} is on record: see `ozone admin cert list --all`, or name its holder with --id"
        ))),
    }
}

impl Scm {
    /// Returns the list for servers and clients. It names a new root only once this SCM can sign under it.
    pub(crate) fn trust_list(&self) -> Result<TrustList, ScmError> {
        let authority = self.authority()?;
        let own = authority.sub.credentials();
        Ok(TrustList {
            signing_root_ms: own.summary()?.root_ms,
            oldest_root_ms: Summary::of(own.root())?.root_ms,
            revocations: self.store.model().trust().revocations.clone(),
        })
    }

    pub(super) fn check_not_revoked(&self, certificate: &Summary) -> Result<(), ScmError> {
        let model = self.store.model();
        match model
            .trust()
            .revocations
            .iter()
            .any(|it| covers(it, certificate))
        {
            true => Err(ScmError::Refused(format!(
                "the certificates of {} are revoked: ask an administrator for a new file",
                certificate.subject.id
            ))),
            false => Ok(()),
        }
    }

    /// Refuses the join `bundle` of a token if a server of `node_type` was revoked after its issue. The host of that
    /// server could otherwise enrol again.
    pub(crate) async fn check_may_enrol(
        &self,
        bundle: &Summary,
        node_type: &str,
    ) -> Result<(), ScmError> {
        let mut newer = self.store.model().trust().revocations.clone();
        newer.retain(|it| it.at_ms >= bundle.lineage.since_ms);
        if newer.is_empty() {
            return Ok(());
        }
        let is_revoked = |record: &Record| {
            record.summary.subject.role.node_type() == node_type
                && newer.iter().any(|it| covers(it, &record.summary))
        };
        match self.certificate_records().await?.iter().any(is_revoked) {
            true => Err(ScmError::Refused(format!(
                "a server with the role {node_type} was revoked after this host used its token: join with a new token"
            ))),
            false => Ok(()),
        }
    }

    /// Returns the usable certificates on record that the revocation covers.
    pub(crate) async fn revoke_certificates(
        &self,
        request: &RevokeCertificatesRequest,
    ) -> Result<CertificateList, ScmError> {
        self.log.require_version(ChangeTrust::VERSION)?;
        let policy = self.secure_authority()?.policy;
        let mut records = self.certificate_records().await?;
        let (serial, id) = target(request, &records)?;
        if self.is_scm_member(&id) {
            return Err(ScmError::Refused(format!(
                "SCM {id} is a member of the group: run `ozone admin scm decommission` first"
            )));
        }
        // The clock of the issuer may have been ahead.
        let of_holder = records.iter().filter(|it| it.summary.subject.id == id);
        let at_ms = of_holder
            .map(|it| it.summary.lineage.since_ms)
            .fold(self.clock.wall_ms(), u64::max);
        let longest = at_ms.saturating_add(millis(policy.authority.max(policy.server)));
        let spared = records
            .iter()
            .filter(|it| it.summary.issuer_id == id && it.status != Status::Expired);
        let revocation = Revocation {
            spared: spared.map(|it| it.digest.clone().into()).collect(),
            until_ms: records
                .iter()
                .map(|it| it.summary.expires_ms)
                .fold(longest, u64::max),
            serial,
            id,
            at_ms,
        };
        records.retain(|it| it.is_usable() && covers(&revocation, &it.summary));
        if !request.dry_run {
            self.change_trust(ChangeTrust {
                revoke: vec![revocation],
                ..ChangeTrust::default()
            })
            .await?;
            records
                .iter_mut()
                .for_each(|it| it.status = Status::Revoked);
        }
        Ok(self.describe_certificates(&records))
    }

    /// Revokes the certificates of an OM. Refuses the id of any other holder.
    pub(crate) async fn revoke_om(&self, uuid: &str) -> Result<CertificateList, ScmError> {
        let records = self.certificate_records().await?;
        let is_other = records
            .iter()
            .any(|it| it.summary.subject.id == uuid && it.summary.subject.role != Role::Om);
        if is_other || uuid::Uuid::parse_str(uuid).is_err() {
            return Err(ScmError::BadRequest(format!("{uuid} is not an OM")));
        }
        let request = RevokeCertificatesRequest {
            id: uuid.to_owned(),
            force: true,
            ..Default::default()
        };
        self.revoke_certificates(&request).await
    }

    /// Takes back the revocations that an OM has kept while SCM went back in time.
    pub(crate) async fn restore_revocations(&self, known: &[Revocation]) -> Result<(), ScmError> {
        let mut revoke = missing_from(&self.store.model().trust().revocations, known);
        revoke.retain(|it| it.until_ms > self.clock.wall_ms() && !self.is_scm_member(&it.id));
        if revoke.is_empty() {
            return Ok(());
        }
        tracing::warn!(
            count = revoke.len(),
            "restoring lost revocations from an OM"
        );
        self.change_trust(ChangeTrust {
            revoke,
            ..ChangeTrust::default()
        })
        .await
    }

    fn is_scm_member(&self, id: &str) -> bool {
        self.log
            .group()
            .members()
            .iter()
            .any(|member| member.id.to_string() == id)
    }
}
