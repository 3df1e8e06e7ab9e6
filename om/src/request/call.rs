//! A request with its plan.

use std::sync::Arc;

use ozone_proto::om::OmRequest;
use ozone_proto::om::om_request::Body;

use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops;
use crate::ops::operation::{Plan, Verb};
use crate::request::authorize;
use crate::state::message::session_of;
use crate::state::principal::Principal;

/// An authenticated request of a client, and all that the steps of the runner need to know about it.
pub(crate) struct Call<'a> {
    pub(crate) request: &'a OmRequest,
    pub(crate) body: &'a Body,
    pub(crate) verb: &'static Verb,
    pub(crate) plan: Plan,
    /// The caller, or `None` if its rights are not checked.
    pub(crate) principal: Option<Arc<Principal>>,
    /// The caller's session, or 0.
    pub(crate) session: u64,
}

impl<'a> Call<'a> {
    /// Refuses an unknown or internal verb.
    pub(crate) fn plan(request: &'a OmRequest) -> Result<Self> {
        let body = client_body(request)?;
        Ok(Self {
            request,
            body,
            verb: ops::verb(body),
            plan: ops::plan(body),
            principal: Principal::of(request).map(Arc::new),
            session: session_of(request),
        })
    }
}

/// Returns the body of a client's request. Followers refuse an unknown or internal one too: the leader would not help.
fn client_body(request: &OmRequest) -> Result<&Body> {
    match &request.body {
        None => Err(refuse::invalid(format!(
            "request type {} is not supported by this version: the client has protocol {}, this OM {}; upgrade the OMs",
            request.cmd_type,
            request.version(),
            ozone_proto::CLIENT_VERSION
        ))),
        Some(body) if ops::rights_of(body).access == Access::Internal => {
            Err(authorize::internal_only())
        }
        Some(body) => Ok(body),
    }
}
