//! Creates join tokens, and exchanges them for certificates.

use std::net::IpAddr;
use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_proto::scm::{
    CreateJoinTokenRequest, RedeemJoinTokenRequest, Revocation, SignCertificateRequest,
    SignCertificateResponse,
};
use ozone_security::credentials::from_pem;
use ozone_security::digest;
use ozone_security::hosts::{addresses_of, canonical, find_unproven_host, requested_hosts};
use ozone_security::identity::Role;
use ozone_security::join::{JoinRole, JoinToken, bound_host};
use ozone_security::subtree::MountLimits;
use ozone_security::summary::Summary;

use super::records::Record;
use super::{Authorities, CertificateRecords, FOLLOW_MS, Issuer, Revocations, request_der};
use crate::config::settings::millis;
use crate::error::ScmError;
use crate::log::Log;
use crate::state::machine::Store;
use crate::state::ops::join_tokens::JOIN_PERIOD_MS;
use crate::state::ops::{AddJoinToken, Command, UseJoinToken};
use crate::state::rows::{JoinTokenRecord, JoinTokenUse, Origin};

/// Maximum size of a host name with its signing request, in bytes.
const MAX_REQUEST: usize = 4096;
/// Maximum number of certificates for one host from one token. A manager takes seven, and four for each repetition.
const MAX_CERTIFICATES: usize = 48;

fn bad(reason: impl ToString) -> ScmError {
    ScmError::BadRequest(reason.to_string())
}

/// Returns all names that `request` claims for its host.
fn names_in(request: &SignCertificateRequest) -> Result<Vec<String>, ScmError> {
    if request.host.len() + request.node_uuid.len() + request.csr_pem.len() > MAX_REQUEST {
        return Err(bad("the signing request is too large"));
    }
    let mut names = requested_hosts(&request_der(&request.csr_pem)?).map_err(bad)?;
    names.insert(0, canonical(&request.host));
    names.dedup();
    Ok(names)
}

/// Fails unless all `names` resolve to the address of `host`.
async fn check_names(names: Vec<String>, host: String) -> Result<(), ScmError> {
    let check = move || match find_unproven_host(names, &addresses_of(&host)) {
        None => Ok(()),
        Some(name) => Err(ScmError::Refused(format!(
            "{name} does not resolve to {host} at SCM: correct --address, or get a token from `ozone host token --address {name}`"
        ))),
    };
    ozone_kv::blocking(check)
        .await
        .unwrap_or(Err(ScmError::ShuttingDown))
}

/// Whether `new` takes the place of `old` on their host. The same key marks a request that was sent twice, and the same
/// server id a renewal. Only an administrator revokes a sub-CA, whose SCM may still be a member.
fn replaces(new: &Summary, old: &Summary) -> bool {
    let role = new.subject.role;
    let is_same_server = role.is_server() && old.subject.id == new.subject.id;
    role == old.subject.role && role != Role::ScmSub && old.key != new.key && !is_same_server
}

/// Admits new hosts by their tokens.
pub(crate) struct JoinTokens {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    authorities: Arc<Authorities>,
    records: Arc<CertificateRecords>,
    revocations: Arc<Revocations>,
    issuer: Arc<Issuer>,
}

impl JoinTokens {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        authorities: &Arc<Authorities>,
        records: &Arc<CertificateRecords>,
        revocations: &Arc<Revocations>,
        issuer: &Arc<Issuer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            authorities: authorities.clone(),
            records: records.clone(),
            revocations: revocations.clone(),
            issuer: issuer.clone(),
        })
    }

    pub(crate) async fn create_join_token(
        &self,
        request: &CreateJoinTokenRequest,
    ) -> Result<(), ScmError> {
        let limits = request.subtree.parse::<MountLimits>().map_err(bad)?;
        if request.roles.is_empty() || request.uses == 0 || request.valid_ms == 0 {
            return Err(bad("a join token needs a role, a use and a period above 0"));
        }
        if limits != MountLimits::default() && request.roles != [JoinRole::Mount.to_string()] {
            return Err(bad(
                "only a token for nothing but a mount can have a subtree, squash root or be read-only",
            ));
        }
        let created_ms = self.clock.wall_ms();
        let token = JoinTokenRecord {
            digest: request.digest.to_vec(),
            subtree: limits.to_string(),
            created_ms,
            expires_ms: created_ms.saturating_add(request.valid_ms),
            max_uses: request.uses,
            uses: Vec::new(),
            address: request.address.clone(),
        };
        let add = Command::AddJoinToken(AddJoinToken { token });
        self.log.propose(add).await.map(drop)
    }

    /// Counts the host at `source` as a user of the token, and issues one of its certificates.
    pub(crate) async fn redeem_join_token(
        &self,
        redemption: &RedeemJoinTokenRequest,
        source: IpAddr,
    ) -> Result<SignCertificateResponse, ScmError> {
        let token = redemption.token.parse::<JoinToken>().map_err(bad)?;
        let mut request = redemption.request.clone().unwrap_or_default();
        let mut host = digest(&redemption.host_key);
        host.extend(format!("{source} {}", request.host).into_bytes());
        let usage = UseJoinToken {
            digest: token.digest(),
            by: JoinTokenUse {
                host: digest(&host),
                at_ms: self.clock.wall_ms(),
            },
        };
        // Checked before the proposal too, so that a caller without a token cannot write to the log.
        let terms = usage
            .check(&self.store.model())
            .map(|it| (it.subtree.clone(), it.address.clone()));
        let (subtree, address) = terms.map_err(|refusal| ScmError::Refused(refusal.to_string()))?;
        let names = names_in(&request)?;
        if !address.is_empty() {
            check_names(names, address).await?;
        } else if token.roles().iter().any(|it| it.role().listens()) {
            // A mount cannot serve under its name, and may be behind NAT.
            check_names(names, source.to_string()).await?;
        }
        let (services, servers): (Vec<_>, Vec<_>) = token
            .roles()
            .iter()
            .map(|it| it.role())
            .partition(|it| it.is_service());
        match Role::of_node_type(&request.node_type) {
            Some(role) if services.contains(&role) => request.node_uuid = subtree,
            Some(Role::Join) if !servers.is_empty() => {
                let kinds: Vec<_> = servers.into_iter().map(Role::node_type).collect();
                request.node_uuid = kinds.join(",");
                request.host = bound_host(source);
                request.valid_ms = JOIN_PERIOD_MS;
            }
            _ => return Err(bad("the join token does not name this role")),
        }
        let origin = Origin {
            address: source.to_string(),
            token: usage.digest.clone(),
            host: usage.by.host.clone(),
            ..Origin::default()
        };
        let _joining = self.revocations.lock_joins().await;
        let earlier = check_count(self.joins_from(source).await?, &origin)?;
        self.log.propose(Command::UseJoinToken(usage)).await?;
        let issued = self.issuer.sign_certificate(request, None, origin).await?;
        self.revoke_replaced(&issued, &earlier).await?;
        Ok(issued)
    }

    /// Issues the first certificate of a server at `source`, whose join `bundle` is from a token.
    pub(crate) async fn enrol_by_token(
        &self,
        request: SignCertificateRequest,
        bundle: &Summary,
        source: IpAddr,
    ) -> Result<SignCertificateResponse, ScmError> {
        let _joining = self.revocations.lock_joins().await;
        self.log.require_leader()?;
        self.revocations
            .check_may_enrol(bundle, &request.node_type)
            .await?;
        let records = self.joins_from(source).await?;
        let own = records
            .iter()
            .find(|it| it.summary == *bundle)
            .ok_or_else(|| {
                ScmError::Refused(
                    "the join file is from before the restore of SCM: join with a new token"
                        .to_owned(),
                )
            })?;
        let mut names = names_in(&request)?;
        // A sub-CA certifies any name itself.
        names.retain(|it| !own.hosts.contains(it) && request.node_type != Role::ScmSub.node_type());
        if let Some(name) = names.first() {
            return Err(ScmError::Refused(format!(
                "this host has not joined as {name}: configure the server with the host's address, or use a file from `ozone admin cert join --host {name}`"
            )));
        }
        let origin = own.origin.clone();
        let earlier = check_count(records, &origin)?;
        let issued = self
            .issuer
            .sign_certificate(request, Some(bundle), origin)
            .await?;
        self.revoke_replaced(&issued, &earlier).await?;
        Ok(issued)
    }

    /// Returns the certificates that tokens have yielded to the hosts at `source`, without their renewals.
    async fn joins_from(&self, source: IpAddr) -> Result<Vec<Record>, ScmError> {
        let address = source.to_string();
        self.records
            .records_where(move |row| {
                row.origin
                    .as_ref()
                    .is_some_and(|it| it.address == address && !it.token.is_empty())
            })
            .await
    }

    /// SCM renews a replaced certificate no more. Servers accept it until a running client has reloaded its file.
    async fn revoke_replaced(
        &self,
        issued: &SignCertificateResponse,
        earlier: &[Record],
    ) -> Result<(), ScmError> {
        let new = Summary::of(&from_pem(&issued.certificate_pem)?)?;
        let at_ms = self.clock.wall_ms() + FOLLOW_MS;
        let policy = self.authorities.current()?.policy;
        let longest = at_ms.saturating_add(millis(policy.authority.max(policy.server)));
        let revocations: Vec<_> = earlier
            .iter()
            .map(|it| &it.summary)
            .filter(|old| replaces(&new, old) && self.revocations.check_not_revoked(old).is_ok())
            .map(|old| Revocation {
                serial: old.lineage.serial,
                at_ms,
                until_ms: old.lineage.ends_ms.unwrap_or(u64::MAX).min(longest),
                replaced: true,
                ..Revocation::default()
            })
            .collect();
        self.revocations.revoke(revocations).await
    }
}

/// Returns the `records` of the host of `origin`, unless it has exhausted its token.
fn check_count(mut records: Vec<Record>, origin: &Origin) -> Result<Vec<Record>, ScmError> {
    records.retain(|it| it.origin.host == origin.host);
    match records.iter().filter(|it| it.origin == *origin).count() < MAX_CERTIFICATES {
        true => Ok(records),
        false => Err(ScmError::Refused(format!(
            "the join token has yielded its {MAX_CERTIFICATES} certificates to this host: get a new one with `ozone host token`"
        ))),
    }
}
