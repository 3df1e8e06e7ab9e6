//! Checks that the leader makes before it proposes a request.

use ozone_om::OmServer;
use ozone_om::request::checks;
use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::{BatchRequest, SetAttrRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_proto::om::{CallContext, OmRequest, OmResponse, Status, UserInfo};

use crate::batch::part;

pub(crate) fn alone_and_batched(request: SetAttrRequest) -> [Body; 2] {
    let parts = vec![part(Change::SetAttr(request.clone()))];
    [
        Body::SetAttr(request),
        Body::Batch(BatchRequest {
            parts,
            ..Default::default()
        }),
    ]
}

pub(crate) async fn call(om: &OmServer, client_id: u8, body: Body) -> OmResponse {
    let request = OmRequest {
        user_info: Some(UserInfo {
            user_name: Some("bilbo".to_owned()),
            ..Default::default()
        }),
        context: Some(CallContext {
            client_id: Some(vec![client_id; 16].into()),
            ..Default::default()
        }),
        body: Some(body),
        ..Default::default()
    };
    let address = format!("http://{}", om.addresses().client);
    let mut client = OzoneManagerServiceClient::connect(address).await.unwrap();
    client.submit_request(request).await.unwrap().into_inner()
}

#[test]
fn the_limit_on_owner_names_also_applies_inside_a_batch() {
    for (length, expected) in [(1024, Ok(())), (1025, Err(Status::InvalidRequest))] {
        let request = SetAttrRequest {
            uid: Some(1000),
            owner_name: "x".repeat(length),
            ..Default::default()
        };
        for body in alone_and_batched(request) {
            let result = checks::check_size(&body).map_err(|error| error.status());
            assert_eq!(result, expected, "{length} bytes");
        }
    }
}
