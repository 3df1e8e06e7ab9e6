//! RecoverLease.

use ozone_hadoop::om::{RecoverLeaseRequest, RecoverLeaseResponse};
use ozone_proto::namespace::RecoverWriteLeaseRequest;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use super::call::Call;
use crate::error::{OmError, Result};

/// Recovers the lease, and then reports `KEY_ALREADY_CLOSED`, which the client takes for success. After any other
/// reply it would finalize the blocks and add up their lengths itself, including bytes that the writer has sent twice.
pub(super) async fn recover(
    call: &Call<'_>,
    request: RecoverLeaseRequest,
) -> Result<RecoverLeaseResponse> {
    let body = Body::RecoverWriteLease(RecoverWriteLeaseRequest {
        volume: request.volume_name().to_owned(),
        bucket: request.bucket_name().to_owned(),
        key: request.key_name().to_owned(),
        force: request.force(),
        accept_loss: false,
    });
    call.read(body).await?;
    Err(OmError::refused(
        Status::KeyAlreadyClosed,
        format!("{} is closed", request.key_name()),
    ))
}
