//! Revokes certificates, and supplies the trust list.

use std::collections::BTreeSet;
use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_config::public::Endpoint;
use ozone_config::{Config, HostPort};
use ozone_proto::scm::{
    CertificateList, PublicHost, Revocation, RevokeBlockTokensRequest, RevokeCertificatesRequest,
    Setting, TrustList,
};
use ozone_security::hosts::{addresses_of, requested_hosts};
use ozone_security::identity::Role;
use ozone_security::summary::Summary;
use ozone_security::trust::{BLOCK_TOKENS_OF, covers, missing_from, public_host};

use super::records::{Record, Status, usable_lineages};
use super::signing::is_unrecorded;
use super::{Authorities, CertificateRecords};
use crate::config::settings::millis;
use crate::error::ScmError;
use crate::log::Log;
use crate::state::machine::Store;
use crate::state::ops::ChangeTrust;

/// The longest user name or server id in a revocation, in bytes.
const MAX_ID: usize = 256;

/// The serial number and the id of a [`Revocation`].
type Target = (u64, String);

/// Returns the target of a `request` that names no host.
fn target(request: &RevokeCertificatesRequest, records: &[Record]) -> Result<Target, ScmError> {
    let RevokeCertificatesRequest {
        serial, id, force, ..
    } = request.clone();
    if (serial == 0) == id.is_empty()
        || !request.host.is_empty()
        || id.len() > MAX_ID
        || id.starts_with('/')
    {
        return Err(ScmError::BadRequest(
            "name one serial number, user, server UUID or host: see `ozone admin cert list`"
                .to_owned(),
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

/// Returns the lineages and the sub-CAs that were issued for one of `names`, or requested from there. `None` if no
/// record has such a name.
fn targets_on(names: &BTreeSet<String>, records: &[Record]) -> Option<BTreeSet<Target>> {
    let (usable, mut found) = (usable_lineages(records), None);
    for record in records {
        let Record {
            summary,
            origin,
            hosts,
            ..
        } = record;
        let is_source = names.contains(&origin.address);
        let is_named = hosts
            .iter()
            .chain([&summary.subject.host])
            .any(|it| names.contains(&it.to_lowercase()));
        if summary.is_root || !(is_source || is_named) {
            continue;
        }
        let targets = found.get_or_insert_with(BTreeSet::new);
        // The sub-CA of the first SCM has no record of its own.
        if is_source && !origin.scm_id.is_empty() {
            targets.insert((0, origin.scm_id.clone()));
        }
        // Other holders may have left the host with an expired key, but one from a token does not move.
        let has_key = record.is_usable() || !origin.token.is_empty();
        if has_key && usable.contains(&summary.lineage.serial) {
            targets.insert(match summary.subject.role {
                Role::ScmSub => (0, summary.subject.id.clone()),
                _ => (summary.lineage.serial, String::new()),
            });
        }
    }
    found
}

/// Returns the public name of each role. Only root can change these settings, and SCM has checked them.
fn public_hosts(settings: &[Setting]) -> Vec<PublicHost> {
    let names = settings
        .iter()
        .filter(|it| Endpoint::ALL.map(Endpoint::name_key).contains(&&*it.key));
    let config = Config::from_pairs(names.map(|it| (&it.key, &it.value))).unwrap_or_default();
    let named = |(role, endpoint): (Role, Endpoint)| {
        Some(PublicHost {
            node_type: role.node_type().to_owned(),
            host: endpoint.name(&config).ok()??.host,
        })
    };
    let roles = [
        (Role::Gateway, Endpoint::S3),
        (Role::Recon, Endpoint::Console),
    ];
    roles.into_iter().filter_map(named).collect()
}

/// Decides which certificates are still trusted.
pub(crate) struct Revocations {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    authorities: Arc<Authorities>,
    records: Arc<CertificateRecords>,
    joining: tokio::sync::Mutex<()>,
}

impl Revocations {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        authorities: &Arc<Authorities>,
        records: &Arc<CertificateRecords>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            authorities: authorities.clone(),
            records: records.clone(),
            joining: tokio::sync::Mutex::default(),
        })
    }

    /// Held while a token yields a certificate, and during a revocation, which would otherwise miss it.
    pub(super) async fn lock_joins(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.joining.lock().await
    }

    /// Returns the list for servers and clients. It names a new root only once this SCM can sign under it.
    pub(crate) fn trust_list(&self) -> Result<TrustList, ScmError> {
        let authority = self.authorities.current()?;
        let (signing_root_ms, oldest_root_ms) = authority.root_times()?;
        let mut revocations = self.store.model().trust().revocations.clone();
        let now_ms = self.clock.wall_ms();
        revocations.retain(|it| !it.replaced || it.at_ms <= now_ms);
        Ok(TrustList {
            signing_root_ms,
            oldest_root_ms,
            revocations,
            short_oids: authority.has_short_oids,
            public_hosts: public_hosts(&self.store.model().settings().values),
        })
    }

    /// Returns the hosts in the `request` (DER) of a gateway or Recon, with its present public name for an earlier one.
    pub(super) async fn hosts_after_renewal(
        &self,
        current: &Summary,
        request: &[u8],
    ) -> Result<Vec<String>, ScmError> {
        let node_type = current.subject.role.node_type();
        let records = self
            .records
            .records_where(move |row| row.node_type == node_type)
            .await?;
        let mut hosts = BTreeSet::from_iter(requested_hosts(request)?);
        if let Some(first) = records.iter().find(|it| {
            it.summary.serial == current.lineage.serial && it.summary.subject == current.subject
        }) {
            hosts.retain(|it| first.hosts.contains(it));
        }
        hosts.extend(public_host(&self.trust_list()?, current.subject.role).cloned());
        Ok(hosts.into_iter().collect())
    }

    pub(crate) fn check_not_revoked(&self, certificate: &Summary) -> Result<(), ScmError> {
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

    /// Refuses a certificate under a retired root, and one that a revoked SCM has issued to itself. TLS follows only a
    /// moment later, and a certificate from that moment would last.
    pub(super) fn check_issuer(&self, certificate: &Summary) -> Result<(), ScmError> {
        let is_former_scm = certificate.subject.role == Role::Scm
            && self.member_address(&certificate.issuer_id).is_none();
        let model = self.store.model();
        let trust = model.trust();
        let is_retired = trust
            .root
            .as_ref()
            .is_some_and(|root| certificate.root_ms < root.created_ms);
        match is_retired
            || (is_former_scm
                && trust
                    .revocations
                    .iter()
                    .any(|it| it.id == certificate.issuer_id))
        {
            true => Err(ScmError::Refused(
                "the caller's CA is revoked or retired: ask an administrator for a new file"
                    .to_owned(),
            )),
            false => Ok(()),
        }
    }

    /// Refuses the join `bundle` of a token if a server of `node_type` was revoked after its issue. The host of that
    /// server could otherwise enrol again.
    pub(super) async fn check_may_enrol(
        &self,
        bundle: &Summary,
        node_type: &str,
    ) -> Result<(), ScmError> {
        let mut newer = self.store.model().trust().revocations.clone();
        newer.retain(|it| !it.replaced && it.at_ms >= bundle.lineage.since_ms);
        if newer.is_empty() {
            return Ok(());
        }
        let is_revoked = |record: &Record| {
            record.summary.subject.role.node_type() == node_type
                && newer.iter().any(|it| covers(it, &record.summary))
        };
        match self
            .records
            .certificate_records()
            .await?
            .iter()
            .any(is_revoked)
        {
            true => Err(ScmError::Refused(format!(
                "a server with the role {node_type} was revoked after this host used its token: join with a new token"
            ))),
            false => Ok(()),
        }
    }

    /// Returns the new revocations, and the usable certificates on record that they cover.
    pub(crate) async fn revoke_certificates(
        &self,
        request: &RevokeCertificatesRequest,
    ) -> Result<CertificateList, ScmError> {
        self.authorities.secure_authority()?;
        let _joining = self.lock_joins().await;
        let mut records = self.records.certificate_records().await?;
        let targets = match request.serial == 0 && request.id.is_empty() && !request.host.is_empty()
        {
            true => self.targets_of_host(&request.host, &records).await?,
            false => BTreeSet::from([target(request, &records)?]),
        };
        let revocations = targets
            .into_iter()
            .map(|it| self.revocation(it, &records))
            .collect::<Result<Vec<_>, _>>()?;
        records.retain(|record| {
            record.is_usable() && revocations.iter().any(|it| covers(it, &record.summary))
        });
        if !request.dry_run {
            self.revoke(revocations.clone()).await?;
            records
                .iter_mut()
                .for_each(|it| it.status = Status::Revoked);
        }
        Ok(CertificateList {
            revocations,
            ..self.records.describe_certificates(&records)
        })
    }

    /// Revokes the certificates of a host, if it has any. Spares those that it has issued to users and to other hosts.
    pub(crate) async fn revoke_removed_host(&self, host: &str) -> Result<(), ScmError> {
        if matches!(
            self.authorities.secure_authority(),
            Err(ScmError::Refused(_))
        ) {
            return Ok(());
        }
        let _joining = self.lock_joins().await;
        let records = self.records.certificate_records().await?;
        let mut targets = match self.targets_of_host(host, &records).await {
            Err(ScmError::NotFound(_)) => return Ok(()),
            found => found?,
        };
        let is_own = |record: &Record| {
            let subject = &record.summary.subject;
            !record.origin.token.is_empty()
                || subject.role.is_server()
                || (subject.role.listens() && record.hosts.iter().any(|it| it == host))
                || (subject.role == Role::Client && subject.id == "root")
        };
        targets.retain(|(serial, _)| {
            *serial == 0
                || records
                    .iter()
                    .any(|it| it.summary.lineage.serial == *serial && is_own(it))
        });
        let revocations = targets
            .into_iter()
            .map(|it| self.revocation(it, &records))
            .collect::<Result<Vec<_>, _>>()?;
        self.revoke(revocations).await
    }

    pub(super) async fn revoke(&self, revoke: Vec<Revocation>) -> Result<(), ScmError> {
        if revoke.is_empty() {
            return Ok(());
        }
        self.records
            .change_trust(ChangeTrust {
                revoke,
                ..ChangeTrust::default()
            })
            .await
    }

    async fn targets_of_host(
        &self,
        host: &str,
        records: &[Record],
    ) -> Result<BTreeSet<Target>, ScmError> {
        let name = host.to_lowercase();
        let resolve = move || -> BTreeSet<String> {
            let addresses = addresses_of(&name).into_iter().map(|ip| ip.to_string());
            addresses.chain([name]).collect()
        };
        let names = ozone_kv::blocking(resolve)
            .await
            .map_err(|_| ScmError::ShuttingDown)?;
        let mut targets = targets_on(&names, records).ok_or_else(|| {
            ScmError::NotFound(format!(
                "no certificate of the host {host} is on record: see `ozone admin cert list --all`"
            ))
        })?;
        for member in self.log.group().members() {
            if member
                .info
                .address
                .parse::<HostPort>()
                .is_ok_and(|it| names.contains(&it.host))
            {
                targets.insert((0, member.id.to_string()));
            }
        }
        Ok(targets)
    }

    /// Fails for a member of the group.
    fn revocation(&self, (serial, id): Target, records: &[Record]) -> Result<Revocation, ScmError> {
        let policy = self.authorities.current()?.policy;
        if let Some(address) = self.member_address(&id) {
            return Err(ScmError::Refused(format!(
                "SCM {id} at {address} is a member of the group: run `ozone admin scm decommission` first. If it was restored \
                 from the backup of another host, it has that host's key: give it a new one with `ozone scm --reset` and a join"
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
        Ok(Revocation {
            spared: spared.map(|it| it.digest.clone().into()).collect(),
            until_ms: records
                .iter()
                .map(|it| it.summary.expires_ms)
                .fold(longest, u64::max),
            serial,
            id,
            at_ms,
            replaced: false,
        })
    }

    /// Revokes the certificates of an OM. Refuses the id of any other holder.
    pub(crate) async fn revoke_om(&self, uuid: &str) -> Result<CertificateList, ScmError> {
        let records = self.records.certificate_records().await?;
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

    /// Ends the block tokens of a disabled user. Her certificates stay valid, because she may be enabled again.
    pub(crate) async fn revoke_block_tokens(
        &self,
        request: &RevokeBlockTokensRequest,
    ) -> Result<(), ScmError> {
        self.log.require_leader()?;
        if request.user.len() > MAX_ID {
            return Err(ScmError::BadRequest("the user name is too long".to_owned()));
        }
        self.revoke(vec![Revocation {
            id: format!("{BLOCK_TOKENS_OF}{}", request.user),
            at_ms: request.at_ms,
            until_ms: request.until_ms,
            // As with replaced certificates, such entries may fill only half of the list.
            replaced: true,
            ..Revocation::default()
        }])
        .await
    }

    /// Takes back the revocations that an OM has kept while SCM went back in time.
    pub(crate) async fn restore_revocations(&self, known: &[Revocation]) -> Result<(), ScmError> {
        let mut revoke = missing_from(&self.store.model().trust().revocations, known);
        revoke.retain(|it| {
            it.until_ms > self.clock.wall_ms() && self.member_address(&it.id).is_none()
        });
        if revoke.is_empty() {
            return Ok(());
        }
        tracing::warn!(
            count = revoke.len(),
            "restoring lost revocations from an OM"
        );
        self.revoke(revoke).await
    }

    /// Returns the address of the SCM `id`, if it is a member of the group.
    fn member_address(&self, id: &str) -> Option<String> {
        let members = self.log.group().members();
        let member = members.iter().find(|it| it.id.to_string() == id)?;
        Some(member.info.address.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_does_not_get_the_name_of_the_console() {
        let names = [(Endpoint::S3, "s3.test:443"), (Endpoint::Console, "c.test")];
        let list = TrustList {
            public_hosts: public_hosts(&names.map(|(endpoint, name)| Setting {
                key: endpoint.name_key().to_owned(),
                value: name.to_owned(),
            })),
            ..TrustList::default()
        };
        let of = |role| public_host(&list, role).map(String::as_str);
        let found = [Role::Gateway, Role::Recon, Role::Om].map(of);
        assert_eq!(found, [Some("s3.test"), Some("c.test"), None]);
    }
}
