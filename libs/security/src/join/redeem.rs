//! The new host's side of a join.

use std::path::{Path, PathBuf};

use ozone_common::rng::Rng;
use ozone_proto::scm::{RedeemJoinTokenRequest, SignCertificateRequest};

use super::pin::pinned;
use super::{JoinError, JoinToken};
use crate::credentials::{
    CredentialError, Credentials, blocking, create_private_dir, read_optional, write_file,
};
use crate::hosts::addresses_of;
use crate::identity::{Role, Subject};
use crate::signer::{CertificateSpec, SecurityClient, Signer};

/// Holds the secret by which SCM recognizes a host that joins again.
const HOST_KEY: &str = "host.key";

/// The bundles that a token has yielded.
#[derive(Debug, Clone, Default)]
pub struct Joined {
    pub cluster_id: String,
    /// The join bundle for the token's server roles. It lasts an hour, and is valid only from this host's address.
    pub join: Option<PathBuf>,
    pub gateway: Option<PathBuf>,
    pub recon: Option<PathBuf>,
    pub mount: Option<PathBuf>,
}

impl JoinToken {
    /// Obtains the bundles for all roles of the token, and writes them to `dir`. SCM recognizes the host by a secret in
    /// `home`: it may repeat this for an hour, and each bundle revokes its earlier one of that role.
    pub async fn redeem(
        &self,
        signer: &Signer,
        host: &str,
        home: &Path,
        dir: &Path,
    ) -> Result<Joined, JoinError> {
        let (home, rng) = (home.to_owned(), signer.rng.clone());
        let host_key = blocking(move || load_host_key(&home, &*rng)).await?;
        let mut roles: Vec<_> = self.roles.iter().map(|it| it.role()).collect();
        roles.retain(|role| role.is_service());
        if roles.len() < self.roles.len() {
            roles.push(Role::Join);
        }
        let mut joined = Joined::default();
        for role in roles {
            let issued = self.obtain(signer, role, host, &host_key).await?;
            let subject = Subject::of_certificate(issued.certificate()).ok_or_else(|| {
                CredentialError::crypto("join", "the certificate has no valid Ozone subject")
            })?;
            let path = dir.join(format!("{role}.pem"));
            let file = Some(path.clone());
            blocking(move || issued.save_bundle(&path)).await?;
            joined.cluster_id = subject.cluster_id;
            match role {
                Role::Gateway => joined.gateway = file,
                Role::Recon => joined.recon = file,
                Role::Mount => joined.mount = file,
                _ => joined.join = file,
            }
        }
        Ok(joined)
    }

    async fn obtain(
        &self,
        signer: &Signer,
        role: Role,
        host: &str,
        host_key: &[u8],
    ) -> Result<Credentials, JoinError> {
        let host = host.to_owned();
        let wanted = CertificateSpec {
            role,
            // SCM takes it from the terms of the token.
            id: String::new(),
            hosts: blocking(move || Ok(with_address(host))).await?,
            valid: None,
        };
        let send = |mut client: SecurityClient, request: SignCertificateRequest| {
            let request = RedeemJoinTokenRequest {
                token: self.to_string(),
                host_key: host_key.to_vec().into(),
                request: Some(request),
                source: String::new(),
            };
            async move { client.redeem_join_token(request).await }
        };
        Ok(signer
            .sign_by(&wanted, "", pinned(&self.root_key)?, send)
            .await?)
    }
}

/// Returns `host`, followed by its IP address if it is a name. Blocking.
fn with_address(host: String) -> Vec<String> {
    let address = addresses_of(&host)
        .first()
        .map(ToString::to_string)
        .filter(|ip| *ip != host);
    std::iter::once(host).chain(address).collect()
}

fn load_host_key(dir: &Path, rng: &dyn Rng) -> Result<Vec<u8>, CredentialError> {
    if let Some(key) = read_optional(dir.join(HOST_KEY))? {
        return Ok(key);
    }
    let mut key = vec![0; 32];
    rng.fill(&mut key);
    create_private_dir(dir)?;
    write_file(dir, HOST_KEY, &key, 0o600)?;
    Ok(key)
}
