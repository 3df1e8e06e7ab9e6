//! The trust list: revoked certificates and retired roots (docs/design/security.md).

mod follower;
#[cfg(test)]
mod tests;
mod upgrade;
mod verifier;

use ozone_proto::scm::{Revocation, TokenHolder, TrustList};
use rustls::pki_types::CertificateDer;

pub use self::follower::load_copy;
pub(crate) use self::follower::{Follower, SERVER_INTERVAL};
pub(crate) use self::upgrade::UpgradeTurn;
pub(crate) use self::verifier::{Checks, Verifier};
use crate::chain::parse;
use crate::credentials::{CredentialError, Credentials};
use crate::hosts::certified_hosts;
use crate::identity::Role;
use crate::summary::Summary;

/// Whether `revocation` applies to a certificate. Only a rotation ends a root.
pub fn covers(revocation: &Revocation, certificate: &Summary) -> bool {
    let lineage = certificate.lineage;
    match revocation.serial {
        _ if certificate.is_root => false,
        0 => revocation.id == certificate.subject.id && lineage.since_ms <= revocation.at_ms,
        serial => serial == certificate.serial || serial == lineage.serial,
    }
}

/// The id of a revocation that ends the block tokens of a user, but none of her certificates, is this prefix and her name.
pub const BLOCK_TOKENS_OF: &str = "block-tokens:";

/// Whether `revocation` applies to the block tokens that `holder` has received.
pub(crate) fn covers_tokens(revocation: &Revocation, holder: &TokenHolder) -> bool {
    let (id, at_ms) = (&revocation.id, revocation.at_ms);
    match (revocation.serial, id.strip_prefix(BLOCK_TOKENS_OF)) {
        (0, Some(user)) => user == holder.id && holder.requested_ms <= at_ms,
        (0, None) if holder.serial == 0 => *id == holder.id && holder.requested_ms <= at_ms,
        (0, None) => *id == holder.id && holder.since_ms <= at_ms,
        (serial, _) => serial == holder.serial || serial == holder.first_serial,
    }
}

/// Returns the entries of `known` that `list` lacks.
pub fn missing_from(list: &[Revocation], known: &[Revocation]) -> Vec<Revocation> {
    let keys: std::collections::BTreeSet<_> = list
        .iter()
        .map(|it| (it.serial, &it.id, it.at_ms))
        .collect();
    let missing = known
        .iter()
        .filter(|it| !keys.contains(&(it.serial, &it.id, it.at_ms)));
    missing.cloned().collect()
}

/// Combines a list from SCM with the `known` one. An SCM that went back in time cannot restore any trust.
pub(crate) fn merge(known: &TrustList, mut new: TrustList, now_ms: u64) -> TrustList {
    let lost = missing_from(&new.revocations, &known.revocations);
    new.revocations
        .extend(lost.into_iter().filter(|it| it.until_ms > now_ms));
    new.oldest_root_ms = new.oldest_root_ms.max(known.oldest_root_ms);
    new
}

/// Returns the public name that the certificates of `role` need.
pub fn public_host(list: &TrustList, role: Role) -> Option<&String> {
    let mut all = list.public_hosts.iter();
    Some(&all.find(|it| it.node_type == role.node_type())?.host)
}

/// Whether the holder of `own` must renew it to follow a rotation or a new public name.
pub(crate) fn is_outdated(list: &TrustList, own: &Credentials) -> Result<bool, CredentialError> {
    let summary = own.summary()?;
    if let Some(host) = public_host(list, summary.subject.role)
        && !certified_hosts(own.certificate())?.contains(host)
    {
        return Ok(true);
    }
    let (newest, oldest) = (summary.root_ms, Summary::of(own.root())?.root_ms);
    Ok(newest < list.signing_root_ms
        || (oldest < list.oldest_root_ms && list.oldest_root_ms <= newest))
}

/// Returns the roots that the holder of `own` trusts: those in its chain that are not retired, or else the newest.
fn roots(
    list: &TrustList,
    own: &Credentials,
) -> Result<Vec<CertificateDer<'static>>, CredentialError> {
    let mut roots = Vec::new();
    for authority in own.authorities() {
        let summary = Summary::of(authority)?;
        if summary.is_root && (roots.is_empty() || summary.root_ms >= list.oldest_root_ms) {
            roots.push(authority.clone());
        }
    }
    Ok(roots)
}

/// Returns the `authorities` that may vouch for `leaf`, or `None` if that is revoked. A revoked sub-CA stays usable only
/// if its revocation spares every certificate here that names it as the issuer.
fn usable_authorities<'a>(
    list: &TrustList,
    leaf: &CertificateDer<'_>,
    authorities: &[CertificateDer<'a>],
) -> Result<Option<Vec<CertificateDer<'a>>>, CredentialError> {
    if list.revocations.is_empty() {
        return Ok(Some(authorities.to_vec()));
    }
    let summary = Summary::of(leaf)?;
    if list.revocations.iter().any(|it| covers(it, &summary)) {
        return Ok(None);
    }
    let mut issued = vec![issuer_and_digest(leaf)?];
    for authority in authorities {
        issued.push(issuer_and_digest(authority)?);
    }
    let mut usable = Vec::new();
    for authority in authorities {
        let (summary, name) = (
            Summary::of(authority)?,
            parse(authority)?.subject().as_raw().to_vec(),
        );
        let spares_all = |revocation: &Revocation| {
            let mut below = issued.iter().filter(|(issuer, _)| *issuer == name);
            below.all(|(_, digest)| revocation.spared.iter().any(|it| it[..] == digest[..]))
        };
        if list
            .revocations
            .iter()
            .filter(|it| covers(it, &summary))
            .all(spares_all)
        {
            usable.push(authority.clone());
        }
    }
    Ok(Some(usable))
}

fn issuer_and_digest(
    certificate: &CertificateDer<'_>,
) -> Result<(Vec<u8>, Vec<u8>), CredentialError> {
    Ok((
        parse(certificate)?.issuer().as_raw().to_vec(),
        crate::digest(certificate),
    ))
}
