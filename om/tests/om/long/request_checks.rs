//! The long tests of [`crate::request_checks`].

use ozone_om::OmServer;
use ozone_om::state::namespace;
use ozone_proto::namespace::{CloseSessionRequest, InodeRef, SetAttrRequest};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::other_cluster::om_options;
use crate::request_checks::{alone_and_batched, call};
use crate::support::ROOT;

#[tokio::test(flavor = "multi_thread")]
async fn the_locking_session_must_belong_to_the_calling_client() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = om_options(dir.path(), "127.0.0.1:1".parse().unwrap());
    let without_acls = [("ozone.acl.enabled", "false")];
    options.config = options.config.with(without_acls).unwrap();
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
