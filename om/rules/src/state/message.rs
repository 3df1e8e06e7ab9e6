//! Reads and builds the envelopes of requests and responses.

use bytes::Bytes;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use prost::Message;

use crate::error::{OmError, Result};
use crate::state::retry_cache::{Call, ClientId};

/// Returns the caller's session, or 0.
pub fn session_of(request: &OmRequest) -> u64 {
    request.context.as_ref().map_or(0, |c| c.session())
}

/// Whether the caller may not create privileged files.
pub fn is_ordinary(request: &OmRequest) -> bool {
    let decided = request.leader_context.as_ref();
    decided.is_some_and(|it| it.unprivileged_caller())
}

/// Returns the client id; empty for the OM's own requests.
pub fn client_of(request: &OmRequest) -> &Bytes {
    static NO_CLIENT: Bytes = Bytes::new();
    let context = request.context.as_ref();
    let client = context.and_then(|context| context.client_id.as_ref());
    client.unwrap_or(&NO_CLIENT)
}

/// The protocol version of the Java client. gRPC refuses it.
pub const HADOOP_CLIENT_VERSION: u32 = 3;

/// Whether the request comes from the Java client, which knows none of our encryption.
pub fn is_from_hadoop_client(request: &OmRequest) -> bool {
    request.version == Some(HADOOP_CLIENT_VERSION)
}

/// Returns the request's identity in the retry cache; `None` for the OM's own requests.
pub fn call_of(request: &OmRequest) -> Option<Call> {
    let context = request.context.as_ref()?;
    Some(Call {
        client: ClientId::try_from(context.client_id.as_deref()?).ok()?,
        id: context.call_id?,
        lowest_pending: context.lowest_pending_call(),
    })
}

/// The response to a request.
pub fn build_response(
    request: &OmRequest,
    outcome: Result<ozone_proto::om::om_response::Body>,
) -> OmResponse {
    let mut response = OmResponse {
        cmd_type: request.cmd_type,
        trace_id: request.trace_id.clone(),
        success: Some(outcome.is_ok()),
        status: Status::Ok.into(),
        ..Default::default()
    };
    match outcome {
        Ok(body) => response.body = Some(body),
        Err(error) => {
            response.status = status_for(request, error.status()).into();
            response.message = Some(error.message());
            match error {
                OmError::NotLeader { leader } => response.leader_om_node_id = leader,
                OmError::Reserved(_, recall) => response.reservation_recall = Some(*recall),
                OmError::StillOpen(..) => response.awaits_close = Some(true),
                _ => {}
            }
        }
    }
    response
}

/// Replaces a status that the client does not know, and would take for a success.
fn status_for(request: &OmRequest, status: Status) -> Status {
    match status {
        Status::BucketEncryptionKeyNotFound
        | Status::MasterKeyUnavailable
        | Status::CustomerKeyNeeded
            if is_from_hadoop_client(request) =>
        {
            Status::AccessDenied
        }
        _ => status,
    }
}

/// Builds a request that the OM itself issues.
pub fn internal_request(body: Body) -> OmRequest {
    OmRequest {
        cmd_type: body.cmd_type().into(),
        client_id: "om".into(),
        body: Some(body),
        ..Default::default()
    }
}

/// Decodes a reply of the state machine.
pub fn decode(response: Bytes) -> Result<OmResponse> {
    OmResponse::decode(response).map_err(|e| OmError::Storage(format!("undecodable reply: {e}")))
}
