//! GetDelegationToken, RenewDelegationToken and CancelDelegationToken.

use ozone_hadoop::om::{
    CancelDelegationTokenResponse, GetDelegationTokenResponse, IssuedToken,
    RenewDelegationTokenResponse, RenewedToken,
};
use ozone_proto::hdds::TokenProto;
use ozone_proto::namespace::{
    CancelDelegationTokenRequest, GetDelegationTokenRequest, RenewDelegationTokenRequest,
    VerifyDelegationTokenRequest,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_security::delegation::hadoop_token;

use super::call::{Call, reply_of};
use crate::error::{OmError, Result};
use crate::request::peer::{Peer, Proof};
use crate::state::limits;

/// YARN and Spark name the renewer by its principal.
pub(super) async fn get(call: &Call<'_>, renewer: &str) -> Result<GetDelegationTokenResponse> {
    require_ticket(call)?;
    limits::check_label(renewer)?;
    let renewer = call.authenticator().user_of(renewer).await;
    let request = GetDelegationTokenRequest {
        renewer,
        with_password: true,
        ..Default::default()
    };
    let reply = call.write(Body::GetDelegationToken(request)).await?;
    let row = reply_of!(reply, GetDelegationToken)?.token;
    let token = row.map(|row| hadoop_token(&row, call.authenticator().om_service()).to_proto());
    Ok(GetDelegationTokenResponse {
        response: Some(IssuedToken { token }),
    })
}

pub(super) async fn renew(
    call: &Call<'_>,
    token: TokenProto,
) -> Result<RenewDelegationTokenResponse> {
    require_ticket(call)?;
    let id = verify(call, token).await?;
    let reply = call
        .write(Body::RenewDelegationToken(RenewDelegationTokenRequest {
            id,
        }))
        .await?;
    let row = reply_of!(reply, RenewDelegationToken)?.token;
    let response = row.map(|row| RenewedToken {
        new_expiry_time: row.expires_ms.cast_unsigned(),
    });
    Ok(RenewDelegationTokenResponse { response })
}

pub(super) async fn cancel(
    call: &Call<'_>,
    token: TokenProto,
) -> Result<CancelDelegationTokenResponse> {
    if call.replayed(0).await?.is_none() {
        let id = verify(call, token).await?;
        call.write(Body::CancelDelegationToken(CancelDelegationTokenRequest {
            id,
        }))
        .await?;
    }
    Ok(CancelDelegationTokenResponse {})
}

/// A new token would outlast the caller's token, or be valid outside the caller's listed network.
fn require_ticket(call: &Call<'_>) -> Result<()> {
    if matches!(
        call.peer(),
        Peer::Hadoop {
            proof: Proof::Ticket,
            ..
        }
    ) {
        return Ok(());
    }
    let message =
        "delegation tokens are issued and renewed only with Kerberos authentication: run kinit";
    Err(OmError::refused(Status::InvalidAuthMethod, message))
}

/// Returns the id of a valid token.
async fn verify(call: &Call<'_>, token: TokenProto) -> Result<u64> {
    let request = VerifyDelegationTokenRequest {
        identifier: token.identifier,
        password: token.password,
    };
    let reply = call
        .read(Body::VerifyDelegationToken(request))
        .await
        .map_err(|error| match error.status() {
            Status::PermissionDenied => OmError::refused(Status::InvalidToken, error.message()),
            _ => error,
        })?;
    Ok(reply_of!(reply, VerifyDelegationToken)?
        .token
        .unwrap_or_default()
        .id)
}
