//! RefetchSecretKey: the leader fetches the keys for block tokens from SCM now.

use ozone_proto::hdds;
use ozone_proto::om::{RefetchSecretKeyRequest, RefetchSecretKeyResponse, Status};

use crate::access::rights::Access;
use crate::error::{OmError, Result};
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};

impl Operation for RefetchSecretKeyRequest {
    type Reply = RefetchSecretKeyResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Few);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for RefetchSecretKeyRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let fetched = ctx.leader.blocks.tokens.refresh().await;
        let id = fetched.and_then(|id| id.ok_or_else(|| "it has no valid key yet".into()));
        let id = id.map_err(|error| {
            let message = format!(
                "cannot fetch the secret key from SCM: {error}. See `ozone admin scm roles`"
            );
            OmError::refused(Status::InternalError, message)
        })?;
        let (high, low) = id.as_u64_pair();
        Ok(RefetchSecretKeyResponse {
            id: Some(hdds::Uuid {
                most_sig_bits: high.cast_signed(),
                least_sig_bits: low.cast_signed(),
            }),
        })
    }
}
