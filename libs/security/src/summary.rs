//! The fields of a certificate on which its renewal and revocation depend.

use rcgen::CustomExtension;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::X509Certificate;

use crate::ca::{CLOCK_SKEW, Grant};
use crate::chain::parse;
use crate::credentials::CredentialError;
use crate::identity::{Role, Subject};
use crate::oids::Oids;

/// The DER header of our extension's value: an octet string of four big-endian 64-bit numbers.
const HEADER: [u8; 2] = [0x04, 32];

/// The part of a certificate that its renewals inherit, so that none escapes a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lineage {
    /// The serial number of the first certificate.
    pub serial: u64,
    /// Its time of issue, in ms since the epoch.
    pub since_ms: u64,
    /// No renewal lasts beyond this time. `None` in the certificates of earlier releases.
    pub ends_ms: Option<u64>,
}

impl Lineage {
    /// Starts a lineage that ends with the certificate of `grant`.
    pub fn of(grant: &Grant) -> Self {
        let lifetime_ms = u64::try_from(grant.lifetime.as_millis()).unwrap_or(u64::MAX);
        Self {
            serial: grant.serial,
            since_ms: grant.now_ms,
            ends_ms: Some(grant.now_ms.saturating_add(lifetime_ms)),
        }
    }

    pub(crate) fn to_extension(self, root_ms: u64, oids: Oids) -> CustomExtension {
        let numbers = [
            self.serial,
            self.since_ms,
            self.ends_ms.unwrap_or(u64::MAX),
            root_ms,
        ];
        let bytes = numbers.into_iter().flat_map(u64::to_be_bytes);
        CustomExtension::from_oid_content(
            &oids.extension(),
            HEADER.into_iter().chain(bytes).collect(),
        )
    }
}

/// A parsed certificate. Times are in ms since the epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    pub serial: u64,
    pub subject: Subject,
    /// The digest of its public key.
    pub key: Vec<u8>,
    /// The id of the SCM that has signed it.
    pub issuer_id: String,
    pub issued_ms: u64,
    pub expires_ms: u64,
    pub lineage: Lineage,
    /// When a rotation created the nearest root at or above the certificate. 0 for the first root.
    pub root_ms: u64,
    /// Whether it certifies a root CA, by that root's own signature or by that of its predecessor.
    pub is_root: bool,
    /// Short for the first root, which has no OID of ours.
    pub oids: Oids,
}

impl Summary {
    /// Fails unless the certificate has the form of those that SCM issues.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, CredentialError> {
        let parsed = parse(certificate)?;
        let foreign = || CredentialError::crypto("read certificate", "SCM has not issued it");
        let subject = Subject::of_certificate(certificate).ok_or_else(foreign)?;
        let serial: u64 = parsed
            .tbs_certificate
            .serial
            .to_string()
            .parse()
            .map_err(|_| foreign())?;
        let to_ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1000);
        let issued_ms =
            to_ms(parsed.validity().not_before.timestamp()) + CLOCK_SKEW.as_secs() * 1000;
        let first = Lineage {
            serial,
            since_ms: issued_ms,
            ends_ms: None,
        };
        let is_root = parsed.is_ca() && subject.role == Role::Scm;
        let (lineage, root_ms, oids) = read_extension(&parsed, Oids::Short)
            .or_else(|| read_extension(&parsed, Oids::Long))
            .unwrap_or((first, 0, if is_root { Oids::Short } else { Oids::Long }));
        let issuer = parsed.issuer().iter_organizational_unit().next();
        Ok(Self {
            serial,
            key: crate::digest(parsed.public_key().raw),
            issuer_id: issuer
                .and_then(|it| it.as_str().ok())
                .unwrap_or_default()
                .to_owned(),
            issued_ms,
            expires_ms: to_ms(parsed.validity().not_after.timestamp()),
            lineage,
            root_ms,
            is_root,
            oids,
            subject,
        })
    }

    /// Whether a renewal may give a later expiry.
    pub fn is_extensible(&self) -> bool {
        self.lineage
            .ends_ms
            .is_none_or(|ends_ms| ends_ms / 1000 > self.expires_ms / 1000)
    }
}

fn read_extension(certificate: &X509Certificate<'_>, oids: Oids) -> Option<(Lineage, u64, Oids)> {
    let wanted = oids.extension();
    let mut all = certificate.extensions().iter();
    let found = all.find(|it| {
        it.oid
            .iter()
            .is_some_and(|arcs| arcs.eq(wanted.iter().copied()))
    })?;
    let value = found.value.strip_prefix(&HEADER[..])?;
    let number = |n: usize| {
        Some(u64::from_be_bytes(
            value.get(8 * n..8 * n + 8)?.try_into().ok()?,
        ))
    };
    let lineage = Lineage {
        serial: number(0)?,
        since_ms: number(1)?,
        ends_ms: Some(number(2)?),
    };
    Some((lineage, number(3)?, oids))
}
