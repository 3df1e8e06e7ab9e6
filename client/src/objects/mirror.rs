//! The calls by which a mirror fills its target. Only for administrators.

use ozone_proto::namespace::{MirrorState, ReceiveRequest, ReceiveResponse};
use ozone_proto::om::UpdateMirrorRequest;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use super::{Objects, call};
use crate::{ClientError, Result};

impl Objects {
    /// Replaces the state of a target, and returns it with its new token. Fails with `FENCED` for an old token.
    pub async fn update_mirror(&self, request: UpdateMirrorRequest) -> Result<Option<MirrorState>> {
        Ok(call!(self, UpdateMirror, UpdateMirror, request)?.state)
    }

    /// Applies one batch of a round.
    pub async fn receive(&self, request: ReceiveRequest) -> Result<ReceiveResponse> {
        call!(self, Receive, Receive, request)
    }
}
