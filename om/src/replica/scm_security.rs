//! The OM's calls to the security service of SCM's leader.

use ozone_proto::scm::{DataKeyList, RevokeBlockTokensRequest, RevokeOmRequest};
use ozone_rpc::channel::ClientIdentity;
use ozone_security::data_keys::DataKeys;
use ozone_security::signer::{SecurityClient, SignError, Signer};
use tonic::metadata::AsciiMetadataValue;
use uuid::Uuid;

use crate::error::{OmError, Result, refuse};

#[derive(Clone)]
pub(crate) struct ScmSecurity {
    pub(crate) signer: Signer,
    pub(crate) identity: ClientIdentity,
    /// An SCM of another cluster refuses the exchange of keys.
    pub(crate) cluster_id: AsciiMetadataValue,
}

impl ScmSecurity {
    pub(crate) fn uses_tls(&self) -> bool {
        !matches!(self.identity, ClientIdentity::Plaintext)
    }

    /// Offers the `known` keys to SCM, and returns all.
    pub(super) async fn exchange(&self, known: &DataKeys) -> Result<DataKeys> {
        let send = |mut client: SecurityClient| {
            let keys = known.keys().iter().map(|key| key.to_vec().into()).collect();
            let mut request = tonic::Request::new(DataKeyList { keys });
            request
                .metadata_mut()
                .insert(ozone_rpc::CLUSTER_ID_HEADER, self.cluster_id.clone());
            async move { client.exchange_data_keys(request).await }
        };
        match self.signer.call(self.identity.clone(), send).await {
            Ok(all) => Ok(DataKeys::new(all.keys)),
            Err(error) => Err(OmError::Scm(format!(
                "cannot get the key for S3 secrets: {}",
                reason(error)
            ))),
        }
    }

    /// Revokes the certificates of a removed OM. A failure is final for a request, which would not find that OM again.
    pub(crate) async fn revoke_om(&self, id: Uuid) -> Result<()> {
        let send = move |mut client: SecurityClient| async move {
            client
                .revoke_om(RevokeOmRequest {
                    uuid: id.to_string(),
                })
                .await
        };
        let revoked = self.signer.call(self.identity.clone(), send).await;
        revoked.map(drop).map_err(|error| {
            let text = format!(
                "the OM is removed, but its certificate is still valid ({}): the leader revokes it when SCM answers, or run `ozone admin cert revoke --id {id}`",
                reason(error)
            );
            tracing::warn!("{text}");
            refuse::invalid(text)
        })
    }

    /// Revokes the block tokens that `user` has requested up to `at_ms`, which all expire by `until_ms`.
    pub(crate) async fn revoke_block_tokens(
        &self,
        user: &str,
        at_ms: u64,
        until_ms: u64,
    ) -> Result<()> {
        let send = |mut client: SecurityClient| {
            let user = user.to_owned();
            let request = RevokeBlockTokensRequest {
                user,
                at_ms,
                until_ms,
            };
            async move { client.revoke_block_tokens(request).await }
        };
        let revoked = self.signer.call(self.identity.clone(), send).await;
        revoked.map(drop).map_err(|error| {
            OmError::Scm(format!(
                "cannot revoke the block tokens of {user}: {}",
                reason(error)
            ))
        })
    }
}

fn reason(error: SignError) -> String {
    match error {
        SignError::Unavailable(cause) => cause.to_string(),
        SignError::Refused(cause) => cause.to_string(),
        other => other.to_string(),
    }
}
