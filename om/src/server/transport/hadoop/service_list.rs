//! ServiceList and SetSafeMode: the state of the service.

use ozone_hadoop::om::{
    FsServerDefaultsProto, SafeMode, ServiceInfo, ServiceListResponse, SetSafeModeRequest,
    SetSafeModeResponse,
};
use ozone_proto::om::ServiceListRequest;
use ozone_proto::om::om_request::Body;

use super::call::{Call, reply_of};
use super::errors::unsupported;
use crate::error::Result;

/// The version of Apache Ozone's OM that selects the client's requests: 7 adds hsync, and 8 ListStatusLight.
const OM_VERSION: i32 = 8;

pub(super) async fn list(call: &Call<'_>) -> Result<ServiceListResponse> {
    let reply = call
        .read(Body::ServiceListRequest(ServiceListRequest::default()))
        .await?;
    let members = reply_of!(reply, ServiceListResponse)?.service_info;
    let members = members.into_iter().map(|member| ServiceInfo {
        node_type: member.node_type,
        hostname: member.hostname,
        service_ports: member.service_ports,
        om_role: member.om_role,
        om_version: Some(OM_VERSION),
        server_defaults: Some(FsServerDefaultsProto::default()),
    });
    let ca_certs = call.authenticator().ca_certificates();
    Ok(ServiceListResponse {
        service_info: members.collect(),
        ca_certificate: ca_certs.first().cloned(),
        ca_certs,
    })
}

/// Reports no safe mode, because a call waits for the end of SCM's instead of failing.
pub(super) fn safe_mode(request: SetSafeModeRequest) -> Result<SetSafeModeResponse> {
    if request.safe_mode() != SafeMode::Get {
        return Err(unsupported("a change of the safe mode"));
    }
    Ok(SetSafeModeResponse {
        response: Some(false),
    })
}
