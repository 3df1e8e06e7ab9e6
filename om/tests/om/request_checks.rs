//! Checks that the leader makes before it proposes a request.

use ozone_om::OmServer;
use ozone_om::request::checks;
use ozone_om::state::namespace;
use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::{BatchRequest, CloseSessionRequest, InodeRef, SetAttrRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_proto::om::{CallContext, OmRequest, OmResponse, Status, UserInfo};

use crate::batch::part;
use crate::other_cluster::om_options;
use crate::support::ROOT;

fn alone_and_batched(request: SetAttrRequest) -> [Body; 2] {
    let parts = vec![part(Change::SetAttr(request.clone()))];
    [
        Body::SetAttr(request),
        Body::Batch(BatchRequest {
            parts,
            ..Default::default()
        }),
    ]
}

async fn call(om: &OmServer, client_id: u8, body: Body) -> OmResponse {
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

#[tokio::test(flavor = "multi_thread")]
async fn the_locking_session_must_belong_to_the_calling_client() {
    let dir = tempfile::tempdir().unwrap();
    let options = om_options(dir.path(), "127.0.0.1:1".parse().unwrap());
    let om = OmServer::start(options).await.unwrap();
    let (owner, other) = (1, 2);
    let opened = call(&om, owner, Body::OpenSession(Default::default())).await;
    let Some(Reply::OpenSession(opened)) = opened.body else {
        panic!("{opened:?}")
    };
    let request = SetAttrRequest {
        r#ref: Some(InodeRef {
            dir: Some(ROOT),
            object_id: namespace::ROOT_ID,
            ..Default::default()
        }),
        locking_session: opened.session,
        ..Default::default()
    };
    for body in alone_and_batched(request.clone()) {
        let refused = call(&om, other, body.clone()).await;
        assert_eq!(refused.status(), Status::PermissionDenied);
        assert_eq!(call(&om, owner, body).await.status(), Status::Ok);
    }

    let close = Body::CloseSession(CloseSessionRequest {
        session: opened.session,
        ..Default::default()
    });
    assert_eq!(call(&om, owner, close).await.status(), Status::Ok);
    for client in [owner, other] {
        let refused = call(&om, client, Body::SetAttr(request.clone())).await;
        assert_eq!(refused.status(), Status::SessionExpired);
    }
    om.shutdown().await;
}
