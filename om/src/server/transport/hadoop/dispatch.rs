//! Selects the translator of a request.

use ozone_hadoop::om::{om_request, om_response};

use super::call::Call;
use crate::error::Result;

pub(super) type Request = om_request::Body;
pub(super) type Response = om_response::Body;

/// `light` asks for a listing without block locations.
pub(super) async fn dispatch(call: &Call<'_>, request: Request, light: bool) -> Result<Response> {
    Ok(match request {
        Request::ServiceList(_) => Response::ServiceList(super::service_list::list(call).await?),
        Request::SetSafeMode(r) => Response::SetSafeMode(super::service_list::safe_mode(r)?),

        // Delegation tokens.
        Request::GetDelegationToken(r) => {
            Response::GetDelegationToken(super::tokens::get(call, &r.renewer).await?)
        }
        Request::RenewDelegationToken(r) => {
            Response::RenewDelegationToken(super::tokens::renew(call, r.token).await?)
        }
        Request::CancelDelegationToken(r) => {
            Response::CancelDelegationToken(super::tokens::cancel(call, r.token).await?)
        }

        // Writes.
        Request::CreateFile(r) => {
            Response::CreateFile(Box::pin(super::write::create_file(call, r)).await?)
        }
        Request::CreateKey(r) => {
            Response::CreateKey(Box::pin(super::write::create_key(call, r.key_args)).await?)
        }
        Request::AllocateBlock(r) => {
            Response::AllocateBlock(Box::pin(super::write::allocate_block(call, r)).await?)
        }
        Request::CommitKey(r) => {
            Response::CommitKey(Box::pin(super::write::commit_key(call, r)).await?)
        }

        // Lease recovery.
        Request::RecoverLease(r) => Response::RecoverLease(super::lease::recover(call, r).await?),

        // Reads.
        Request::GetKeyInfo(r) => {
            Response::GetKeyInfo(super::reads::get_key_info(call, r.key_args).await?)
        }
        Request::LookupKey(r) => {
            Response::LookupKey(super::reads::lookup_key(call, r.key_args).await?)
        }
        Request::LookupFile(r) => {
            Response::LookupFile(super::reads::lookup_file(call, r.key_args).await?)
        }

        // The namespace.
        other => Box::pin(super::namespace::dispatch(call, other, light)).await?,
    })
}
