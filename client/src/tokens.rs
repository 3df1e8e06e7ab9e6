//! Delegation tokens: credentials for jobs, which their owner can cancel (docs/operations/security.md).

use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_proto::namespace::{
    CancelDelegationTokenRequest, DelegationToken, DelegationTokenResponse,
    GetDelegationTokenRequest, RenewDelegationTokenRequest, VerifyDelegationTokenRequest,
};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_security::credentials::Credentials;
use ozone_security::delegation::hadoop_token;
use ozone_security::identity::{Role, Subject};
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_security::token::Token;

use crate::objects::call;
use crate::{Client, ClientError, Result};

/// The content of a token file.
#[derive(Debug, Clone)]
pub struct TokenFile {
    pub id: u64,
    pub owner: String,
    pub cluster_id: String,
    /// When its certificate expires, in ms since the epoch. No renewal reaches beyond that.
    pub max_ms: u64,
}

fn failed(error: impl std::fmt::Display) -> ClientError {
    ClientError::Config(error.to_string())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}

impl TokenFile {
    /// Reads a file of [`Client::get_token`]. Fails with [`ClientError::Config`] for any other.
    pub async fn read(path: PathBuf) -> Result<Self> {
        blocking(move || {
            let credentials = Credentials::load_bundle(&path).map_err(failed)?;
            let subject = Subject::of_certificate(credentials.certificate());
            let found = subject.and_then(|subject| Some((subject.token_id()?, subject)));
            let other = || {
                failed(format!(
                    "{} is not a file of `ozone sh token get`",
                    path.display()
                ))
            };
            let (id, subject) = found.ok_or_else(other)?;
            Ok(Self {
                id,
                owner: subject.id,
                cluster_id: subject.cluster_id,
                max_ms: credentials.expires_ms().map_err(failed)?,
            })
        })
        .await
    }
}

impl Client {
    async fn issue_token(
        &self,
        renewer: &str,
        with_password: bool,
    ) -> Result<DelegationTokenResponse> {
        let request = GetDelegationTokenRequest {
            renewer: renewer.to_owned(),
            with_password,
            ..Default::default()
        };
        call!(
            self.objects(),
            GetDelegationToken,
            GetDelegationToken,
            request
        )
    }

    /// Gets a token for the caller from the OM and its certificate from one of the security services `scm`, and writes
    /// `file` with mode 0600. An empty `renewer` stands for the caller.
    pub async fn get_token(
        &self,
        scm: Vec<String>,
        renewer: &str,
        file: &Path,
    ) -> Result<DelegationToken> {
        let reply = self.issue_token(renewer, false).await?;
        let (token, config) = (reply.token.unwrap_or_default(), self.config());
        let signer = Signer {
            scm,
            net: config.net.clone(),
            clock: config.clock.clone(),
            rng: config.rng.clone(),
        };
        let wanted = CertificateSpec {
            role: Role::Token,
            id: token.owner.clone(),
            hosts: vec![token.id.to_string()],
            valid: Some(Duration::from_millis(
                token.max_ms.abs_diff(token.issued_ms),
            )),
        };
        let credentials = signer
            .sign(&wanted, config.identity.clone())
            .await
            .map_err(failed)?;
        let file = file.to_owned();
        blocking(move || credentials.save_bundle(&file).map_err(failed)).await?;
        Ok(token)
    }

    /// Gets a token for the caller, as Hadoop's URL string. With an empty `renewer` it cannot be renewed.
    pub async fn get_hadoop_token(
        &self,
        renewer: &str,
        kind: &str,
        service: &str,
    ) -> Result<String> {
        let reply = self.issue_token(renewer, true).await?;
        let row = reply.token.filter(|row| !row.password.is_empty());
        let row = row
            .ok_or_else(|| failed("the OM issues no tokens in Hadoop's format: upgrade all OMs"))?;
        let token = Token {
            kind: kind.to_owned(),
            service: service.to_owned(),
            ..hadoop_token(&row, "")
        };
        Ok(token.encode_text())
    }

    /// Returns the token of a URL string. The OM refuses a malformed, forged, expired or cancelled one with
    /// `PERMISSION_DENIED`.
    pub async fn verify_hadoop_token(&self, text: &str) -> Result<DelegationToken> {
        let parts = |token: Token| VerifyDelegationTokenRequest {
            identifier: token.identifier.into(),
            password: token.password.into(),
        };
        let request = Token::decode_text(text).map(parts).unwrap_or_default();
        let reply = call!(
            self.objects(),
            VerifyDelegationToken,
            VerifyDelegationToken,
            request
        )?;
        reply
            .token
            .ok_or_else(|| failed("the OM's reply has no token"))
    }

    /// Extends a token by its renewal interval, at most to its maximum date. Only its renewer may.
    pub async fn renew_token(&self, id: u64) -> Result<DelegationToken> {
        let request = RenewDelegationTokenRequest { id };
        let reply = call!(
            self.objects(),
            RenewDelegationToken,
            RenewDelegationToken,
            request
        )?;
        Ok(reply.token.unwrap_or_default())
    }

    /// Ends a token. The OM refuses the next request of each holder.
    pub async fn cancel_token(&self, id: u64) -> Result<()> {
        let request = CancelDelegationTokenRequest { id };
        call!(
            self.objects(),
            CancelDelegationToken,
            CancelDelegationToken,
            request
        )
        .map(drop)
    }
}
