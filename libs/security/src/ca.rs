//! The certificate authority (CA) of a cluster.
//!
//! The primary SCM creates a self-signed root CA (serial 1). Every SCM, including the primary, has a sub-CA signed by
//! the root. Sub-CAs issue the certificates of OMs, datanodes and clients. A CA takes only the public key and the host
//! names from a signing request, and ignores requested key usages and constraints.
//!
//! Keys are ECDSA P-256. Ozone defaults to RSA 2048, but the cryptography library used here cannot generate RSA keys.
//! P-256 is as strong as RSA 3072, and faster.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
    SerialNumber,
};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use time::OffsetDateTime;

use crate::credentials::{CredentialError, Credentials, block_pem};
use crate::identity::{Role, Subject};
use crate::oids::Oids;
use crate::summary::Lineage;

/// Serial number of the root certificate.
pub const ROOT_SERIAL: u64 = 1;
/// Certificates are backdated by this much to tolerate clock skew, such as a clock that is wrong by an hour.
pub(crate) const CLOCK_SKEW: Duration = Duration::from_secs(2 * 3600);

/// Whether the requester of a certificate was authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrustLevel {
    /// The requester was authenticated as part of the cluster.
    Authenticated,
    /// Issued to a local process while security was off. TLS refuses the certificate, so it grants nothing once
    /// security is on.
    Unauthenticated,
}

/// The certificate fields that the CA decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The owner.
    pub subject: Subject,
    /// Serial number, unique within the cluster.
    pub serial: u64,
    /// Time of issue in ms since the epoch.
    pub now_ms: u64,
    /// Validity period, counted from `now_ms`.
    pub lifetime: Duration,
    /// Whether the requester was authenticated.
    pub trust_level: TrustLevel,
}

/// A root CA or a sub-CA.
#[derive(Debug)]
pub struct CertificateAuthority {
    credentials: Credentials,
}

impl CertificateAuthority {
    /// Creates a root CA. Uses [`ROOT_SERIAL`] instead of `grant.serial`.
    pub fn create_root(grant: &Grant) -> Result<Self, CredentialError> {
        let key = generate_key()?;
        let params = authority_params(
            &Grant {
                serial: ROOT_SERIAL,
                ..grant.clone()
            },
            Oids::Short,
        )?;
        let signed = params.self_signed(&key);
        let signed = signed.map_err(|e| CredentialError::crypto("sign root certificate", e))?;
        let credentials = Credentials::new(key, signed.der().clone(), Vec::new())?;
        Ok(Self { credentials })
    }

    /// Creates the root that follows this CA's. This CA signs it, so that holders of the old root trust it at once. Also
    /// returns its self-signed certificate, for [`Credentials::with_root`].
    pub fn create_next_root(
        &self,
        grant: &Grant,
        oids: Oids,
    ) -> Result<(Self, CertificateDer<'static>), CredentialError> {
        let (key, mut params) = (generate_key()?, authority_params(grant, oids)?);
        params
            .custom_extensions
            .push(Lineage::of(grant).to_extension(grant.now_ms, oids));
        let self_signed = params.self_signed(&key);
        let self_signed =
            self_signed.map_err(|e| CredentialError::crypto("sign root certificate", e))?;
        let certificate = self.sign(&params, &key)?;
        let credentials = Credentials::new(key, certificate, self.chain())?;
        Ok((Self { credentials }, self_signed.der().clone()))
    }

    /// Returns this self-signed root with short OIDs. It keeps its name and its key, so clients may trust either form.
    pub fn root_with_short_oids(&self) -> Result<Credentials, CredentialError> {
        let own = self.credentials.summary()?;
        let grant = Grant {
            subject: own.subject,
            serial: own.serial,
            now_ms: own.issued_ms,
            lifetime: self.credentials.lifetime()?,
            trust_level: TrustLevel::Authenticated,
        };
        let params = authority_params(&grant, Oids::Short)?;
        let root = self.certify(params, own.lineage, Oids::Short, &self.credentials.key)?;
        self.credentials.with_root(&root)
    }

    /// Wraps existing credentials. Fails unless they hold a CA certificate.
    pub fn from_credentials(credentials: Credentials) -> Result<Self, CredentialError> {
        if !crate::chain::parse(credentials.certificate())?.is_ca() {
            return Err(CredentialError::crypto(
                "load certificate authority",
                "not a CA certificate",
            ));
        }
        Ok(Self { credentials })
    }

    /// Returns the CA's key and certificates.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Creates a sub-CA with a new key. Its leaves inherit `oids`.
    pub fn create_sub(&self, grant: &Grant, oids: Oids) -> Result<Self, CredentialError> {
        let key = generate_key()?;
        let params = authority_params(grant, oids)?;
        let certificate = self.certify(params, Lineage::of(grant), oids, &key)?;
        let credentials = Credentials::new(key, certificate, self.chain())?;
        Ok(Self { credentials })
    }

    /// Issues a sub-CA certificate for the key in another SCM's signing request (DER).
    pub fn sign_sub(
        &self,
        request: &[u8],
        grant: &Grant,
        oids: Oids,
    ) -> Result<IssuedChain, CredentialError> {
        let request = parse_request(request)?;
        let certificate = self.certify(
            authority_params(grant, oids)?,
            Lineage::of(grant),
            oids,
            &request.public_key,
        )?;
        Ok(self.issued(certificate))
    }

    /// Issues a leaf certificate for the key in a signing request (DER), and for `hosts` or else those of the request.
    pub fn sign_request(
        &self,
        request: &[u8],
        grant: &Grant,
        lineage: Lineage,
        hosts: Option<Vec<String>>,
    ) -> Result<IssuedChain, CredentialError> {
        let request = parse_request(request)?;
        let oids = self.credentials.summary()?.oids;
        let mut params = leaf_params(grant, oids)?;
        // Any user can request the certificate of a token, which must not pass for a server's.
        if grant.subject.role != Role::Token {
            let named = hosts.map_or(Ok(request.params), CertificateParams::new);
            let named = named.map_err(|e| CredentialError::crypto("name the hosts", e))?;
            params.subject_alt_names = named.subject_alt_names;
        }
        let certificate = self.certify(params, lineage, oids, &request.public_key)?;
        Ok(self.issued(certificate))
    }

    /// Generates a key, and issues its certificate for these host names.
    pub fn issue(&self, grant: &Grant, hosts: &[String]) -> Result<Credentials, CredentialError> {
        self.issue_in(grant, Lineage::of(grant), hosts)
    }

    /// Like [`Self::issue`], within `lineage`.
    pub fn issue_in(
        &self,
        grant: &Grant,
        lineage: Lineage,
        hosts: &[String],
    ) -> Result<Credentials, CredentialError> {
        let request = KeyRequest::generate(&grant.subject, hosts)?;
        let issued = self.sign_request(request.der(), grant, lineage, None)?;
        request.into_credentials(issued)
    }

    fn certify(
        &self,
        mut params: CertificateParams,
        lineage: Lineage,
        oids: Oids,
        key: &impl PublicKeyData,
    ) -> Result<CertificateDer<'static>, CredentialError> {
        let root_ms = self.credentials.summary()?.root_ms;
        params
            .custom_extensions
            .push(lineage.to_extension(root_ms, oids));
        self.sign(&params, key)
    }

    fn sign(
        &self,
        params: &CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<CertificateDer<'static>, CredentialError> {
        let fail = |e: rcgen::Error| CredentialError::crypto("sign certificate", e);
        let own = self.credentials.certificate();
        let issuer = Issuer::from_ca_cert_der(own, &self.credentials.key).map_err(fail)?;
        Ok(params.signed_by(key, &issuer).map_err(fail)?.der().clone())
    }

    fn issued(&self, certificate: CertificateDer<'static>) -> IssuedChain {
        IssuedChain {
            certificate,
            authorities: self.chain(),
        }
    }

    fn chain(&self) -> Vec<CertificateDer<'static>> {
        let own = std::iter::once(self.credentials.certificate().clone());
        own.chain(self.credentials.authorities().iter().cloned())
            .collect()
    }
}

/// An issued certificate and its CA chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedChain {
    pub certificate: CertificateDer<'static>,
    /// The issuer first, the root last.
    pub authorities: Vec<CertificateDer<'static>>,
}

/// A new key pair and its certificate signing request (CSR).
pub struct KeyRequest {
    key: KeyPair,
    request: CertificateSigningRequestDer<'static>,
}

impl std::fmt::Debug for KeyRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyRequest")
    }
}

impl KeyRequest {
    /// Generates a key and a request. `hosts` become the subject alternative names.
    pub fn generate(subject: &Subject, hosts: &[String]) -> Result<Self, CredentialError> {
        let fail = |e: rcgen::Error| CredentialError::crypto("create signing request", e);
        let key = generate_key()?;
        let mut params = CertificateParams::new(hosts.to_vec()).map_err(fail)?;
        params.distinguished_name = distinguished_name(subject);
        let request = params.serialize_request(&key).map_err(fail)?;
        Ok(Self {
            key,
            request: request.der().clone(),
        })
    }

    /// Returns the request as DER.
    pub fn der(&self) -> &[u8] {
        &self.request
    }

    /// Returns the request as PEM, the format that SCM expects.
    pub fn pem(&self) -> String {
        block_pem("CERTIFICATE REQUEST", &self.request)
    }

    /// Combines the key with the certificate issued for it.
    pub fn into_credentials(self, issued: IssuedChain) -> Result<Credentials, CredentialError> {
        Credentials::new(self.key, issued.certificate, issued.authorities)
    }
}

fn generate_key() -> Result<KeyPair, CredentialError> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(|e| CredentialError::crypto("generate key", e))
}

pub(crate) fn parse_request(
    der: &[u8],
) -> Result<CertificateSigningRequestParams, CredentialError> {
    // Also verifies the signature, which proves that the requester has the private key.
    CertificateSigningRequestParams::from_der(&der.into())
        .map_err(|e| CredentialError::crypto("read signing request", e))
}

fn authority_params(grant: &Grant, oids: Oids) -> Result<CertificateParams, CredentialError> {
    let mut params = common_params(grant)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    if grant.trust_level == TrustLevel::Unauthenticated {
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::Other(oids.unauthenticated_usage())];
    }
    Ok(params)
}

fn leaf_params(grant: &Grant, oids: Oids) -> Result<CertificateParams, CredentialError> {
    let mut params = common_params(grant)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match (grant.trust_level, grant.subject.role.listens()) {
        (TrustLevel::Unauthenticated, _) => {
            vec![ExtendedKeyUsagePurpose::Other(oids.unauthenticated_usage())]
        }
        (TrustLevel::Authenticated, true) => vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ],
        (TrustLevel::Authenticated, false) => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    Ok(params)
}

fn common_params(grant: &Grant) -> Result<CertificateParams, CredentialError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(&grant.subject);
    params.serial_number = Some(SerialNumber::from(grant.serial));
    params.use_authority_key_identifier_extension = true;
    let now = Duration::from_millis(grant.now_ms);
    params.not_before = to_datetime(now.saturating_sub(CLOCK_SKEW))?;
    params.not_after = to_datetime(now.saturating_add(grant.lifetime))?;
    Ok(params)
}

fn distinguished_name(subject: &Subject) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, subject.common_name());
    name.push(DnType::OrganizationalUnitName, subject.id.clone());
    name.push(DnType::OrganizationName, subject.cluster_id.clone());
    name
}

fn to_datetime(since_epoch: Duration) -> Result<OffsetDateTime, CredentialError> {
    let seconds = i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX);
    OffsetDateTime::from_unix_timestamp(seconds)
        .map_err(|e| CredentialError::crypto("set validity", e))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::chain::{serial, verify_chain};
    use crate::credentials::{Owner, from_pem, to_pem};

    pub(crate) const NOW: u64 = 1_790_000_000_000;
    const YEAR: Duration = Duration::from_secs(365 * 86_400);

    pub(crate) fn grant(role: Role, serial: u64, now_ms: u64) -> Grant {
        Grant {
            subject: Subject {
                role,
                host: "localhost".to_owned(),
                id: format!("id-{serial}"),
                cluster_id: "CID-1".to_owned(),
            },
            serial,
            now_ms,
            lifetime: YEAR,
            trust_level: TrustLevel::Authenticated,
        }
    }

    pub(crate) struct Cluster {
        pub(crate) root: CertificateAuthority,
        pub(crate) sub: CertificateAuthority,
    }

    impl Cluster {
        pub(crate) fn new(now_ms: u64) -> Self {
            let root = CertificateAuthority::create_root(&grant(Role::Scm, 1, now_ms)).unwrap();
            let sub = root
                .create_sub(&grant(Role::ScmSub, 2, now_ms), Oids::Short)
                .unwrap();
            Self { root, sub }
        }

        pub(crate) fn issue(&self, role: Role, serial: u64, now_ms: u64) -> Credentials {
            self.issue_as(&grant(role, serial, now_ms))
        }

        pub(crate) fn issue_as(&self, grant: &Grant) -> Credentials {
            let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
            self.sub.issue(grant, &hosts).unwrap()
        }
    }

    fn verify(
        credentials: &Credentials,
        cluster: &Cluster,
        now_ms: u64,
    ) -> Result<(), CredentialError> {
        let roots = [cluster.root.credentials().certificate().clone()];
        let issuers = credentials.authorities();
        verify_chain(credentials.certificate(), issuers, &roots, now_ms)
    }

    #[test]
    fn issued_certificate_chains_to_the_root_and_has_the_granted_subject() {
        let cluster = Cluster::new(NOW);
        let om = cluster.issue(Role::Om, 3, NOW);
        verify(&om, &cluster, NOW).unwrap();
        let subject = Subject::of_certificate(om.certificate()).unwrap();
        assert_eq!(subject, grant(Role::Om, 3, NOW).subject);
        assert_eq!(om.root(), cluster.root.credentials().certificate());
        assert_eq!(serial(om.certificate()).unwrap(), "3");
    }

    #[test]
    fn foreign_and_expired_certificates_are_not_trusted() {
        let (ours, theirs) = (Cluster::new(NOW), Cluster::new(NOW));
        let foreign = theirs.issue(Role::Om, 3, NOW);
        assert!(verify(&foreign, &ours, NOW).is_err());
        let om = ours.issue(Role::Om, 3, NOW);
        let year_ms = u64::try_from(YEAR.as_millis()).unwrap();
        assert!(verify(&om, &ours, NOW + year_ms + 1000).is_err());
        verify(&om, &ours, NOW - 3_600_000).unwrap();
        assert!(verify(&om, &ours, NOW - 3 * 3_600_000).is_err());
    }

    #[test]
    fn signing_request_cannot_obtain_ca_rights() {
        let cluster = Cluster::new(NOW);
        let key = generate_key().unwrap();
        let greedy = authority_params(&grant(Role::Scm, 9, NOW), Oids::Short).unwrap();
        let mut requested = CertificateParams::default();
        requested.is_ca = greedy.is_ca;
        requested.key_usages = greedy.key_usages.clone();
        let request = requested.serialize_request(&key).unwrap();
        let grant = grant(Role::Datanode, 9, NOW);
        let issued = cluster
            .sub
            .sign_request(request.der(), &grant, Lineage::of(&grant), None)
            .unwrap();
        let credentials = Credentials::new(key, issued.certificate, issued.authorities).unwrap();
        assert_eq!(
            Subject::of_certificate(credentials.certificate()),
            Some(grant.subject)
        );
        assert!(CertificateAuthority::from_credentials(credentials).is_err());
    }

    #[test]
    fn certificate_signed_by_a_leaf_is_not_trusted() {
        let cluster = Cluster::new(NOW);
        let rogue = CertificateAuthority {
            credentials: cluster.issue(Role::Datanode, 4, NOW),
        };
        let issued = rogue.issue(&grant(Role::Om, 5, NOW), &[]).unwrap();
        let roots = [cluster.root.credentials().certificate().clone()];
        let outcome = verify_chain(&issued.certificate, &issued.authorities, &roots, NOW);
        assert!(matches!(outcome, Err(CredentialError::Untrusted { .. })));
    }

    #[test]
    fn credentials_round_trip_through_the_documented_layout() {
        let dir = tempfile::tempdir().unwrap();
        let (root_dir, sub_dir) = (dir.path().join("ca"), dir.path().join("sub-ca"));
        let cluster = Cluster::new(NOW);
        cluster
            .root
            .credentials()
            .save(&root_dir, Owner::Root)
            .unwrap();
        cluster
            .sub
            .credentials()
            .save(&sub_dir, Owner::Other)
            .unwrap();
        assert!(root_dir.join("certs/certificate.crt").exists());
        assert!(sub_dir.join("certs/2.crt").exists());
        assert!(sub_dir.join("certs/CA-1.crt").exists());
        let private = sub_dir.join("keys/private.pem");
        let mode = std::fs::metadata(&private).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let public = std::fs::read_to_string(sub_dir.join("keys/public.pem")).unwrap();
        assert!(public.contains("PUBLIC KEY"));
        let loaded = Credentials::load(&sub_dir).unwrap().unwrap();
        let again = Cluster {
            root: CertificateAuthority::from_credentials(
                Credentials::load(&root_dir).unwrap().unwrap(),
            )
            .unwrap(),
            sub: CertificateAuthority::from_credentials(loaded).unwrap(),
        };
        verify(&again.issue(Role::Om, 3, NOW), &cluster, NOW).unwrap();
        assert!(
            Credentials::load(&dir.path().join("none"))
                .unwrap()
                .is_none()
        );
    }

    #[test]
    fn renewal_is_atomic_across_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Cluster::new(NOW);
        let old = cluster.issue(Role::Om, 3, NOW);
        old.save(dir.path(), Owner::Other).unwrap();
        let key = std::fs::read(dir.path().join("keys/private.pem")).unwrap();
        let new = cluster.issue(Role::Om, 4, NOW + 1000);
        new.save(dir.path(), Owner::Other).unwrap();
        let loaded = || Credentials::load(dir.path()).unwrap().unwrap();
        assert_eq!(loaded().certificate(), new.certificate());
        assert!(!dir.path().join("certs/3.crt").exists(), "it is superseded");
        // Simulate a crash before the new private key is written.
        let certificate = to_pem(old.certificate());
        std::fs::write(dir.path().join("certs/3.crt"), certificate).unwrap();
        std::fs::write(dir.path().join("keys/private.pem"), key).unwrap();
        assert_eq!(loaded().certificate(), old.certificate());
        assert_eq!(loaded().lifetime().unwrap(), YEAR);
        // No certificate matches the key.
        std::fs::remove_file(dir.path().join("certs/3.crt")).unwrap();
        let text = Credentials::load(dir.path()).unwrap_err().to_string();
        assert!(text.contains("private.pem"), "{text}");
    }

    #[test]
    fn a_certificate_of_another_key_is_refused() {
        let cluster = Cluster::new(NOW);
        let om = cluster.issue(Role::Om, 3, NOW);
        let key = generate_key().unwrap();
        let issuers = om.authorities().to_vec();
        assert!(Credentials::new(key, om.certificate().clone(), issuers).is_err());
    }

    #[test]
    fn certificate_round_trips_through_pem() {
        let cluster = Cluster::new(NOW);
        let certificate = cluster.root.credentials().certificate();
        assert_eq!(from_pem(&to_pem(certificate)).unwrap(), *certificate);
        assert!(from_pem("nonsense").is_err());
    }
}
